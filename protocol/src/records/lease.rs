//! Decides whether this agent holds the leader lease or may take it (`docs/protocol/records.md#leader-lease`). It
//! uses only this machine's clock.
//!
//! An agent may take the lease after it read the same `rvn` (the random value of each renewal) for 25 seconds, without
//! a gap in its reads. The leader counts from the moment before it sent its last renewal, and stops acting after 10
//! seconds. If its process was suspended in between, its writes are refused because their epoch is outdated.

use crate::{
    cluster::Nonce,
    limits::Timers,
    registry::{ClusterRecord, Lease},
    time::{Moment, Span},
};
use alloc::string::String;

/// What this agent has read of the lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct LeaseWatch {
    seen: Option<Seen>,
    held: Option<(u64, Moment)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Seen {
    rvn: Option<String>,
    since: Moment,
    read_at: Moment,
}

impl LeaseWatch {
    /// Adds one read of the cluster record, answered at this moment.
    pub(crate) fn record(&mut self, answered: Moment, lease: Option<&Lease>, timers: &Timers) {
        let rvn = lease.map(|lease| lease.rvn.clone());
        // A lease that has expired stays so until it is renewed. At the slow pace each read follows a gap.
        let has_expired = |seen: &Seen| {
            lease.is_some_and(|lease| !lease.released)
                && seen.read_at.since(seen.since) >= timers.lease_ttl + timers.lease_margin
        };
        let goes_on = |seen: &Seen| answered.since(seen.read_at) <= timers.gap || has_expired(seen);
        let since = match &self.seen {
            Some(seen) if seen.rvn == rvn && goes_on(seen) => seen.since,
            Some(_) | None => answered,
        };
        self.seen = Some(Seen { rvn, since, read_at: answered });
    }

    /// Records that a write of the lease by this agent was applied. The lease counts from the moment when the
    /// write was sent.
    pub(crate) fn won(&mut self, asked: Moment, epoch: u64) {
        self.held = Some((epoch, asked));
    }

    /// The epoch that this agent got last.
    #[cfg(debug_assertions)]
    pub(crate) fn epoch(&self) -> Option<u64> {
        self.held.map(|(epoch, _)| epoch)
    }

    /// How long the `rvn` has been the same, without a gap in reading.
    pub(crate) fn unchanged_for(&self, now: Moment) -> Span {
        self.seen.as_ref().map_or(Span(0), |seen| now.since(seen.since))
    }

    /// Whether this agent may take the lease.
    pub(crate) fn may_take(&self, now: Moment, ctrl: &ClusterRecord, timers: &Timers) -> bool {
        match (&ctrl.lease, &self.seen) {
            (None, _) => true,
            (Some(lease), _) if lease.released => true,
            (Some(lease), Some(seen)) => {
                seen.rvn.as_deref() == Some(lease.rvn.as_str())
                    && now.since(seen.since) >= timers.lease_ttl + timers.lease_margin
            }
            (Some(_), None) => false,
        }
    }

    /// The lease, if this agent holds it and renewed it recently enough to act on it.
    pub(crate) fn held<'a>(
        &self,
        now: Moment,
        ctrl: &'a ClusterRecord,
        me: &Nonce,
        timers: &Timers,
    ) -> Option<&'a Lease> {
        let lease = ctrl.lease.as_ref().filter(|lease| lease.nonce == *me && !lease.released)?;
        let (epoch, asked) = self.held?;
        (epoch == lease.epoch && now.since(asked) < timers.lease_ttl.half()).then_some(lease)
    }

    /// The lease, if this agent holds it and should renew it now. It may renew even a lease that it no longer
    /// acts on: if another agent took it, the write's condition fails.
    pub(crate) fn to_renew<'a>(
        &self,
        now: Moment,
        ctrl: &'a ClusterRecord,
        me: &Nonce,
        timers: &Timers,
    ) -> Option<&'a Lease> {
        let lease = ctrl.lease.as_ref().filter(|lease| lease.nonce == *me && !lease.released)?;
        let due = self.held.is_none_or(|(_, asked)| now.since(asked) >= timers.lease_renew);
        due.then_some(lease)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::SeatId;

    fn lease(rvn: &str) -> Lease {
        Lease {
            holder: SeatId(0),
            nonce: Nonce("a".into()),
            epoch: 1,
            rvn: rvn.into(),
            released: false,
        }
    }

    fn ctrl(rvn: &str) -> ClusterRecord {
        ClusterRecord {
            lease: Some(lease(rvn)),
            ..ClusterRecord::new("u".into(), alloc::vec::Vec::new())
        }
    }

    #[test]
    fn a_lease_is_taken_only_after_it_was_unchanged_for_long_enough() {
        let timers = Timers::PRODUCTION;
        let mut watch = LeaseWatch::default();
        for second in 0..=24 {
            watch.record(Moment(second * 1000), Some(&lease("x")), &timers);
            assert!(!watch.may_take(Moment(second * 1000), &ctrl("x"), &timers), "{second} s");
        }
        assert!(watch.may_take(Moment(25_000), &ctrl("x"), &timers));
        watch.record(Moment(60_000), Some(&lease("x")), &timers);
        assert!(!watch.may_take(Moment(60_000), &ctrl("x"), &timers), "there was no read for 36 s");
        watch.record(Moment(61_000), Some(&lease("y")), &timers);
        assert!(
            !watch.may_take(Moment(85_000), &ctrl("x"), &timers),
            "the record has another renewal than the one that was read for long"
        );
    }

    #[test]
    fn a_leader_stops_acting_before_another_may_take_the_lease() {
        let timers = Timers::PRODUCTION;
        let mut watch = LeaseWatch::default();
        watch.won(Moment(0), 1);
        let me = Nonce("a".into());
        assert!(watch.held(Moment(9_999), &ctrl("x"), &me, &timers).is_some());
        assert!(watch.held(Moment(10_000), &ctrl("x"), &me, &timers).is_none());
        assert!(watch.held(Moment(1), &ctrl("x"), &Nonce("b".into()), &timers).is_none());
    }
}
