//! The drill about a cluster that uses TLS, as all clusters of kube-aws do.
//!
//! [`scenarios`](crate::hosts::scenarios) has its name. Results are recorded in the [`HostCluster`].

use super::{Hosts, certificates::Validity, node::ETCD};
use crate::{hosts::test_cluster::HostCluster, status::Status, status::says};
use sim_stores::trouble::Trouble;
use std::time::Duration;

impl HostCluster {
    pub(super) async fn tls(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        let printed = self.hosts.nodes[0].shell("/opt/bin/requorum doctor || true").await?;
        let line = printed
            .lines()
            .find(|line| line.trim_start().starts_with("ok") && line.contains("https://"));
        self.checks.note(
            "`doctor` can connect to etcd",
            line.is_some(),
            line.unwrap_or(&printed).trim(),
        );
        self.certificates_run_out().await?;
        self.replaced().await?;
        self.writer.go_on();
        self.quorum_lost().await
    }

    /// All certificates expire. They are renewed only after etcd has refused the agents, and members have
    /// refused one another.
    async fn certificates_run_out(&mut self) -> Result<(), Trouble> {
        let [agents, etcds, members] = self.processes_and_members().await?;
        self.print("the certificates of all members and agents expire");
        self.hosts.certify(Validity::RanOut).await?;
        let refused = |status: &Status| status.codes().iter().any(|c| c == "ETCD_REFUSES");
        self.hosts
            .until("each agent reports that etcd refuses it", async |hosts| {
                hosts.statuses().await?.iter().all(refused).then_some(())
            })
            .await?;
        let told = |line: &&str| {
            ["ETCD_REFUSES", "certificate expired", "ETCDCTL_CERT"]
                .iter()
                .all(|part| line.contains(part))
        };
        // Key and certificate are replaced one after the other. An agent that reads them in between first reports
        // that they do not match.
        let check = "`explain` names the expired certificate and the setting";
        let line = self.hosts.until(check, async |hosts| {
            let printed = hosts.nodes[0].shell("/opt/bin/requorum explain || true").await.ok()?;
            printed.lines().find(told).map(str::to_owned)
        });
        let line = line.await?;
        self.checks.note(check, true, line.trim());
        // Only time can show that nothing happens: longer than the agents wait for a lost quorum.
        let timers = self.hosts.pace.timers();
        tokio::time::sleep(Duration::from_millis(timers.permanent.0 + timers.replace.0)).await;
        self.checks.equal("no etcd was restarted", &self.pids(ETCD).await?, &etcds);

        self.print(format!(
            "systemctl restart {ETCD} on each host; members no longer accept each other's certificates"
        ));
        self.hosts.one_by_one("restart", ETCD).await?;
        self.hosts
            .until("an attempt begins, and is aborted because all data is there", async |hosts| {
                let called_off = |status: &Status| status.attempt() > 0 && status.phase() == "idle";
                hosts.statuses().await?.iter().any(called_off).then_some(())
            })
            .await?;
        let named =
            self.hosts.until("`status` names the expired file and its date", async |hosts| {
                let printed = hosts.nodes[0].shell("/opt/bin/requorum status").await.ok()?;
                says(&printed, ".pem expired on 20").then_some(printed)
            });
        let named = named.await?;
        self.checks.note("`status` names the expired file and its date", true, named.trim());
        self.print("all certificates are renewed while members and agents run");
        self.hosts.certify(Validity::Runs).await?;
        self.healed_without_restore().await?;
        let [same_agents, _, same_members] = self.processes_and_members().await?;
        self.checks.equal("no agent was restarted", &same_agents, &agents);
        self.checks.equal("no member was replaced", &same_members, &members);
        Ok(())
    }
}

impl Hosts {
    /// Signs new certificates for each host, if the cluster uses TLS.
    ///
    /// # Errors
    /// If they can't be written.
    pub(super) async fn certify(&self, validity: Validity) -> Result<(), Trouble> {
        let Some(authority) = &self.settings.authority else { return Ok(()) };
        for node in &self.nodes {
            node.certify(authority, validity).await?;
        }
        Ok(())
    }
}
