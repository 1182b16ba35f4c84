//! Runs `snapshot rehearse` as a child of the agent, at low priority and with paced writes.
//!
//! The child ends when its standard input is closed. So it cleans up and ends also if the agent is killed. If the
//! child is killed, the agent cleans up.

use super::{
    pruner::{PROGRAM, json_command, output},
    write_pacer::WritePacer,
};
use crate::etcd::tools::rehearsal::clear_after;
use agent_ports::rehearser::{Rehearser, TestMode};
use async_trait::async_trait;
use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process_group, setpriority_pgrp},
};
use std::{
    path::{Path, PathBuf},
    process::Stdio,
};

/// The lowest priority.
const NICE: i32 = 19;
/// A third of the share of a normal process, instead of a seventieth.
const NICE_IF_URGENT: i32 = 5;

/// The command `requorum snapshot rehearse`, with the hidden flag `--for-agent`.
#[derive(Clone, Debug)]
pub struct RehearseCommand {
    program: PathBuf,
    variables: Vec<(String, String)>,
}

impl RehearseCommand {
    /// `variables`: the settings that the agent got as flags. The child finds the others as the agent did.
    pub fn new(variables: Vec<(String, String)>) -> Self {
        Self { program: PROGRAM.into(), variables }
    }

    /// Runs this `requorum` instead of the present program.
    #[must_use]
    pub fn of_program(self, program: &Path) -> Self {
        Self { program: program.into(), ..self }
    }
}

#[async_trait]
impl Rehearser for RehearseCommand {
    async fn test(&self, key: &str, mode: TestMode, scratch: &Path) -> Result<Vec<u8>, String> {
        let nice = if mode.is_urgent { NICE_IF_URGENT } else { NICE };
        let depth = if mode.only_verifies { "verify" } else { "rehearse" };
        let mut command = json_command(&self.program, &self.variables);
        command.args(["snapshot", "--for-agent", depth, "rehearse", key]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        let ended = async {
            let mut child = command.spawn()?;
            let _open = child.stdin.take();
            let pid = child.id().ok_or(Errno::SRCH)?;
            // The group covers all threads that the child has started by now.
            let group = Pid::from_raw(pid.cast_signed()).ok_or(Errno::SRCH)?;
            if let Err(why) = setpriority_pgrp(Some(group), nice) {
                tracing::warn!(%why, "can't lower the priority of a rehearsal");
            }
            let _pacer = WritePacer::start(group, scratch.into());
            let ended = child.wait_with_output().await?;
            if ended.status.code().is_none() {
                kill_process_group(group, Signal::KILL).ok(); // it may have had no children
                if let Err(why) = clear_after(pid, scratch).await {
                    tracing::warn!(%why, "can't remove the files of a killed rehearsal");
                }
            }
            Ok(ended)
        };
        output(ended.await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[tokio::test]
    async fn only_a_regular_test_has_the_lowest_priority() {
        let dir = tempfile::tempdir().expect("a directory");
        let own = rustix::process::getpriority_process(None).expect("a priority");
        // A file that this process writes may still be open in the child of another test, and could not be run.
        let write = r#"printf '#!/bin/sh\nwhile [ $(nice) = %s ]; do :; done; nice' "$0" >run; chmod +x run"#;
        let written =
            Command::new("sh").args(["-c", write, &own.to_string()]).current_dir(&dir).status();
        assert!(written.expect("it runs").success());
        let command = RehearseCommand::new(Vec::new()).of_program(&dir.path().join("run"));
        // Only root could raise the priority.
        for (is_urgent, nice) in [(false, 19), (true, 5)].into_iter().filter(|it| it.1 > own) {
            let mode = TestMode { only_verifies: false, is_urgent };
            assert_eq!(command.test("key", mode, dir.path()).await, Ok(format!("{nice}\n").into()));
        }
    }
}
