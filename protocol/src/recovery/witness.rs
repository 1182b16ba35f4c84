//! What the record of witness mode means, and the commands that turn it on and off (`docs/protocol/witness.md`).

#[allow(deprecated)]
pub use crate::compat::writes::{turn_off, turn_on};
use crate::{
    change,
    cluster::SeatId,
    lock::LockKind,
    pace::AgentPace,
    reason::{Reason, ReasonCode},
    registry::{AddedFields, Change, ClusterRecord, Field, FieldChange, Phase, Witness},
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
#[non_exhaustive]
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

/// How an agent reaches the stores. Only one atomic lock table keeps both sites from going on alone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreAccess {
    /// The endpoint and name of the bucket.
    pub bucket: String,
    /// The same for the table in DynamoDB, whether or not the cluster uses it.
    pub table: String,
    /// `REQUORUM_LOCK_NOT_ATOMIC=allow`.
    pub allows_not_atomic: bool,
}

impl Witness {
    pub(crate) fn written(self) -> FieldChange {
        Field::Witness(Some(self)).change()
    }
}

impl AddedFields {
    /// Whether witness mode is on.
    pub const fn has_witness(&self) -> bool {
        self.witness.is_some()
    }

    /// The only seats that may fence in the open attempt, if it has named a half.
    pub fn named_half(&self, ctrl: &ClusterRecord) -> Option<&[SeatId]> {
        self.half_of_attempt(ctrl).filter(|_| allows_failover(ctrl))
    }

    /// The seats on which the open attempt restores the cluster, if it has named a half. Unless it is a failover, the
    /// others fence too.
    pub(crate) fn half_of_attempt(&self, ctrl: &ClusterRecord) -> Option<&[SeatId]> {
        let half = self.witness.as_ref()?.half.as_ref()?;
        let is_open = ctrl.phase == Phase::Fencing && half.attempt == ctrl.attempt;
        (is_open && !half.is_withdrawn).then_some(&half.seats)
    }

    /// The attribute for a write that may change the pace. That also writes the record's layout, which must stay raised.
    pub fn kept_layout(&self) -> Option<FieldChange> {
        self.witness.clone().map(Witness::written)
    }
}

/// Whether the incarnation has served clients, and no operator has asked for a restore that may lose writes.
pub(crate) fn allows_failover(ctrl: &ClusterRecord) -> bool {
    ctrl.is_guarded()
        && ctrl.request.as_ref().is_none_or(|it| it.source.is_none() && it.scope.is_empty())
}

/// The write of `witness on`. `supports`: whether a seat's last vote is from an agent that knows the mode.
///
/// # Errors
/// Why the command is refused.
pub fn enable(
    ctrl: &ClusterRecord,
    added: &AddedFields,
    prefer: &[String],
    shrinks: bool,
    supports: impl Fn(SeatId) -> bool,
) -> Result<(Change, FieldChange), Reason> {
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
    } else if let Some(old) = ctrl.seats.iter().find(|it| !supports(it.id)) {
        format!(
            "the agent of {} has not voted, or is too old for witness mode: upgrade and start it",
            old.name
        )
    } else {
        let away = added.witness.as_ref().map(|it| it.away.clone()).unwrap_or_default();
        let prefer = Vec::from_iter(prefer);
        return switch(ctrl, Some(Witness { prefer, shrinks, away, ..Witness::default() }));
    };
    Err(Reason::new(ReasonCode::SettingsConflict, why))
}

/// Refuses `witness on` unless all agents use one atomic lock table. `own`: the command's settings. `reported`:
/// what each seat's last vote says; agents up to 0.4.0 say nothing. `is_confirmed`: the operator says that all endpoints lead to the same stores.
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
    let seats = || ctrl.seats.iter().map(|seat| (&seat.name, reported.get(&seat.id)));
    if own.allows_not_atomic {
        return refuse(NOT_ATOMIC.into());
    }
    if let Some((name, _)) = seats().find(|(_, it)| it.is_some_and(|it| it.allows_not_atomic)) {
        return refuse(format!("{name}: {NOT_ATOMIC}"));
    }
    let endpoints = |access: &StoreAccess| match lock {
        LockKind::S3 => access.bucket.clone(),
        LockKind::DynamoDb => format!("{} and {}", access.bucket, access.table),
    };
    let used = BTreeSet::from_iter(seats().map(|(_, it)| it.map(endpoints)));
    if is_confirmed || (used.len() == 1 && !used.contains(&None)) {
        return Ok(());
    }
    let lines = Vec::from_iter(seats().map(|(name, access)| match access {
        Some(access) => format!("{name} uses {}", endpoints(access)),
        None => format!("the agent of {name} is too old to report its endpoints and settings"),
    }));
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
pub fn disable(ctrl: &ClusterRecord, added: &AddedFields) -> Result<(Change, FieldChange), Reason> {
    if let Some(seat) = ctrl.seats.iter().find(|it| added.is_away_on_request(it.id)) {
        let text = format!(
            "{0} is away, and would rejoin at once: first run `requorum away --cancel {0}`",
            seat.name
        );
        return Err(Reason::new(ReasonCode::SettingsConflict, text));
    }
    switch(ctrl, None)
}

pub(crate) fn switch(
    ctrl: &ClusterRecord,
    to: Option<Witness>,
) -> Result<(Change, FieldChange), Reason> {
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
    Ok((change::operator_command(ctrl, ctrl.clone()), Field::Witness(to).change()))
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
            (None, LockKind::S3, [false, true]),
            (Some(allowing.clone()), LockKind::S3, [false, false]),
        ] {
            let mut reported = BTreeMap::from([(SeatId(0), access("b", "t"))]);
            reported.extend(second.map(|it| (SeatId(1), it)));
            let accepted =
                [false, true].map(|it| check_stores(&ctrl, lock, &own, &reported, it).is_ok());
            assert_eq!(accepted, expected, "{lock:?} {reported:?}");
        }
        let silent = BTreeMap::new();
        assert!(check_stores(&ctrl, LockKind::S3, &own, &silent, false).is_err());
        assert!(check_stores(&ctrl, LockKind::S3, &allowing, &silent, true).is_err());
    }
}
