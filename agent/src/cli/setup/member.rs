//! Asks etcd's members before `setup` changes anything, and waits for the restart of a static pod afterwards.

use crate::{
    config::Settings,
    installer::PodInstaller,
    render::{self, OutputFormat},
};
use agent_ports::etcd::{Etcd, MemberEndpoint};
use agent_runtime::exit::{Code, Problem};
use protocol::{observation::probes, pod::APPLIED_WITHIN};
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// The version of this node's etcd, if it answers.
pub(super) async fn running_version(etcd: &dyn Etcd, settings: &Settings) -> Option<String> {
    let own = MemberEndpoint::Client(settings.own_seat()?.client_url.clone());
    Some(etcd.probe(&own).await.status()?.version.clone())
}

/// This node's member.
pub(super) struct PodMember {
    pub(super) installer: PodInstaller,
    pub(super) settings: Settings,
    pub(super) etcd: Arc<dyn Etcd>,
    pub(super) output: OutputFormat,
}

impl PodMember {
    fn own(&self) -> MemberEndpoint {
        MemberEndpoint::Client(
            self.settings.own_seat().map(|seat| seat.client_url.clone()).unwrap_or_default(),
        )
    }

    pub(super) async fn serves(&self) -> bool {
        self.etcd.probe(&self.own()).await.status().is_some_and(|status| status.linearizable)
    }

    /// Why a restart of this member could cost the quorum.
    pub(super) async fn risk_of_restart(&self) -> Option<String> {
        let members = match self.etcd.addresses(&self.own()).await {
            Ok(members) => members,
            Err(why) => return Some(format!("this member does not answer: {why}")),
        };
        let cluster_id = self.etcd.probe(&self.own()).await.status().map(|own| own.cluster_id);
        for [name, _, url] in members.into_iter().filter(|[name, ..]| *name != self.settings.name) {
            let answer = self.etcd.probe(&MemberEndpoint::Client(url)).await;
            if !answer
                .status()
                .is_some_and(|it| it.linearizable && probes::belongs(cluster_id, it.cluster_id))
            {
                return Some(format!("the member {name} is not healthy"));
            }
        }
        None
    }

    /// Waits until the etcd of the new container serves, with a gate or without one.
    pub(super) async fn await_restart(&self, with_gate: bool) -> Result<(), Problem> {
        self.await_kubelet("etcd is not back", async || {
            if let Some(why) = self.installer.files.refusal().filter(|_| with_gate) {
                return Err(format!("the gate holds it back: {why}"));
            }
            // the same process before and after, so that the answer is its own
            let pid = self.installer.only_etcd(with_gate);
            Ok(pid.is_some() && self.serves().await && self.installer.only_etcd(with_gate) == pid)
        })
        .await
    }

    /// Waits until a gate runs, or none does, whether etcd serves or not.
    pub(super) async fn await_container(&self, with_gate: bool) -> Result<(), Problem> {
        self.await_kubelet("the kubelet has not applied it", async || {
            Ok(self.installer.files.has_gate() == with_gate)
        })
        .await
    }

    async fn await_kubelet(
        &self,
        failure: &str,
        is_done: impl AsyncFn() -> Result<bool, String>,
    ) -> Result<(), Problem> {
        render::notice(
            "waiting for the kubelet to restart etcd, which takes about a minute",
            self.output,
        );
        self.installer.hasten_kubelet().await;
        let done = async {
            while !is_done().await? {
                sleep(Duration::from_millis(500)).await;
            }
            Ok(())
        };
        let limit = Duration::from_millis(APPLIED_WITHIN.0);
        let late = format!("{} s have passed", limit.as_secs());
        timeout(limit, done).await.unwrap_or(Err(late)).map_err(|why| {
            Problem::new(Code::Failed, format!("the manifest was changed, but {failure}"))
                .because(why)
                .next("requorum doctor; journalctl -u kubelet; systemctl restart kubelet. Then run this command again, and change no other node before it succeeds")
        })
    }
}

pub(super) fn incomplete(why: std::io::Error) -> Problem {
    Problem::new(Code::Failed, "the setup of etcd's pod did not complete")
        .because(why)
        .next("fix the cause and run this command again as root; it does what is left")
}
