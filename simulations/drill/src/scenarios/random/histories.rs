//! Decides which writes must be there after manual work has made a second history
//! (`docs/internals/testing.md#manual-work`). Ids and revisions may be the same in both, so the load writes to one
//! history at a time, and the number of a write tells which one took it.

use super::loss::{Extent, Ledger, at_most};
use crate::writer::Ack;
use std::{collections::BTreeSet, ops::Range};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum History {
    #[default]
    Recorded,
    Diverged,
}

/// A command that may give up a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Keep,
    Rollback,
    Replace,
    Remove,
    Undo,
}

/// Two histories, and what the operator did about them.
#[derive(Clone, Debug, Default)]
pub(super) struct Split {
    /// The machines with diverged data.
    pub(super) on: Vec<usize>,
    /// What the operator chooses when `status` asks.
    pub(super) wanted: History,
    /// The writes up to this number are in both histories.
    pub(super) shared: u64,
    /// The numbers of the writes that were sent to the diverged members.
    pub(super) diverted: Range<u64>,
    pub(super) diverged_cluster: Option<u64>,
    /// The cluster ids of the recorded history. It has several if it was restored before the choice.
    pub(super) recorded_clusters: BTreeSet<u64>,
    /// What the snapshots held, if the manual work left no disk of the recorded history.
    pub(super) only_saved: Option<Extent>,
    /// The commands that were not refused, each with the incarnation at that time.
    pub(super) choices: Vec<(Choice, u64)>,
}

impl Split {
    pub(super) fn is_diverged(&self, write: &Ack) -> bool {
        self.diverted.contains(&write.number) && Some(write.cluster) == self.diverged_cluster
    }

    fn is_recorded(&self, write: &Ack) -> bool {
        !self.is_diverged(write) && self.recorded_clusters.contains(&write.cluster)
    }

    /// Whether the write followed the restore that a choice caused.
    fn is_later(&self, write: &Ack) -> bool {
        !self.is_diverged(write) && !self.is_recorded(write)
    }

    fn has(&self, choices: &[Choice]) -> bool {
        self.choices.iter().any(|(it, _)| choices.contains(it))
    }

    /// The history that the cluster with the id `serving` continues. The other one was given up by a choice, or had
    /// no write of its own.
    pub(super) fn judge(
        &self,
        kept: &[Ack],
        lost: &[Ack],
        serving: u64,
    ) -> Result<History, String> {
        use Choice::{Keep, Remove, Replace, Rollback, Undo};
        if self.choices.is_empty() {
            at_most(0, lost, "nobody chose to give them up", |it| self.is_diverged(it))?;
            self.recorded_is_whole(kept, lost, serving)?;
        }
        let mut faults = Vec::new();
        for (history, by) in [
            (History::Recorded, &[Rollback, Replace, Remove, Undo][..]),
            (History::Diverged, &[Keep, Undo]),
        ] {
            if self.choices.is_empty() || self.has(by) {
                match self.check(history, kept, lost, serving) {
                    Ok(()) => return Ok(history),
                    Err(why) => faults.push(why),
                }
            }
        }
        Err(faults.join("; or "))
    }

    /// Checks that the cluster has all of this history and nothing of the other.
    pub(super) fn check(
        &self,
        history: History,
        kept: &[Ack],
        lost: &[Ack],
        serving: u64,
    ) -> Result<(), String> {
        let is_other = |write: &&Ack| match history {
            History::Recorded => self.is_diverged(write),
            History::Diverged => self.is_recorded(write) && write.number > self.shared,
        };
        if let Some(write) = kept.iter().find(is_other) {
            return Err(format!(
                "write {} is there, but is not of the history {history:?}",
                write.number
            ));
        }
        match history {
            History::Recorded => self.recorded_is_whole(kept, lost, serving)?,
            History::Diverged => at_most(0, lost, "the diverged data held them", |it| {
                self.is_diverged(it) || it.number <= self.shared
            })?,
        }
        at_most(0, lost, "they followed the choice", |it| {
            self.is_later(it) && (it.cluster == serving || !self.has(&[Choice::Undo]))
        })?;
        let all = || kept.iter().chain(lost);
        let highest = all().filter(|it| self.is_diverged(it)).map(|it| it.revision).max();
        all().find(|it| self.is_later(it) && Some(it.revision) <= highest).map_or(Ok(()), |write| {
            Err(format!("revision {} is not above those of the diverged history", write.revision))
        })
    }

    fn recorded_is_whole(&self, kept: &[Ack], lost: &[Ack], serving: u64) -> Result<(), String> {
        let own =
            |all: &[Ack]| Vec::from_iter(all.iter().copied().filter(|it| self.is_recorded(it)));
        let Some(saved) = self.only_saved else {
            return at_most(0, &own(lost), "a member of the recorded cluster held them", |_| true);
        };
        Ledger { snapshots: vec![saved], ..Ledger::default() }.judge(
            &own(kept),
            &own(lost),
            serving,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::{Choice::*, History::*, *};
    use std::time::Instant;

    /// Write 1 is shared, 2 and 3 are recorded, 4 and 5 are diverged, and 6 follows the restore.
    fn split(choices: &[Choice]) -> Split {
        Split {
            shared: 1,
            diverted: 4..u64::MAX,
            diverged_cluster: Some(1),
            recorded_clusters: [1].into(),
            choices: choices.iter().map(|it| (*it, 1)).collect(),
            ..Split::default()
        }
    }

    /// All sets of kept writes that pass.
    fn passing(split: &Split) -> Vec<(History, Vec<u64>)> {
        let now = Instant::now();
        let write = |number| Ack {
            number,
            revision: number,
            cluster: 1 + number / 6,
            sent: now,
            acked: now,
        };
        let judge = |bits: u64| {
            let (kept, lost): (Vec<_>, Vec<_>) =
                (1..=6).map(write).partition(|it| bits >> (it.number - 1) & 1 == 1);
            Some((split.judge(&kept, &lost, 2).ok()?, kept.iter().map(|it| it.number).collect()))
        };
        (0..64).filter_map(judge).collect()
    }

    #[test]
    fn only_the_whole_chosen_history_passes() {
        assert_eq!(passing(&split(&[Keep])), [(Diverged, vec![1, 4, 5, 6])]);
        assert_eq!(passing(&split(&[Rollback])), [(Recorded, vec![1, 2, 3, 6])]);
    }

    #[test]
    fn no_write_is_given_up_without_a_choice() {
        assert_eq!(passing(&split(&[])), []);
        assert_eq!(
            passing(&Split { shared: 3, ..split(&[]) }),
            [(Diverged, vec![1, 2, 3, 4, 5, 6])]
        );
    }

    #[test]
    fn unsaved_writes_may_be_lost_with_the_last_recorded_disk() {
        let only_saved = Some(Extent { cluster: 1, revision: 2 });
        assert_eq!(
            passing(&Split { only_saved, ..split(&[Rollback]) }),
            [(Recorded, vec![1, 2, 6]), (Recorded, vec![1, 2, 3, 6])]
        );
    }
}
