//! Members are taken out of etcd's voters, and rejoin.

use crate::{
    hosts::{Hosts, test_cluster::HostCluster},
    status, verdict,
};
use sim_stores::trouble::Trouble;
use std::time::{Duration, Instant};

impl HostCluster {
    /// Site 0 reboots. Site 1 has etcd's leader by then, and its absence is cancelled.
    pub(super) async fn take_sites_out(&mut self) -> Result<(), Trouble> {
        self.hosts.prefer(0).await?;
        for site in [0, 1] {
            let (hosts, began) = (self.hosts.site(site), Instant::now());
            self.load().await?;
            for node in hosts.iter().map(|it| &self.hosts.nodes[*it]) {
                self.print(node.shell("/opt/bin/requorum away").await?);
            }
            if site == 0 {
                self.hosts.power_off(&hosts)?;
            }
            self.load().await?;
            self.hosts.end_faults().await?;
            for node in hosts.iter().filter(|_| site == 1).map(|it| &self.hosts.nodes[*it]) {
                node.shell("/opt/bin/requorum away --cancel").await?;
            }
            self.healed_without_restore().await?;
            self.print(format!(
                "site {site} has rejoined; writes paused for at most {:.2?}",
                self.longest_pause(began)
            ));
        }
        self.check_nothing_lost().await
    }

    pub(in crate::hosts) fn longest_pause(&self, since: Instant) -> Duration {
        let mut times = Vec::from_iter(
            self.writer.so_far().acks.iter().map(|it| it.acked).filter(|it| *it > since),
        );
        times.sort_unstable();
        times.windows(2).map(|two| two[1] - two[0]).max().unwrap_or_default()
    }

    pub(super) async fn shrink_and_grow(&mut self) -> Result<(), Trouble> {
        self.hosts.turn_witness_on("--prefer etcd1 --shrink").await?;
        self.load().await?;
        self.hosts.power_off(&[2])?;
        let (failed, socket) = (Instant::now(), self.hosts.nodes[1].socket()?);
        let state = self.hosts.until("etcd3 is out, and either voter may fail", async |_| {
            let status = status::ask(&socket).await.ok().filter(|it| it.may_lose_any_site())?.0;
            (status["checks"]["witness"]["away"][0] == "etcd3")
                .then(|| status["overview"]["state"].clone())
        });
        self.checks.equal("`status` stays degraded", &state.await?, &"degraded".into());
        self.print(format!(
            "etcd3 was taken out after {:.1?}; now etcd1 loses power",
            failed.elapsed()
        ));
        self.hosts.power_off(&[0])?;
        let alone =
            async |hosts: &Hosts| verdict::all_serve(&hosts.urls()[1..2], 1).await.then_some(());
        self.hosts.until("etcd2 serves alone", alone).await?;
        self.load().await?;
        self.hosts.end_faults().await?;
        self.restored().await?;
        self.check_nothing_lost().await
    }
}
