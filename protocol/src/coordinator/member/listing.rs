//! Records in which account and region the cloud has listed a machine (docs/protocol/fences.md#cloud-evidence).
//!
//! The cloud shows an agent only the machines of its own account and region. So "not listed" is evidence only about a
//! machine that was listed there. That is kept in the lock table, because the agents that need it may all be new.

use crate::{
    change,
    cluster::SeatId,
    coordinator::{
        cluster_view::{ClusterView, Step},
        policy::CloudTrust,
    },
    limits::{FAILURES_OF_A_LEADER, UNLISTED_AFTER},
    reason::ReasonCode,
    registry::Listing,
    turn::{Effect, Lane, TableEffect},
};
use alloc::{format, string::String, vec};

impl ClusterView<'_> {
    pub(super) fn listing_part(&self) -> Option<Step> {
        self.owner().filter(|_| self.policy().cloud == CloudTrust::Unlisted)?;
        self.exclude_unlisted_voter().or_else(|| self.record_own_listing())
    }

    /// A machine that has voted while the cloud did not list it may do so again.
    fn exclude_unlisted_voter(&self) -> Option<Step> {
        let history = &self.core.known.instance_history;
        let scope = history.scope()?;
        let mut listings =
            self.records.seats.iter().filter_map(|(id, it)| Some((id, it.listed.as_ref()?)));
        let (seat_id, listing) = listings.find(|(_, it)| {
            it.scope.as_deref() == Some(scope) && history.has_voted_unlisted(&it.instance)
        })?;
        let text = format!(
            "records that machine {} has voted although the cloud did not list it",
            listing.instance
        );
        self.write_listing(*seat_id, Listing { scope: None, ..listing.clone() }, text)
    }

    fn record_own_listing(&self) -> Option<Step> {
        let (me, known) = (&self.core.me.instance, &self.core.known);
        // Until this machine runs the member, the record of the one before is still needed.
        self.mine.ran.as_ref().filter(|ran| ran.instance == *me)?;
        if self.mine.listed.as_ref().is_some_and(|it| it.instance == *me) {
            return None;
        }
        if let Some(scope) = known.instance_history.scope() {
            let text = format!("records that the cloud lists this machine in {scope}");
            let listing = Listing { instance: me.clone(), scope: Some(scope.into()) };
            return self.write_listing(self.seat_id, listing, text);
        }
        // A node outside the configured region never gets an answer, and each failure keeps the agents at the fast pace.
        let rests =
            self.core.lanes.is_failing(Lane::Cloud, self.now, FAILURES_OF_A_LEADER, UNLISTED_AFTER);
        let text = "asks the cloud in which account and region this machine runs";
        (known.asked.cloud.is_none() && !rests).then(|| {
            Step::act(Effect::ReadInstanceStates(vec![me.clone()]), ReasonCode::AllWell, text)
        })?
    }

    fn write_listing(&self, seat_id: SeatId, listing: Listing, text: String) -> Option<Step> {
        let change = change::listing(seat_id, self.records.seat(seat_id), listing);
        Step::act(TableEffect::Write(change), ReasonCode::AllWell, text)
    }
}
