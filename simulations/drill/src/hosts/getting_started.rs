//! Runs the commands of `docs/getting-started.md`, as they stand on that page.
//!
//! Blocks marked `sh example` need AWS or a package manager. The drill creates the lock table and runs `dpkg -i` in
//! their place.

use super::Hosts;
use crate::hosts::test_cluster::HostCluster;
use sim_stores::{
    stores::{BUCKET, PREFIX},
    trouble::Trouble,
};
use std::process::Output;

const PAGE: &str = include_str!("../../../../docs/getting-started.md");
/// The commands that the page tells the reader to repeat or to wait for.
const REPEATED: [&str; 3] = ["requorum check", "requorum status", "requorum snapshot ls"];

/// The commands in the `sh` blocks of a section, with the drill's values for the placeholders.
fn commands(section: &str) -> Vec<String> {
    let blocks =
        section.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix("sh\n"));
    let filled = |line: &str| {
        line.replace("BUCKET", BUCKET).replace("PREFIX", PREFIX).replace("REGION", "eu-central-1")
    };
    blocks.flat_map(str::lines).map(filled).collect()
}

/// Whether a command has the result that the page promises.
fn succeeded(line: &str, output: &Output) -> bool {
    let printed = String::from_utf8_lossy(&output.stdout);
    match (line, output.status.code()) {
        ("requorum status", Some(0)) => {
            printed.starts_with("HEALTHY") && printed.contains("protected  yes")
        }
        ("requorum snapshot ls", Some(0)) => printed.contains("/snap/"),
        ("requorum doctor", Some(22)) | (_, Some(0)) => true,
        _ => false,
    }
}

impl HostCluster {
    /// Follows the page on hosts whose etcd runs as `unit`, until the cluster is protected.
    pub(super) async fn follow_the_page(&mut self, unit: &str) -> Result<(), Trouble> {
        for node in &self.hosts.nodes {
            node.install_beside_settings().await?;
        }
        let mut protected = false;
        for section in PAGE.split("\n## ") {
            for host in 0..self.hosts.nodes.len() {
                for line in commands(section) {
                    let before = self.pids(unit).await?;
                    self.enter(host, &line).await?;
                    if line.starts_with("requorum setup") {
                        self.hosts.create_table().await?; // it needs settings, and `doctor` needs the table
                        self.checks.equal(
                            "etcd kept running during the setup",
                            &self.pids(unit).await?,
                            &before,
                        );
                    }
                    protected |= line == "requorum status";
                }
            }
        }
        self.checks.note("the page ends with a protected cluster", protected, "requorum status");
        self.inc = self.hosts.until("the cluster is adopted", Hosts::idle).await?;
        self.hosts.healed(self.inc).await
    }

    async fn enter(&mut self, host: usize, line: &str) -> Result<(), Trouble> {
        let what = format!("{}# {line}", self.hosts.nodes[host].name);
        self.print(&what);
        let mut printed = String::new();
        let attempt = async |hosts: &Hosts| {
            let output = hosts.nodes[host].run(&["sh", "-c", line]).await.ok()?;
            let passed = succeeded(line, &output);
            printed =
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            (passed || !REPEATED.contains(&line)).then_some(passed)
        };
        let passed = self.hosts.until(&what, attempt).await;
        self.checks.note(&what, passed == Ok(true), printed.trim());
        passed?.then_some(()).ok_or_else(|| Trouble(format!("{what} failed")))
    }
}
