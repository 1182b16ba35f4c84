//! Runs `snapshot prune` as a child of the agent. It reads every manifest, and a bucket that was never pruned has
//! hundreds of thousands: that memory must not be the agent's.

use agent_ports::pruner::Pruner;
use async_trait::async_trait;
use serde_json::Value;
use std::{
    io,
    path::Path,
    process::{Output, Stdio},
};
use tokio::process::Command;

/// This program, also after an upgrade has replaced its file.
pub(super) const PROGRAM: &str = "/proc/self/exe";

/// The command `requorum snapshot prune --all-for 24h`.
#[derive(Clone, Debug)]
pub struct PruneCommand {
    /// The settings that the agent got as flags. The child finds the others as the agent did.
    pub variables: Vec<(String, String)>,
}

#[async_trait]
impl Pruner for PruneCommand {
    async fn prune(&self) -> Result<(), String> {
        let mut command = json_command(Path::new(PROGRAM), &self.variables);
        command
            .args(["snapshot", "prune", "--all-for", "24h"])
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        output(async { command.kill_on_drop(true).spawn()?.wait_with_output().await }.await)
            .map(drop)
    }
}

/// `requorum` with these settings, and with errors as JSON.
pub(super) fn json_command(program: &Path, variables: &[(String, String)]) -> Command {
    let mut command = Command::new(program);
    command.arg0("requorum").args(["-o", "json"]).stderr(Stdio::piped());
    command.envs(variables.iter().cloned()).env_remove("REQUORUM_LOG");
    command
}

/// What such a command has printed, or why it failed.
pub(super) fn output(ended: io::Result<Output>) -> Result<Vec<u8>, String> {
    let ended = ended.map_err(|why| format!("it can't be started: {why}"))?;
    if ended.status.success() {
        return Ok(ended.stdout);
    }
    Err(problem(&ended.stderr).unwrap_or_else(|| format!("it ended with {}", ended.status)))
}

/// The error document at the end of the output, as one sentence.
fn problem(stderr: &[u8]) -> Option<String> {
    let stderr = String::from_utf8_lossy(stderr);
    let start = stderr.rfind("\n{").unwrap_or(0);
    let document: Value = serde_json::from_str(&stderr[start..]).ok()?;
    let parts = ["sentence", "because", "next"].map(|field| document[field].as_str());
    Some(parts.into_iter().flatten().collect::<Vec<_>>().join("; "))
}
