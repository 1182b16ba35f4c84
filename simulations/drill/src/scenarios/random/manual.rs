//! Does by hand what people try in an outage (`docs/internals/testing.md#manual-work`).

use super::{
    histories::Split,
    loss::Extent,
    script::{Left, ManualWork, Method, Others},
    state::{Outage, Round},
};
use crate::{
    host::{Host, Wipe},
    process, verdict,
    writer::{PREFIX, connect},
};
use etcd_client::GetOptions;
use sim_stores::trouble::Trouble;
use std::{collections::BTreeMap, path::PathBuf, time::Instant};

/// The least number of writes that a history has for itself.
const OWN_WRITES: usize = 12;
/// The revision of an unrelated etcd: 1, and 2 writes.
const UNRELATED_REVISION: u64 = 3;
const BACKUP: &str = "backup.db";

impl Round {
    /// Gives some members a second history. Their agents start again after `seconds`.
    pub(super) async fn diverge(&mut self, work: &ManualWork, seconds: u64) -> Result<(), Trouble> {
        let others = self.all_but(&work.on);
        let are_intact = !others.is_empty() && matches!(work.others, Others::Running | Others::Off);
        let have_quorum = are_intact && others.len() > work.on.len();
        let mut split = Split { on: work.on.clone(), wanted: work.wanted, ..Split::default() };
        if work.method != Method::Rebuild {
            split.shared = self.settle().await?;
        }
        if work.method == Method::Restore {
            let url = &self.cluster.hosts[0].client_url.url;
            self.tool("etcdctl", &["--endpoints", url, "snapshot", "save", BACKUP]).await?;
            self.write_to(&self.all_but(&[])).await?;
            self.command(0, &["save"]).await?;
        }
        self.settle().await?;
        self.shut_down(&work.on, work.method).await?;
        if have_quorum {
            self.write_to(&others).await?;
        }
        match work.others {
            Others::Running => {}
            Others::Off => self.power_off(&others, Instant::now())?,
            Others::Wiped => self.wipe(&others, Wipe::DataAndState, Instant::now())?,
            Others::Destroyed => self.destroy(&others, Instant::now())?,
        }
        self.backups.refresh().await?;
        if !are_intact {
            let revision = self.backups.newest_usable(self.inc).map_or(0, |it| it.revision);
            split.only_saved = Some(Extent { revision, ..self.start });
            self.removed.extend(&others); // they lose their seats if the record follows a forced member
        }

        split.diverted = self.writer.so_far().last + 1..u64::MAX;
        for at in &work.on {
            self.work_on(*at, work).await?;
        }
        if work.left != Left::Unstarted {
            self.write_to(&work.on).await?;
            split.diverged_cluster = self.writer.so_far().acks.last().map(|it| it.cluster);
        }
        if work.left == Left::Stopped {
            self.power_off(&work.on, Instant::now())?;
        }
        if have_quorum {
            split.diverted.end = self.writer.so_far().last + 1;
        }
        self.aim_load(if have_quorum { &others } else { &work.on }).await?;
        self.split = Some(split);

        // No gate guards these machines. So the diverged data must be on record before a recorded member starts, or
        // raft would overwrite one of the histories.
        let end = Instant::now() + self.seconds(seconds);
        self.outages.extend(work.on.iter().map(|at| (Outage::Agent(*at), end)));
        if work.others != Others::Running {
            let later = end + self.seconds(5);
            self.outages.extend(others.iter().map(|at| (Outage::Agent(*at), later)));
        }
        Ok(())
    }

    async fn shut_down(&mut self, on: &[usize], method: Method) -> Result<(), Trouble> {
        self.kill_agents(on, Instant::now());
        // A killed etcd may not have stored its commit index, and forcing it would then discard acknowledged writes.
        if method == Method::Force
            && let Some(pid) = self.cluster.hosts[on[0]].etcd_pid()
        {
            process::signal(pid, rustix::process::Signal::TERM)?;
            self.cluster
                .until("etcd has ended", async |_| (!process::is_running(pid)).then_some(()))
                .await?;
        }
        self.power_off(on, Instant::now())
    }

    async fn work_on(&mut self, at: usize, work: &ManualWork) -> Result<(), Trouble> {
        let hosts = &self.cluster.hosts;
        // A minority can serve clients only as a cluster of its own.
        let is_apart = work.on.len() <= hosts.len() / 2 && work.left != Left::Unstarted;
        let listed = self.machines().filter(|at| !is_apart || work.on.contains(at));
        let members = Vec::from_iter(listed.map(|at| member(&hosts[at]))).join(",");
        let plan = self.backups.plan().ok_or_else(|| Trouble("the bucket has no plan".into()))?;
        let token = if work.same_token { plan.token.clone() } else { "by-hand".into() };
        let host = &hosts[at];
        if work.method != Method::Force {
            host.wipe(Wipe::Data)?;
        }
        if work.method == Method::Restore {
            let words = [
                "snapshot",
                "restore",
                BACKUP,
                &format!("--name={}", host.name),
                &format!("--data-dir={}", host.data_dir().display()),
                &format!("--initial-advertise-peer-urls={}", host.peer_url),
                &format!("--initial-cluster={members}"),
                &format!("--initial-cluster-token={token}"),
            ];
            self.tool("etcdutl", &words).await?;
        }
        if work.left == Left::Unstarted {
            return Ok(());
        }
        let settings = [
            ("ETCD_INITIAL_CLUSTER", members),
            ("ETCD_INITIAL_CLUSTER_TOKEN", token),
            ("ETCD_FORCE_NEW_CLUSTER", (work.method == Method::Force).to_string()),
        ];
        let etcd_dir = self.etcd_dir();
        self.cluster.hosts[at].start_etcd_with(&etcd_dir, &settings)
    }

    /// Destroys a machine. An unrelated etcd has its address until the successor arrives.
    pub(super) async fn reuse_address(&mut self, at: usize, end: Instant) -> Result<(), Trouble> {
        self.aim_load(&self.all_but(&[at])).await?;
        self.destroy(&[at], end)?;
        let old = &self.cluster.hosts[at];
        let ip = old.peer_url.trim_start_matches("http://").trim_end_matches(":2380");
        let dir = self.cluster.dir().join("unrelated");
        let mut host =
            Host::new("unrelated".into(), ip, dir, old.binary().into(), BTreeMap::new())?;
        host.start_etcd_with(&self.etcd_dir(), &[("ETCD_INITIAL_CLUSTER", member(&host))])?;
        // The usual checks notice if this key gets into the cluster.
        let filled = async |_: &_| {
            let mut client = connect(&host.client_url).await.ok()?;
            while client.get(PREFIX, None).await.ok()?.header()?.revision().unsigned_abs()
                < UNRELATED_REVISION
            {
                client.put(format!("{PREFIX}unrelated"), "", None).await.ok()?;
            }
            Some(())
        };
        self.cluster.until("the unrelated etcd accepts writes", filled).await?;
        self.unrelated = Some((at, host));
        let keys = format!(
            "keys restore --prefix {PREFIX} --from latest --overwrite --yes --because drill"
        );
        self.interfere(at, &keys).await?;
        self.interfere(at, "compact").await
    }

    /// Ends the unrelated etcd at this machine's address, if there is one. Nobody may have changed it.
    pub(super) async fn free_address(&mut self, at: usize) -> Result<(), Trouble> {
        let Some((_, host)) = self.unrelated.take_if(|(on, _)| *on == at) else { return Ok(()) };
        let url = &host.client_url;
        let first = GetOptions::new().with_revision(1);
        let read = connect(url).await?.get(PREFIX, Some(first)).await;
        read.map_err(|why| Trouble::of("the history of the unrelated etcd can't be read", why))?;
        let (revision, ..) = verdict::own_view(url).await?;
        let members = verdict::members(url).await?;
        if revision != UNRELATED_REVISION || members != (1, 0) {
            return Err(Trouble(format!(
                "the unrelated etcd was changed: revision {revision}, voters and learners {members:?}"
            )));
        }
        drop(host);
        self.aim_load(&self.all_but(&[])).await
    }

    /// Claims that machines are gone whose agents are down and whose etcds serve. That must be refused.
    pub(super) async fn attest_live(&mut self, on: &[usize], end: Instant) -> Result<(), Trouble> {
        let here = self.all_but(on)[0];
        self.kill_agents(on, end);
        self.wipe(&[here], Wipe::Data, end)?;
        let names = Vec::from_iter(on.iter().map(|at| self.cluster.hosts[*at].name.clone()));
        let socket = self.cluster.hosts[here].socket();
        let silent = async |_: &_| {
            let status = crate::status::ask(&socket).await.ok()?;
            names.iter().all(|name| status.fresh_vote_of(name).is_none()).then_some(())
        };
        self.cluster.until("the votes of the killed agents have expired", silent).await?;
        for words in
            [&["attest", &names[0]][..], &["restore", "--without", &names.join(","), "--yes"]]
        {
            if self.command(here, &[words, &["--because", "drill"]].concat()).await? == Some(0) {
                return Err(Trouble(format!(
                    "`{}` was accepted for a running etcd",
                    words.join(" ")
                )));
            }
        }
        Ok(())
    }

    pub(super) fn all_but(&self, machines: &[usize]) -> Vec<usize> {
        self.machines().filter(|at| !machines.contains(at)).collect()
    }

    pub(super) async fn aim_load(&mut self, on: &[usize]) -> Result<(), Trouble> {
        let urls = Vec::from_iter(on.iter().map(|at| self.cluster.hosts[*at].client_url.clone()));
        self.writer.move_to(&urls).await
    }

    /// Writes through these members, and pauses the load.
    async fn write_to(&mut self, on: &[usize]) -> Result<(), Trouble> {
        self.aim_load(on).await?;
        let goal = self.writer.acknowledged() + OWN_WRITES;
        let written = async |_: &_| (self.writer.acknowledged() >= goal).then_some(());
        self.cluster.until("etcd accepts writes", written).await?;
        self.writer.rest().await
    }

    /// Pauses the load, and returns the number of its last write once all members have applied it.
    async fn settle(&mut self) -> Result<u64, Trouble> {
        self.writer.rest().await?;
        self.cluster
            .until("all members serve", async |it| it.all_serve().await.then_some(()))
            .await?;
        Ok(self.writer.so_far().last)
    }

    fn etcd_dir(&self) -> PathBuf {
        PathBuf::from(&self.cluster.hosts[0].env()["REQUORUM_ETCD_DIR"])
    }

    /// Runs one of etcd's programs in the directory of the cluster.
    async fn tool(&self, name: &str, words: &[&str]) -> Result<(), Trouble> {
        let program = std::path::absolute(self.etcd_dir().join(name))
            .map_err(|why| Trouble::of(name, why))?;
        let mut command = tokio::process::Command::new(program);
        command.args(words).current_dir(self.cluster.dir()).env_clear().kill_on_drop(true);
        let output = command.output().await.map_err(|why| Trouble::of(name, why))?;
        output
            .status
            .success()
            .then_some(())
            .ok_or_else(|| Trouble::of(name, String::from_utf8_lossy(&output.stderr)))
    }
}

/// An entry of `--initial-cluster`.
fn member(host: &Host) -> String {
    format!("{}={}", host.name, host.peer_url)
}
