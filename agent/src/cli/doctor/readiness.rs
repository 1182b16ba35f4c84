//! The checks that a restore depends on. `doctor` shows their findings, and the agent repeats them and reports the result
//! in its vote (docs/protocol/checks.md#ready).

use super::{super::PortFactory, node};
use crate::{
    config::Settings,
    local::doctor::{CheckOutcome, Finding},
};
use agent_ports::node_checks::NodeChecks;
use async_trait::async_trait;
use protocol::{
    checks::{PeerPort, PeerTrust},
    url::MemberUrl,
};
use std::{io::ErrorKind, sync::Arc, time::Duration};
use tokio::{net::TcpStream, runtime::Handle, sync::Mutex, time::timeout};

/// A restore works although state and data share a disk, and on a node that has no data directory yet.
const HARMLESS_WARNINGS: [&str; 2] = ["memory", "data dir"];
const CLOSED_WITHIN: Duration = Duration::from_millis(300);

pub(super) async fn check(factory: &dyn PortFactory, settings: &Settings) -> Vec<Finding> {
    let (tools, disks) =
        tokio::join!(node::tools(factory, settings), node::disks(factory, settings));
    let certificates =
        [node::certificates(factory, settings), node::peer_certificate(factory, settings)];
    [tools].into_iter().chain(certificates.into_iter().flatten()).chain(disks).collect()
}

/// The findings that keep the node from counting as ready, as one text.
fn obstacles(findings: &[Finding]) -> Option<String> {
    let is_harmless = |it: &Finding| {
        it.outcome == CheckOutcome::Ok
            || (it.outcome == CheckOutcome::Warning && HARMLESS_WARNINGS.contains(&it.what))
    };
    let texts = findings.iter().filter(|it| !is_harmless(it)).map(|it| match &it.because {
        Some(cause) => format!("{} ({cause})", it.says),
        None => it.says.clone(),
    });
    texts.reduce(|all, next| format!("{all}; {next}"))
}

struct AgentChecks {
    factory: Arc<dyn PortFactory>,
    /// Locked while a check runs, so that a disk that hangs does not collect threads.
    settings: Arc<Mutex<Settings>>,
}

/// The checks by which an agent shows that its node is ready for a restore.
pub(crate) fn node_checks(
    factory: Arc<dyn PortFactory>,
    settings: &Settings,
) -> Arc<dyn NodeChecks> {
    Arc::new(AgentChecks { factory, settings: Arc::new(Mutex::new(settings.clone())) })
}

#[async_trait]
impl NodeChecks for AgentChecks {
    async fn run(&self) -> Result<PeerTrust, String> {
        let (factory, settings) = (self.factory.clone(), self.settings.clone().lock_owned().await);
        // Even a `stat` may hang, and must not take a thread from the votes.
        let checked = tokio::task::spawn_blocking(move || {
            let findings = Handle::current().block_on(check(&*factory, &settings));
            obstacles(&findings).map_or_else(|| factory.peer_trust(&settings), Err)
        });
        checked.await.map_err(|why| why.to_string())?
    }

    async fn connect(&self, peer_url: &str) -> PeerPort {
        let url = MemberUrl::new(peer_url);
        let Some(port) = url.port_number() else { return PeerPort::Unreached };
        let host = url.ip().map_or_else(|| url.name().into(), |ip| ip.to_string());
        let connects = async || match TcpStream::connect((&*host, port)).await {
            // etcd waits for a request. A proxy that can't pass the connection on closes it.
            Ok(stream) if timeout(CLOSED_WITHIN, stream.peek(&mut [0])).await.is_err() => {
                PeerPort::Open
            }
            Err(why) if why.kind() == ErrorKind::ConnectionRefused => PeerPort::Closed,
            Ok(_) | Err(_) => PeerPort::Unreached,
        };
        let first = connects().await;
        // etcd may have ended during the first try.
        if first == PeerPort::Unreached { connects().await } else { first }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pass_or_a_harmless_warning_counts_as_evidence() {
        for (what, outcome, is_ready) in [
            ("room", CheckOutcome::Ok, true),
            ("memory", CheckOutcome::Warning, true),
            ("peer tls", CheckOutcome::Warning, false),
            ("data dir", CheckOutcome::Unknown, false),
            ("tools", CheckOutcome::Failure, false),
        ] {
            assert_eq!(obstacles(&[Finding::new(what, outcome, "")]).is_none(), is_ready, "{what}");
        }
    }
}
