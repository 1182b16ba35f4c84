//! Turns the actions on a machine's units into actions on the pod and the claim of a StatefulSet.

use super::{
    action::{OperatorAction, PreconditionKind},
    reported::AgentReports,
};
use crate::{
    cluster::Seat,
    coordinator::{
        cluster_view::{ClusterView, Step},
        outlook::MemberState,
        state::Coordinator,
    },
    reason::ReasonCode,
    turn::{FailureKind, Lane},
};
use alloc::{format, vec, vec::Vec};

const START: &[&str] = &["requorum", "pod", "start-without-stores", "--no-other-volume"];

impl Coordinator {
    /// For an agent that can't read the lock table: the way to start an etcd that only the sign-off keeps stopped.
    pub(super) fn for_signed_off_volume(&self) -> Option<OperatorAction> {
        self.volume.as_ref()?.marker.as_ref()?;
        // If something else keeps the agent from reading, another volume may well have the seat.
        self.known.failures.get(&Lane::LockTable).filter(|it| it.kind != FailureKind::NoSpace)?;
        let (_, seen) = self.known.machine.observation.as_ref()?;
        let text = "this pod's etcd stays stopped until the lock table answers, because its volume has signed off; to \
                    start it now";
        let action = OperatorAction::new(ReasonCode::StoreUnreachable, text, START);
        let loss = "writes in case another volume has taken this seat, or takes it before the cluster is healthy";
        Some(action.on(&self.me.name).losing(loss, None))
            .filter(|_| seen.process.is_stopped() && self.known.table.records.is_none())
    }
}

impl ClusterView<'_> {
    /// Only an operator knows whether another volume has been used. Beside a quorum, a new volume is safe in both cases.
    pub(super) fn for_doubtful_sign_off(&self) -> Option<Vec<OperatorAction>> {
        let volume = self.core.volume.as_ref().filter(|_| self.is_sign_off_in_doubt())?;
        let (name, code) = (&self.core.me.name, ReasonCode::Foreign);
        if !self.observation.process.is_stopped() {
            let text = format!(
                "the etcd of {name} runs again: delete the pod, so that its agent takes the seat"
            );
            let argv = ["kubectl", "-n", &volume.settings.namespace, "delete", "pod", name];
            return Some(vec![OperatorAction::new(code, text, &argv)]);
        }
        let text = format!(
            "if {name} has had no other volume since this one was last used, let its etcd start, and then delete the pod"
        );
        let start = OperatorAction::new(code, text, START).on(name);
        let start = start.losing("writes in case another volume has been used", None);
        let replace = |text: &str| {
            get_new_volume(code, text, &volume.settings.namespace, name)
                .losing(self.loss_of_this_volume(), None)
        };
        Some(if self.quorum_is_proven() {
            let text = format!(
                "the volume of {name} may be outdated, and the other members serve: give it a new one"
            );
            vec![replace(&text), start]
        } else if self.owes_salvage() {
            vec![start]
        } else {
            let text = format!(
                "if {name} has had another volume since, bring that one back, or give it a new one"
            );
            vec![start, replace(&text)]
        })
    }

    /// For this pod's volume, while it fails to save what may be the last writes. Any other action could give them up.
    pub(super) fn for_failing_salvage(&self, reports: &AgentReports) -> Option<OperatorAction> {
        let name = &self.core.me.name;
        let why = reports.of(name, ReasonCode::Retrying).filter(|_| self.owes_salvage())?;
        let text = format!("do not delete the claim of {name}: its agent {}", why.text);
        Some(OperatorAction::new(why.code, text, &["requorum", "doctor"]).on(name))
    }

    /// For this pod's volume, if it takes no seat. Without quorum only one that can never take it is advised to go.
    pub(super) fn for_rebound_volume(&self, reports: &AgentReports) -> Option<OperatorAction> {
        let (volume, name) = (self.core.volume.as_ref()?, &self.core.me.name);
        if !self.may_be_kept() {
            let ran = self.observation.persistent_state.ran.as_ref();
            let is_rebound = ran.is_some_and(|it| it.instance != self.core.me.instance);
            let is_refused = || matches!(self.take_seat_in_pod(), Some(Step::Wait(why)) if why.code == ReasonCode::Foreign);
            let is_stranded =
                (self.quorum_is_proven() || self.has_unrecorded_member()) && is_refused();
            (self.owner().is_none() && (is_rebound || is_stranded)).then_some(())?;
            let why = reports.of(name, ReasonCode::Foreign)?;
            if self.owes_salvage() {
                let text = "this volume may have the last writes, and saves them once no other one votes for its seat";
                return Some(OperatorAction::new(why.code, text, &["requorum", "status"]).on(name));
            }
            let action = get_new_volume(why.code, &why.text, &volume.settings.namespace, name);
            return Some(action.losing(self.loss_of_this_volume(), None));
        }
        let text = format!(
            "this volume ran {name} under another claim: let it go on with that member, and then delete the pod. Other \
             pods that do not vote may need the same"
        );
        let argv = ["requorum", "pod", "keep-volume", "--no-other-volume"];
        let action = OperatorAction::new(ReasonCode::Foreign, text, &argv).on(name);
        Some(action.losing("writes in case a copy of this volume is in use", None))
    }

    fn loss_of_this_volume(&self) -> &'static str {
        match self.core.known.saves.copied {
            Some(_) => "this volume, whose data its agent has saved",
            None if self.copies_are_refused() => "this volume, which may have unsaved writes",
            None => "the data on this volume",
        }
    }

    /// For another pod whose volume was given up. It may have been bound again to save its last writes, and only its own
    /// agent knows that. This comes before any action that gives up those writes.
    pub(super) fn for_unsaved_volume(
        &self,
        Seat { id, name, .. }: &Seat,
    ) -> Option<OperatorAction> {
        let applies = *id != self.seat_id
            && self.reported_state(*id) == MemberState::Dead
            && self.vote(*id).is_none()
            && !self.has_new_volume(*id)
            && !self.quorum_is_proven()
            && self.has_left_unsaved_writes(*id);
        let text = format!(
            "the old volume of {name} may have the only copy of the last writes, so do not delete it: get the pod running"
        );
        applies.then(|| {
            OperatorAction::new(ReasonCode::Fenced, text, &["requorum", "status"]).on(name)
        })
    }

    /// Nobody needs to attest a volume that has signed off, because the next pod does.
    pub(super) fn for_ended_pod(&self, Seat { id, name, .. }: &Seat) -> Option<OperatorAction> {
        let volume = self.core.volume.as_ref();
        let volume = volume.filter(|_| self.records.has_signed_off(*id))?;
        let text = format!(
            "{name} has signed off, and no new pod has taken its seat: get one running, or read its agent's log. If you \
             lowered `replicas`, raise it again, and remove the member first"
        );
        let argv = ["kubectl", "-n", &volume.settings.namespace, "describe", "pod", name];
        Some(OperatorAction::new(ReasonCode::WaitingForMachine, text, &argv))
    }
}

pub(super) fn get_new_volume(
    code: ReasonCode,
    text: &str,
    namespace: &str,
    pod: &str,
) -> OperatorAction {
    let (claim, pod) = (format!("pvc/data-{pod}"), format!("pod/{pod}"));
    OperatorAction::new(code, text, &["kubectl", "-n", namespace, "delete", &claim, &pod])
}

impl OperatorAction {
    pub(super) fn adapt_to_pods(&mut self, namespace: &str) {
        let ([program, verb, ..], Some(pod)) = (&self.argv[..], &self.node) else { return };
        if program != "systemctl" && program != "mount" {
            return;
        }
        let kubectl = |text, words: [&str; 3]| {
            Self::new(self.code, text, &[&["kubectl", "-n", namespace], &words[..]].concat())
        };
        let kind = self.precondition.as_ref().map(|it| it.kind);
        *self = if kind == Some(PreconditionKind::MachineReplaced) {
            let text = format!("the volume of {pod} was given up, so the pod needs a new one");
            let condition = format!(
                "{pod} still has the old volume, you no longer need its data, and either the other members serve clients or \
                 `requorum status` in {pod} advises the same"
            );
            let action = get_new_volume(self.code, &text, namespace, pod);
            action.only_if(PreconditionKind::MachineReplaced, Some(pod), condition)
        } else if program == "mount" {
            let text =
                format!("the volume of {pod} is read-only or fails; a new pod mounts it again");
            kubectl(text, ["delete", "pod", pod])
        } else if verb == "start" {
            let text = format!(
                "the agent of {pod} does not vote: get its pod running; if it runs, `requorum status` there says why"
            );
            kubectl(text, ["describe", "pod", pod])
        } else {
            let precondition = self.precondition.clone();
            Self { precondition, ..kubectl(self.text.clone(), ["delete", "pod", pod]) }
        };
    }
}
