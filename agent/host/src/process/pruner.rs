//! Runs `snapshot prune` as a child of the agent. It reads every manifest, and a bucket that was never pruned has
//! hundreds of thousands: that memory must not be the agent's.

use agent_ports::pruner::Pruner;
use async_trait::async_trait;
use serde_json::Value;
use std::process::Stdio;
use tokio::process::Command;

/// This program, also after an upgrade has replaced its file.
const PROGRAM: &str = "/proc/self/exe";

/// The command `requorum snapshot prune --all-for 24h`.
#[derive(Clone, Debug)]
pub struct PruneCommand {
    /// The settings that the agent got as flags. The child finds the others as the agent did.
    pub variables: Vec<(String, String)>,
}

#[async_trait]
impl Pruner for PruneCommand {
    async fn prune(&self) -> Result<(), String> {
        let mut command = Command::new(PROGRAM);
        command.arg0("requorum").args(["snapshot", "prune", "--all-for", "24h", "-o", "json"]);
        command.envs(self.variables.iter().cloned()).env_remove("REQUORUM_LOG");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let ended = async { command.kill_on_drop(true).spawn()?.wait_with_output().await };
        let ended = ended.await.map_err(|why| format!("it can't be started: {why}"))?;
        if ended.status.success() {
            return Ok(());
        }
        Err(problem(&ended.stderr).unwrap_or_else(|| format!("it ended with {}", ended.status)))
    }
}

/// The error document at the end of the output, as one sentence.
fn problem(stderr: &[u8]) -> Option<String> {
    let stderr = String::from_utf8_lossy(stderr);
    let start = stderr.rfind("\n{").unwrap_or(0);
    let document: Value = serde_json::from_str(&stderr[start..]).ok()?;
    let parts = ["sentence", "because", "next"].map(|field| document[field].as_str());
    Some(parts.into_iter().flatten().collect::<Vec<_>>().join("; "))
}
