//! Replaces one member at a time while etcd has a quorum (docs/protocol/membership.md#replacing-one-member).
//!
//! The leader removes the old member, adds a learner and promotes it, which works in every etcd from 3.5.10
//! on. `ctrl.op` keeps the stage of the one replacement that may run. The leader writes a stage before it
//! calls etcd, and lists etcd's members to see whether the call succeeded. So a lost answer does no harm.

use super::candidates::Candidate;
use crate::{
    boot, change,
    cluster::{Member, MemberId, Seat, SeatId},
    coordinator::cluster_view::{ANOTHERS_VOTER, ClusterView, Step},
    detail::Detail,
    mutant::{self, Mutant},
    observation::{LogState, MemberHost},
    reason::{Reason, ReasonCode},
    registry::{Change, ClusterRecord, Evidence, Operation, Stage},
    turn::{
        Effect, EtcdEffect, ExpectedMember, Join, ListedMember, MachineEffect, StartEtcd,
        TableEffect,
    },
    vote::Health,
};
use alloc::{borrow::Cow, string::String, vec::Vec};

impl ClusterView<'_> {
    /// Replaces a learner that can't be promoted: it has no usable log, its machine is gone, or its etcd does not
    /// stay up.
    fn begin_again(&self, op: &Operation, listed: &[ListedMember]) -> Option<Step> {
        let added = op.added?;
        self.records.seat(op.seat_id).ran.as_ref().filter(|ran| ran.member_id == added)?;
        let reports = |health| self.vote(op.seat_id).is_some_and(|vote| vote.health == health);
        // A machine that votes for the seat and is not the attested one does not run this learner.
        let successor = self.vote(op.seat_id).is_some() && !self.is_attested_away(op.seat_id);
        let because = if reports(Health::DataLost) && self.voted_since_its_start(op.seat_id) {
            // Nothing is lost with a learner, and without a log it never starts again. So there is nothing to wait for.
            "the learner has no usable log"
        } else if successor && self.records.is_attested(op.seat_id, self.ctrl.inc) {
            "the learner's machine is gone"
        } else if reports(Health::Stopped) && self.was_stopped_long(op.seat_id) {
            "the learner's etcd keeps exiting"
        } else {
            return None;
        };
        if let Some(next) = self.next_beside(op, listed) {
            let text = alloc::format!(
                "{because}; it is removed so that {} can be replaced first",
                self.name(next.seat_id)
            );
            return self.write_operation(self.called_off(op), text);
        }
        let text = alloc::format!("{because}; it is removed and another one added");
        self.write_operation(self.begun_again(op, added), text)
    }

    /// Whether a seat's last vote is about the member on record. One that arrives within a vote period of that record
    /// may be about the member before.
    fn voted_since_its_start(&self, seat_id: SeatId) -> bool {
        let known = &self.core.known;
        let recorded = known.since.ran.get(&seat_id).map(|(_, since)| self.now.since(*since));
        let voted = known.votes.age(seat_id, self.now);
        recorded.zip(voted).is_some_and(|(recorded, voted)| recorded >= voted + self.timers().vote)
    }

    /// Adds another learner if somebody removed this one by hand.
    fn begin_after_removal(&self, op: &Operation, listed: &[ListedMember]) -> Option<Step> {
        let added = op.added.filter(|_| op.stage.may_start())?;
        let (asked, _) = self.core.known.etcd.listed.as_ref()?;
        let (_, since) = self.core.known.since.version?;
        let is_listed = listed.iter().any(|member| member.id == added);
        if is_listed || *asked < since {
            return None; // an older list may be from before the learner was added
        }
        let text = "etcd no longer lists the learner; another one is added";
        self.write_operation(self.begun_again(op, added), text)
    }

    /// The cluster record with the replacement reset to its first stage, and the learner as the member to remove. If
    /// its promotion may still succeed, it counts as a voter until etcd no longer lists it.
    pub(super) fn begun_again(&self, op: &Operation, added: MemberId) -> ClusterRecord {
        let again =
            Operation { removed: Some(added), added: None, stage: Stage::Intent, ..op.clone() };
        let learner = Member { seat_id: op.seat_id, id: added };
        let promoted = (op.stage == Stage::Promoting).then_some(learner);
        let intent = Some(self.others(op).chain(promoted).collect());
        ClusterRecord { op: Some(again), intent, ..self.ctrl.clone() }
    }

    /// The leader's steps: begins a replacement or continues the present one.
    pub(crate) fn replace_members(&self) -> Option<Step> {
        if let Some(because) = self.pause() {
            return Step::wait(
                ReasonCode::Paused,
                alloc::format!(
                    "an operator paused automation: {because}; `requorum resume` ends the pause"
                ),
            );
        }
        if !self.reaches_quorum() {
            let idle = self.ctrl.op.is_none();
            return if idle {
                None
            } else {
                Step::wait(
                    ReasonCode::ReplaceWaits,
                    "the replacement of a member waits until etcd has a quorum",
                )
            };
        }
        if self.ctrl.op.is_none() && !self.wants_replacement() {
            return None;
        }
        let list =
            || Step::act(EtcdEffect::ListMembers, ReasonCode::Replacing, "lists etcd's members");
        let known = &self.core.known;
        let Some((asked, listed)) = &known.etcd.listed else { return list() };
        let step = self.await_following(listed).or_else(|| match &self.ctrl.op {
            Some(op) => self.continue_operation(op, listed),
            None => self.await_seal().or_else(|| self.begin_operation(listed)),
        });
        let age = self.now.since(*asked);
        // Only a new list shows that the learner has started.
        let awaits_start = self.ctrl.op.as_ref().is_some_and(|op| op.stage == Stage::Added)
            && matches!(step, Some(Step::Wait(_)));
        let usual = self.timers().poll.times(2);
        let is_new = age <= if awaits_start { self.hurried(usual) } else { usual }
            || *asked >= known.table.records.as_ref()?.0;
        // Over a slow link each renewal of the lease outlasts a new list, and the write would never get its turn.
        let may_write = matches!(step, Some(Step::Do(Effect::Table(_), _)))
            && age <= self.timers().gap
            && *asked >= known.since.version?.1;
        if is_new || may_write { step } else { list() }
    }

    fn begin_operation(&self, listed: &[ListedMember]) -> Option<Step> {
        let candidates = || self.candidates();
        let next = candidates().find(|candidate| self.has_room(candidate, listed));
        let Candidate { seat_id, removed, because } = next.or_else(|| candidates().next())?;
        let (does, done) = if self.ctrl.is_away(seat_id) {
            ("takes out", "taken out")
        } else {
            ("replaces", "replaced")
        };
        if next.is_none() {
            let text = alloc::format!(
                "{} will be {done} once enough of the other members are healthy; if one stays down, bring it back",
                self.name(seat_id)
            );
            return Step::wait(ReasonCode::ReplaceWaits, text);
        }
        if let Some(wait) =
            self.await_other_learner(listed).or_else(|| self.await_new_votes(seat_id))
        {
            return Some(wait);
        }
        let known =
            |listed: &ListedMember| self.ctrl.members.iter().any(|member| member.id == listed.id);
        if !listed.iter().all(|member| known(member) || self.is_stray(member)) {
            return Step::wait(
                ReasonCode::ReplaceWaits,
                "etcd lists a voter that is not on record, so no member is replaced: `requorum status` names \
                 it; if it is not needed, run `etcdctl member remove ID`",
            );
        }
        let members = self.ctrl.members.iter().copied();
        let others = members
            .filter(|member| member.seat_id != seat_id && Some(member.id) != removed)
            .collect();
        let op = Operation {
            seat_id,
            removed,
            added: None,
            stage: Stage::Intent,
            on_other_volume: false,
            because: because.into(),
        };
        let text = alloc::format!("{does} {}: {because}", self.name(seat_id));
        // Members are not compared during a replacement, so any difference is recorded with its first stage.
        let drift = self.drift_of(&self.ctrl.members, listed);
        let intent = Some(others).filter(|_| !mutant::is(Mutant::RemovalUnintended));
        let after = ClusterRecord { op: Some(op), intent, drift, ..self.ctrl.clone() };
        self.write_operation(after, text)
    }

    pub(crate) fn write_operation(
        &self,
        after: ClusterRecord,
        text: impl Into<Cow<'static, str>>,
    ) -> Option<Step> {
        Step::act(
            TableEffect::Write(change::operation(self.ctrl, after)),
            ReasonCode::Replacing,
            text,
        )
    }

    fn continue_operation(&self, op: &Operation, listed: &[ListedMember]) -> Option<Step> {
        let seat = self.ctrl.seat(op.seat_id)?;
        let at_seat = listed.iter().find(|member| member.peer_url == seat.peer_url);
        if op.stage.may_start()
            && at_seat.is_some_and(|member| member.learner)
            && let Some(step) = self.begin_again(op, listed)
        {
            return Some(step);
        }
        if let Some(step) =
            self.call_off_if_away(op, listed).or_else(|| self.begin_after_removal(op, listed))
        {
            return Some(step);
        }
        if let Some(added) = op.added.filter(|_| op.stage.may_start())
            && self.successor(seat).is_some()
            && self.seats_for_learner(seat.id, listed) != self.ctrl.seats
        {
            let text =
                "the learner's machine was replaced; another learner is added at the new URL";
            return self.write_operation(self.begun_again(op, added), text);
        }
        match op.stage {
            Stage::Intent | Stage::Leaving => self.take_out(op, listed),
            Stage::Removed => self.add_learner(op, seat, listed),
            Stage::Added => {
                self.give_way(op, listed).or_else(|| self.await_learner(op, seat, at_seat))
            }
            Stage::Promoting => self.give_way(op, listed).or_else(|| self.promote(op, at_seat)),
            Stage::CalledOff => self.take_back(at_seat),
        }
    }

    /// The voters other than the one that is being replaced.
    pub(crate) fn others(&self, op: &Operation) -> impl Iterator<Item = Member> {
        let stays = |member: &Member| member.seat_id != op.seat_id && Some(member.id) != op.removed;
        self.ctrl.members.iter().copied().filter(stays)
    }

    /// The cluster record with the replacement at another stage.
    fn at_stage(&self, op: &Operation, stage: Stage, added: Option<MemberId>) -> ClusterRecord {
        let op = Some(Operation { stage, added, ..op.clone() });
        ClusterRecord { op, ..self.ctrl.clone() }
    }

    fn take_out(&self, op: &Operation, listed: &[ListedMember]) -> Option<Step> {
        let still_listed = |id: &MemberId| listed.iter().any(|member| member.id == *id);
        if let Some(id) = op.removed.filter(still_listed) {
            if listed.iter().all(|member| member.learner || member.id == id) {
                let name = self.name(op.seat_id);
                let text = alloc::format!("{name} is not removed, because it is etcd's only voter");
                return self.end_as_last_voter(listed, text);
            }
            if let Some(wait) = self.await_room(op, id, listed) {
                return Some(wait);
            }
            return Step::act(
                EtcdEffect::RemoveMember(id),
                ReasonCode::Replacing,
                "removes the old member from etcd",
            );
        }
        // A sole voter that forgot the removal would wait for a member that nobody starts.
        let is_alone = self.core.known.etcd.listed_voters().len() == 1;
        if let Some(step) = self.sync_voters().filter(|_| is_alone && op.removed.is_some()) {
            return Some(step);
        }
        if op.stage == Stage::Leaving {
            return self.finish_removal(op, listed);
        }
        if self.ctrl.is_away(op.seat_id) {
            return self.finish_departure(op);
        }
        let members = self.others(op).collect();
        let seats = self.seats_for_learner(op.seat_id, listed);
        let after = ClusterRecord {
            seats,
            members,
            intent: None,
            ..self.at_stage(op, Stage::Removed, None)
        };
        self.write_operation(after, "the old member is removed")
    }

    fn add_learner(&self, op: &Operation, seat: &Seat, listed: &[ListedMember]) -> Option<Step> {
        let Some(found) = listed.iter().find(|member| member.peer_url == seat.peer_url) else {
            let stray = listed.iter().find(|member| self.is_stray(member));
            if let Some(stray) = stray {
                let text = "removes a leftover learner that is not running";
                return Step::act(EtcdEffect::RemoveMember(stray.id), ReasonCode::Replacing, text);
            }
            if let Some(wait) = self.await_other_learner(listed) {
                return Some(wait);
            }
            if let Some(step) = self.give_way_to_removal(op, listed) {
                return Some(step);
            }
            let effect = Effect::Etcd(EtcdEffect::AddLearner { peer_url: seat.peer_url.clone() });
            return Step::act(effect, ReasonCode::Replacing, "adds a learner in its place");
        };
        if found.learner && !found.started {
            // The learner's machine needs to know of changes by hand before its first start.
            let drift =
                self.drift_of(&self.ctrl.members, listed).or_else(|| self.ctrl.drift.clone());
            let after = ClusterRecord { drift, ..self.at_stage(op, Stage::Added, Some(found.id)) };
            return self
                .write_operation(after, "etcd lists the learner, and its machine may start it");
        }
        // This member was started before, by hand or by a late call, so it can't start with an empty data
        // dir. If it is a voter, fences must also block it until it is removed.
        let again = Operation { removed: Some(found.id), ..op.clone() };
        let begun = Member { seat_id: op.seat_id, id: found.id };
        let voter = Some(begun).filter(|_| !found.learner);
        let intent = Some(self.others(op).chain(voter).collect());
        let after = ClusterRecord { intent, ..self.at_stage(&again, Stage::Intent, None) };
        let text = if found.learner {
            "a learner that was started before has this seat's address; it is removed first"
        } else {
            "a voter that was added by hand has this seat's address; it is removed first"
        };
        self.write_operation(after, text)
    }

    /// Waits while etcd has another learner, because it allows only one at a time.
    fn await_other_learner(&self, listed: &[ListedMember]) -> Option<Step> {
        let other = listed.iter().find(|member| member.learner && !self.is_stray(member))?;
        let (id, url) = (other.id, &other.peer_url);
        let text = alloc::format!(
            "etcd allows one learner at a time, and has learner {id} at {url}: promote it, or run \
             `etcdctl member remove {id}`"
        );
        Step::wait(ReasonCode::ReplaceWaits, text)
    }

    fn await_learner(
        &self,
        op: &Operation,
        seat: &Seat,
        at_seat: Option<&ListedMember>,
    ) -> Option<Step> {
        // A voter can be fenced only if its machine is on record, so that comes before the promotion.
        let ran = self.records.seat(op.seat_id).ran.as_ref().map(|ran| ran.member_id);
        let known = |member: &&ListedMember| member.started && ran == Some(member.id);
        let Some(learner) = at_seat.filter(known) else {
            let text = alloc::format!("waits until {} has started as a learner", seat.name);
            return Step::wait(ReasonCode::Replacing, text);
        };
        if let Some(wait) = self.delay_promotion() {
            return Some(wait);
        }
        let new = Member { seat_id: op.seat_id, id: learner.id };
        let intent = Some(self.others(op).chain(core::iter::once(new)).collect());
        let intent = intent.filter(|_| !mutant::is(Mutant::PromoteUnintended));
        let after =
            ClusterRecord { intent, ..self.at_stage(op, Stage::Promoting, Some(learner.id)) };
        self.write_operation(after, "the learner is running and may be promoted")
    }

    /// Commits an entry after a change of the voters. Only then does etcd sync the commit index of that change, which a
    /// member could otherwise forget in a crash.
    fn sync_voters(&self) -> Option<Step> {
        let (etcd, since) = (&self.core.known.etcd, self.core.known.since.version);
        let is_synced = etcd.voters_before_entry == etcd.listed_voters()
            && etcd.empty_entry >= since.map(|(_, at)| at);
        let text = "commits an empty raft entry, so that no restart forgets the new voters";
        (!is_synced)
            .then(|| Step::act(EtcdEffect::CommitEmptyEntry, ReasonCode::Replacing, text))?
    }

    fn promote(&self, op: &Operation, at_seat: Option<&ListedMember>) -> Option<Step> {
        if at_seat.is_some_and(|member| !member.learner) {
            // Fences that block an even number of voters need not block those before.
            let is_even = self.ctrl.intent.as_ref().is_some_and(|it| it.len().is_multiple_of(2));
            if let Some(step) = self.sync_voters().filter(|_| is_even) {
                return Some(step);
            }
            let mut members = self.ctrl.intent.clone().unwrap_or_default();
            if mutant::is(Mutant::PromoteUnintended) {
                let id = op.added.unwrap_or(MemberId(0));
                members = self.others(op).chain([Member { seat_id: op.seat_id, id }]).collect();
            }
            members.sort_unstable();
            let after = ClusterRecord { op: None, intent: None, members, ..self.ctrl.clone() };
            return self.write_operation(after, "the new member is a voter");
        }
        let Some(id) = op.added else {
            return Step::wait(
                ReasonCode::ReplaceWaits,
                "the record of the replacement names no learner",
            );
        };
        let waits = |why: String| match self.is_overdue() {
            true => Reason::new(ReasonCode::ReplaceWaits, why),
            false => Reason::new(ReasonCode::Replacing, "waits until the learner reports progress"),
        };
        // S18: etcd promotes a learner by the entries that it acknowledged, even if its
        // process has ended since.
        if !self.runs(op.seat_id) {
            let text = alloc::format!(
                "{} can be promoted once its etcd is running: run `requorum explain` there to see why it is \
                 not",
                self.name(op.seat_id)
            );
            return Some(Step::Wait(waits(text)));
        }
        // etcd also promotes a learner that has since been partitioned, until it lags by a tenth of the log.
        if self.would_be_missed(op.seat_id) {
            let text = alloc::format!(
                "{} can be promoted once it receives etcd's entries, because the quorum would \
                 depend on it: check that the other members reach its peer URL",
                self.name(op.seat_id)
            );
            // If clients write nothing, the learner needs another entry to show that it receives them.
            let last = self.core.known.etcd.empty_entry;
            if last.is_none_or(|at| self.now.since(at) >= self.hurried(self.timers().vote)) {
                return Some(Step::Do(EtcdEffect::CommitEmptyEntry.into(), waits(text)));
            }
            return Some(Step::Wait(waits(text)));
        }
        Step::act(
            EtcdEffect::Promote(id),
            ReasonCode::Replacing,
            "promotes the learner as soon as it is in sync",
        )
    }

    /// Whether the present stage has lasted longer than a few rounds of votes take.
    pub(crate) fn is_overdue(&self) -> bool {
        let since = self.core.known.since.version;
        since.is_some_and(|(_, at)| self.now.since(at) >= self.timers().lin.times(2))
    }

    /// The steps of the new member's machine: moves the old data aside, records `ran`,
    /// and starts the learner.
    pub(crate) fn replacement_part(&self) -> Option<Step> {
        let op = self.ctrl.op.as_ref().filter(|op| op.seat_id == self.seat_id)?;
        if mutant::is(Mutant::AsideEarly) && op.stage == Stage::Intent {
            return self.move_old_data_aside();
        }
        let added = op.added.filter(|_| op.stage.may_start())?;
        let owner = self.owner()?;
        let recorded =
            self.mine.ran.as_ref().filter(|ran| ran.inc == self.ctrl.inc && ran.member_id == added);
        if recorded.is_some() && !self.ran_here() {
            return Step::wait(
                ReasonCode::ReplaceWaits,
                "another machine ran the member that is being added here: bring it back, or if it is \
                 permanently gone, run `requorum attest` for this node",
            );
        }
        if recorded.is_none() && !op.on_other_volume && self.is_volume_away() {
            let text = alloc::format!(
                "the data dir is empty and not on the file system that this node's member ran on: mount its \
                 volume, or if that is permanently gone, run `requorum replace {}`",
                self.core.me.name
            );
            return Step::wait(ReasonCode::ReplaceWaits, text);
        }
        let (holds_it, empty) = (self.held() == Some(added), self.data().log == LogState::Missing);
        if !holds_it && let Some(conflict) = self.why_no_learner_starts() {
            return Some(conflict);
        }
        let record = |record: fn(Change) -> Change| {
            let fs = self.data().fs.clone()?;
            let instance = self.core.me.instance.clone();
            let ran = MemberHost {
                inc: self.ctrl.inc,
                instance,
                member_id: added,
                plan: String::new(),
                fs,
            };
            let change = change::first_start(self.ctrl, self.seat_id, self.mine, owner, ran);
            let text = "records that this machine runs the new member";
            Step::act(TableEffect::Write(record(change)), ReasonCode::Replacing, text)
        };
        match (recorded, holds_it) {
            (Some(_), true) => None,
            // A learner started earlier for this seat has taken the present learner's id, because etcd matches members
            // by peer URL. It has a log, so it is kept and never started empty.
            (None, true) => record(change::of_running_member),
            (None, false) => self.move_old_data_aside().or_else(|| record(|change| change)),
            // Other data in the data dir, such as an older copy, must not count as the learner's.
            (Some(ran), false)
                if self.observation.persistent_state.ran.as_ref() != Some(ran) && empty =>
            {
                Step::act(
                    MachineEffect::StoreRan(ran.clone()),
                    ReasonCode::Replacing,
                    "copies the record of the member that runs here to the root disk",
                )
            }
            (Some(_), false) if !self.is_stopped() => {
                Step::wait(ReasonCode::Replacing, "the learner is starting")
            }
            (Some(_), false) if !self.never_started() => {
                // The learner may be promoted at any moment. With an empty data dir it would have forgotten
                // entries that it acknowledged.
                Step::wait(
                    ReasonCode::Degraded,
                    "the learner's data is gone, and etcd is not started with an empty data dir",
                )
            }
            // A volume that was unmounted when `ran` was recorded has been mounted since.
            (Some(_), false) if !empty || boot::holds_leftovers(self.data()) => {
                self.move_old_data_aside()
            }
            (Some(_), false) => self.start_learner(added),
        }
    }

    fn why_no_learner_starts(&self) -> Option<Step> {
        if self.observation.persistent_state.retired >= self.ctrl.inc
            && !self.this_machine_is_attested()
        {
            return Some(Step::Wait(Detail::AttestedState.reason("")));
        }
        self.conflict_here().or_else(|| self.await_own_url())
    }

    fn start_learner(&self, added: MemberId) -> Option<Step> {
        let member = ExpectedMember { member_id: added, cluster_id: self.ctrl.cluster_id };
        let start = StartEtcd { quarantined: false, member, join: Some(self.join(self.seat_id)) };
        if let Err(refusal) = self.decide_start(&start) {
            return Some(Step::Wait(refusal));
        }
        Step::act(MachineEffect::Start(start, None), ReasonCode::Replacing, "starts the learner")
    }

    /// Waits if the volume of another seat is mounted here. If its data were moved aside, that seat's voter
    /// would count as lost once the volume is back.
    pub(crate) fn leave_anothers_voter(&self) -> Option<Step> {
        let held = self.held();
        let voters = self.ctrl.members.iter().chain(self.ctrl.intent.iter().flatten());
        let mut elsewhere = voters.filter(|member| member.seat_id != self.seat_id);
        elsewhere
            .any(|member| Some(member.id) == held)
            .then(|| Step::Wait(Reason::new(ReasonCode::Foreign, ANOTHERS_VOTER)))
    }

    fn move_old_data_aside(&self) -> Option<Step> {
        if !self.is_stopped() {
            return Step::act(MachineEffect::Stop, ReasonCode::Replacing, "stops the old member");
        }
        let log_alone =
            mutant::is(Mutant::LeftDatabaseStays) && self.data().log == LogState::Missing;
        let is_swapping = self.data().swap.is_some(); // left over from a restore that was given up
        if !(self.data().occupied || is_swapping) || log_alone {
            return None;
        }
        if let Some(wait) = self.leave_anothers_voter().or_else(|| self.await_disk()) {
            return Some(wait);
        }
        let inc = self.data_inc().unwrap_or(0);
        let plain = || Reason::new(ReasonCode::Replacing, "moves the old member's data aside");
        Some(Step::Do(
            MachineEffect::MoveAside { inc }.into(),
            self.unrestored_writes().unwrap_or_else(plain),
        ))
    }

    /// Describes the writes of a member that came back too late for the last restore.
    pub(crate) fn unrestored_writes(&self) -> Option<Reason> {
        // An operator who names a source gives up the later writes of the members that take part.
        let fenced =
            self.mine.fence.as_ref().filter(|it| it.kind == Evidence::Consent).map(|it| it.inc);
        let ended = self.ctrl.predecessor().filter(|it| !it.is_named || fenced != Some(it.inc))?;
        let own = self.provenance().filter(|it| it.cluster_id == ended.cluster_id)?.revision;
        let restored = Some(self.ctrl.source.as_ref()?.revision).filter(|it| *it < own)?;
        let text = alloc::format!(
            "moves its old member aside, which has revision {own} although only {restored} was restored: \
             `requorum restore --undo --because TEXT` on this node goes back to it, and sets aside all writes since"
        );
        Some(Reason::new(ReasonCode::Degraded, text))
    }

    /// The settings for a learner's first start. etcd joins a cluster only if it is given exactly the present members,
    /// so manual changes are included.
    fn join(&self, seat_id: SeatId) -> Join {
        let voters = || self.ctrl.members.iter().filter(|voter| !self.is_unlisted(voter.seat_id));
        let listed = self
            .ctrl
            .seats
            .iter()
            .filter(|seat| seat.id == seat_id || voters().any(|it| it.seat_id == seat.id));
        let pairs = listed.map(|seat| alloc::format!("{}={}", seat.name, seat.peer_url));
        let others =
            self.ctrl.unattended.iter().filter(|member| voters().any(|it| it.id == member.id));
        let others = others.map(|member| alloc::format!("{}={}", member.id, member.peer_url));
        let added = self.unrecorded_voters().map(|(id, url)| alloc::format!("{id}={url}"));
        let pairs: Vec<String> = pairs.chain(others).chain(added).collect();
        Join { initial_cluster: pairs.join(","), token: self.ctrl.token.clone(), existing: true }
    }
}
