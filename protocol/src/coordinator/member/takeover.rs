//! Handles a seat whose machine is gone for good according to the cloud (docs/protocol/fences.md#cloud-evidence).
//!
//! The seat's new machine writes one of two records. If it has the old machine's volume, it takes the member
//! over with its data. If it has no data, it attests that the old machine is gone, as an operator could.
//!
//! If no machine owns the seat any more, another agent attests it, once the seat has not voted for
//! `timers.permanent`. It does so even while there is quorum, because EC2 shows `terminated` for only about an hour.
//! A missing vote alone never proves that a machine is gone.

use crate::{
    change,
    cluster::{Instance, Seat, SeatId},
    coordinator::{
        cluster_view::{ClusterView, Step},
        policy::CloudTrust,
    },
    observation::{LogState, MemberHost},
    reason::ReasonCode,
    registry::Attestation,
    turn::{Effect, TableEffect},
};
use alloc::{string::String, vec::Vec};

/// The value of `Attestation::by` if the evidence came from the cloud.
pub const THE_CLOUD: &str = "the cloud";

impl ClusterView<'_> {
    /// The machine that ran a seat's member in the present incarnation, unless it was attested to be gone.
    fn recorded_host(&self, seat_id: SeatId) -> Option<&MemberHost> {
        let ran = self.records.seat(seat_id).ran.as_ref().filter(|ran| ran.inc == self.ctrl.inc);
        ran.filter(|_| !self.records.is_attested(seat_id, self.ctrl.inc))
    }

    /// The machine that ran this seat's member, if it was another one.
    fn previous_host(&self) -> Option<&MemberHost> {
        self.recorded_host(self.seat_id).filter(|ran| ran.instance != self.core.me.instance)
    }

    /// Other voters whose seats have not voted for `timers.permanent`.
    fn silent_hosts(&self) -> impl Iterator<Item = (SeatId, &MemberHost)> {
        let known = &self.core.known;
        let reads = known.votes.read_at().is_some_and(|at| self.now.since(at) <= self.timers().gap);
        let silent = move |seat_id: &SeatId| {
            let unheard = known.votes.unchanged_for(*seat_id) >= self.timers().permanent;
            reads && *seat_id != self.seat_id && self.vote(*seat_id).is_none() && unheard
        };
        let seats = self.ctrl.members.iter().map(|member| member.seat_id).filter(silent);
        seats.filter_map(|seat_id| Some((seat_id, self.recorded_host(seat_id)?)))
    }

    /// Asks the cloud about machines that may be gone, and records where it has listed those that run.
    pub(crate) fn ask_cloud(&self) -> Option<Step> {
        if self.owner().is_none() {
            let holder = self.mine.starter(self.ctrl.inc).filter(|it| !self.mine.is_gone(it));
            return self.ask_cloud_about(holder.into_iter()).filter(|_| self.why_stray().is_some());
        }
        let silent = self.silent_hosts().map(|(_, ran)| ran);
        self.ask_cloud_about(
            self.previous_host().into_iter().chain(silent).map(|ran| &ran.instance),
        )
        .or_else(|| self.listing_part())
    }

    pub(crate) fn ask_cloud_about<'m>(
        &self,
        doubted: impl Iterator<Item = &'m Instance>,
    ) -> Option<Step> {
        let known = &self.core.known;
        let again =
            known.asked.cloud.is_none_or(|at| self.now.since(at) >= self.timers().reconcile);
        if self.policy().cloud == CloudTrust::Off || !again {
            return None;
        }
        // Only `terminated` is final: an unlisted machine may be listed again.
        let is_final = |at| known.instance_history.is_gone(at, self.now, CloudTrust::Terminated);
        let mut doubted: Vec<Instance> = doubted.filter(|at| !is_final(at)).cloned().collect();
        doubted.dedup();
        let first = doubted.first()?;
        let text = alloc::format!("asks the cloud whether machine {first} is terminated");
        Step::act(Effect::ReadInstanceStates(doubted), ReasonCode::WaitingForMachine, text)
    }

    pub(crate) fn is_terminated(&self, machine: &Instance) -> bool {
        self.is_gone_with(machine, self.policy().cloud)
    }

    fn is_gone_with(&self, machine: &Instance, trust: CloudTrust) -> bool {
        let history = &self.core.known.instance_history;
        let was_listed = self.records.why_not_gone_if_unlisted(machine, history.scope()).is_none();
        let trust = if was_listed { trust } else { trust.min(CloudTrust::Terminated) };
        history.is_gone(machine, self.now, trust)
    }

    /// Takes over the member of a terminated machine, or attests that machine, if this agent now owns its seat.
    pub(crate) fn take_over_member(&self) -> Option<Step> {
        let ran = self.previous_host().filter(|ran| self.is_terminated(&ran.instance))?;
        let owner = self.owner()?;
        let old = &ran.instance;
        let votes = self.my_member().is_some_and(|member| member.id == ran.member_id)
            && self.ctrl.op.as_ref().is_none_or(|op| op.seat_id != self.seat_id);
        let its_volume = self.data().is_on(&ran.fs) && self.held() == Some(ran.member_id);
        match &self.data().log {
            LogState::Missing if self.awaits_volume_of(ran) => {
                let text = alloc::format!(
                    "waits until the volume of machine {old}, which is terminated, is mounted here: \
                     without a quorum its data is needed. If that volume is gone, run `requorum \
                     attest {} --because ...`",
                    self.core.me.name
                );
                Step::wait(ReasonCode::WaitingForMachine, text)
            }
            LogState::Missing => self.attest_terminated(self.seat_id, ran),
            LogState::Present { .. } if !votes => self.attest_terminated(self.seat_id, ran),
            // The member is taken over when the attempt has ended.
            LogState::Present { .. } if its_volume && self.binding_fence().is_some() => None,
            LogState::Present { .. } if its_volume => {
                let after = MemberHost { instance: self.core.me.instance.clone(), ..ran.clone() };
                let change = change::take_over(self.ctrl, self.seat_id, self.mine, owner, after);
                let text =
                    alloc::format!("takes the member over from machine {old}, which is terminated");
                Step::act(TableEffect::Write(change), ReasonCode::Starting, text)
            }
            LogState::Present { .. } | LogState::Unreadable(_) => {
                let name = &self.core.me.name;
                let text = alloc::format!(
                    "machine {old} is terminated, but the data dir does not hold its member: \
                     mount its volume here, empty the data dir, or run `requorum attest \
                     {name} --because ...`"
                );
                Step::wait(ReasonCode::Foreign, text)
            }
        }
    }

    /// Whether the volume of a terminated machine may still be mounted here: no volume is mounted yet, and the
    /// agent has looked for less than `timers.permanent`. With a quorum nobody waits, because the member is
    /// replaced.
    fn awaits_volume_of(&self, ran: &MemberHost) -> bool {
        let is_another = self.data().mounted || self.data().is_on(&ran.fs);
        !self.quorum_is_proven() && !is_another && !self.is_data_unchanged_for_long()
    }

    /// Reports seats whose machine is not the one that ran their member, because the host was rebuilt or its
    /// id changed. Such a machine does not start the member, because the old one may still run it.
    pub(crate) fn report_changed_machines(&self) -> Option<Step> {
        let changed = |seat: &Seat| {
            let ran = &self.recorded_host(seat.id)?.instance;
            let here = if seat.id == self.seat_id {
                self.owner().map(|_| &self.core.me.instance)?
            } else {
                &self.vote(seat.id)?.instance
            };
            (ran != here).then(|| alloc::format!("{}: was {ran}, is {here}", seat.name))
        };
        let lines: Vec<String> = self.ctrl.seats.iter().filter_map(changed).collect();
        if lines.is_empty() {
            return None;
        }
        let next = match self.core.volume {
            Some(_) => "`requorum status` in that pod shows the choices",
            None => {
                "If it is the same machine, or the old one is gone and its disk is in the new one, set \
                 REQUORUM_INSTANCE on that node to the old id and restart its agent. If the old machine is gone \
                 with its data, run `requorum attest NAME --because TEXT`"
            }
        };
        let text = alloc::format!(
            "the machine's id has changed since it ran its member ({}), so etcd is not started there. {next}",
            lines.join("; ")
        );
        Step::wait(ReasonCode::MachineChanged, text)
    }

    /// Attests that a silent seat's machine is gone, if the cloud says so.
    pub(crate) fn attest_silent(&self) -> Option<Step> {
        self.owner()?;
        // "Unlisted" is weaker evidence and does not expire, so it is not recorded until it is needed.
        let trust = match self.policy().cloud {
            CloudTrust::Unlisted if self.quorum_is_proven() => CloudTrust::Terminated,
            trust @ (CloudTrust::Unlisted | CloudTrust::Terminated | CloudTrust::Off) => trust,
        };
        let (seat_id, ran) =
            self.silent_hosts().find(|(_, ran)| self.is_gone_with(&ran.instance, trust))?;
        self.attest_terminated(seat_id, ran)
    }

    fn attest_terminated(&self, seat_id: SeatId, ran: &MemberHost) -> Option<Step> {
        let (instance, name) = (ran.instance.clone(), self.name(seat_id));
        let text = alloc::format!("the cloud says that machine {instance} of {name} is gone");
        let (by, because) = (THE_CLOUD.into(), "it is terminated".into());
        let attest = Attestation { inc: self.ctrl.inc, instance, by, because };
        let change = change::attest(seat_id, self.records.seat(seat_id), attest);
        Step::act(TableEffect::Write(change), ReasonCode::WaitingForMachine, text)
    }
}
