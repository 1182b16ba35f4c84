//! The hosts on which each drill runs, under load.
//!
//! In: a healthy cluster. Out: checks and lost writes for the report. A scenario causes failures, waits,
//! and records checks. An error ends it and counts as a failed check.

use super::{
    Hosts,
    node::{AGENT, ETCD},
};
use crate::{
    report::Lost,
    timeline::{Tell, TimelineEntry},
    verdict::{self, Checks, Hash},
    writer::Writer,
};
use sim_stores::{stores::BUCKET, trouble::Trouble};
use std::time::Duration;

/// Writes before a failure and after a recovery.
const LOAD: usize = 50;
/// The key of the snapshot that other tools can read.
pub(super) const EXPORTED: &str = "drill/exported/etcd-snapshots/snapshot.db";
/// Longer than systemd waits before an automatic restart, and than an agent takes to start etcd.
pub(super) const DWELL: Duration = Duration::from_secs(4);
/// An agent's vote while an operator's stop is in force.
const STOPPED: &str = "stopped-by-operator";

/// Hosts under load, and the results so far.
pub(super) struct HostCluster {
    pub(super) hosts: Hosts,
    pub(super) writer: Writer,
    pub(super) checks: Checks,
    pub(super) inc: u64,
    pub(super) tell: Tell,
    pub(super) lost: Vec<Lost>,
    pub(super) hashes: Vec<Hash>,
}

impl HostCluster {
    /// Prints a step of the drill.
    pub(super) fn print(&self, line: impl Into<String>) {
        let line = line.into();
        if let Some(recorder) = &self.hosts.recorder {
            recorder.note(&line);
        }
        (self.tell)(TimelineEntry::Line(line));
    }

    pub(super) fn exported(&self) -> Option<String> {
        self.hosts.stores().objects.version(BUCKET, EXPORTED)
    }

    pub(super) async fn load(&self) -> Result<(), Trouble> {
        let goal = self.writer.acknowledged() + LOAD;
        let what = format!("{LOAD} more writes are acknowledged");
        self.hosts.until(&what, async |_| (self.writer.acknowledged() >= goal).then_some(())).await
    }

    pub(super) async fn member_id(&self, index: usize) -> Result<u64, Trouble> {
        Ok(verdict::own_view(&self.hosts.nodes[index].client_url).await?.2)
    }

    /// Waits until a new member serves at this seat.
    pub(super) async fn another_member(&self, index: usize, before: u64) -> Result<(), Trouble> {
        self.hosts
            .until("a new member serves in its place", async |hosts| {
                let (_, _, id) = verdict::own_view(&hosts.nodes[index].client_url).await.ok()?;
                (id != before).then_some(())
            })
            .await
    }

    pub(super) async fn stop_all(&mut self) -> Result<(), Trouble> {
        self.print(format!("systemctl stop {ETCD} on each"));
        self.hosts.one_by_one("stop", ETCD).await?;
        let all: Vec<usize> = (0..self.hosts.nodes.len()).collect();
        self.check_stays_stopped(&all).await
    }

    /// Checks that these agents report an operator's stop, and that none of them starts etcd.
    pub(super) async fn check_stays_stopped(&mut self, which: &[usize]) -> Result<(), Trouble> {
        self.hosts
            .until("the agents report the operator's stop", async |hosts| {
                let votes = hosts.votes().await?;
                which.iter().all(|index| votes[*index] == STOPPED).then_some(())
            })
            .await?;
        // Only time can show this: longer than an agent takes to start a stopped etcd.
        tokio::time::sleep(DWELL).await;
        for index in which {
            let state = self.hosts.nodes[*index].state_of(ETCD).await?;
            let what = format!("{} stays stopped", self.hosts.nodes[*index].name);
            self.checks.equal(&what, &state.as_str(), &"inactive");
        }
        Ok(())
    }

    pub(super) async fn healed_without_restore(&mut self) -> Result<(), Trouble> {
        self.hosts.healed(self.inc).await?;
        let highest = self.hosts.idle().await.unwrap_or(self.inc);
        self.checks.equal("no restore: the incarnation is the same", &highest, &self.inc);
        Ok(())
    }

    /// Checks that a test of a restore passes within the sandbox of the agent's unit.
    pub(super) async fn check_restore_is_tested(&mut self) -> Result<(), Trouble> {
        let tested = async |hosts: &Hosts| {
            let test = hosts.statuses().await?.remove(0).0["checks"]["tested"].take();
            Some(test).filter(|it| it.is_object())
        };
        let test = self.hosts.until("an agent has tested a restore", tested).await?;
        self.checks.note(
            "an agent has tested a restore",
            test["only_verified"].is_null(),
            test.to_string(),
        );
        Ok(())
    }

    /// The main process of this unit on each host; 0: none.
    pub(super) async fn pids(&self, unit: &str) -> Result<Vec<String>, Trouble> {
        let mut pids = Vec::new();
        for node in &self.hosts.nodes {
            pids.push(node.pid(unit).await?);
        }
        Ok(pids)
    }

    /// The process ids of all agents and etcds, and the member ids.
    pub(super) async fn processes_and_members(&self) -> Result<[Vec<String>; 3], Trouble> {
        let mut ids = Vec::new();
        for index in 0..self.hosts.nodes.len() {
            ids.push(format!("{:x}", self.member_id(index).await?));
        }
        Ok([self.pids(AGENT).await?, self.pids(ETCD).await?, ids])
    }

    pub(super) async fn restored(&mut self) -> Result<(), Trouble> {
        self.inc += 1;
        self.hosts.healed(self.inc).await?;
        self.checks.note("the cluster was restored", true, format!("incarnation {}", self.inc));
        Ok(())
    }

    pub(super) async fn check_nothing_lost(&mut self) -> Result<(), Trouble> {
        self.check_writes(Some(u64::MAX)).await
    }

    /// Ends the load and compares the keys in etcd with the acknowledged writes. No write up to revision
    /// `known` may be lost; `None`: writes after the snapshot may be.
    pub(super) async fn check_writes(&mut self, known: Option<u64>) -> Result<(), Trouble> {
        self.writer.go_on();
        self.load().await?;
        let members = self.hosts.members();
        let compared = verdict::compare(&mut self.checks, &mut self.writer, &members);
        let (content, hashes) = compared.await?;
        self.hashes = hashes;
        let history = self.writer.so_far();
        let lost = verdict::lost(&history, &content);
        if let Some(known) = known {
            let gone = lost.iter().filter(|ack| ack.revision <= known).count();
            let what = if known == u64::MAX {
                "no acknowledged write is lost".to_owned()
            } else {
                format!("all writes up to the survivor's revision {known} are kept")
            };
            self.checks.note(what, gone == 0, format!("{gone} lost"));
        }
        let lost = lost.iter();
        self.lost = lost
            .map(|ack| Lost { number: ack.number, revision: ack.revision, before_cut: 0.0 })
            .collect();
        Ok(())
    }
}
