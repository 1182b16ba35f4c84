//! Claims the agent's seat, and enforces the fences that apply to this machine in every phase.

use crate::{
    change,
    cluster::{Seat, SeatId},
    coordinator::{
        cluster_view::{ClusterView, Step},
        state::Coordinator,
    },
    mutant::{self, Mutant},
    observation::{AttemptId, MemberHost, MemberLocation, NodeObservation},
    reason::{Reason, ReasonCode},
    registry::{ClusterRecord, Owner, Phase, Records},
    time::Span,
    turn::{Effect, Lane, MachineEffect, TableEffect},
};
use alloc::string::String;

impl Coordinator {
    /// Why this agent must do nothing: this machine is on record with a member in another data dir. That
    /// happens if a second cluster uses the prefix of the first. The second agent would report the first
    /// cluster's member as lost, and fence it while it runs.
    pub(crate) fn serves_another_cluster(
        &self,
        ctrl: &ClusterRecord,
        seat: &Seat,
        records: &Records,
        observation: &NodeObservation,
    ) -> Option<Reason> {
        let me = &self.me;
        let mine = records.seat(seat.id);
        let ran = mine.ran.as_ref().filter(|ran| ran.instance == me.instance);
        let owns = mine.owner.as_ref().is_some_and(|owner| owner.instance == me.instance);
        let sees_none = self.policy.observes || mutant::is(Mutant::SecondClusterHeard);
        if sees_none || holds_its_own(ctrl, seat, ran, observation) {
            return None;
        }
        let remembers = observation.persistent_state.uid.is_some();
        if ran.is_none() && !owns {
            return self
                .is_on_record_elsewhere(ctrl, seat, records, observation)
                .filter(|_| !remembers);
        }
        // Older versions of the agent record no location, and are not checked.
        let (recorded, here) = (mine.location_on(&me.instance)?, me.location.as_ref()?);
        let has_run = observation.persistent_state.ran.is_some();
        if has_run && !owns {
            // The location is that of another machine, which may have other settings. A second cluster's agent has
            // no record on its disk of a member that it ran.
            return None;
        }
        // A member in a new data dir at the same address was put there by hand, and is compared with the records.
        let is_in_new_dir =
            recorded.peer_url == here.peer_url && observation.data.log.owner().is_some();
        let has_moved = has_run && (recorded.data_dir == here.data_dir || is_in_new_dir);
        // Before the first member has run, an operator may still change the data dir.
        let another = recorded != here && !has_moved && (ran.is_some() || !remembers);
        let cure = "set ETCD_DATA_DIR to the recorded directory, and mount a new disk there if its data is lost";
        another.then(|| self.names_both_clusters(ctrl, seat, recorded, observation, cure))
    }

    /// The check of `serves_another_cluster` for a machine that has another name in the other cluster. Before a cluster
    /// has its first incarnation, agents on one machine may share an instance id.
    fn is_on_record_elsewhere(
        &self,
        ctrl: &ClusterRecord,
        seat: &Seat,
        records: &Records,
        observation: &NodeObservation,
    ) -> Option<Reason> {
        let here = self.me.location.as_ref().filter(|_| ctrl.inc > 0)?;
        let mut others = ctrl.seats.iter().filter(|other| other.id != seat.id);
        let (other, recorded) = others.find_map(|other| {
            let recorded = records.seat(other.id).location_on(&self.me.instance)?;
            (recorded != here).then_some((other, recorded))
        })?;
        let cure = "give each agent a unique REQUORUM_INSTANCE";
        Some(self.names_both_clusters(ctrl, other, recorded, observation, cure))
    }

    fn names_both_clusters(
        &self,
        ctrl: &ClusterRecord,
        seat: &Seat,
        recorded: &MemberLocation,
        observation: &NodeObservation,
        cure: &str,
    ) -> Reason {
        let at = |MemberLocation { data_dir, peer_url }: &MemberLocation| {
            alloc::format!(" in {data_dir} at {peer_url}")
        };
        let held = match observation.data.log.owner() {
            Some((cluster, member)) => {
                alloc::format!("member {member} of etcd cluster {cluster}")
            }
            None => "a member without data".into(),
        };
        let etcd =
            ctrl.cluster_id.map_or_else(String::new, |id| alloc::format!(" (etcd cluster {id})"));
        let text = alloc::format!(
            "this agent serves {held}{}, but the cluster {}{etcd} under this prefix has another member on \
             record for {} on this machine{}, so this agent neither votes nor fences. If this is the \
             same cluster, {cure}. If these are two clusters, give this one its own \
             ETCDADM_CLUSTER_SNAPSHOTS_S3_URI",
            self.me.location.as_ref().map_or_else(String::new, at),
            ctrl.uid,
            seat.name,
            at(recorded),
        );
        Reason::new(ReasonCode::Foreign, text)
    }
}

/// Whether the data in place belongs to the member that is on record or planned for this seat.
fn holds_its_own(
    ctrl: &ClusterRecord,
    seat: &Seat,
    ran: Option<&MemberHost>,
    observation: &NodeObservation,
) -> bool {
    observation.data.log.owner().is_some_and(|(cluster, member)| {
        let planned = ctrl.members.iter().chain(ctrl.intent.iter().flatten());
        let mut planned = planned.filter(|planned| planned.seat_id == seat.id);
        let present = ran.is_none_or(|ran| ran.inc == ctrl.inc);
        let same = !present || ctrl.cluster_id.is_none_or(|id| id == cluster);
        same && (ran.is_some_and(|ran| ran.member_id == member)
            || planned.any(|planned| planned.id == member))
    })
}

impl ClusterView<'_> {
    /// Waits while an effect changes this machine, because the observation may not show its result.
    pub(crate) fn await_machine(&self) -> Option<Step> {
        let effect = self.core.lanes.running(Lane::Machine)?.name();
        let text =
            alloc::format!("waits for the current operation on this machine to finish: {effect}");
        Step::wait(ReasonCode::Blind, text)
    }

    pub(crate) fn own_phase_part(&self) -> Option<Step> {
        match self.ctrl.phase {
            Phase::Genesis | Phase::Idle => self.adopt_my_member(),
            Phase::Fencing => self.fencing_part(),
            Phase::Aborted => None,
            Phase::Committed
            | Phase::Restoring
            | Phase::Starting
            | Phase::Verifying
            | Phase::Open => self.restore_part(),
            Phase::Healing => self.restore_part().or_else(|| self.adopt_my_member()),
        }
    }

    /// Retires old incarnations, stops etcd if a fence marker forbids its data, and removes markers of
    /// aborted attempts.
    pub(crate) fn enforce_fence_markers(&self) -> Option<Step> {
        if let Some(step) = self.retire(self.this_machine_is_attested()) {
            return Some(step);
        }
        // The disk was emptied since the marker was written, and only this process still has it.
        if self.marker() > self.observation.persistent_state.fence_marker {
            let marker = self.marker()?;
            // If the attempt was aborted, the marker was removed on purpose, and only the outcome of that effect was
            // lost.
            return self.unmark().or_else(|| {
                Step::act(
                    MachineEffect::WriteFenceMarker(marker),
                    ReasonCode::Fenced,
                    "rewrites a fence marker that is missing from the disk",
                )
            });
        }
        let runs = !self.is_stopped();
        let inc = self.data_inc().or_else(|| self.ran_inc());
        // These mutants would have no effect if etcd were stopped here.
        let stops = !mutant::is(Mutant::MarkedWhileRunning) && !mutant::is(Mutant::NoSecondLook);
        if runs && stops && inc.is_some_and(|inc| self.is_forbidden(inc)) {
            return Step::act(
                MachineEffect::Stop,
                ReasonCode::Fenced,
                "stops etcd, because a fence marker forbids its data",
            );
        }
        self.unmark()
    }

    /// Retires the incarnations that are over, and the present one if this machine is `attested`.
    pub(crate) fn retire(&self, attested: bool) -> Option<Step> {
        let over = if attested { self.ctrl.inc } else { self.ctrl.inc.saturating_sub(1) };
        (self.observation.persistent_state.retired < over).then_some(())?;
        let text = alloc::format!("retires incarnation {over}: it must never start here again");
        Step::act(MachineEffect::Retire(over), ReasonCode::Fenced, text)
    }

    /// Whether this machine was attested to be gone, so that it may no longer run the seat's member.
    pub(crate) fn this_machine_is_attested(&self) -> bool {
        let named = self
            .mine
            .attest
            .as_ref()
            .is_some_and(|attest| attest.instance == self.core.me.instance);
        named && self.records.is_attested(self.seat_id, self.ctrl.inc)
    }

    /// Removes a fence marker once the cluster record says that this attempt, or a later one of the same
    /// incarnation, was aborted (boot rule 1). A record of another incarnation does not count.
    fn unmark(&self) -> Option<Step> {
        let marker = self.marker()?;
        if mutant::is(Mutant::UnmarkUnasked) && self.ctrl.phase != Phase::Fencing {
            return Step::act(
                MachineEffect::RemoveFenceMarker(marker),
                ReasonCode::Recoverable,
                "nobody was asked",
            );
        }
        let aborted = self.ctrl.aborted?;
        let same = self.ctrl.inc == marker.inc && aborted.inc == marker.inc;
        let freed = (same || mutant::is(Mutant::UnmarkByAnyIncarnation))
            && aborted.attempt >= marker.attempt
            && (self.ctrl.phase == Phase::Aborted || !mutant::is(Mutant::UnmarkWhileAborted));
        // An open attempt would need the marker again at once.
        let asked_again = self.ctrl.phase == Phase::Fencing;
        if !freed || asked_again {
            return None;
        }
        let text = alloc::format!(
            "removes the fence marker, because attempt {} was aborted",
            aborted.attempt
        );
        Step::act(MachineEffect::RemoveFenceMarker(marker), ReasonCode::Recoverable, text)
    }

    pub(crate) fn take_seat(&self) -> Option<Step> {
        // A fence binds the owner of the seat, and also the fenced machine before it owns the seat, so its
        // marker comes first (boot rule 3).
        if (self.owner().is_some() || self.ran_here())
            && let Some(step) = self.adopt_fence()
        {
            return Some(step);
        }
        if self.owner().is_some() {
            return None;
        }
        if let Some(step) = self.refuse_first_seat().or_else(|| self.why_stray().map(Step::Wait)) {
            return Some(step);
        }
        if let Some(step) = self.take_seat_in_pod() {
            return Some(step);
        }
        let free = match &self.mine.owner {
            None => true,
            Some(_) if self.is_claimed_by_a_clone() => true,
            // The owner may be an earlier process on this machine. An owner that still votes is another machine with
            // the same id. This process also waits if another agent took the seat from it.
            Some(owner)
                if owner.instance == self.core.me.instance
                    && !self.core.known.cluster.owned_seat =>
            {
                self.votes_stand_still()
            }
            Some(_) => self.is_abandoned(),
        };
        if let Some(wait) = self.await_original(free) {
            return Some(wait);
        }
        if !free {
            // The machine that ran the member may fence and run it without owning the seat.
            if self.ran_here() {
                return None;
            }
            // Agents that restart together must learn of diverged data before they go on with a restore.
            let record = self.diverged.as_deref().and_then(|it| self.update_record(it));
            return record.or_else(|| self.waits_for_seat());
        }
        let owner = self.as_owner(self.ctrl.seat(self.seat_id)?);
        let ran = match self.member_before_founding() {
            Ok(ran) => ran,
            Err(wait) => return Some(wait),
        };
        let text = match ran {
            Some(_) => "claims its seat, and records the member that ran here before the agent",
            None => "claims its seat",
        };
        let claim = change::claim(self.seat_id, self.mine, owner, ran);
        Step::act(TableEffect::Write(self.with_volume(claim)), ReasonCode::Leading, text)
    }

    /// This process as the owner of a seat.
    pub(crate) fn as_owner(&self, seat: &Seat) -> Owner {
        let me = &self.core.me;
        let here = me.location.as_ref().map(|it| seat.moved_to(&it.peer_url, &self.policy().seats));
        Owner {
            instance: me.instance.clone(),
            nonce: me.nonce.clone(),
            rvn: self.core.fresh("owner"),
            location: me.location.clone(),
            client_url: here.map(|seat| seat.client_url),
        }
    }

    fn waits_for_seat(&self) -> Option<Step> {
        let earlier = self.mine.owner.as_ref().map(|owner| &owner.instance);
        if (earlier == Some(&self.core.me.instance) || !self.mine.is_vacant())
            && !self.core.known.cluster.owned_seat
            && !self.another_agent_votes()
        {
            return Step::wait(
                ReasonCode::Blind,
                "checks whether an earlier agent still votes for its seat",
            );
        }
        Step::wait(ReasonCode::SeatTaken, self.who_owns_seat())
    }

    /// Whether another process has voted for this seat since this one began to read the votes.
    fn another_agent_votes(&self) -> bool {
        self.core.known.votes.another_agent_votes(
            self.seat_id,
            &self.core.me.nonce,
            self.now,
            self.timers(),
        )
    }

    /// Whether the seat's vote has not changed for two vote periods. A running agent changes it in each.
    fn votes_stand_still(&self) -> bool {
        self.core.known.votes.unchanged_for(self.seat_id) >= self.timers().vote.times(2)
    }

    pub(crate) fn who_owns_seat(&self) -> String {
        let name = &self.core.me.name;
        let owner = self.mine.owner.as_ref().map(|owner| &owner.instance);
        match owner.filter(|instance| **instance == self.core.me.instance) {
            Some(instance) => alloc::format!(
                "another agent owns {name} and has the same instance id, {instance}: give each machine a \
                 unique REQUORUM_INSTANCE, and restart this agent"
            ),
            None if self.mine.is_vacant() => alloc::format!(
                "the last machine of {name} was attested to be gone: this agent takes the seat once it has seen \
                 no vote from that machine for {} s",
                self.abandoned_after().0 / 1000
            ),
            None => alloc::format!(
                "machine {} votes for {name}: this agent waits until that one stops voting, or until an \
                 operator runs `requorum attest {name} --because ...`",
                owner.map_or("?", |instance| instance.0.as_str())
            ),
        }
    }

    /// Whether this agent has seen no new vote of the seat for a lease term and its margin.
    fn is_abandoned(&self) -> bool {
        if mutant::is(Mutant::SeatForEver) {
            return false;
        }
        self.is_owner_silent(self.seat_id)
    }

    /// Whether a seat's owner has neither claimed it nor voted for [`Self::abandoned_after`].
    pub(crate) fn is_owner_silent(&self, seat_id: SeatId) -> bool {
        let known = &self.core.known;
        let claimed = known.since.owner.get(&seat_id).map(|(_, since)| self.now.since(*since));
        claimed
            .is_some_and(|it| it.min(known.votes.unchanged_for(seat_id)) >= self.abandoned_after())
    }

    /// For how long an owner must be silent before another machine takes its seat.
    fn abandoned_after(&self) -> Span {
        let timers = self.timers();
        (timers.lease_ttl + timers.lease_margin).max(timers.lin)
    }

    /// The fence in force for this seat: it belongs to the present incarnation, and its attempt was not aborted.
    pub(crate) fn binding_fence(&self) -> Option<AttemptId> {
        let fence = self.mine.fence.as_ref().filter(|fence| fence.inc == self.ctrl.inc)?;
        let over = self
            .ctrl
            .aborted
            .is_some_and(|aborted| aborted.inc == fence.inc && aborted.attempt >= fence.attempt);
        (!over).then_some(AttemptId { inc: fence.inc, attempt: fence.attempt })
    }

    fn adopt_fence(&self) -> Option<Step> {
        let fenced = self.binding_fence().filter(|_| !mutant::is(Mutant::FenceNotAdopted))?;
        if self.marker() >= Some(fenced) {
            return None;
        }
        if !self.is_stopped() {
            return Step::act(
                MachineEffect::Stop,
                ReasonCode::Fenced,
                "stops etcd, because its seat is fenced",
            );
        }
        Step::act(
            MachineEffect::WriteFenceMarker(fenced),
            ReasonCode::Fenced,
            "writes the fence marker that belongs to the fence of its seat",
        )
    }

    pub(crate) fn remember(&self) -> Option<Step> {
        let memory = &self.observation.persistent_state;
        if memory.uid.is_none() || memory.seat_id != Some(self.seat_id) {
            let effect =
                Effect::Machine(MachineEffect::StoreSeat(self.ctrl.uid.clone(), self.seat_id));
            return Step::act(effect, ReasonCode::AllWell, "records its cluster and seat on disk");
        }
        if self.ctrl.opened && memory.opened < self.ctrl.inc {
            let effect = Effect::Machine(MachineEffect::StoreOpened(self.ctrl.inc));
            return Step::act(
                effect,
                ReasonCode::Opening,
                "records on disk that clients may be served",
            );
        }
        None
    }
}
