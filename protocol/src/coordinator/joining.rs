//! Makes a node without a seat a member (docs/protocol/membership.md#joining-and-leaving): by `requorum join`, or with
//! `REQUORUM_JOIN=automatic`.
//!
//! A join only gives the node a seat, a new one or that of a machine that is gone. The leader then adds a member for
//! the seat as for any seat without a voter, or includes the seat in a restore.

use crate::{
    change,
    cluster::{Instance, Seat},
    coordinator::{
        cluster_view::{ClusterView, Step},
        operator::CommandResult,
        policy::Mode,
    },
    limits::SLOTS_MAX,
    observation::LogState,
    reason::{Reason, ReasonCode},
    registry::{ClusterRecord, OtherDataDir},
    turn::TableEffect,
};
use alloc::{format, string::String, vec::Vec};

impl<'a> ClusterView<'a> {
    /// The next write of `requorum join`.
    pub(crate) fn decide_join(&self, replaces: Option<&str>, because: String) -> CommandResult {
        let name = &self.core.me.name;
        if self.policy().observes {
            let text = "no agent is running on this node: run `systemctl start requorum` first";
            return Err(Reason::new(ReasonCode::Observing, text));
        }
        if self.ctrl.seat(self.seat_id).is_some() {
            if let Some(stray) = self.why_stray() {
                return Err(stray);
            }
            let old = replaces.filter(|old| old != name).and_then(|old| self.ctrl.seat_named(old));
            return self.join_again(old, because);
        }
        let seat = |old| self.ctrl.seat_named(old).ok_or_else(|| Reason::unknown_seat(old));
        let old = replaces.map(seat).transpose()?;
        let me = self.check_node(old)?;
        self.join_at(old, me, because).map_err(|why| self.unless_early(why))
    }

    /// A node that has a seat can still replace a failed voter, as long as it waits for its own member.
    fn join_again(&self, old: Option<&Seat>, because: String) -> CommandResult {
        let seated = format!("{} already has a seat in this cluster", self.core.me.name);
        let Some(Seat { id, name, .. }) = old else { return Ok(self.unchanged(seated)) };
        let waits = self.my_member().is_none();
        if waits {
            self.await_votes()?;
        }
        if self.ctrl.leaving() == Some(*id) || (waits && self.has_failed_voter(*id)) {
            let (change, _) = self.decide_remove(name, because)?;
            return Ok((change, self.joins(self.in_place_of(name))));
        }
        Ok(self.unchanged(format!(
            "{seated}, so {name} stays: to take it out, run `requorum remove {name}`"
        )))
    }

    fn in_place_of(&self, old: &str) -> String {
        format!("{old} will be removed; then {} joins as a learner", self.core.me.name)
    }

    fn join_at(&self, old: Option<&Seat>, me: &Seat, because: String) -> CommandResult {
        let name = &me.name;
        match old {
            Some(old) if self.is_left(old) => self.succeed(old, me),
            Some(old) if !self.quorum_is_proven() || old.peer_url == me.peer_url => {
                let text = format!(
                    "the machine of {0} is not proven gone, or another one has taken its seat: if it is \
                     permanently gone, run `requorum attest {0} --because TEXT` first",
                    old.name
                );
                Err(Reason::new(ReasonCode::EvidenceMissing, text))
            }
            Some(old) => {
                let after = self.removal_of(old, because)?;
                self.check_learner(Some(old.id))?;
                self.add_node(after, me, self.in_place_of(&old.name))
            }
            None if self.is_at_rest()
                && !self.quorum_is_proven()
                && self.in_phase() < self.timers().lin =>
            {
                let text = "no vote shows a quorum yet: run this again in a moment";
                Err(Reason::new(ReasonCode::Pace, text))
            }
            None => {
                self.check_change(None)?;
                self.check_learner(None)?;
                self.add_node(self.ctrl.clone(), me, format!("{name} joins as a learner"))
            }
        }
    }

    /// With `REQUORUM_JOIN=automatic`, takes the seat of a machine that is gone. A node that had a seat stays out.
    pub(crate) fn join_unattended(&self) -> Option<Step> {
        let is_new = self.observation.persistent_state.seat_id.is_none();
        let is_on =
            self.policy().joins && self.policy().mode != Mode::Off && self.pause().is_none();
        self.await_votes().ok().filter(|()| is_new && is_on)?;
        let silent = self.ctrl.seats.iter().filter(|seat| self.is_unheard(seat));
        let (left, doubted): (Vec<&Seat>, _) = silent.partition(|seat| self.is_left(seat));
        let tried = left.into_iter().map(|old| self.succeed(old, self.check_node(Some(old))?));
        let best = tried.min_by_key(Result::is_err);
        if let Some(Ok((change, reason))) = best {
            return Some(Step::Do(TableEffect::Write(change).into(), reason));
        }
        let machines = doubted.into_iter().flat_map(|seat| self.machines_of(seat));
        self.ask_cloud_about(machines).or_else(|| best?.err().map(Step::Wait))
    }

    /// Checks that this node could run a new member, or the member of seat `old`. Returns this node's configured seat.
    fn check_node(&self, old: Option<&Seat>) -> Result<&'a Seat, Reason> {
        let (ctrl, state) = (self.ctrl, &self.observation.persistent_state);
        let refuse = |code, text: String| Err(Reason::new(code, text));
        let is_other = |seat: &&Seat| old.is_none_or(|old| old.id != seat.id);
        let Some(me) = self.configured_seat().filter(|_| ctrl.inc > 0) else {
            let text = "the agents have not adopted or created the cluster yet: wait for that";
            return refuse(ReasonCode::NotFounded, text.into());
        };
        if let Some(Seat { name, .. }) = self.held_seat().filter(|it| !self.is_left(it)) {
            let text = format!("this machine belongs to {name}: correct ETCD_NAME");
            return refuse(ReasonCode::Foreign, text);
        }
        let is_this_node = |seat: &&Seat| {
            let owner = self.records.seat(seat.id).owner.as_ref();
            owner.is_some_and(|it| {
                it.instance == self.core.me.instance || seat.peer_url == me.peer_url
            })
        };
        if let Some(Seat { name, .. }) = ctrl.seats.iter().filter(is_other).find(is_this_node) {
            let text = format!(
                "this node has the peer URL or the machine id of {name}: correct its settings, or run \
                 `requorum join --replaces {name}`"
            );
            return refuse(ReasonCode::SeatTaken, text);
        }
        if state.retired >= ctrl.inc {
            let text = "this machine was attested to be gone, or has the state of an earlier cluster: stop its agent, \
                        give it a new REQUORUM_INSTANCE, and move the contents of its state and data directories aside";
            return refuse(ReasonCode::Fenced, text.into());
        }
        if let Some(why) = self.why_data_stays(old) {
            return refuse(ReasonCode::Foreign, why);
        }
        let conflict = self.observation.conflict.clone();
        if let Some(why) = conflict.or_else(|| self.certificate_conflict(&me.peer_url)) {
            return refuse(ReasonCode::SettingsConflict, format!("this node can't join: {why}"));
        }
        Ok(me)
    }

    /// Why the data dir must not be moved aside for a new member.
    fn why_data_stays(&self, old: Option<&Seat>) -> Option<String> {
        if let Some(OtherDataDir { path, .. }) = &self.core.known.other_data_dir {
            return Some(format!(
                "etcd was started in {path} on this node: stop it, and rename {path}/member if its data is not needed"
            ));
        }
        let (cluster, id) = match &self.data().log {
            LogState::Present { cluster_id, member_id } => (*cluster_id, *member_id),
            LogState::Unreadable(why) => return Some(format!("the data dir can't be read: {why}")),
            LogState::Missing => return None,
        };
        let was_ours =
            self.observation.persistent_state.ran.as_ref().is_some_and(|ran| ran.member_id == id);
        if Some(cluster) != self.ctrl.cluster_id && !was_ours {
            return Some(format!(
                "the data dir holds a member of another etcd cluster, {cluster}: stop that etcd, and move its data away"
            ));
        }
        if self.has_own_writes() {
            return Some("the data dir holds a member that was forced, rebuilt or restored by hand: stop that etcd, and move its \
                 data away".into());
        }
        let seated = self.ctrl.members.iter().find(|member| member.id == id);
        let other = seated.filter(|it| old.is_none_or(|old| old.id != it.seat_id));
        if let Some(Seat { name, .. }) = other.and_then(|it| self.ctrl.seat(it.seat_id)) {
            return Some(format!(
                "the data dir holds the member of {name}: give it back to that node, or run \
                 `requorum join --replaces {name}` if that machine is gone"
            ));
        }
        self.ctrl.unattended.iter().any(|member| member.id == id).then(|| {
            format!("the data dir holds member {id}, which etcd still lists; `requorum status` on another node shows it")
        })
    }

    /// Returns `refusal`, which is based on votes, or a request to retry if more votes may still arrive.
    pub(crate) fn unless_early(&self, refusal: Reason) -> Reason {
        self.await_votes().err().unwrap_or(refusal)
    }

    /// Refuses until the votes were read for long enough to show which agents run. The code `Pace` tells the caller to
    /// retry the command.
    pub(crate) fn await_votes(&self) -> Result<(), Reason> {
        if self.core.known.votes.watched_for() >= self.timers().lin {
            return Ok(());
        }
        let text = "the agent has not read the votes for long enough: run this again in a moment";
        Err(self
            .core
            .await_fast_pace(self.ctrl)
            .unwrap_or_else(|| Reason::new(ReasonCode::Pace, text)))
    }

    /// The other machines that may start a seat's member, or have claimed the seat.
    fn machines_of(&self, seat: &Seat) -> impl Iterator<Item = &'a Instance> + use<'a> {
        let (record, me) = (self.records.seat(seat.id), &self.core.me.instance);
        let machines =
            [record.starter(self.ctrl.inc), record.owner.as_ref().map(|it| &it.instance)];
        machines.into_iter().flatten().filter(move |machine| *machine != me)
    }

    fn is_unheard(&self, seat: &Seat) -> bool {
        self.vote(seat.id).is_none()
            && self.core.known.votes.unchanged_for(seat.id) >= self.timers().lin
    }

    /// Whether the machine that may start a seat's member is proven gone. A machine that has only claimed the seat
    /// can't be attested, and loses the seat when it stops voting. A claim by this machine is a join that was
    /// interrupted.
    fn is_left(&self, seat: &Seat) -> bool {
        let record = self.records.seat(seat.id);
        let is_out = |machine: &Instance| {
            let has_only_claimed = record.starter(self.ctrl.inc) != Some(machine);
            record.is_gone(machine)
                || self.is_terminated(machine)
                || (has_only_claimed && self.is_owner_silent(seat.id))
        };
        record.owner.is_some()
            && record.ran.as_ref().is_none_or(|ran| ran.instance != self.core.me.instance)
            && self.is_unheard(seat)
            && self.machines_of(seat).all(is_out)
    }

    /// Claims the seat, and then gives it this node's name. Of two nodes that want it, only one can claim it.
    fn succeed(&self, old: &Seat, me: &Seat) -> CommandResult {
        if self.is_planned(old.id) && old.peer_url == me.peer_url {
            let text = format!(
                "a restore is in progress whose plan has {0} at this URL: set ETCD_NAME to {0}, or run \
                 `requorum remove {0}` once the cluster serves clients",
                old.name
            );
            return Err(Reason::new(ReasonCode::Restoring, text));
        }
        let (record, machine) = (self.records.seat(old.id), &self.core.me.instance);
        let change = if record.owner.as_ref().is_some_and(|owner| owner.instance == *machine) {
            change::hand_over(self.ctrl, Seat { name: me.name.clone(), ..old.clone() }, machine)
        } else {
            change::claim(old.id, record, self.as_owner(old), None)
        };
        Ok((change, self.joins(format!("{} takes the seat of {}", me.name, old.name))))
    }

    fn add_node(&self, after: ClusterRecord, me: &Seat, how: String) -> CommandResult {
        let change = self.add_seat(after, me, &me.peer_url).ok_or_else(|| {
            let text = format!(
                "no seat is free at {}, and a cluster has at most {SLOTS_MAX}: run `requorum remove` for one first",
                me.peer_url
            );
            Reason::new(ReasonCode::ReplaceWaits, text)
        })?;
        Ok((change, self.joins(how)))
    }

    fn joins(&self, how: String) -> Reason {
        let next = match self.policy().mode {
            Mode::Off => "REQUORUM_MODE is off, so run `requorum replace` here to start its member",
            Mode::Automatic | Mode::Ask => "`requorum status -w 2` shows the progress",
        };
        Reason::new(ReasonCode::Requested, format!("{how}; {next}"))
    }
}
