//! Decides what a volume does with its seat when its pod starts (docs/protocol/pods.md#taking-the-seat).
//!
//! A name proves nothing in Kubernetes: a copy of the namespace or an old volume has the same one. So a volume takes
//! another's seat only in the same place, and only if it is empty or has exactly the data that signed off.

use crate::{
    change,
    cluster::{Instance, Seat, SeatId},
    coordinator::{
        cluster_view::{ClusterView, Step},
        known::own_volume::OwnVolume,
        policy::Mode,
        state::Coordinator,
    },
    mutant::{self, Mutant},
    observation::{LogState, MemberHost},
    pace::AgentPace,
    reason::{Reason, ReasonCode},
    registry::{Attestation, Change, ITS_AGENT, Owner, Phase, SeatRecord, VolumeRecord},
    turn::{MachineEffect, TableEffect},
};
use alloc::{format, string::String};

const IN_DOUBT: &str = "the lock table may be outdated, and another volume may have replaced this one, so it \
                        starts no etcd and takes no seat; `requorum status` in this pod shows the choices";

impl Coordinator {
    /// Whether this agent has claimed its seat in a pod and not voted yet. Its etcd may be waiting for that.
    pub(crate) fn awaits_first_vote(&self) -> bool {
        let known = &self.known;
        let has_read = !known.table.must_read && !known.machine.must_observe;
        let records = known.table.records.as_ref().filter(|_| has_read);
        let is_owner =
            |it: &SeatRecord| it.owner.as_ref().is_some_and(|it| it.nonce == self.me.nonce);
        self.volume.is_some()
            && known.exchange.seq == 0
            && known.blind_since.is_none()
            && records.is_some_and(|(_, it)| {
                it.seats
                    .iter()
                    .any(|(id, it)| is_owner(it) && known.votes.seat_read_at(*id).is_some())
            })
    }
}

impl<'a> ClusterView<'a> {
    pub(super) fn volume(&self) -> Option<&'a OwnVolume> {
        self.core.volume.as_deref()
    }

    fn is_new_volume(&self) -> bool {
        let is_empty = self.data().log == LogState::Missing && !self.data().occupied;
        is_empty && self.observation.persistent_state.ran.is_none()
    }

    pub(super) fn is_claimed_in_this_cluster(&self, seat: &Seat) -> bool {
        let recorded = self.records.seat(seat.id).volume.as_ref().map(|it| &it.cluster);
        self.volume().is_some_and(|it| Some(&it.settings.cluster) == recorded)
    }

    /// Whether a new volume has just taken this seat, so that its first vote may not have been read.
    pub(crate) fn has_new_volume(&self, seat_id: SeatId) -> bool {
        let record = self.records.seat(seat_id);
        let attest = record.attest.as_ref().filter(|it| it.by == ITS_AGENT);
        let claimed = self.core.known.since.owner.get(&seat_id);
        attest.zip(record.owner.as_ref()).is_some_and(|(old, new)| old.instance != new.instance)
            && claimed.is_some_and(|(_, at)| self.now.since(*at) < self.timers().lin)
    }

    /// A claim of this agent, which in a pod also renews the record of the volume.
    pub(crate) fn with_volume(&self, claim: Change) -> Change {
        let Some(cluster) = self.volume().map(|it| it.settings.cluster.clone()) else {
            return claim;
        };
        // A volume that was put back to an older state may lack the recorded log, even if its own is longer.
        let log = self.records.left_log(self.seat_id);
        let log = log.filter(|_| !self.has_signed_off_data()).cloned();
        let signed_off = self.mine.volume.as_ref().and_then(|it| it.signed_off.clone());
        let signed_off = signed_off.filter(|_| mutant::is(Mutant::OldSignOffCounts));
        claim.with_seat(|after| {
            after.volume = Some(VolumeRecord { cluster, signed_off, log }.into())
        })
    }

    /// The claim that follows a sign-off, or why this volume takes no seat. `None`: the rules for any machine apply.
    pub(crate) fn take_seat_in_pod(&self) -> Option<Step> {
        let (volume, seat) = (self.volume()?, self.ctrl.seat(self.seat_id)?);
        // Its sign-off may have been used. A claim would remove the marker, and its old member could start again (S35).
        let may_be_succeeded = volume.marker.is_some() && !self.ran_here();
        let Some(before) = &self.mine.owner else {
            let had_another_seat = self.observation.persistent_state.seat_id != Some(seat.id);
            return self.refuse_old_volume(seat).filter(|_| may_be_succeeded && had_another_seat);
        };
        let (me, owner) = (&self.core.me.instance, self.as_owner(seat));
        let claim = |change: Change, text: &'static str| {
            Step::act(TableEffect::Write(self.with_volume(change)), ReasonCode::Leading, text)
        };
        if let Some(salvage) = self.save_what_may_be_last() {
            return Some(salvage);
        }
        let may_be_succeeded = may_be_succeeded && before.instance != *me;
        // The seat keeps only its last attestation, so an empty volume too must go by its marker.
        let would_claim = self.mine.is_vacant() || self.is_new_volume();
        if self.mine.is_gone(me) || (may_be_succeeded && would_claim) {
            return self.refuse_old_volume(seat);
        }
        if self.is_sign_off_in_doubt() {
            return Step::wait(ReasonCode::Foreign, IN_DOUBT);
        }
        if self.mine.is_vacant() || (self.ran_here() && before.instance != *me) {
            return None;
        }
        let has_signed_off = self.is_sign_off_current(before);
        if mutant::is(Mutant::WithdrawalUnawaited) && volume.marker.is_some() {
            return Step::act(MachineEffect::StoreSignOff(None), ReasonCode::Restarting, "");
        }
        if before.instance == *me {
            let withdrawal = change::withdraw(seat.id, self.mine, owner);
            return claim(withdrawal, "claims its seat again, which withdraws its sign-off")
                .filter(|_| has_signed_off);
        }
        if self.may_be_kept() {
            return refuse_possible_copy(seat);
        }
        if !self.is_claimed_in_this_cluster(seat) {
            let name = &seat.name;
            let text = format!(
                "the seat of {name} was last claimed outside this Kubernetes cluster, so this pod takes no part. If it \
                 replaces machine {}, which is permanently gone, run `requorum attest {name} --because TEXT`; otherwise \
                 give this release its own prefix",
                before.instance
            );
            return Step::wait(ReasonCode::SeatsDiffer, text);
        }
        if self.is_new_volume() {
            let attest = self.attestation_of(&before.instance);
            let succession = change::succeed(seat.id, self.mine, owner, attest);
            return claim(succession, "takes the seat of a volume that has signed off")
                .filter(|_| has_signed_off);
        }
        let Some(ran) =
            self.mine.ran.as_ref().filter(|_| has_signed_off && self.has_signed_off_data())
        else {
            return self.refuse_old_volume(seat);
        };
        if self.binding_fence().is_some() {
            let text = "takes its member over once the attempt to restore the cluster has ended";
            return Step::wait(ReasonCode::Fenced, text);
        }
        let ran = MemberHost { instance: me.clone(), ..ran.clone() };
        let change = change::move_volume(self.ctrl, seat.id, self.mine, owner, ran);
        claim(change, "takes the member over, because this volume has the data that signed off")
    }

    /// A lock table from a backup may show a sign-off that was withdrawn. The seat's vote is then that of a later process.
    pub(super) fn is_sign_off_current(&self, owner: &Owner) -> bool {
        let vote = self.core.known.votes.last(self.seat_id);
        self.records.has_signed_off(self.seat_id) && vote.is_some_and(|it| it.nonce == owner.nonce)
    }

    /// Whether this volume has the marker of the sign-off on record, and the log that it describes.
    pub(super) fn has_signed_off_data(&self) -> bool {
        let marker = self.volume().and_then(|it| it.marker.as_ref());
        let log = self.records.left_log(self.seat_id);
        let is_marked = |owner: &&Owner| Some(&owner.nonce) == marker;
        self.mine.owner.as_ref().filter(is_marked).zip(log).is_some_and(|(owner, log)| {
            log.instance == owner.instance
                && self.data().last_index == Some(log.summary.last_index)
                && self.held() == self.mine.ran.as_ref().map(|it| it.member_id)
        })
    }

    fn attestation_of(&self, instance: &Instance) -> Option<Attestation> {
        (self.mine.starter(self.ctrl.inc) == Some(instance)).then(|| Attestation {
            inc: self.ctrl.inc,
            instance: instance.clone(),
            by: ITS_AGENT.into(),
            because: "it signed off, and a new volume has taken its seat".into(),
        })
    }

    fn refuse_old_volume(&self, Seat { name, .. }: &Seat) -> Option<Step> {
        if self.core.known.votes.seat_read_at(self.seat_id).is_none() {
            return Step::wait(ReasonCode::Blind, "reads the votes before it claims its seat");
        }
        // With a quorum, the leader is about to record etcd's voters.
        if self.has_run_last() && self.has_unrecorded_member() && self.quorum_is_proven() {
            return Step::wait(
                ReasonCode::Blind,
                "waits until the lock table shows the member of this volume",
            );
        }
        let text = match self.may_have_last_data() || self.ran_here() {
            true => format!(
                "this volume was given up, so it starts no etcd and takes no seat: delete its claim and the pod {name}"
            ),
            false if self.owes_salvage() => format!(
                "the lock table lacks the member of this volume, so it starts no etcd and takes no seat. It saves its data \
                 for a restore; then delete its claim and the pod {name}"
            ),
            false if self.core.known.saves.copied.is_some() => format!(
                "this volume can't take its seat, and has saved its data for a restore: delete its claim and the pod {name}"
            ),
            false if self.has_unrecorded_member() && self.copies_are_refused() => format!(
                "this volume can't take its seat and may have the last writes, but etcd refuses its data: keep a copy of \
                 the volume for a repair by hand, and then delete its claim and the pod {name}"
            ),
            false => format!(
                "this volume does not have the last data of {name}, so it starts no etcd and takes no seat: bring back the \
                 right volume, or delete this claim and its pod to get a new one"
            ),
        };
        Step::wait(ReasonCode::Foreign, text)
    }

    /// Once this process owns the seat, no sign-off of an earlier one counts or can still be written.
    pub(crate) fn remove_sign_off_marker(&self) -> Option<Step> {
        self.volume()?.marker.as_ref()?;
        self.owner().filter(|_| self.has_voted())?;
        let text = "records on disk that etcd may start without the lock table again";
        Step::act(MachineEffect::StoreSignOff(None), ReasonCode::Restarting, text)
    }

    /// Whether this new volume has a seat whose member ran on another one, which is not known to be stopped.
    pub(crate) fn follows_a_silent_volume(&self) -> bool {
        self.volume().is_some()
            && self.owner().is_some()
            && self.is_new_volume()
            && !self.nobody_ran()
            && !self.ran_here()
            && !self.records.is_attested(self.seat_id, self.ctrl.inc)
    }

    /// While the others have quorum no evidence is needed, because they remove the old member.
    pub(crate) fn replace_silent_volume(&self) -> Option<Step> {
        let is_replaced = self.ctrl.op.as_ref().is_some_and(|op| op.seat_id == self.seat_id);
        let applies = self.follows_a_silent_volume()
            && !is_replaced
            && matches!(self.ctrl.phase, Phase::Idle | Phase::Healing)
            && self.ctrl.pace == AgentPace::Fast
            && self.ctrl.request.is_none()
            && self.policy().mode != Mode::Off
            && self.why_no_replacement(self.seat_id, false).is_none();
        applies.then_some(())?;
        let because = "its pod has a new volume";
        let after = self.with_replacement(self.seat_id, because.into(), false);
        Step::act(
            TableEffect::Write(change::early_replacement(self.ctrl, after)),
            ReasonCode::Replacing,
            format!("replaces {}: {because}", self.name(self.seat_id)),
        )
    }

    /// Whether this is a new pod of the StatefulSet that has the seats. One that was removed stays out.
    pub(crate) fn is_added_replica(&self) -> bool {
        let is_sibling = |seat: &Seat| {
            let mut own = self.policy().seats.iter();
            own.any(|it| it.name == seat.name && it.peer_url == seat.peer_url)
        };
        self.ctrl.seats.iter().any(|it| self.is_claimed_in_this_cluster(it))
            && self.ctrl.seats.iter().all(is_sibling)
            && self.observation.persistent_state.seat_id.is_none()
            && self.is_new_volume()
            && self.policy().mode != Mode::Off
            && self.pause().is_none()
    }

    pub(crate) fn join_as_replica(&self) -> Option<Step> {
        self.is_added_replica().then_some(())?;
        Some(match self.decide_join(None, String::new()) {
            Ok((change, _)) => {
                let text = "adds a seat for its pod, which joins as a learner";
                Step::Do(
                    TableEffect::Write(change).into(),
                    Reason::new(ReasonCode::Replacing, text),
                )
            }
            Err(why) => {
                let text = format!("this new pod joins as soon as it can: {}", why.text);
                Step::Wait(Reason::new(ReasonCode::Replacing, text))
            }
        })
    }
}

fn refuse_possible_copy(seat: &Seat) -> Option<Step> {
    let text = format!(
        "this volume ran {} under another claim, and may be a copy of one that is still in use, so it starts no \
         etcd and takes no seat. If it is the only one, do not delete or attest it: run `requorum pod keep-volume \
         --no-other-volume` in this pod",
        seat.name
    );
    Step::wait(ReasonCode::Foreign, text)
}
