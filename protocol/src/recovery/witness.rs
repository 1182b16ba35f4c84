//! What the record of witness mode means, and the commands that turn it on and off (`docs/protocol/witness.md`).

use crate::{
    change,
    cluster::{Seat, SeatId},
    lock::LockKind,
    pace::AgentPace,
    reason::{Reason, ReasonCode},
    registry::{Change, ClusterRecord, Phase, Witness},
    vote::StoreAccess,
};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};

/// Why a node takes no part in witness mode, and what to do.
pub(crate) const NOT_ATOMIC: &str = "with REQUORUM_LOCK_NOT_ATOMIC=allow both sites could go on alone in witness mode: \
    move the lock table to an atomic store, remove that setting, and restart the agent";

/// What a cluster in witness mode survives now. Members are identified by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WitnessSummary {
    /// The sites, each with whether it may fail as a whole: the preferred one and the other, or each of three nodes.
    pub sites: Vec<(Vec<String>, bool)>,
    /// The members of which any one may fail.
    pub may_fail: Vec<String>,
    /// Why a site may not fail.
    pub obstacle: Option<String>,
    /// The nodes without a voter.
    pub away: Vec<String>,
    /// Whether a silent voter of three is taken out.
    pub shrinks: bool,
}

impl ClusterRecord {
    /// Whether witness mode is on.
    pub const fn has_witness(&self) -> bool {
        self.witness.is_some()
    }

    /// The only seats that may fence in the open attempt, if it has named a half.
    pub fn named_half(&self) -> Option<&[SeatId]> {
        self.half_of_attempt().filter(|_| allows_failover(self))
    }

    /// The seats on which the open attempt restores the cluster, if it has named a half. Unless it is a failover, the
    /// others fence too.
    pub(crate) fn half_of_attempt(&self) -> Option<&[SeatId]> {
        let half = self.witness.as_ref()?.half.as_ref()?;
        let is_open = self.phase == Phase::Fencing && half.attempt == self.attempt;
        (is_open && !half.is_withdrawn).then_some(&half.seats)
    }
}

/// Whether the incarnation has served clients, and no operator has asked for a restore that may lose writes.
pub(crate) fn allows_failover(ctrl: &ClusterRecord) -> bool {
    ctrl.is_guarded()
        && ctrl.request.as_ref().is_none_or(|it| it.source.is_none() && it.scope.is_empty())
}

/// The write of `witness on`.
///
/// # Errors
/// Why the command is refused.
pub fn enable(ctrl: &ClusterRecord, prefer: &[String], shrinks: bool) -> Result<Change, Reason> {
    let seat =
        |name: &String| Ok(ctrl.seat_named(name).ok_or_else(|| Reason::unknown_seat(name))?.id);
    let prefer = prefer.iter().map(seat).collect::<Result<BTreeSet<SeatId>, Reason>>()?;
    let seats = ctrl.seats.len();
    let why = if seats == 3 && !shrinks {
        "three nodes have no halves: add a fourth, or add --shrink to survive the loss of one machine after another"
            .into()
    } else if seats != 3 && !seats.is_multiple_of(2) {
        format!(
            "the cluster has {seats} nodes, and only an even number has halves: add or remove one"
        )
    } else if prefer.is_empty() || (seats != 3 && prefer.len() * 2 != seats) {
        format!("--prefer must name the nodes of one site, {} of {seats}", seats / 2)
    } else {
        let away = ctrl.witness.as_ref().map(|it| it.away.clone()).unwrap_or_default();
        let prefer = Vec::from_iter(prefer);
        return switch(ctrl, Some(Witness { prefer, shrinks, away, ..Witness::default() }));
    };
    Err(Reason::new(ReasonCode::SettingsConflict, why))
}

/// Refuses `witness on` unless all agents use one atomic lock table. `own`: the command's settings. `reported`: what
/// each seat's last vote says. `is_confirmed`: the operator says that all endpoints lead to the same stores.
///
/// # Errors
/// Why the command is refused.
pub fn check_stores(
    ctrl: &ClusterRecord,
    lock: LockKind,
    own: &StoreAccess,
    reported: &BTreeMap<SeatId, StoreAccess>,
    is_confirmed: bool,
) -> Result<(), Reason> {
    let refuse = |why| Err(Reason::new(ReasonCode::SettingsConflict, why));
    let mut seats = Vec::new();
    for Seat { id, name, .. } in &ctrl.seats {
        let Some(access) = reported.get(id) else {
            return refuse(format!(
                "the agent of {name} has not voted, or is older than 0.5.0: upgrade and start it"
            ));
        };
        seats.push((name, access));
    }
    if own.allows_not_atomic {
        return refuse(NOT_ATOMIC.into());
    }
    if let Some((name, _)) = seats.iter().find(|(_, it)| it.allows_not_atomic) {
        return refuse(format!("{name}: {NOT_ATOMIC}"));
    }
    let endpoints = |access: &StoreAccess| match lock {
        LockKind::S3 => access.bucket.clone(),
        LockKind::DynamoDb => format!("{} and {}", access.bucket, access.table),
    };
    if is_confirmed || BTreeSet::from_iter(seats.iter().map(|(_, it)| endpoints(it))).len() == 1 {
        return Ok(());
    }
    let lines =
        Vec::from_iter(seats.iter().map(|(name, it)| format!("{name} uses {}", endpoints(it))));
    refuse(format!(
        "{}. With a replica of a store at each site, a cut link would give two clusters. If all agents reach the \
         same copy, and none has REQUORUM_LOCK_NOT_ATOMIC=allow, add --same-store",
        lines.join("; ")
    ))
}

/// The write of `witness off`.
///
/// # Errors
/// Why the command is refused.
pub fn disable(ctrl: &ClusterRecord) -> Result<Change, Reason> {
    if let Some(seat) = ctrl.seats.iter().find(|it| ctrl.is_away_on_request(it.id)) {
        let text = format!(
            "{0} is away, and would rejoin at once: first run `requorum away --cancel {0}`",
            seat.name
        );
        return Err(Reason::new(ReasonCode::SettingsConflict, text));
    }
    switch(ctrl, None)
}

pub(crate) fn switch(ctrl: &ClusterRecord, to: Option<Witness>) -> Result<Change, Reason> {
    if !matches!(ctrl.phase, Phase::Idle | Phase::Healing) {
        let text =
            format!("the cluster is in phase {}: wait until it serves clients", ctrl.phase.name());
        return Err(Reason::new(ReasonCode::Restoring, text));
    }
    // The slow pace has a layout of its own, and a poll interval that depends on the failure period.
    if ctrl.pace != AgentPace::Fast {
        return Err(Reason::new(
            ReasonCode::Pace,
            "the agents are at the slow pace: run this again",
        ));
    }
    Ok(change::witness(ctrl, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_agents_must_use_one_atomic_store() {
        let ctrl = ClusterRecord::new("uid".into(), crate::example::seats(&["a", "b"]));
        let access = |bucket: &str, table: &str| StoreAccess {
            bucket: bucket.into(),
            table: table.into(),
            allows_not_atomic: false,
        };
        let allowing = StoreAccess { allows_not_atomic: true, ..access("b", "t") };
        let own = access("b", "t");
        // The second agent, the lock, and whether that is accepted without and with a confirmation.
        for (second, lock, expected) in [
            (Some(access("b", "t")), LockKind::DynamoDb, [true, true]),
            (Some(access("b", "unused")), LockKind::S3, [true, true]),
            (Some(access("b", "replica")), LockKind::DynamoDb, [false, true]),
            (Some(access("replica", "t")), LockKind::DynamoDb, [false, true]),
            (Some(access("replica", "t")), LockKind::S3, [false, true]),
            (None, LockKind::S3, [false, false]),
            (Some(allowing.clone()), LockKind::S3, [false, false]),
        ] {
            let mut reported = BTreeMap::from([(SeatId(0), access("b", "t"))]);
            reported.extend(second.map(|it| (SeatId(1), it)));
            let accepted =
                [false, true].map(|it| check_stores(&ctrl, lock, &own, &reported, it).is_ok());
            assert_eq!(accepted, expected, "{lock:?} {reported:?}");
        }
        let all = BTreeMap::from([0, 1].map(|id| (SeatId(id), own.clone())));
        assert!(check_stores(&ctrl, LockKind::S3, &allowing, &all, true).is_err());
    }
}
