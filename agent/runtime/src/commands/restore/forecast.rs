//! Says what the restore of a plan would lose, and how long it would take.

use super::{
    plan::RestorePlan,
    trial::{TriedSource, diverged_data, newer_doubtful},
};
use crate::{
    commands::catalog::{LazyCatalog, SnapshotCatalog},
    driver::peers::ask_members,
    exit::Problem,
    report::units::duration,
};
use protocol::{
    fence::{is_in_question, may_supply_data},
    limits::{Timers, time_to_start},
    observation::probes::Probes,
    old_members::replaced_data_advice,
    reason::{Reason, ReasonCode},
};

/// The snapshot is downloaded and checked by the leader, then downloaded and restored by all nodes at once. Each of
/// the three takes about as long as the check.
const PASSES: u64 = 3;
/// Reads of the lock table that the agents wait for between the first fence and the first write.
const ROUNDS: u64 = 6;

/// What a restore would do to the data.
pub struct RestoreForecast {
    /// The age of the source in seconds.
    pub age: Option<u64>,
    /// The minimum number of revisions lost; `None` if it is unknown.
    pub revisions_lost: Option<u64>,
    /// What would be lost, in one sentence.
    pub loses: String,
    /// The nodes whose data would be saved before it is set aside.
    pub with_data: Vec<String>,
    /// Why the source would not be restored.
    pub obstacles: Vec<Reason>,
    /// What speaks against the restore without preventing it.
    pub warnings: Vec<String>,
}

impl RestorePlan {
    /// `reached`: the highest revision that the cluster is known to have. `survivors`: the name and revision of each
    /// member that reports data.
    pub async fn forecast(
        &self,
        lazy: &LazyCatalog<'_>,
        source: &TriedSource,
        rollback: bool,
        reached: u64,
        survivors: &[(&str, u64)],
    ) -> Result<RestoreForecast, Problem> {
        let catalog = lazy.get().await?;
        // The download of the source may have taken minutes.
        let current = SnapshotCatalog::open(catalog.executor.clone(), catalog.uid.clone()).await?;
        let current = current.as_ref().unwrap_or(catalog);
        let is_named = self.preview_key(lazy).await?.is_some();
        let (mut survivors, unused): (Vec<_>, Vec<_>) =
            survivors.iter().copied().partition(|(name, _)| {
                let seat = current.ctrl.seat_named(name);
                seat.is_some_and(|it| may_supply_data(&current.ctrl, &current.records, it.id))
            });
        survivors.retain(|(name, _)| !is_in_question(&current.ctrl, name));
        // unless a source is named or chosen, a newer one is made from the members' data
        let salvages = !is_named
            && source.proposed_loss.is_none()
            && source.is_comparable
            && !survivors.is_empty();
        let needs_snapshot = !salvages || (source.size > 0 && !source.is_unread);
        let mut obstacles = Vec::from_iter(source.tried.clone().err().filter(|_| needs_snapshot));
        let is_missing = !salvages && obstacles.iter().any(|it| it.code == ReasonCode::NoSnapshot);
        let refusal =
            source.login_refusal.clone().filter(|_| rollback && !salvages && catalog.ctrl.opened);
        obstacles.extend(refusal.map(|why| Reason::new(ReasonCode::EtcdRefuses, why)));
        if !is_named {
            obstacles.extend(newer_doubtful(catalog, &source.name, salvages).await?);
        }
        let is_in_dispute =
            salvages && obstacles.iter().any(|it| it.code == ReasonCode::DoubtfulSnapshot);
        let diverged = diverged_data(current);
        let set_aside = diverged.iter().map(|(name, data)| data.fate(name)).chain(unused.iter().map(|(name, _)| {
            format!("the restore does not use the data of {name}, which was attested to be gone or is not a member")
        }));
        let replaced = replaced_data_advice(&current.ctrl).filter(|_| !is_named && !salvages);
        let unread = source.tried.as_ref().err().filter(|_| source.is_unread && !needs_snapshot);
        let unread = unread.map(|why| why.text.to_string());
        // Only the logs show the voters, and the agents read them when they have stopped etcd.
        let drift = current.ctrl.drift.as_ref().map(|drift| {
            format!(
                "etcd's voters may differ from the records ({drift}); if a log shows a quorum of voters that no agent can \
                 stop, the restore waits, and `requorum status` shows how to go on"
            )
        });
        let age =
            source.taken.map(|taken| catalog.executor.ports.clock.unix().saturating_sub(taken));
        // The votes lack the writes of the last seconds, and all that followed the last vote of a silent agent.
        let etcd = &*current.executor.ports.etcd;
        let answers = ask_members(etcd, Probes::new(current.ctrl.clone()), &[]).await;
        let reached = reached.max(self.reached).max(answers.highest_revision());
        let behind = source.is_comparable.then(|| reached.saturating_sub(source.revision));
        let behind = source.proposed_loss.or(behind);
        let known = behind.filter(|it| *it > 0 || diverged.is_empty());
        let names = survivors.iter().map(|(name, _)| (*name).to_owned());
        Ok(RestoreForecast {
            age,
            revisions_lost: if salvages { Some(0) } else { behind }
                .filter(|_| diverged.is_empty() && !is_missing && !is_in_dispute),
            loses: if is_missing {
                "unknown, because this node could not verify the snapshot".into()
            } else if is_in_dispute {
                "unknown, because a member has wrong data".into()
            } else {
                loses(source.revision, known, age, salvages.then_some(&survivors))
            },
            with_data: names.chain(diverged.keys().cloned()).collect(),
            obstacles,
            warnings: set_aside
                .chain(replaced)
                .chain(unread)
                .chain(drift)
                .chain(self.warnings.iter().cloned())
                .collect(),
        })
    }
}

impl TriedSource {
    /// The estimated seconds from the first fence until clients are let in; `None` if nothing was measured.
    pub fn outage_seconds(&self, timers: &Timers) -> Option<u64> {
        let checks = self.measured()?.times(PASSES);
        Some((timers.poll.times(ROUNDS) + checks + time_to_start(self.size)).0.div_ceil(1000))
    }
}

fn loses(
    revision: u64,
    behind: Option<u64>,
    age: Option<u64>,
    survivors: Option<&[(&str, u64)]>,
) -> String {
    let since = age.map(|age| format!(" from the last {}", duration(age))).unwrap_or_default();
    match (survivors, behind) {
        (Some(survivors), _) => format!(
            "no write that is on {}: the restore reaches revision {} or later, because data newer than the snapshot is saved first",
            survivors.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(" or "),
            survivors.iter().map(|(_, revision)| *revision).fold(revision, u64::max)
        ),
        (None, Some(0)) => format!("any writes{since}; none are known"),
        (None, Some(1)) => format!("the writes{since}: at least 1 revision"),
        (None, Some(behind)) if age.is_none() => format!("at least {behind} revisions"),
        (None, Some(behind)) => format!("the writes{since}: at least {behind} revisions"),
        (None, None) => "all current data, which is set aside and replaced by this state".into(),
    }
}
