//! Handles operators' commands: checks each one against the present view, records it with one conditional
//! write, and then replies.
//!
//! Commands come from the agent's local socket, or from a command on a machine without an agent.

use crate::{
    adopting, change,
    cluster::{Instance, SeatId, quorum},
    coordinator::{
        cluster_view::{ClusterView, Step},
        known::commands::{CommandState, PendingCommand},
        outlook::ClusterState,
        restore::unopened::ADOPT_AND_ROLL_BACK,
        rules::COMMAND,
        state::Coordinator,
    },
    divergence::named_node,
    limits::{BECAUSE_MAX, COMMAND_TIMEOUT},
    manifest::{Manifest, SnapshotTrigger},
    mutant::{self, Mutant},
    observation::ProbeResult,
    reason::{Reason, ReasonCode},
    received_votes::QuorumState,
    registry::{
        Attestation, Change, ClusterRecord, Confirmation, Phase, RestoreRequest, Row,
        adoption::{self, Adoption},
    },
    source,
    time::Moment,
    turn::{Command, CommandReply, DataEffect, Effect, Lane, TableEffect, Turn},
    vote::Health,
};
use alloc::{borrow::Cow, string::String, vec::Vec};

impl Coordinator {
    /// Begins the commands that can begin now, and collects the replies.
    pub(crate) fn answer_commands(&mut self, now: Moment, turn: &mut Turn) {
        for mut pending in core::mem::take(&mut self.commands.open) {
            if pending.state != CommandState::Saving && pending.state != CommandState::Waiting {
                self.commands.open.push(pending); // its record is being written
            } else if let Some(reply) = self.start_command(now, &mut pending, turn) {
                self.commands.replies.push((pending.ticket, reply));
            } else {
                self.commands.open.push(pending);
            }
        }
        turn.replies = core::mem::take(&mut self.commands.replies);
    }

    /// Checks a command against the present view and begins it. Returns the reply if there is nothing to wait for.
    /// Without a view the command waits for a moment, because a read is usually under way.
    fn start_command(
        &mut self,
        now: Moment,
        pending: &mut PendingCommand,
        turn: &mut Turn,
    ) -> Option<CommandReply> {
        let running = self.lanes.running(Lane::Data);
        if matches!(running, Some(Effect::Data(DataEffect::Save(save))) if save.reason == SnapshotTrigger::Hand)
        {
            return None; // the running save gives the reply
        }
        // Wake the other agents before replying, so that a retry of the command can succeed.
        if pending.command.needs_silence()
            && self.known.pace.recorded.0.is_slow()
            && now.since(pending.received_at) < COMMAND_TIMEOUT
        {
            return None;
        }
        let seatless = || self.view_without_seat(now).filter(|_| pending.command.needs_silence());
        let view = match self.view(now).or_else(|reason| seatless().ok_or(reason)) {
            Ok(view) => view,
            Err(_) if pending.state == CommandState::Saving => return None,
            Err(reason) => {
                let passing =
                    matches!(reason.code, ReasonCode::Blind | ReasonCode::StoreUnreachable);
                let waits = passing && now.since(pending.received_at) < COMMAND_TIMEOUT;
                let cause = self.why_silent(now).filter(|_| reason.code == ReasonCode::Blind);
                let text = cause.map(|it| {
                    alloc::format!("this agent takes no commands now: {it}; use another node")
                });
                let reason = text.map_or(reason, |it| Reason::new(ReasonCode::Blind, it));
                return (!waits).then_some(CommandReply::Refused(reason));
            }
        };
        if pending.command == Command::Save {
            // One slow answer of a running etcd must not fail a backup script.
            let is_slow = view.observation.etcd == ProbeResult::NoAnswer && !view.is_stopped();
            if is_slow && now.since(pending.received_at) < COMMAND_TIMEOUT.half() {
                return None;
            }
            let refused = view.why_no_save();
            self.known.saves.requested = refused.is_none();
            pending.state = CommandState::Saving;
            return refused.map(CommandReply::Refused);
        }
        // If the manifest can't be read soon, the request is recorded, and the leader compares the versions.
        if let Command::Restore(request) = &pending.command {
            match view.check_rollback(request, pending.received_at) {
                Some(Step::Wait(refusal)) => return Some(CommandReply::Refused(refusal)),
                Some(Step::Do(read, reason))
                    if now.since(pending.received_at) < COMMAND_TIMEOUT.half() =>
                {
                    self.begin(now, read, Some((COMMAND, &reason)), turn);
                    return None;
                }
                Some(Step::Do(..)) | None => {}
            }
        }
        let (change, reason) = match view.decide_command(pending.command.clone()) {
            Ok(decided) => decided,
            Err(refusal) => return self.refuse_if_current(pending, refusal),
        };
        if matches!(pending.command, Command::DryRun(_)) {
            return Some(CommandReply::Accepted(reason));
        }
        let change = view.with_confirmation(&pending.command, change);
        if self.begin(
            now,
            TableEffect::Write(change.clone()).into(),
            Some((COMMAND, &reason)),
            turn,
        ) {
            pending.state = CommandState::Writing(change, reason);
        }
        None
    }

    /// Only a write proves that the records are current. So a refusal needs records that were read after the command
    /// arrived: the operator may just have given another command on another node.
    fn refuse_if_current(&mut self, pending: &PendingCommand, why: Reason) -> Option<CommandReply> {
        let table = &mut self.known.table;
        table.must_read |= table.records.as_ref().is_some_and(|(at, _)| *at < pending.received_at);
        (!table.must_read).then_some(CommandReply::Refused(why))
    }
}

/// The write that a command leads to, with the reply after it; or the reason why the command is refused.
pub(crate) type CommandResult = Result<(Change, Reason), Reason>;

fn refuse<T>(code: ReasonCode, text: impl Into<Cow<'static, str>>) -> Result<T, Reason> {
    Err(Reason::new(code, text))
}

impl ClusterView<'_> {
    fn decide_command(&self, command: Command) -> CommandResult {
        let recorded = |after: ClusterRecord, text: &'static str| {
            Ok((
                change::operator_command(self.ctrl, after),
                Reason::new(ReasonCode::Requested, text),
            ))
        };
        let ctrl = || self.ctrl.clone();
        match command {
            Command::Save => refuse(ReasonCode::Saving, "a save needs no record"),
            Command::Restore(request) => self.decide_restore(request),
            Command::Attest { seat_id, by, because } => self.decide_attest(seat_id, by, because),
            Command::Replace { seat_id, because } => self.decide_replace_diverged(seat_id, because),
            Command::AttestNamed { name, by, because } => {
                let seat =
                    self.ctrl.seat_named(&name).ok_or_else(|| Reason::unknown_seat(&name))?;
                self.decide_attest(seat.id, by, because)
            }
            Command::RestoreWithout { names, request } => {
                self.decide_restore_without(&names, request)
            }
            Command::Join { replaces, because } => self.decide_join(replaces.as_deref(), because),
            Command::Remove { name, because } => self.decide_remove(&name, because),
            Command::DryRun(command) => self.decide_command(*command),
            Command::Rename { old, new } => self.decide_rename(&old, &new),
            Command::Approve { attempt } => self.decide_approval(attempt, None),
            Command::ApproveQuestion { attempt, question } => {
                self.decide_approval(attempt, Some(question))
            }
            Command::Abort if self.ctrl.phase == Phase::Fencing => {
                let after = change::aborted(self.ctrl);
                recorded(ClusterRecord { request: None, ..after }, self.abort_reply())
            }
            Command::Abort if self.ctrl.request.is_some() => {
                recorded(ClusterRecord { request: None, ..ctrl() }, "the request is withdrawn")
            }
            Command::Abort => match (&self.ctrl.op, self.refuse_abort()) {
                (Some(op), _) => self.decide_cancel(op),
                (None, Some(refusal)) => Err(refusal),
                (None, None) => Err(self.nothing_to_abort()),
            },
            Command::Adopt { sha256, inc, by, because, unix_time: said } => {
                let now = self.ctrl.inc;
                self.decide_adoption(
                    inc,
                    Adoption { sha256, inc: now, by, because, unix_time: said },
                )
            }
            Command::Pause { because, until: paused_until } => {
                let after = ClusterRecord { paused: Some(because), paused_until, ..ctrl() };
                recorded(after, "automation is paused")
            }
            // an operator may have begun a new pause since the agent saw the previous one expire
            Command::EndPause { unix_time }
                if self.ctrl.paused_until.is_none_or(|until| unix_time < until) =>
            {
                refuse(ReasonCode::Paused, "no pause is due to end")
            }
            Command::Resume | Command::EndPause { .. } => {
                let after = ClusterRecord { paused: None, paused_until: None, ..ctrl() };
                recorded(after, "automation is on again")
            }
        }
    }

    /// Records the loss or the diverged data shown in a command's reply, because the command approves only that.
    fn with_confirmation(&self, command: &Command, change: Change) -> Change {
        let Some(shown) = self.confirmation(command, &change) else { return change };
        let has_content = shown.proposal.is_some() || !shown.diverged.is_empty();
        change.with_ctrl(|after| after.confirmed = has_content.then(|| shown.into()))
    }

    fn confirmation(&self, command: &Command, change: &Change) -> Option<Confirmation> {
        let after = (change.record.row() == Row::Ctrl).then(|| change_target(change.clone()))?;
        let ids = |only: Option<SeatId>| {
            let seats = self.ctrl.seats.iter().filter(|seat| only.is_none_or(|id| id == seat.id));
            let in_place = seats
                .filter_map(|seat| self.diverged_at(seat.id))
                .filter(|it| it.data.directory.is_none());
            Vec::from_iter(in_place.map(|it| it.id.clone()))
        };
        let mut shown = Confirmation { inc: self.ctrl.inc, ..Confirmation::default() };
        if let Command::Replace { seat_id, .. } = command {
            self.diverged_at(*seat_id)?;
            shown.diverged = ids(Some(*seat_id));
            shown.replaces = true;
        } else if matches!(command, Command::RestoreWithout { .. }) && self.ctrl.opened {
            after.request.filter(RestoreRequest::accepts_fewer)?;
            shown.proposal = self.expected_restore();
        } else if matches!(command, Command::Restore(request) if self.ctrl.opened || self.is_choice(request))
        {
            shown.diverged = ids(None);
            shown.kept = after.named_source().and_then(|it| named_node(it)).map(Into::into);
        } else {
            return None;
        }
        Some(shown)
    }

    /// `replace`, which also lets a replacement go on that waits because the node's data has diverged.
    pub(crate) fn decide_replace_diverged(
        &self,
        seat_id: SeatId,
        because: String,
    ) -> CommandResult {
        let Some(diverged) = self.diverged_at(seat_id) else {
            return self.decide_replace(seat_id, because);
        };
        self.check_in_place(Some(seat_id))?;
        let name = self.name(seat_id);
        let text = alloc::format!("{name} is being replaced; {}", diverged.fate(&name));
        let is_under_way = self.ctrl.op.as_ref().is_some_and(|op| op.seat_id == seat_id);
        match self.decide_replace(seat_id, because) {
            Ok((change, reason)) => Ok((change, Reason::new(reason.code, text))),
            Err(refusal) if !self.quorum_is_proven() => {
                let text = "no member of the recorded cluster reports a quorum, so none can be replaced: `requorum \
                            status` shows the choices for diverged data";
                refuse(refusal.code, text)
            }
            Err(_) if is_under_way => Ok(self.unchanged(text)),
            Err(refusal) => Err(refusal),
        }
    }

    /// The result of a command that has been carried out before. The write confirms that the record is current.
    pub(crate) fn unchanged(&self, text: String) -> (Change, Reason) {
        let change = change::operator_command(self.ctrl, self.ctrl.clone());
        (change, Reason::new(ReasonCode::Requested, text))
    }

    fn abort_reply(&self) -> &'static str {
        if self.refuse_while_committed().is_some() {
            return "the restore attempt is aborted, but the previous restore is committed, so the agents go on with \
                    that, or ask again if they can't; `requorum status` shows what to do";
        }
        if self.diverged_seats().next().is_none() {
            return "the restore attempt is aborted";
        }
        "the restore attempt is aborted; no agent starts diverged data, except a forced member that is the last \
         survivor: `requorum status` shows what to do"
    }

    fn nothing_to_abort(&self) -> Reason {
        let is_lost = self.cluster_state() == ClusterState::QuorumLost;
        let code = if is_lost { ReasonCode::QuorumLost } else { ReasonCode::AllWell };
        let text = "there is nothing to abort: no restore attempt is open, and no member is being replaced. To keep \
                    the agents from beginning either, run `requorum pause --because TEXT`";
        Reason::new(code, text)
    }

    /// Adds a hint to a refusal that may rest on the last votes of machines that have just failed.
    pub(crate) fn unless_just_failed(&self, seats: &[SeatId], refusal: Reason) -> Reason {
        if seats.iter().all(|seat_id| self.vote(*seat_id).is_none()) {
            return refusal;
        }
        let text = alloc::format!(
            "{}. A vote counts for {} s: if the failure is more recent, run this again after that time",
            refusal.text,
            self.timers().lin.0.div_ceil(1000)
        );
        Reason::new(refusal.code, text)
    }

    fn refuse_abort(&self) -> Option<Reason> {
        self.refuse_while_committed().or_else(|| self.opened_without_quorum())
    }

    /// Why this node can't save a snapshot now; `None` if it can.
    fn why_no_save(&self) -> Option<Reason> {
        if self.owner().is_none() {
            let text = alloc::format!(
                "this agent does not hold the seat of {}: if it has just started, try again in a \
                 moment; if another machine votes for the seat, save the snapshot there",
                self.core.me.name
            );
            return Some(Reason::new(ReasonCode::SeatTaken, text));
        }
        let text = match self.answer() {
            None if self.diverged.is_some() => {
                "this node's data has diverged, so it is no backup of the recorded cluster: `requorum status` \
                 shows the choices, and what each does with that data"
            }
            None if matches!(self.observation.etcd, ProbeResult::Refused { .. }) => {
                "this node's etcd refuses the agent's requests, so the agent can't save a snapshot: `requorum \
                 status` shows which credentials it needs"
            }
            None => {
                "this node's etcd does not answer: save the snapshot on another node; `requorum \
                 check` shows the state of each"
            }
            Some(status) if status.learner => {
                "this node's member is a learner: save the snapshot on another node"
            }
            Some(_) => return None,
        };
        Some(Reason::new(ReasonCode::Unable, text))
    }

    fn decide_adoption(&self, of: u64, adoption: Adoption) -> CommandResult {
        if let Some(refusal) = adopting::refusal(self.ctrl, of) {
            return Err(refusal);
        }
        if !adoption::is_short(&adoption.because) {
            let text = alloc::format!(
                "the reason is too long, because only {BECAUSE_MAX} bytes are kept with a \
                 snapshot: give a shorter one"
            );
            return refuse(ReasonCode::DoubtfulSnapshot, text);
        }
        let adopted = adoption::with_adoption(self.ctrl, adoption, of);
        let after = ClusterRecord { adopted, ..self.ctrl.clone() };
        Ok((change::operator_command(self.ctrl, after), adopting::accepted(self.ctrl)))
    }

    /// Replaces a committed restore. One conditional write records the request and begins the attempt. If the
    /// incarnation has opened first, the write fails; otherwise it can't open while the request is pending.
    fn decide_other_source(&self, request: RestoreRequest) -> CommandResult {
        self.check_named_source(&request)?;
        if let Some(Step::Wait(reason)) =
            self.paused().or_else(|| self.conflicts_prevent_a_restore())
        {
            return Err(reason);
        }
        let mut after = if self.ctrl.phase == Phase::Fencing {
            ClusterRecord { parked: None, ..self.ctrl.clone() }
        } else {
            change_target(change::start_fencing(self.ctrl))
        };
        after.request =
            Some(RestoreRequest { scope: Vec::new(), attempt: Some(after.attempt), ..request });
        let text = "the restore is requested, and replaces the one that is not yet open to clients; `requorum \
                    status -w 2` shows its progress";
        Ok((change::operator_command(self.ctrl, after), Reason::new(ReasonCode::Requested, text)))
    }

    pub(crate) fn check_named_source(&self, request: &RestoreRequest) -> Result<(), Reason> {
        let inc = source::lineage(self.ctrl);
        let folder = Manifest::folder(inc);
        let Some(named) = request.source.as_ref().filter(|key| !key.starts_with(&folder)) else {
            return Ok(());
        };
        let mut text = alloc::format!(
            "{named} is not a manifest of incarnation {inc}: those are named {folder}REVISION-SHA.json"
        );
        if Manifest::inc_of(named).is_some_and(|of| of < inc) {
            text += &alloc::format!("; {ADOPT_AND_ROLL_BACK}");
        }
        refuse(ReasonCode::NoSnapshot, text)
    }

    pub(crate) fn decide_restore(&self, request: RestoreRequest) -> CommandResult {
        if self.is_choice(&request) {
            return self.decide_choice(request);
        }
        match self.refuse_while_committed() {
            Some(_) if request.source.is_some() => return self.decide_other_source(request),
            // A quorum in quarantine serves no clients.
            Some(refusal) if self.quorum_is_proven() && !request.rollback => return Err(refusal),
            Some(_) | None => {}
        }
        let alive = self.verdict() == QuorumState::QuorumAlive;
        if alive && !request.rollback {
            let text = "the last votes show a quorum, so nothing has to be restored: if etcd has only just \
                        failed, run this again in a minute; to go back to an earlier snapshot, run `requorum \
                        restore --rollback --from KEY --because TEXT`";
            return refuse(ReasonCode::QuorumAlive, text);
        }
        if !request.rollback && self.is_kept_down_by_operators() {
            let text = "operators stopped etcd, and its data is still there: run `systemctl start` \
                        to continue with it, or `requorum restore --rollback` to restore the \
                        newest snapshot instead";
            return refuse(ReasonCode::StoppedByOperator, text);
        }
        let answers = request.source.is_some() && self.question_after_going_first().is_some();
        if self.ctrl.request.is_some() && !answers {
            return refuse(
                ReasonCode::Requested,
                "a restore has already been requested; `requorum status` shows it",
            );
        }
        if let Some(Step::Wait(reason)) =
            self.conflicts_prevent_a_restore().or_else(|| self.unconfirmed_move())
        {
            return Err(reason);
        }
        self.check_named_source(&request)?;
        let scope: Vec<SeatId> = if request.rollback {
            self.ctrl.voters_with_agents().map(|member| member.seat_id).collect()
        } else {
            Vec::new()
        };
        let request = RestoreRequest { scope, attempt: None, ..request };
        let after = if self.ctrl.request.as_ref().is_some_and(RestoreRequest::accepts_fewer) {
            // Only the source changes: the machines are still gone.
            self.with_request(RestoreRequest { rollback: false, ..request })
        } else {
            ClusterRecord { request: Some(request), ..self.ctrl.clone() }
        };
        Ok((
            change::operator_command(self.ctrl, after),
            Reason::new(
                ReasonCode::Requested,
                "the restore is requested; `requorum status -w 2` shows its progress",
            ),
        ))
    }

    /// Whether operators have stopped a quorum of members, so that starting them is enough. A restore attempt would be
    /// aborted.
    fn is_kept_down_by_operators(&self) -> bool {
        let members = &self.ctrl.members;
        let kept = members.iter().filter(|member| {
            self.vote(member.seat_id).is_some_and(|vote| vote.health == Health::StoppedByOperator)
        });
        kept.count() >= quorum(members.len())
    }

    /// Fails if the machine shows a sign of life, or was not watched for long enough.
    fn check_silence(&self, seat_id: SeatId, machine: &Instance) -> Result<(), Reason> {
        if let Some(reason) = self.core.await_fast_pace(self.ctrl) {
            return Err(reason);
        }
        if self.vote(seat_id).is_some_and(|vote| vote.instance == *machine) {
            let text = alloc::format!(
                "{} still votes from machine {machine}, so that machine is not gone",
                self.name(seat_id)
            );
            let refusal = Reason::new(ReasonCode::SeatTaken, text);
            return Err(self.unless_just_failed(&[seat_id], refusal));
        }
        if !self.is_silent(seat_id, machine) {
            if let Some(why) =
                self.unreadable_vote(seat_id).filter(|_| self.is_vote_unread(seat_id))
            {
                return refuse(ReasonCode::StoreUnreachable, why);
            }
            let text = alloc::format!(
                "the agent has not read the votes for long enough to tell that {} is silent: \
                 run this again in {} s",
                self.name(seat_id),
                self.timers().lin.0.div_ceil(1000)
            );
            return refuse(self.core.not_silent(self.now, ReasonCode::Retrying), text);
        }
        Ok(())
    }

    /// Records that a seat's machine is gone for good.
    pub(crate) fn decide_attest(
        &self,
        seat_id: SeatId,
        by: String,
        because: String,
    ) -> CommandResult {
        if self.ctrl.inc == 0 {
            let text = alloc::format!(
                "no incarnation is running yet: bring {} back. To adopt a running etcd without that machine, \
                 remove its member with `etcdctl member remove ID`; etcd refuses that without a quorum, \
                 which you must then repair by hand first",
                self.name(seat_id)
            );
            return refuse(ReasonCode::NoSeat, text);
        }
        let record = self.records.seat(seat_id);
        let Some(machine) = self.machine_to_attest(seat_id) else {
            let text = alloc::format!(
                "no machine of {} ran a member of this incarnation, so there is none to attest; `requorum \
                 explain` shows what the agents are waiting for",
                self.name(seat_id)
            );
            return refuse(ReasonCode::NoSeat, text);
        };
        self.check_silence(seat_id, machine)?;
        if let Some((owner, attested)) =
            self.diverged_successor(seat_id).zip(record.attest.as_ref())
        {
            let change = change::attest_successor(
                seat_id,
                record,
                owner,
                attested,
                self.core.fresh("owner"),
            );
            let text = alloc::format!(
                "recorded: machine {machine} of {} is gone too, and its diverged data with it",
                self.name(seat_id)
            );
            return Ok((change, Reason::new(ReasonCode::Requested, text)));
        }
        let attest = Attestation { inc: self.ctrl.inc, instance: machine.clone(), by, because };
        let mut text = alloc::format!(
            "recorded: machine {machine} of {} may never run this incarnation again",
            self.name(seat_id)
        );
        let standing = self.fences_without_effect();
        if standing.is_some_and(|it| self.unfenced_quorum_in(seat_id, &it).is_some()) {
            text += "; that counts only in a new attempt, so run `requorum abort`, and then follow `requorum status`";
        }
        Ok((change::attest(seat_id, record, attest), Reason::new(ReasonCode::Requested, text)))
    }

    /// The machine that `requorum attest` means.
    pub(crate) fn machine_to_attest(&self, seat_id: SeatId) -> Option<&Instance> {
        let successor = self.diverged_successor(seat_id).map(|owner| &owner.instance);
        successor.or_else(|| self.records.seat(seat_id).starter(self.ctrl.inc))
    }

    /// Whether `machine` has stopped voting. The votes must have been read continuously for long enough to see a
    /// running agent's vote change. A vote from another machine in the seat is also proof, because taking the seat
    /// requires a longer silence (`is_abandoned`).
    ///
    /// A new owner of the seat may have sent no vote yet. So unless it has run the member, the owner must have been
    /// on record for `timers.lin`: the operator may mean the previous owner.
    fn is_silent(&self, seat_id: SeatId, machine: &Instance) -> bool {
        let votes = &self.core.known.votes;
        let ran = self.records.seat(seat_id).ran.as_ref();
        let ran = ran.is_some_and(|ran| ran.inc == self.ctrl.inc && ran.instance == *machine);
        let seated = self.core.known.since.owner.get(&seat_id).map(|(_, since)| *since);
        if !ran && seated.is_none_or(|since| self.now.since(since) < self.timers().lin) {
            return false;
        }
        let reads = votes.read_at().is_some_and(|at| self.now.since(at) <= self.timers().gap);
        let succeeded = self.vote(seat_id).is_some_and(|vote| vote.instance != *machine)
            && !mutant::is(Mutant::SuccessorSilences);
        reads && (succeeded || votes.unchanged_for(seat_id) >= self.timers().lin)
    }
}

/// The cluster record after a change.
pub(crate) fn change_target(change: Change) -> ClusterRecord {
    match *change.record {
        crate::registry::RecordChange::Ctrl { after, .. } => after,
        crate::registry::RecordChange::Seat { .. } | crate::registry::RecordChange::Save { .. } => {
            unreachable!("only changes of ctrl are passed")
        }
    }
}
