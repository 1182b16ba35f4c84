//! Answers verbs that ask about the cluster or pass on an operator's command: through the agent of this node
//! or, if none runs, by an observer in this process.
//!
//! The observer reads the lock table and the votes, and stores commands, but never acts on the cluster. It
//! has to watch for a while before it answers, because a vote counts only once its number was seen to rise.

use super::{
    Context,
    agent::{identity, node_config, policy},
    waking::wake_agents,
};
use crate::{
    local::{
        AgentRequest, SignedRequest, client,
        documents::StatusDocument,
        server::{self, StatusSource},
    },
    render,
};
use agent_runtime::{
    driver::{
        Executor,
        background::with_probes,
        messages::{AgentMessage, ask_loop},
        run::{Agent, AgentParts},
    },
    exit::Problem,
};
use protocol::coordinator::Policy;
use serde::de::DeserializeOwned;
use std::{path::PathBuf, time::Duration};
use tokio::sync::{mpsc, oneshot};

/// How many voting periods an observer watches. A running agent votes within two.
const PERIODS: u64 = 3;

/// How long an observer watches the votes before it answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatchTime {
    /// Until the votes of running agents count.
    FreshVotes,
    /// The same after the agents were woken, because a slow vote may be that of a machine that has died since.
    AfterWaking,
    /// Until a missing vote counts as missing, which `attest` and `rename` need.
    MissingVotes,
}

/// What answers the verb.
pub(super) enum ClusterClient {
    /// The agent that listens at this socket.
    Agent(PathBuf),
    /// An observer in this process.
    Observer(Box<Observer>),
}

/// The agent's loop as an observer. It ends when this is dropped.
pub(super) struct Observer {
    source: StatusSource,
    executor: Executor,
    _stop: oneshot::Sender<()>,
}

impl ClusterClient {
    /// Finds the agent, or starts an observer and waits until it can answer.
    pub(super) async fn find(context: &Context<'_>, watch: WatchTime) -> Result<Self, Problem> {
        let socket = context.socket();
        if client::is_served(&socket).await? {
            return Ok(Self::Agent(socket));
        }
        let settings = context.settings().map_err(|unset| {
            let no_agent = client::no_agent(&socket);
            let cause = no_agent.cause.unwrap_or_default();
            // without settings this command can't read the stores itself
            Problem { cause: Some(format!("{cause}, and {}", unset.sentence)), ..no_agent }
        })?;
        let ports = context.factory.ports(settings).await?;
        let timers = &settings.timers;
        if !matches!(watch, WatchTime::FreshVotes) {
            wake_agents(context, &Executor::new(ports.clone(), node_config(settings))).await?;
        }
        let watch = match watch {
            WatchTime::FreshVotes | WatchTime::AfterWaking => timers.vote.times(PERIODS),
            WatchTime::MissingVotes => timers.lin + timers.vote.times(PERIODS),
        };
        let watch = Duration::from_millis(watch.0);
        let line = format!(
            "no agent answers on this machine; reading what the other agents report, for {:.1} s",
            watch.as_secs_f64()
        );
        render::notice(&line, context.output);
        let (messages, inbox) = mpsc::channel(4);
        let (stop, stopped) = oneshot::channel();
        let node = node_config(settings);
        let policy = Policy { observes: true, ..policy(settings, &ports, &node) };
        let messages = with_probes(messages, Executor::new(ports.clone(), node.clone()), &policy);
        let parts = AgentParts { unit: settings.owner.kind().unit(), ..AgentParts::default() };
        let observer = Agent::new(policy, identity(settings), ports, node, parts);
        let executor = observer.executor();
        tokio::spawn(observer.run(inbox, stopped));
        tokio::time::sleep(watch).await;
        let source = StatusSource::of(messages, executor.clone());
        Ok(Self::Observer(Observer { source, executor, _stop: stop }.into()))
    }

    /// Puts the commands that an observer has stored into the history. An agent does that by itself.
    pub(super) async fn write_history(&self, context: &Context<'_>) {
        let Self::Observer(observer) = self else { return };
        let view = ask_loop(&observer.source.messages, AgentMessage::Status).await;
        let Some(status) = view.and_then(|view| view.status.ok()) else { return };
        if let Err(error) = observer.executor.write_events(&status.uid).await {
            render::notice(
                &format!("the command was not recorded in the history: {error}"),
                context.output,
            );
        }
    }

    /// Sends a request and reads the answer.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        request: &AgentRequest,
    ) -> Result<T, Problem> {
        self.send(SignedRequest::new(request)).await
    }

    /// Asks for the status. `reads_bucket`: with the newest snapshot in the bucket, which costs a listing.
    pub(super) async fn status(&self, reads_bucket: bool) -> Result<StatusDocument, Problem> {
        self.send(SignedRequest { reads_bucket, ..SignedRequest::new(&AgentRequest::Status) }).await
    }

    async fn send<T: DeserializeOwned>(&self, request: SignedRequest) -> Result<T, Problem> {
        match self {
            Self::Agent(socket) => {
                client::send(socket, &request).await?.ok_or_else(|| client::no_agent(socket))
            }
            Self::Observer(observer) => {
                let answer = server::ask(request, &observer.source).await;
                client::parse_answer(answer.to_string().as_bytes())
            }
        }
    }
}
