//! Asks etcd's members directly: before a command states that a machine is gone, and regularly while the votes leave
//! open what runs on a seat. [`probes`] judges the answers.
//!
//! It stands between the agent's loop and all who send messages to it, so the loop never waits for another member.

use super::task::lasting;
use crate::driver::{
    executor::Executor,
    messages::{AgentMessage, AgentView, ask_loop},
    peers::ask_members,
};
use protocol::{
    cluster::Seat,
    coordinator::Policy,
    limits::COMMAND_TIMEOUT,
    observation::probes::{self, ProbeFindings, Probes},
    reason::{Reason, ReasonCode},
    received_votes::QuorumState,
    time::Span,
    turn::{Command, CommandReply, Failure},
};
use std::sync::Arc;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{sleep, timeout},
};

struct Prober {
    executor: Executor,
    configured: Vec<Seat>,
    to_loop: mpsc::Sender<AgentMessage>,
    /// The last regular round, while rounds are needed.
    latest: watch::Sender<Option<Probes>>,
}

/// Returns the sender to use in place of `to_loop`. `executor` must not be the loop's own, which records what it reads.
pub fn with_probes(
    to_loop: mpsc::Sender<AgentMessage>,
    executor: Executor,
    policy: &Policy,
) -> mpsc::Sender<AgentMessage> {
    let (messages, inbox) = mpsc::channel(1);
    let prober = Arc::new(Prober {
        executor,
        configured: policy.seats.clone(),
        to_loop,
        latest: watch::Sender::new(None),
    });
    tokio::spawn(Arc::clone(&prober).ask_regularly(policy.timers.vote));
    tokio::spawn(prober.relay(inbox));
    messages
}

impl Prober {
    /// A send fails only if the agent is ending, or if nobody waits for the answer any more.
    async fn relay(self: Arc<Self>, mut inbox: mpsc::Receiver<AgentMessage>) {
        while let Some(message) = inbox.recv().await {
            match message {
                AgentMessage::Status(reply) => {
                    let Some(view) = ask_loop(&self.to_loop, AgentMessage::Status).await else {
                        return;
                    };
                    drop(reply.send(self.corrected(view)));
                }
                AgentMessage::Command(command, by, reply) if probes::attests(&command) => {
                    tokio::spawn(Arc::clone(&self).pass_or_refuse(command, by, reply));
                }
                other @ (AgentMessage::Command(..) | AgentMessage::Preview(..)) => {
                    drop(self.to_loop.send(other).await)
                }
            }
        }
    }

    async fn pass_or_refuse(
        self: Arc<Self>,
        command: Command,
        by: String,
        reply: oneshot::Sender<CommandReply>,
    ) {
        let unread = |why: &str| {
            let text =
                format!("nothing was changed, because the cluster record can't be read: {why}");
            Some(Reason::new(ReasonCode::StoreUnreachable, text))
        };
        let view = ask_loop(&self.to_loop, AgentMessage::Status).await;
        let uid = view.and_then(|view| view.status.ok()).map(|status| status.uid);
        let refusal = match timeout(lasting(COMMAND_TIMEOUT), self.new_round(uid)).await {
            Ok(Ok(Some(probes))) => self.round(probes).await.refusal(&command),
            Ok(Ok(None)) => None, // the coordinator says why there is no record
            Ok(Err(failure)) => unread(&failure.text),
            Err(_) => unread("the lock table does not answer"),
        };
        match refusal {
            Some(reason) => drop(reply.send(CommandReply::Refused(reason))),
            None => drop(self.to_loop.send(AgentMessage::Command(command, by, reply)).await),
        }
    }

    async fn ask_regularly(self: Arc<Self>, period: Span) {
        let (mut unasked, mut read_at) = (None, None);
        while let Some(view) = ask_loop(&self.to_loop, AgentMessage::Status).await {
            let mut probes = None;
            if let Some(status) = view.status.ok().filter(probes::are_needed) {
                // Reads cost money, so the records are kept until the cluster's changes, or an agent comes or goes.
                let state = (status.version, status.members.iter().filter(|it| it.fresh).count());
                if read_at != Some(state)
                    && let Ok(Ok(Some(read))) =
                        timeout(lasting(period), self.new_round(Some(status.uid))).await
                {
                    (unasked, read_at) = (Some(read), Some(state));
                }
                if let Some(unasked) = unasked.clone() {
                    probes = Some(self.round(unasked).await);
                }
            }
            self.latest.send_replace(probes);
            sleep(lasting(period)).await;
        }
    }

    async fn new_round(&self, uid: Option<String>) -> Result<Option<Probes>, Failure> {
        let read = self.executor.records(uid).await?;
        Ok(read.and_then(|records| Probes::of(&records)))
    }

    async fn round(&self, probes: Probes) -> Probes {
        ask_members(&*self.executor.ports.etcd, probes, &self.configured).await
    }

    fn corrected(&self, mut view: AgentView) -> AgentView {
        if let (Ok(status), Some(outlook)) = (&mut view.status, &view.outlook) {
            let found = match &*self.latest.borrow() {
                Some(probes) => probes.findings(status, outlook),
                None => ProbeFindings::before_a_round(status),
            };
            if found.has_unreported_quorum {
                status.verdict = QuorumState::QuorumAlive;
            }
            view.overview = view.overview.with_probes(&found);
        }
        view
    }
}
