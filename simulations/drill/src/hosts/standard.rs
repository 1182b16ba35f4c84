//! Most drills on hosts: what happens to the hosts, and what is checked.
//!
//! [`scenarios`](crate::hosts::scenarios) has their names. Results are recorded in the
//! [`HostCluster`].

use super::{
    Hosts,
    node::{AGENT, CLUSTER_YAML, ETCD},
};
use crate::{
    hosts::test_cluster::{EXPORTED, HostCluster},
    status::Status,
    verdict,
};
use protocol::restart::RestartMeans;
use sim_stores::trouble::Trouble;
use std::time::Duration;

impl HostCluster {
    pub(super) async fn saved(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        for agent in ["runs", "does not run"] {
            let before = self.exported();
            self.print(format!("`etcdadm save` on a host whose agent {agent}"));
            let printed = self.hosts.nodes[0].shell("/opt/bin/etcdadm save").await?;
            let after = self.exported();
            let what = format!("on a host whose agent {agent}, `etcdadm save` exports {EXPORTED}");
            self.checks.note(what, after.is_some() && after != before, printed.trim());
            self.hosts.nodes[0].must(&["systemctl", "stop", AGENT]).await?;
            self.load().await?;
        }
        let printed = self.hosts.nodes[0].shell("/opt/bin/etcdadm save --timer").await?;
        self.checks.note(
            "without an agent the timer's command saves a snapshot",
            printed.contains("/snap/"),
            printed.trim(),
        );
        self.hosts.nodes[0].must(&["systemctl", "start", AGENT]).await?;
        let printed = self.hosts.nodes[0].shell("/opt/bin/etcdadm save --timer").await?;
        let left = !printed.contains("/snap/");
        self.checks.note("with an agent the timer's command does nothing", left, printed.trim());
        self.healed_without_restore().await
    }

    pub(super) async fn automated(&mut self) -> Result<(), Trouble> {
        let shown = self.hosts.nodes[0].shell("/opt/bin/requorum config show --origin").await?;
        let mode = shown.lines().find(|line| line.contains("REQUORUM_MODE")).unwrap_or_default();
        let told = mode.contains("automatic") && mode.contains("cluster.yaml");
        self.checks.note("`automated: true` in cluster.yaml sets REQUORUM_MODE", told, mode);
        for which in ["one", "another"] {
            let before = self.hosts.newest_snapshot().await.unwrap_or(0);
            self.load().await?;
            let what = format!("{which} snapshot is taken without a command");
            let look =
                async |hosts: &Hosts| hosts.newest_snapshot().await.filter(|at| *at > before);
            let after = self.hosts.until(&what, look).await?;
            self.checks.note(what, true, format!("revision {after} after {before}"));
        }
        self.print("one host loses power and its data volume");
        let before = self.member_id(2).await?;
        self.hosts.power_off(&[2])?;
        self.hosts.nodes[2].empty_volume()?;
        self.hosts.boot(&[2])?;
        self.hosts.nodes[2].must(&["chown", "etcd:etcd", "/var/lib/etcd"]).await?;
        self.another_member(2, before).await?;
        self.healed_without_restore().await?;
        self.check_nothing_lost().await
    }

    pub(super) async fn replaced(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        let node = &self.hosts.nodes[0];
        self.print(format!(
            "{}: systemctl stop {ETCD}; etcdadm replace; systemctl start {ETCD}",
            node.name
        ));
        let before = self.member_id(0).await?;
        let node = &self.hosts.nodes[0];
        node.must(&["systemctl", "stop", ETCD]).await?;
        self.check_stays_stopped(&[0]).await?;
        let node = &self.hosts.nodes[0];
        node.shell("/opt/bin/etcdadm replace").await?;
        node.must(&["systemctl", "start", ETCD]).await?;
        self.another_member(0, before).await?;
        self.healed_without_restore().await?;
        let owner = self.hosts.nodes[0].must(&["stat", "-c", "%U", "/var/lib/etcd/member"]).await?;
        self.checks.equal("its data belongs to etcd's user", &owner.trim(), &"etcd");
        self.check_nothing_lost().await
    }

    pub(super) async fn stopped(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        self.stop_all().await?;
        let says = |status: &Status| status.codes().iter().any(|c| c == "STOPPED_BY_OPERATOR");
        let told = self.hosts.until("all agents answer", Hosts::statuses).await?.iter().all(says);
        self.checks.note(
            "each agent reports why it does not start etcd",
            told,
            "STOPPED_BY_OPERATOR",
        );
        self.print(format!("systemctl start {ETCD} on each, one after the other"));
        self.hosts.one_by_one("start", ETCD).await?;
        self.healed_without_restore().await?;
        self.check_nothing_lost().await
    }

    pub(super) async fn stopped_and_restored(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        self.hosts.nodes[0].shell("/opt/bin/etcdadm save").await?;
        self.load().await?;
        self.writer.rest().await?;
        self.stop_all().await?;
        self.print("etcdadm restore --rollback; systemctl start on each, one after the other");
        let words = "/opt/bin/etcdadm restore --rollback --because 'a drill'";
        self.hosts.nodes[0].shell(words).await?;
        self.hosts.one_by_one("start", ETCD).await?;
        self.restored().await?;
        let owner =
            self.hosts.nodes[1].must(&["stat", "-c", "%U", "/var/lib/etcd/member/snap/db"]).await?;
        self.checks.equal("the restored data belongs to etcd's user", &owner.trim(), &"etcd");
        self.check_nothing_lost().await
    }

    pub(super) async fn restart_means_restore(&mut self) -> Result<(), Trouble> {
        self.print("restartMeans: restore, in cluster.yaml on each");
        for node in &self.hosts.nodes {
            let yaml = format!("{CLUSTER_YAML}    restartMeans: restore\n");
            node.machine.put("/etc/requorum/cluster.yaml", yaml, 0o644)?;
        }
        self.hosts.one_by_one("restart", AGENT).await?;
        self.healed_without_restore().await?;
        // an agent that has just started waits for a moment, in case an earlier one still votes for its
        // seat
        let save = async |hosts: &Hosts| hosts.nodes[0].shell("/opt/bin/etcdadm save").await.ok();
        self.hosts.until("a snapshot is saved", save).await?;
        self.load().await?;
        self.writer.rest().await?;
        self.stop_all().await?;
        let printed = self.hosts.nodes[1].shell("/opt/bin/requorum explain").await?;
        let rule = printed.lines().find(|line| line.contains("STOPPED_BY_OPERATOR"));
        let told = rule.is_some_and(|line| line.contains(RestartMeans::Restore.rule()));
        self.checks.note(
            "`explain` says that a start will restore the newest snapshot",
            told,
            rule.unwrap_or_default(),
        );
        self.print(format!("systemctl start {ETCD} on each, one after the other"));
        self.hosts.one_by_one("start", ETCD).await?;
        self.restored().await?;
        self.check_nothing_lost().await?;
        self.stop_all().await?;
        self.print("one host loses power and boots; systemctl start on each, one after the other");
        self.hosts.power_off(&[1])?;
        self.hosts.boot(&[1])?;
        self.hosts.one_by_one("start", ETCD).await?;
        self.healed_without_restore().await?;
        self.check_nothing_lost().await?;
        self.stop_all().await?;
        self.print("neither store answers; systemctl start on each, one after the other");
        self.hosts.cut_stores(true);
        self.hosts.one_by_one("start", ETCD).await?;
        let words =
            "journalctl -o cat -u etcd-member | grep 'it resumes with its data' | tail -n 1";
        let why = self.hosts.nodes[0].shell(words).await?;
        let told = why.contains("reading the table failed (");
        self.checks.note("the gate's output says why etcd resumes with its data", told, why.trim());
        self.hosts.cut_stores(false);
        self.healed_without_restore().await?;
        self.check_nothing_lost().await
    }

    pub(super) async fn followed(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        self.print("one host is terminated with its disks, and a new machine takes its place");
        let before = self.member_id(2).await?;
        self.hosts.terminate(&[2], false)?;
        self.hosts.boot(&[2])?;
        self.hosts.nodes[2].must(&["chown", "etcd:etcd", "/var/lib/etcd"]).await?;
        self.another_member(2, before).await?;
        self.healed_without_restore().await?;
        self.check_nothing_lost().await
    }

    pub(super) async fn volumes_follow(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        self.print("all hosts are terminated, and their data volumes are mounted on new machines");
        let all: Vec<usize> = (0..self.hosts.nodes.len()).collect();
        let before = self.member_id(0).await?;
        self.hosts.terminate(&all, true)?;
        self.hosts.boot(&all)?;
        self.healed_without_restore().await?;
        self.checks.equal("the members are the same", &self.member_id(0).await?, &before);
        self.check_nothing_lost().await
    }

    pub(super) async fn quorum_lost(&mut self) -> Result<(), Trouble> {
        let known = self.lose_a_majority().await?;
        self.restored().await?;
        self.check_writes(Some(known)).await?;
        self.check_restore_is_tested().await
    }

    pub(super) async fn agents_killed(&mut self) -> Result<(), Trouble> {
        let known = self.lose_a_majority().await?;
        self.print("all agents are killed whenever the restore reaches another phase");
        let (next, mut struck) = (self.inc + 1, Vec::new());
        self.hosts
            .until("the restore is complete", async |hosts| {
                let (phase, inc) = hosts.furthest().await?;
                if phase != "idle" && !struck.contains(&phase) {
                    for node in &hosts.nodes {
                        node.must(&["systemctl", "kill", "-s", "KILL", AGENT]).await.ok()?;
                    }
                    struck.push(phase);
                    return None;
                }
                (phase == "idle" && inc == next).then_some(())
            })
            .await?;
        let enough = struck.len() > 2;
        self.checks.note("the agents were killed in several phases", enough, struck.join(", "));
        self.restored().await?;
        self.check_writes(Some(known)).await
    }

    /// Returns the revision that the remaining member had applied.
    pub(super) async fn lose_a_majority(&mut self) -> Result<u64, Trouble> {
        self.load().await?;
        let victims: Vec<usize> =
            (1..self.hosts.nodes.len()).take(self.hosts.nodes.len() / 2 + 1).collect();
        self.print("a majority of the hosts loses power and the data volumes");
        self.hosts.power_off(&victims)?;
        let known = verdict::own_view(&self.hosts.nodes[0].client_url).await?.0;
        for index in &victims {
            self.hosts.nodes[*index].empty_volume()?;
        }
        self.hosts.boot(&victims)?;
        for index in &victims {
            // a new disk belongs to root until a unit of kube-aws changes its owner to etcd
            self.hosts.nodes[*index].must(&["chown", "etcd:etcd", "/var/lib/etcd"]).await?;
        }
        Ok(known)
    }

    pub(super) async fn power_cut(&mut self) -> Result<(), Trouble> {
        let all: Vec<usize> = (0..self.hosts.nodes.len()).collect();
        self.load().await?;
        self.print("two hosts lose power, and boot again");
        self.hosts.power_off(&all[1..3])?;
        self.hosts.boot(&all[1..3])?;
        self.healed_without_restore().await?;
        self.load().await?;
        self.print("all hosts lose power, and boot again");
        self.hosts.power_off(&all)?;
        self.hosts.boot(&all)?;
        self.healed_without_restore().await?;
        self.load().await?;
        self.print("all hosts are shut down normally, and boot again");
        for node in &self.hosts.nodes {
            node.run(&["systemctl", "poweroff"]).await?;
        }
        let off = async |hosts: &Hosts| {
            hosts.nodes.iter().all(|node| !node.machine.is_on()).then_some(())
        };
        self.hosts.until("all hosts are off", off).await?;
        self.hosts.boot(&all)?;
        self.healed_without_restore().await?;
        self.check_nothing_lost().await
    }

    pub(super) async fn restarting(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        self.print(format!("{ETCD} is killed, and stopped before systemd restarts it"));
        self.hosts.nodes[0].must(&["systemctl", "kill", "-s", "KILL", ETCD]).await?;
        self.hosts
            .until("systemd waits to restart etcd", async |hosts| {
                let words = ["systemctl", "show", "-P", "SubState", ETCD];
                let sub = hosts.nodes[0].must(&words).await.ok()?;
                (sub.trim() == "auto-restart").then_some(())
            })
            .await?;
        self.hosts.nodes[0].must(&["systemctl", "stop", ETCD]).await?;
        self.check_stays_stopped(&[0]).await?;
        self.hosts.nodes[0].must(&["systemctl", "mask", "--runtime", ETCD]).await?;
        let refused = self.hosts.nodes[0].run(&["systemctl", "start", ETCD]).await?;
        self.checks.note(
            "systemd refuses to start a masked unit",
            !refused.status.success(),
            "systemctl start",
        );
        self.check_stays_stopped(&[0]).await?;
        self.hosts.nodes[0].must(&["systemctl", "unmask", "--runtime", ETCD]).await?;
        self.hosts.nodes[0].must(&["systemctl", "start", ETCD]).await?;
        self.stopped_after_a_required_unit().await?;
        self.ends_with_an_error().await?;
        self.healed_without_restore().await?;
        self.check_nothing_lost().await
    }

    /// The agent reads etcd's error from the journal, in spite of its sandbox.
    async fn ends_with_an_error(&mut self) -> Result<(), Trouble> {
        self.healed_without_restore().await?;
        let node = &self.hosts.nodes[0];
        let dropin = format!("/run/systemd/system/{ETCD}.d/drill.conf");
        node.machine.put(&dropin, "[Service]\nEnvironment=ETCD_AUTH_TOKEN=misspelt\n", 0o644)?;
        node.shell(&format!("systemctl daemon-reload && systemctl kill -s KILL {ETCD}")).await?;
        let quoted = self.hosts.until("another host quotes etcd's error", async |hosts| {
            let printed = hosts.nodes[1].must(&["/opt/bin/requorum", "explain"]).await.ok()?;
            printed.lines().find(|line| line.contains("invalid auth options")).map(str::to_owned)
        });
        let quoted = quoted.await?;
        self.checks.note("`explain` on another host quotes etcd's error", true, quoted.trim());
        node.shell(&format!("rm {dropin} && systemctl daemon-reload")).await.map(drop)
    }

    /// A unit that etcd requires has done its work and ended, while etcd went on. That did not stop etcd, so a stop
    /// later is an operator's.
    async fn stopped_after_a_required_unit(&mut self) -> Result<(), Trouble> {
        let required = "prepare-disk.service";
        self.healed_without_restore().await?;
        self.print(format!("{required}, which etcd requires, runs and ends; {ETCD} is stopped"));
        let node = &self.hosts.nodes[0];
        let unit = format!("/run/systemd/system/{required}");
        let dropin = format!("/run/systemd/system/{ETCD}.d/drill.conf");
        node.machine.put(&unit, "[Service]\nType=oneshot\nExecStart=/bin/true\n", 0o644)?;
        node.machine.put(&dropin, format!("[Unit]\nRequires={required}\n"), 0o644)?;
        node.must(&["systemctl", "daemon-reload"]).await?;
        node.must(&["systemctl", "start", required]).await?;
        // what ends within two seconds of etcd counts as the reason of its end
        tokio::time::sleep(Duration::from_secs(4)).await;
        node.must(&["systemctl", "stop", ETCD]).await?;
        self.check_stays_stopped(&[0]).await?;
        let node = &self.hosts.nodes[0];
        node.must(&["rm", &unit, &dropin]).await?;
        node.must(&["systemctl", "daemon-reload"]).await?;
        node.must(&["systemctl", "start", ETCD]).await.map(drop)
    }

    pub(super) async fn agents_end(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        let before = self.pids(ETCD).await?;
        self.print("agents: SIGKILL; systemctl daemon-reload; daemon-reexec; restart");
        for node in &self.hosts.nodes {
            node.must(&["systemctl", "kill", "-s", "KILL", AGENT]).await?;
            node.must(&["systemctl", "daemon-reload"]).await?;
            node.must(&["systemctl", "daemon-reexec"]).await?;
        }
        self.hosts.one_by_one("restart", AGENT).await?;
        self.load().await?;
        self.healed_without_restore().await?;
        let after = self.pids(ETCD).await?;
        self.checks.equal("etcd kept running", &after, &before);
        self.check_watchdog().await?;
        let security = self.hosts.nodes[0].must(&["systemd-analyze", "security", AGENT]).await?;
        let line =
            security.lines().find(|line| line.contains("Overall exposure")).unwrap_or_default();
        let score =
            line.split_whitespace().find_map(|word| word.parse::<f64>().ok()).unwrap_or(10.0);
        self.checks.note(
            "the agent's sandbox scores 3.0 or better",
            score <= 3.0,
            score.to_string(),
        );
        self.check_nothing_lost().await
    }

    /// Pauses an agent. The watchdog of its unit, here set to a few seconds, must restart it.
    async fn check_watchdog(&mut self) -> Result<(), Trouble> {
        self.print("an agent: SIGSTOP");
        let node = &self.hosts.nodes[0];
        let file = "/run/systemd/system/requorum.service.d/drill.conf";
        node.machine.put(file, "[Service]\nWatchdogSec=5\n", 0o644)?;
        node.must(&["systemctl", "daemon-reload"]).await?;
        node.must(&["systemctl", "restart", AGENT]).await?;
        let before = node.pid(AGENT).await?;
        node.must(&["systemctl", "kill", "-s", "STOP", AGENT]).await?;
        let another = async |hosts: &Hosts| {
            let pid = hosts.nodes[0].pid(AGENT).await.ok()?;
            (pid != before && pid != "0").then_some(())
        };
        self.hosts.until("the watchdog restarts the agent", another).await?;
        self.healed_without_restore().await
    }
}
