//! Decides what this machine's data dir means for the member of its seat
//! (docs/protocol/fences.md#when-data-counts-as-lost).
//!
//! In: the observation of this machine, the seat's record, and whether etcd opened the data. Out: a
//! [`DataCondition`], and the steps that find it out.

use crate::{
    change,
    coordinator::{
        cluster_view::{ClusterView, Step},
        known::machine::STARTS_IN_VAIN,
    },
    member_data::{DataCondition, EtcdVerdict, ExpectedData, examine, why_log_is_cut},
    mutant::{self, Mutant},
    observation::{LogState, MemberHost, Process},
    reason::{Reason, ReasonCode},
    turn::{DataEffect, Effect, MachineEffect, TableEffect},
};

impl ClusterView<'_> {
    /// Whether etcd opened the data that is in place.
    fn opened(&self) -> EtcdVerdict {
        let in_place = self.data().log.owner().map(|(_, member_id)| member_id);
        let opened = self.core.known.machine.opened_data.filter(|(of, _)| *of == in_place);
        opened.map(|(_, opened)| opened).unwrap_or_default()
    }

    /// The state of this machine's data dir.
    pub(crate) fn data_condition(&self) -> DataCondition {
        // During a replacement of this seat, or after a manual membership change, a different member id may be valid.
        let changes = self.ctrl.op.as_ref().is_some_and(|op| op.seat_id == self.seat_id);
        let settled = self.ran_here() && !changes && self.ctrl.drift.is_none();
        let ran = self.mine.ran.as_ref();
        examine(
            self.data(),
            &ExpectedData {
                ran,
                cluster: self.ctrl.cluster_id,
                member: ran.filter(|_| settled).map(|ran| ran.member_id),
                reached: self.mine.reached,
                verdict: self.opened(),
                unchanged_for_long: self.is_data_unchanged_for_long(),
            },
        )
    }

    /// Whether the data dir's file system and the presence of a log have been unchanged for `timers.permanent`. Until
    /// then, another volume may yet be mounted.
    pub(super) fn is_data_unchanged_for_long(&self) -> bool {
        let since =
            self.core.known.machine.data_since.as_ref().map_or(self.now, |(_, since)| *since);
        self.now.since(since) >= self.timers().permanent
    }

    /// Whether the member's data is lost. Returns `false` when in doubt.
    pub(crate) fn data_is_lost(&self) -> bool {
        let state = self.data_condition();
        let away = state == DataCondition::VolumeAway && mutant::is(Mutant::UnmountedIsLost);
        (state.is_lost() || away) && !self.never_started()
    }

    /// Whether the data dir is empty and not on the file system where this machine ran its member. A restore
    /// there would be hidden once the volume is mounted again.
    pub(crate) fn is_volume_away(&self) -> bool {
        let mine = |ran: &&MemberHost| ran.instance == self.core.me.instance;
        let remembered = self.observation.persistent_state.ran.as_ref().filter(mine);
        let ran = remembered.or_else(|| self.mine.ran.as_ref().filter(mine));
        let elsewhere = ran.is_some_and(|ran| !self.data().is_on(&ran.fs));
        let empty = self.data().log == LogState::Missing;
        elsewhere && empty && self.data_condition() != DataCondition::NewVolume
    }

    /// Whether etcd runs although its log was deleted. Then only the process has the data.
    pub(crate) fn runs_without_a_log(&self) -> bool {
        let runs = matches!(self.observation.process, Process::Running { .. });
        runs && self.ran_here() && self.data().log == LogState::Missing && self.answer().is_some()
    }

    /// Tests etcd on a copy of the data if it fails to start on the original. Only this test distinguishes damaged data
    /// from a full disk or a port in use. etcd is not started on the data meanwhile.
    pub(crate) fn examine_data(&self) -> Option<Step> {
        let unknown =
            matches!(self.data_condition(), DataCondition::Unproven | DataCondition::Unreadable);
        if !unknown || self.opened() != EtcdVerdict::NotKnown {
            return None;
        }
        let lane = Effect::Data(DataEffect::OpenCopy).lane();
        if self.core.lanes.running(lane) == Some(&Effect::Data(DataEffect::OpenCopy)) {
            let text = "waits until etcd has opened a copy of this data";
            return Step::wait(ReasonCode::Restarting, text);
        }
        if !self.is_stopped() || !self.core.lanes.is_free(lane, self.now) {
            return None;
        }
        Some(Step::Do(
            Effect::Data(DataEffect::OpenCopy),
            Reason::new(
                ReasonCode::Restarting,
                "tests a copy of the data, to see whether etcd can open it",
            ),
        ))
    }

    /// Examines a log that can't be read. No start is tried with it, so none fails.
    pub(crate) fn examine_unreadable_log(&self) -> Option<Step> {
        let is_unreadable = matches!(self.data().log, LogState::Unreadable(_));
        self.examine_data().filter(|_| is_unreadable && self.ran_here())
    }

    /// Whether etcd was started several times without ever answering.
    pub(super) fn starts_in_vain(&self) -> bool {
        self.core.known.etcd.starts >= STARTS_IN_VAIN
    }

    /// Why etcd is not started although there is data.
    pub(super) fn refuse_data(&self) -> Option<Step> {
        let text = match self.data_condition() {
            DataCondition::CutLog => {
                let why = why_log_is_cut(self.data(), self.mine.ran.as_ref())?;
                alloc::format!("{why}; the data is unusable, and its files are kept")
            }
            DataCondition::OlderCopy if self.is_of_an_older_incarnation() => {
                "the data dir is an older copy, from before the last restore; etcd is not started on it, \
                 because the cluster has continued without that data"
                    .into()
            }
            DataCondition::OlderCopy => alloc::format!(
                "the data dir is an older copy: its log ends at index {}, but this member had \
                 reached index {} before; etcd is not started on it, because entries that it \
                 acknowledged are missing",
                self.data().last_index.unwrap_or(0),
                self.mine.reached.map_or(0, |reached| reached.index)
            ),
            DataCondition::Damaged => {
                "etcd can open neither this data nor a copy of it; it is unusable, and its files are kept".into()
            }
            DataCondition::VolumeAway if self.held().is_some() && self.is_of_an_older_incarnation() => {
                alloc::format!(
                    "the wrong volume is mounted: mount the one that the last restore used. \
                     If it is gone, mount an empty one, \
                     or while the cluster has quorum run `requorum replace {}`",
                    self.core.me.name
                )
            }
            DataCondition::VolumeAway if self.held().is_some() => {
                "etcd refuses this data, which is not on the volume that the member ran on: mount that \
                 volume. If it stays detached for too long, the member's data counts as lost"
                    .into()
            }
            DataCondition::Swapping
            | DataCondition::Unreadable
            | DataCondition::ReadOnly
            | DataCondition::NoLog
            | DataCondition::VolumeAway
            | DataCondition::NewVolume
            | DataCondition::OtherMember
            | DataCondition::Unproven
            | DataCondition::Intact => return None,
        };
        Step::wait(ReasonCode::DataLost, text)
    }

    fn is_of_an_older_incarnation(&self) -> bool {
        let ran = self.mine.ran.as_ref().map(|ran| ran.inc);
        self.data().incarnation.as_ref().map(|belongs| belongs.inc) < ran
    }

    /// Records the file system of the running member's data if that has changed, and the incarnation on that file
    /// system if it is missing there.
    pub(crate) fn record_volume(&self) -> Option<Step> {
        let ran = self.mine.ran.as_ref().filter(|_| self.ran_here())?;
        let serves = self.answer().is_some_and(|status| status.member_id == ran.member_id);
        if !serves || self.held() != Some(ran.member_id) {
            return None;
        }
        let Some(fs) = self.data().fs.as_ref().filter(|fs| **fs != ran.fs) else {
            return self.note_incarnation(ran);
        };
        let change = change::record_file_system(self.seat_id, self.mine, ran, fs);
        Step::act(
            TableEffect::Write(change),
            ReasonCode::AllWell,
            "records which volume holds its data",
        )
    }

    /// If the volume was not mounted when `ran` was stored, `incarnation.json` is beneath the mount point. A missing
    /// file is also a sign of diverged data, so the data is compared first.
    fn note_incarnation(&self, ran: &MemberHost) -> Option<Step> {
        let data = self.data();
        let is_stored = self.observation.persistent_state.ran.as_ref() == Some(ran);
        let is_due = is_stored && data.incarnation.is_none() && data.writable;
        self.provenance().filter(|_| is_due)?;
        Step::act(
            MachineEffect::StoreRan(ran.clone()),
            ReasonCode::AllWell,
            "notes on the volume which incarnation this data belongs to",
        )
    }
}
