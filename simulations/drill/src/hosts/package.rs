//! The drill about the .deb: it is installed on hosts whose etcd runs, and removed again.
//!
//! `.ci/package` builds the .deb. `.ci/package-check` tests that a fenced machine keeps the package.

use super::{
    Hosts,
    node::{AGENT, ETCD},
};
use crate::hosts::test_cluster::{EXPORTED, HostCluster};
use sim_stores::trouble::Trouble;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// The .deb of this program. It is in `target/drill-package`, beside `target/debug`.
///
/// # Errors
/// If it is missing. The error says how to build it.
pub(super) fn built(binary: &Path) -> Result<PathBuf, Trouble> {
    let dir = binary.ancestors().nth(2).unwrap_or(binary).join("drill-package");
    let files = fs::read_dir(&dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let deb = files.into_iter().find(|file| file.extension().is_some_and(|end| end == "deb"));
    deb.ok_or_else(|| {
        Trouble(format!(
            "there is no .deb in {}: run .ci/drill-hosts, which builds it",
            dir.display()
        ))
    })
}

impl HostCluster {
    pub(super) async fn packaged(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        let before = self.pids(ETCD).await?;
        self.install().await?;
        self.checks.equal(
            "etcd kept running during the installation",
            &self.pids(ETCD).await?,
            &before,
        );
        self.save_unrecorded().await?;
        self.restart_without_stores().await?;
        let before = self.pids(ETCD).await?;

        self.print("the settings are written; systemctl enable --now requorum on each host");
        for node in &self.hosts.nodes {
            node.write_settings()?;
        }
        self.hosts.create_table().await?;
        self.inc = self.hosts.adopted().await?;
        let agents = self.pids(AGENT).await?;
        self.print("dpkg -i again on each host");
        for node in &self.hosts.nodes {
            node.install().await?;
        }
        let others = self.pids(AGENT).await?;
        let new = others.iter().zip(&agents).all(|(new, old)| new != old && new != "0");
        self.checks.note("each agent was restarted", new, others.join(", "));
        self.healed_without_restore().await?;
        self.checks.equal("etcd kept running", &self.pids(ETCD).await?, &before);

        let known = self.lose_a_majority().await?;
        self.restored().await?;
        self.remove().await?;
        self.check_writes(Some(known)).await
    }

    async fn install(&mut self) -> Result<(), Trouble> {
        self.print("dpkg -i on each host, where etcd runs with the units of kube-aws");
        let mut printed = String::new();
        for node in &self.hosts.nodes {
            printed = node.install().await?;
        }
        let words = ["systemctl", "show", "-P", "DropInPaths", "-P", "NeedDaemonReload", "-P"];
        let unit = self.hosts.nodes[0].must(&[&words[..], &["Type", ETCD]].concat()).await?;
        let words: Vec<&str> = unit.split_whitespace().collect();
        let gated = unit.contains("40-requorum.conf")
            && words.first() == Some(&"exec")
            && words.last() == Some(&"no");
        self.checks.note("etcd's unit has the gate", gated, unit.trim());
        let agents = self.pids(AGENT).await?;
        self.checks.note(
            "no agent was started",
            agents.iter().all(|pid| pid == "0"),
            printed.trim(),
        );
        Ok(())
    }

    /// Checks that `etcdadm save` works before there is an agent, by hand and by the timer's unit.
    async fn save_unrecorded(&mut self) -> Result<(), Trouble> {
        let typed = "set -a; . /var/run/coreos/etcdadm-environment; set +a; /opt/bin/etcdadm save";
        for line in [typed, "systemctl start etcdadm-save.service"] {
            let before = self.exported();
            let printed = self.hosts.nodes[0].must(&["sh", "-c", line]).await?;
            let after = self.exported();
            let what = format!("without an agent this exports {EXPORTED}: {line}");
            self.checks.note(what, after.is_some() && after != before, printed.trim());
            self.load().await?;
        }
        Ok(())
    }

    /// Before an agent has run, only the stores can tell whether etcd may start. No agent starts it later, so
    /// systemd has to ask the gate again.
    async fn restart_without_stores(&mut self) -> Result<(), Trouble> {
        self.print("neither store answers; systemctl restart of etcd on one host");
        self.hosts.cut_stores(true);
        let node = &self.hosts.nodes[0];
        // units that are bound to one another in both directions stop one another (docs/reference/systemd.md)
        let unbinds = "cp -a /etc/systemd/system /root/units && \
                       grep -rl BindsTo= /etc/systemd/system | xargs sed -i /BindsTo=/d && \
                       systemctl daemon-reload";
        node.shell(unbinds).await?;
        node.must(&["systemctl", "restart", "--no-block", ETCD]).await?;
        let refused = async |hosts: &Hosts| {
            let log = hosts.nodes[0].must(&["journalctl", "-o", "cat", "-u", ETCD]).await.ok()?;
            log.contains("no agent has run on this machine").then_some(())
        };
        self.hosts.until("the gate says what is missing", refused).await?;
        self.hosts.cut_stores(false);
        let serve = async |hosts: &Hosts| hosts.all_serve().await.then_some(());
        self.hosts.until("etcd starts by itself once the stores answer", serve).await?;
        let agents = self.pids(AGENT).await?;
        let none = agents.iter().all(|pid| pid == "0");
        self.checks.note("no agent has started etcd", none, agents.join(", "));
        let binds = "cp -a /root/units/. /etc/systemd/system && systemctl daemon-reload";
        self.hosts.nodes[0].shell(binds).await?;
        Ok(())
    }

    async fn remove(&mut self) -> Result<(), Trouble> {
        let before = self.pids(ETCD).await?;
        self.print("requorum pause; dpkg -r on each host; systemctl restart on each host, one after the other");
        self.hosts.nodes[0].shell("/opt/bin/requorum pause --because 'it goes'").await?;
        for node in &self.hosts.nodes {
            node.must(&["dpkg", "-r", "requorum"]).await?;
        }
        self.checks.equal("etcd kept running during the removal", &self.pids(ETCD).await?, &before);
        for node in &self.hosts.nodes {
            node.must(&["systemctl", "restart", ETCD]).await?;
            let serve = async |hosts: &Hosts| hosts.all_serve().await.then_some(());
            self.hosts.until("all members serve without the package", serve).await?;
        }
        let after = self.pids(ETCD).await?;
        let new = after.iter().zip(&before).all(|(new, old)| new != old && new != "0");
        self.checks.note("etcd starts without the package", new, after.join(", "));
        Ok(())
    }
}
