//! What an agent does when its pod ends (docs/protocol/pods.md#signing-off).
//!
//! The volume may be deleted next, and nothing could then prove that its member is stopped. So the agent writes a marker,
//! sees etcd stopped, and records that. It saves its log unless the others have gone on without it.

use crate::{
    change,
    coordinator::{
        cluster_view::{ClusterView, Step},
        known::own_volume::Ending,
        state::Coordinator,
    },
    mutant::{self, Mutant},
    observation::{LogState, MemberProgress},
    reason::ReasonCode,
    registry::{LeftLog, VolumeRecord},
    time::Moment,
    turn::{EtcdEffect, Lane, MachineEffect, TableEffect},
};

/// After so many failures of its disk or of a salvage, the agent goes on without it.
const FAILURES_MAX: u32 = 3;
const CODE: ReasonCode = ReasonCode::Fenced;

impl Coordinator {
    pub(crate) fn ending(&self) -> Option<&Ending> {
        self.volume.as_ref()?.ending.as_ref()
    }

    pub(crate) fn begin_ending(&mut self, now: Moment) {
        let Some(volume) = &mut self.volume else { return };
        let marked = mutant::is(Mutant::SignOffUnmarked).then_some(now);
        volume.ending.get_or_insert_with(|| Ending { since: now, marked, ..Ending::default() });
        self.known.table.must_read = true;
        self.known.machine.mark_changed(now);
        self.known.pace.disturb("its pod ends");
    }

    /// Whether the process may exit after [`Event::PodEnds`](crate::turn::Event::PodEnds): it has signed off and saved its
    /// log, or it can't.
    pub fn may_exit(&self, now: Moment) -> bool {
        let Some(ending) = self.ending() else { return true };
        let has_failed = |lane| self.known.failures.contains_key(&lane);
        let is_late = now.since(ending.since) >= self.policy.timers.lin;
        let view = self.view(now).ok();
        let is_saving = view.is_none() && self.lanes.running(Lane::Data).is_some();
        match view {
            _ if ending.failures >= FAILURES_MAX => true,
            // Without a marker the next pod needs no store, so it is better not to begin.
            _ if ending.marked.is_none() && (is_late || has_failed(Lane::LockTable)) => true,
            Some(view) => view.release_lease().or_else(|| view.sign_off()).is_none(),
            None => {
                let is_blind = |at| now.since(at) >= self.policy.timers.lin;
                !is_saving && self.known.blind_since.is_some_and(is_blind)
            }
        }
    }
}

impl ClusterView<'_> {
    /// The next leader would otherwise wait until the lease has expired.
    pub(crate) fn release_lease(&self) -> Option<Step> {
        let lease = self.ctrl.lease.as_ref();
        let lease = lease.filter(|it| it.nonce == self.core.me.nonce && !it.released)?;
        let release = change::release(self.ctrl, lease, self.core.fresh("rvn"));
        Step::act(
            TableEffect::Write(release),
            ReasonCode::AllWell,
            "releases the lease: its pod ends",
        )
    }

    /// The next step; `None` once the agent has done all that it can.
    pub(crate) fn sign_off(&self) -> Option<Step> {
        let volume = self.core.volume.as_ref().filter(|it| it.settings.signs_off)?;
        let (ending, owner) = (volume.ending.as_ref()?, self.owner()?);
        if self.records.has_signed_off(self.seat_id) {
            return self.save_last_writes(ending);
        }
        // No salvage would keep such data.
        let is_only_here = self.ctrl.local_salvage().is_some_and(|it| it.taken_by == self.seat_id);
        if self.diverged.is_some() || is_only_here {
            return None;
        }
        if let Some(step) = self.await_machine().or_else(|| self.stop_for_good(ending)) {
            return Some(step);
        }
        let log = match self.log_to_leave(ending) {
            Ok(log) => log,
            Err(step) => return step,
        };
        let reached = log.as_ref().and_then(|log| self.progress_at_the_end(log));
        let record = VolumeRecord {
            cluster: volume.settings.cluster.clone(),
            signed_off: Some(owner.nonce.clone()),
            log,
        };
        let change = change::sign_off(self.seat_id, self.mine, owner, record, reached);
        let write = TableEffect::Write(change);
        Step::act(write, CODE, "signs off: if its volume is deleted, a new one may take the seat")
    }

    /// Only the commit index counts, because a later leader may cut off the rest of the log.
    fn progress_at_the_end(&self, log: &LeftLog) -> Option<MemberProgress> {
        let member_id = self.mine.ran.as_ref().filter(|_| self.ran_here())?.member_id;
        let before = self.mine.reached.filter(|it| it.member_id == member_id);
        let index = log.summary.commit.max(before.map_or(0, |it| it.index));
        Some(MemberProgress { member_id, index })
    }

    /// As for a fence: a gate may have started etcd just before the marker was written.
    fn stop_for_good(&self, ending: &Ending) -> Option<Step> {
        if ending.marked.is_some() && mutant::is(Mutant::SignOffUnchecked) {
            return None;
        }
        if !self.is_stopped() {
            return Step::act(MachineEffect::Stop, CODE, "stops etcd, because its pod ends");
        }
        // A new volume compares the seat's vote with the record.
        if !self.has_voted() {
            return Step::wait(CODE, "votes before it signs off");
        }
        let Some(at) = ending.marked else {
            let marker = MachineEffect::StoreSignOff(Some(self.core.me.nonce.clone()));
            return Step::act(
                marker,
                CODE,
                "records on disk that etcd must not start without the lock table",
            );
        };
        Step::wait(CODE, "checks once more that etcd is stopped").filter(|_| self.observed_at < at)
    }

    pub(super) fn has_voted(&self) -> bool {
        self.core.known.votes.last(self.seat_id).is_some_and(|it| it.nonce == self.core.me.nonce)
    }

    /// The log for the record. The error is the step that comes first, or `None` if this volume may have writes that
    /// nothing else would show.
    #[expect(clippy::result_large_err, reason = "the step is taken at once")]
    fn log_to_leave(&self, ending: &Ending) -> Result<Option<LeftLog>, Option<Step>> {
        let recorded = self.records.left_log(self.seat_id).cloned();
        if !self.ran_here() || (self.data().log == LogState::Missing && !self.data().occupied) {
            return Ok(recorded);
        }
        // A forced member is a quorum without the writes of the others.
        let peers = self.ctrl.peers_of(self.seat_id);
        let cluster = self.ctrl.cluster_id.filter(|_| self.diverged_seats().next().is_none());
        let is_covered = match (ending.is_covered, cluster.filter(|_| !peers.is_empty())) {
            _ if mutant::is(Mutant::LastWritesUnsaved) => return Ok(None),
            (Some(is_covered), _) => is_covered,
            (None, None) => false,
            (None, Some(id)) => {
                let text = "checks whether the other members have quorum without this one";
                return Err(Step::act(EtcdEffect::ReadThroughPeers(peers, id), CODE, text));
            }
        };
        let is_own =
            self.held().is_some() && self.held() == self.mine.ran.as_ref().map(|it| it.member_id);
        let (inc, instance) = (self.ctrl.inc, self.core.me.instance.clone());
        match &ending.log {
            None if is_own => {
                Err(Step::act(MachineEffect::ReadLog, CODE, "reads its member's log"))
            }
            Some(Some(log)) => {
                // The volume may have been put back since it recorded a later log.
                let later = recorded.filter(|it| it.summary.last_entry() > log.last_entry());
                let own = LeftLog { inc, instance, summary: log.clone(), is_covered };
                Ok(Some(later.filter(|_| !is_covered).unwrap_or(own)))
            }
            None | Some(None) if is_covered => Ok(recorded),
            None | Some(None) => Err(None),
        }
    }

    fn save_last_writes(&self, ending: &Ending) -> Option<Step> {
        let log = self.records.left_log(self.seat_id);
        let has_log = ending.log.as_ref().is_some_and(Option::is_some);
        log.filter(|_| has_log && ending.is_covered != Some(true) && !ending.is_saved)?;
        self.salvage_volume("saves its data, because no other member may have the last writes")
    }
}
