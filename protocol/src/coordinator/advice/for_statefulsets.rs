//! Turns the actions on a machine's units into actions on the pod and the claim of a StatefulSet.

use super::action::{OperatorAction, PreconditionKind};
use crate::{
    cluster::Seat,
    coordinator::{cluster_view::ClusterView, state::Coordinator},
    reason::ReasonCode,
};
use alloc::format;

impl Coordinator {
    /// For an agent that can't read the lock table: the way to start an etcd that only the sign-off keeps stopped.
    pub(super) fn for_signed_off_volume(&self) -> Option<OperatorAction> {
        self.volume.as_ref()?.marker.as_ref()?;
        let (_, seen) = self.known.machine.observation.as_ref()?;
        let text = "this pod's etcd stays stopped until the lock table answers, because its volume has signed off; to \
                    start it now";
        let argv = ["requorum", "pod", "start-without-stores", "--no-other-volume"];
        let action = OperatorAction::new(ReasonCode::StoreUnreachable, text, &argv);
        let loss = "writes in case another volume has taken this seat, or takes it before the cluster is healthy";
        Some(action.on(&self.me.name).losing(loss, None))
            .filter(|_| seen.process.is_stopped() && self.known.table.records.is_none())
    }
}

impl ClusterView<'_> {
    /// Nobody needs to attest a volume that has signed off, because the next pod does.
    pub(super) fn for_ended_pod(&self, Seat { id, name, .. }: &Seat) -> Option<OperatorAction> {
        let volume = self.core.volume.as_ref();
        let volume = volume.filter(|_| self.attributes().has_signed_off(self.records, *id))?;
        let text = format!(
            "{name} has signed off, and no new pod has taken its seat: get one running, or read its agent's log. If you \
             lowered `replicas`, raise it again, and remove the member first"
        );
        let argv = ["kubectl", "-n", &volume.settings.namespace, "describe", "pod", name];
        Some(OperatorAction::new(ReasonCode::WaitingForMachine, text, &argv))
    }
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
            kubectl(text, ["delete", &format!("pvc/data-{pod}"), &format!("pod/{pod}")]).only_if(
                PreconditionKind::MachineReplaced,
                Some(pod),
                "the pod still has the old volume, and you no longer need its data",
            )
        } else if program == "mount" {
            let text =
                format!("the volume of {pod} is read-only or fails; a new pod mounts it again");
            kubectl(text, ["delete", "pod", pod])
        } else if verb == "start" {
            let text = format!(
                "the agent of {pod} does not vote: get its pod running; if it runs, the log of its container `agent` says why"
            );
            kubectl(text, ["describe", "pod", pod])
        } else {
            let precondition = self.precondition.clone();
            Self { precondition, ..kubectl(self.text.clone(), ["delete", "pod", pod]) }
        };
    }
}
