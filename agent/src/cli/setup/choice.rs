//! `setup` on a node whose data has diverged from the recorded cluster, as after a rebuild. Nothing is written until a
//! flag says which history to keep. The agent gets that choice once the gate is in place.

use super::{
    flags::SetupFlags,
    stores::{self, STORES_TIMEOUT},
};
use crate::{
    cli::{PortFactory, agent::node_config},
    config::{EtcdOwner, Settings},
    local::{AgentRequest, ReplyDocument, client, documents::StatusDocument, operator_name},
    render::{self, OutputFormat},
};
use agent_runtime::{
    commands::stores::{discover, failed, read_cluster_record},
    driver::Executor,
    exit::{Code, Problem},
};
use protocol::{
    divergence::{Diverged, node_source},
    registry::ClusterRecord,
};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long the agent may take to notice the gate, and to record the diverged data.
const AGENT_TIMEOUT: Duration = Duration::from_secs(45);
const BECAUSE: &str = "chosen with `requorum setup`";

/// The history that the flags keep.
pub(super) struct Choice {
    executor: Executor,
    record: ClusterRecord,
    /// The member whose data is kept; `None`: the recorded cluster's.
    keep: Option<String>,
    pub(super) warning: Option<String>,
}

impl Choice {
    /// `None` if there is nothing to choose. Then the flags do nothing, so that a script can be repeated.
    pub(super) async fn find(
        flags: &SetupFlags,
        settings: &Settings,
        factory: &dyn PortFactory,
        output: OutputFormat,
    ) -> Result<Option<Self>, Problem> {
        stores::check(flags, settings, factory, output).await?;
        let machine = factory.machine(settings);
        let data = machine.data().await;
        if data.log.owner().is_none() {
            return Ok(None);
        }
        let state = machine.memory().await.unwrap_or_default();
        let has_flag = flags.rollback || flags.keep.is_some();
        let compared = timeout(STORES_TIMEOUT, compare(factory, settings, state.uid)).await;
        let late = |_| Err(Problem::new(Code::StoreUnreachable, "the stores do not answer"));
        let (executor, record, diverged) = match compared.unwrap_or_else(late) {
            Ok(Some(found)) => found,
            Ok(None) => {
                if has_flag {
                    render::notice(
                        "this node's data has not diverged, so no restore is requested",
                        output,
                    );
                }
                return Ok(None);
            }
            // the data lacks the note that an agent on this machine would have left in it
            Err(problem) if has_flag || (state.ran.is_some() && data.incarnation.is_none()) => {
                let sentence = "cannot determine whether this node's etcd was rebuilt, and nothing was written";
                return Err(Problem::new(Code::StoreUnreachable, sentence)
                    .because(problem.clause())
                    .next("requorum doctor"));
            }
            Err(_) => return Ok(None), // the stores need not exist yet, and the agent compares again
        };
        let warning = authority_warning(flags, settings);
        if !has_flag {
            let warning = warning.map(|text| format!(". Warning: {text}")).unwrap_or_default();
            return Err(Problem::new(Code::Refused, "this node's data has diverged from the protected cluster, and nothing was written")
                .because(diverged)
                .next(format!(
                    "add `--keep {}` to keep this data, or `--rollback` to go back to the backup. Neither deletes the other state{warning}",
                    settings.name
                )));
        }
        if let Some(name) = flags.keep.as_ref().filter(|name| record.seat_named(name).is_none()) {
            return Err(Problem::new(
                Code::Usage,
                format!("the cluster has no member named {name}, and nothing was written"),
            )
            .next(format!("for this node's data, use --keep {}", settings.name)));
        }
        Ok(Some(Self { executor, record, keep: flags.keep.clone(), warning }))
    }

    /// What the operator is asked to confirm.
    pub(super) fn describe(&self) -> String {
        match &self.keep {
            Some(name) => format!("the agents will stop etcd, and restore all members from the data of {name}"),
            None => "the agents will stop etcd, set this node's data aside, and go back to the recorded cluster".into(),
        }
    }

    /// Passes the choice to this node's agent, and returns its answer.
    pub(super) async fn request(&self, output: OutputFormat) -> Result<String, Problem> {
        render::notice("waiting for this node's agent to accept the choice", output);
        let deadline = Instant::now() + AGENT_TIMEOUT;
        loop {
            match self.ask_once().await {
                Ok(sentence) => return Ok(sentence),
                Err(_) if Instant::now() < deadline => sleep(Duration::from_secs(1)).await,
                Err(problem) => {
                    return Err(Problem::new(Code::Failed, "this node is set up, but no restore is requested yet")
                        .because(problem.clause())
                        .next("on each node, run `systemctl enable --now requorum.service` and this command"));
                }
            }
        }
    }

    async fn ask_once(&self) -> Result<String, Problem> {
        let config = &self.executor.config;
        let socket = config.state_dir.join("agent.sock");
        let status: StatusDocument = client::ask(&socket, &AgentRequest::Status).await?;
        let actions = status.overview.actions;
        // Without an open choice the request would be an ordinary rollback.
        if !actions.iter().any(|action| action.argv.iter().any(|word| word == "--keep")) {
            let now = read_cluster_record(&self.executor, self.record.uid.clone()).await?;
            if now.is_some_and(|now| now.request.is_some() || now.inc > self.record.inc) {
                return Ok("a restore was already requested, and that choice stands".into());
            }
            return Err(Problem::new(Code::Failed, "`requorum status` offers no choice"));
        }
        let has_quorum_elsewhere =
            actions.iter().any(|action| action.argv == ["requorum", "replace", &config.name]);
        let request = if self.keep.is_none() && has_quorum_elsewhere {
            AgentRequest::Replace { name: config.name.clone(), because: BECAUSE.into() }
        } else {
            let source = self.keep.as_deref().map(node_source);
            AgentRequest::Restore {
                rollback: true,
                source,
                by: operator_name(),
                because: BECAUSE.into(),
            }
        };
        let reply: ReplyDocument = client::ask(&socket, &request).await?;
        if reply.accepted {
            Ok(reply.sentence)
        } else {
            Err(Problem::new(Code::Refused, reply.sentence))
        }
    }
}

/// What a new certificate authority means for the choice.
fn authority_warning(flags: &SetupFlags, settings: &Settings) -> Option<String> {
    let EtcdOwner::StaticPod(pod) = &settings.owner else { return None };
    let for_rollback = pod.authority_warning(&settings.state_dir)?;
    let for_keep = "if `kubeadm init` has made a new CA, the kubeconfig or fingerprint that you keep for `kube rebuild` is \
                    out of date: keep a new one";
    Some(if flags.keep.is_some() { for_keep.into() } else { for_rollback })
}

/// `known`: the cluster that this machine remembers.
async fn compare(
    factory: &dyn PortFactory,
    settings: &Settings,
    known: Option<String>,
) -> Result<Option<(Executor, ClusterRecord, Diverged)>, Problem> {
    let executor = Executor::new(factory.ports(settings).await?, node_config(settings));
    let uid = if known.is_some() { known } else { discover(&executor).await? };
    let Some(uid) = uid else { return Ok(None) };
    let diverged =
        executor.diverged_data(&uid).await.map_err(|why| failed(why, "reading the lock table"))?;
    let Some(diverged) = diverged else { return Ok(None) };
    let record = read_cluster_record(&executor, uid).await?;
    Ok(record.map(|record| (executor, record, diverged)))
}
