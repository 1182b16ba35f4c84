//! Remembers what was read from the lock table and the bucket, and when.

use crate::{
    cluster::{Digest, MemberId, Nonce, SeatId},
    coordinator::known::{contradictions::Contradictions, milestone::Milestone},
    fence::{fence_of_attempt, fence_status},
    registry::{ClusterRecord, Phase, Records, SeatRecord},
    time::{Moment, Span},
};
use alloc::{collections::BTreeMap, string::String, sync::Arc, vec::Vec};

/// Which cluster the stores hold, and whether this process has joined it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Discovery {
    pub(crate) uid: Option<String>,
    /// Both stores were tested and honour conditional writes.
    pub(crate) proven: bool,
    /// The cluster id in `cluster.json`, once that was read; `Some(None)`: the file does not exist.
    pub(crate) discovered: Option<Option<String>>,
    /// The id under which this agent tries to create a cluster, and whether its cluster record is written.
    pub(crate) founding: Option<(String, bool)>,
    /// This process has owned its seat.
    pub(crate) owned_seat: bool,
}

/// When each regular read last began.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct LastAsked {
    pub(crate) records: Option<Moment>,
    pub(crate) discovery: Option<Moment>,
    pub(crate) observation: Option<Moment>,
    pub(crate) votes: Option<Moment>,
    pub(crate) cloud: Option<Moment>,
}

/// The last exchange of votes, apart from the votes themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct VoteExchange {
    /// The seats whose votes could not be read the last time, and why.
    pub(crate) unreadable: Vec<(SeatId, String)>,
    /// The seats whose votes the store did not deliver the last time, and why.
    pub(crate) failed: Vec<(SeatId, String)>,
    /// The age of each vote at the last read, according to its timestamp.
    pub(crate) ages: Vec<(SeatId, Span)>,
    pub(crate) seq: u64,
    /// This process has voted before, but had no view when its last vote was due.
    pub(crate) is_vote_late: bool,
}

/// The lock table as it was last read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct LastRead {
    pub(crate) records: Option<(Moment, Arc<Records>)>,
    /// The last read has failed.
    pub(crate) has_failed: bool,
    /// When reads last succeeded again after an outage.
    pub(crate) back_at: Option<Moment>,
    /// A write has ended since the last read, so the table must be read before anything else is decided.
    pub(crate) must_read: bool,
    /// Signs that the lock table was restored from an older backup.
    pub(crate) contradictions: Contradictions,
}

impl LastRead {
    pub(crate) fn ctrl(&self) -> Option<&ClusterRecord> {
        self.records.as_ref().and_then(|(_, records)| records.ctrl.as_ref())
    }
}

/// The phase, attempt and plan. A change to any of them restarts the phase's timeouts.
type Standstill = (Phase, u64, Option<Digest>);

/// Since when parts of the records are unchanged, by this agent's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RecordAges {
    /// The version of the cluster record that was read last, and since when.
    pub(crate) version: Option<(u64, Moment)>,
    /// The latest incarnation that was open to clients, and since when.
    pub(crate) opened: Option<(u64, Moment)>,
    /// Since when an operator's request is on record.
    pub(crate) request: Option<Moment>,
    /// Since when phase, attempt and plan are unchanged.
    pub(crate) phase: Option<(Standstill, Moment)>,
    /// The last progress of any operation, and when it was read.
    pub(crate) milestone: Option<(Milestone, Moment)>,
    /// Since when each seat's last member is on record.
    pub(crate) ran: BTreeMap<SeatId, (MemberId, Moment)>,
    /// The seat that last got a new voter in a running incarnation, and when.
    pub(crate) promoted: Option<(SeatId, Moment)>,
    /// When an agent was last seen to claim each seat, or to record diverged data there.
    pub(crate) active: BTreeMap<SeatId, Moment>,
    /// Since when each seat's owner is on record.
    pub(crate) owner: BTreeMap<SeatId, (Nonce, Moment)>,
    /// Since when each fence of this attempt is on record.
    pub(crate) fenced: BTreeMap<(u64, SeatId), Moment>,
    /// Since when the fences of this attempt block every quorum.
    pub(crate) blocking: Option<(u64, Moment)>,
    /// When an attempt was last seen paused. Machines do not fence meanwhile, so waiting for them begins anew.
    pub(crate) paused_at: Option<Moment>,
    /// The claim to save on record, and since when.
    pub(crate) saver: Option<(String, Moment)>,
    /// The process that had the saver's seat then.
    pub(crate) saver_process: Option<Nonce>,
}

impl RecordAges {
    pub(crate) fn read(&mut self, now: Moment, ctrl: &ClusterRecord, records: &Records) {
        let stands = (ctrl.phase, ctrl.attempt, ctrl.plan.as_ref().map(|pin| pin.sha256));
        if self.phase.is_none_or(|(stood, _)| stood != stands) {
            self.phase = Some((stands, now));
        }
        let milestone = Milestone::of(ctrl, records);
        if self.milestone.is_none_or(|(earlier, _)| milestone.is_beyond(earlier)) {
            self.milestone = Some((milestone, now));
        }
        if self.version.is_none_or(|(version, _)| version != ctrl.version) {
            self.version = Some((ctrl.version, now));
        }
        if ctrl.opened && self.opened.is_none_or(|(inc, _)| inc != ctrl.inc) {
            self.opened = Some((ctrl.inc, now));
        }
        let since = self.request.unwrap_or(now);
        self.request = ctrl.request.as_ref().map(|_| since);
        for (seat_id, record) in &records.seats {
            self.track_owner(now, *seat_id, record);
            if fence_of_attempt(ctrl, records, *seat_id).is_some() {
                self.fenced.entry((ctrl.attempt, *seat_id)).or_insert(now);
            }
            let Some(ran) = &record.ran else { continue };
            let since = self.ran.entry(*seat_id).or_insert((ran.member_id, now));
            if since.0 != ran.member_id {
                *since = (ran.member_id, now);
            }
        }
        let is_fencing = ctrl.phase == Phase::Fencing;
        self.fenced.retain(|(attempt, _), _| is_fencing && *attempt == ctrl.attempt);
        if is_fencing && ctrl.paused.is_some() {
            self.paused_at = Some(now);
        }
        let blocks = is_fencing && fence_status(ctrl, records).blocks;
        self.blocking = match self.blocking {
            Some((attempt, since)) if blocks && attempt == ctrl.attempt => Some((attempt, since)),
            Some(_) | None => blocks.then_some((ctrl.attempt, now)),
        };
    }

    fn track_owner(&mut self, now: Moment, seat_id: SeatId, record: &SeatRecord) {
        let Some(owner) = &record.owner else { return };
        if self.owner.get(&seat_id).is_none_or(|(nonce, _)| *nonce != owner.nonce) {
            self.owner.insert(seat_id, (owner.nonce.clone(), now));
        }
    }
}
