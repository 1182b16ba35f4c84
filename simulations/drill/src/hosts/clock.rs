//! The drill about hosts whose clocks are wrong.
//!
//! All hosts use this machine's clock, which a drill must not change. So on two of them libfaketime changes
//! the time for all programs that read it through libc: the agent, the gate, and an operator's commands.
//! etcd is statically linked and keeps the true time.

use super::{
    Hosts,
    node::{AGENT, Node},
};
use crate::{hosts::test_cluster::HostCluster, status::Status};
use sim_stores::trouble::Trouble;
use std::{fs, time::Duration};

/// The environment of all programs on a host. kube-aws's unit writes it at each boot.
const ENVIRONMENT: &str = "/etc/cfn/etcdadm-environment";
/// How far the clock is off. libfaketime reads the file at each call.
const OFFSET: &str = "/etc/faketimerc";
const FAKED: &str = "LD_PRELOAD='/usr/$LIB/faketime/libfaketimeMT.so.1'\nFAKETIME_TIMESTAMP_FILE=/etc/faketimerc\n\
    FAKETIME_NO_CACHE=1\nFAKETIME_DONT_FAKE_MONOTONIC=1\n";
/// Stops the SDK from correcting its clock by the stores' answers.
const UNCORRECTED: &str = "AWS_DISABLE_CLOCK_SKEW_CORRECTION=true\n";
/// The drill ignores its exit code, which is an error already if `doctor` only warns.
const DOCTOR: &str = "set -a; . /var/run/coreos/etcdadm-environment; /opt/bin/requorum doctor 2>&1";
/// The two hosts. The SDK on the first corrects its time, that on the second does not.
const CORRECTED: usize = 0;
const REFUSED: usize = 1;

impl HostCluster {
    pub(super) async fn clock_stepped(&mut self) -> Result<(), Trouble> {
        for (index, more) in [(CORRECTED, ""), (REFUSED, UNCORRECTED)] {
            use_own_clock(&self.hosts.nodes[index], more).await?;
        }
        self.healed_without_restore().await?;
        self.load().await?;
        let before = self.processes_and_members().await?;

        self.step("+7200", "-7200").await?;
        self.hosts
            .until("the stores refuse an agent, and it reports its clock", async |hosts| {
                let printed = hosts.nodes[REFUSED].shell("/opt/bin/requorum explain").await.ok()?;
                let parts = ["STORE_UNREACHABLE", "CLOCK_WRONG", "120 min"];
                parts.iter().all(|part| printed.contains(part)).then_some(())
            })
            .await?;
        // Only time can show that nothing happens: longer than the agents wait for a silent machine.
        let timers = self.hosts.pace.timers();
        tokio::time::sleep(Duration::from_millis(timers.permanent.0 + timers.replace.0)).await;
        let others = async |hosts: &Hosts| {
            let statuses = hosts.statuses().await?;
            let idle = |index: usize| statuses[index].phase() == "idle";
            (idle(CORRECTED) && idle(statuses.len() - 1)).then_some(())
        };
        self.hosts.until("the other agents are idle", others).await?;
        let doctor = self.hosts.nodes[CORRECTED].run(&["sh", "-c", DOCTOR]).await?;
        let doctor = String::from_utf8_lossy(&doctor.stdout).into_owned();
        let found = doctor.lines().find(|line| line.contains("120 min")).unwrap_or_default();
        self.checks.note("`doctor` reports the wrong clock", !found.is_empty(), found.trim());
        self.load().await?;
        self.step("+0", "+0").await?;
        self.healed_without_restore().await?;
        self.checks.equal(
            "no process was restarted and no member replaced",
            &self.processes_and_members().await?,
            &before,
        );
        self.check_nothing_lost().await?;

        self.writer.go_on();
        self.step("+240", "-240").await?;
        self.load().await?;
        self.healed_without_restore().await?;
        let refused = |status: &Status| status.codes().iter().any(|c| c == "STORE_UNREACHABLE");
        let accepted =
            !self.hosts.until("all agents answer", Hosts::statuses).await?.iter().any(refused);
        self.checks.note(
            "with a difference of four minutes the stores accept all agents",
            accepted,
            "no STORE_UNREACHABLE",
        );
        let known = self.lose_a_majority().await?;
        self.restored().await?;
        self.check_writes(Some(known)).await
    }

    /// Changes the clocks of both hosts by this many seconds, and waits until both agents report a wrong
    /// clock, or none.
    async fn step(&self, first: &str, second: &str) -> Result<(), Trouble> {
        self.print(format!("the clocks of two hosts are changed by {first} s and {second} s"));
        for (index, offset) in [(CORRECTED, first), (REFUSED, second)] {
            let line = format!("echo {offset} >{OFFSET}.new && mv {OFFSET}.new {OFFSET}");
            self.hosts.nodes[index].must(&["sh", "-c", &line]).await?;
        }
        let wrong = first != "+0";
        self.hosts
            .until("both agents report the state of their clocks", async |hosts| {
                let told = |status: &Status| status.codes().iter().any(|c| c == "CLOCK_WRONG");
                let statuses = hosts.statuses().await?;
                [CORRECTED, REFUSED].iter().all(|at| told(&statuses[*at]) == wrong).then_some(())
            })
            .await
    }
}

/// Gives a host a clock of its own, which is right at first.
async fn use_own_clock(node: &Node, more: &str) -> Result<(), Trouble> {
    node.machine.put(OFFSET, "+0\n", 0o644)?;
    let environment = fs::read_to_string(node.machine.path(ENVIRONMENT)?);
    let environment = environment.map_err(|why| Trouble::of(ENVIRONMENT, why))?;
    node.machine.put(ENVIRONMENT, environment + FAKED + more, 0o600)?;
    node.must(&["systemctl", "restart", "cfn-etcd-environment.service"]).await?;
    node.must(&["systemctl", "restart", AGENT]).await.map(drop)
}
