//! A second fault strikes before the sites are one cluster again.

use super::Fault;
use crate::{
    hosts::{
        Hosts,
        node::{AGENT, ETCD, OWN},
        test_cluster::HostCluster,
    },
    verdict,
};
use sim_stores::trouble::Trouble;

const PHASES: [&str; 7] =
    ["fencing", "committed", "restoring", "starting", "verifying", "open", "healing"];
/// The file that an agent writes when `REQUORUM_HOLD` stops it.
const HOLD: &str = "/var/lib/requorum/hold";

impl HostCluster {
    pub(super) async fn double_faults(&mut self) -> Result<(), Trouble> {
        self.hosts.prefer(0).await?;
        self.fail_over(0, Fault::Freeze).await?;

        self.hosts.prefer(0).await?;
        self.print("both sites lose power, and only site 1 returns");
        self.hosts.inject(0, Fault::Power).await?;
        self.hosts.inject(1, Fault::Power).await?;
        self.hosts.boot(&self.hosts.site(1))?;
        self.load().await?;

        self.print("site 0 returns while the stores are down");
        self.hosts.cut_stores(true);
        self.hosts.end_faults().await?;
        let runs = async |hosts: &Hosts| hosts.nodes[0].pid(ETCD).await.ok().filter(|it| it != "0");
        self.hosts.until("an old member runs", runs).await?;
        self.load().await?;
        let is_read = verdict::serving(&self.hosts.urls()[0]).await.is_some();
        self.checks.equal("the old member has no quorum", &is_read, &false);
        self.hosts.cut_stores(false);
        self.restored().await?;

        for (phase, winner) in PHASES.into_iter().zip([0, 1].into_iter().cycle()) {
            self.kill_winner(winner, phase).await?;
        }
        self.check_nothing_lost().await
    }

    async fn kill_winner(&mut self, site: usize, phase: &str) -> Result<(), Trouble> {
        let winners = self.hosts.site(site);
        // A prepared restore would skip two phases.
        let hold = format!(
            "rm -f {HOLD}; printf 'REQUORUM_PREPARE=off\\nREQUORUM_HOLD={phase}\\n' >>{OWN}; systemctl restart {AGENT}"
        );
        for index in &winners {
            self.hosts.nodes[*index].shell(&hold).await?;
        }
        self.hosts.prefer(site).await?;
        for index in &winners {
            self.hosts.nodes[*index].shell(&format!("sed -i /REQUORUM_HOLD/d {OWN}")).await?;
        }
        self.load().await?;
        self.hosts.inject(1 - site, Fault::Power).await?;
        let is_held = async |hosts: &Hosts| {
            winners
                .iter()
                .filter_map(|it| hosts.nodes[*it].machine.path(HOLD).ok())
                .find(|it| it.exists())
        };
        self.hosts.until(&format!("the leader is in phase {phase}"), is_held).await?;
        self.print(format!(
            "site {site} loses power in phase {phase} of its failover, and both sites return"
        ));
        self.hosts.inject(site, Fault::Power).await?;
        self.hosts.end_faults().await?;
        let is_whole = async |hosts: &Hosts| hosts.all_serve().await.then_some(hosts.idle().await?);
        self.inc = self.hosts.until("all members serve", is_whole).await?;
        Ok(())
    }
}
