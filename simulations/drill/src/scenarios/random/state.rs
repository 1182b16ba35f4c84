//! The cluster of one round, and what the drill knows about it.

use super::{
    backups::Backups,
    histories::{Choice, Split},
    loss::{DiskCopy, Extent, Ledger},
};
use crate::{
    cluster::Cluster,
    host::Host,
    peer_link::PeerLink,
    status::{self, Status},
    timeline::{Tell, TimelineEntry},
    writer::{Writer, connect},
};
use futures::future::join_all;
use sim_stores::trouble::Trouble;
use std::{
    collections::{BTreeMap, BTreeSet},
    process::Output,
    time::{Duration, Instant, SystemTime},
};

/// About 25 writes a second, which keeps the databases small.
const WRITE_PAUSE: Duration = Duration::from_millis(150);

/// What is out of order for a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outage {
    Agent(usize),
    Etcd(usize),
    Stores,
    Link,
}

pub(super) struct Round {
    pub(super) writer: Writer,
    /// An etcd of another cluster at this machine's address. It is dropped before the cluster's directory.
    pub(super) unrelated: Option<(usize, Host)>,
    pub(super) cluster: Cluster,
    /// The link between the members, from the episode that cuts it on.
    pub(super) link: Option<PeerLink>,
    pub(super) backups: Backups,
    pub(super) ledger: Ledger,
    /// The bucket answers some calls with "access denied".
    pub(super) is_denied: bool,
    /// The two histories, if the manual work of this episode has made a second one.
    pub(super) split: Option<Split>,
    /// The last revision that the histories of an earlier episode share. An undo may go back to the other one.
    pub(super) shared_revision: u64,
    /// The incarnation at the start of the episode.
    pub(super) inc: u64,
    /// Its data at that time.
    pub(super) start: Extent,
    /// When each outage ends.
    pub(super) outages: BTreeMap<Outage, Instant>,
    /// Destroyed machines whose successors have no member yet.
    pub(super) destroyed: BTreeSet<usize>,
    /// The machines that may have lost their seats in this round.
    pub(super) removed: BTreeSet<usize>,
    /// The agents that were killed in this episode before a plan recorded the loss.
    pub(super) killed: BTreeSet<usize>,
    /// The last answer of each agent that gave one when it was last asked.
    pub(super) statuses: BTreeMap<usize, Status>,
    pub(super) counts: BTreeMap<String, u64>,
    pub(super) journal: Vec<String>,
    progress: status::RecoveryProgress,
    tell: Tell,
}

impl Round {
    pub(super) fn new(cluster: Cluster, backups: Backups, tell: Tell) -> Self {
        let writer = Writer::paced(&cluster.urls(), WRITE_PAUSE);
        let (ledger, start, outages, destroyed, killed, statuses, counts, journal, progress) =
            Default::default();
        Self {
            writer,
            cluster,
            backups,
            ledger,
            unrelated: None,
            link: None,
            is_denied: false,
            split: None,
            shared_revision: u64::MAX,
            inc: 0,
            start,
            outages,
            destroyed,
            removed: BTreeSet::new(),
            killed,
            statuses,
            counts,
            journal,
            progress,
            tell,
        }
    }

    /// Prints a line with the time in UTC, as in the agents' logs.
    pub(super) fn print(&mut self, text: &str) {
        let (hour, minute, second, ms) =
            time::OffsetDateTime::from(SystemTime::now()).to_hms_milli();
        let line = format!("{hour:02}:{minute:02}:{second:02}.{ms:03}  {text}");
        self.journal.push(line.clone());
        (self.tell)(TimelineEntry::Line(line));
    }

    pub(super) fn count(&mut self, what: impl Into<String>, more: u64) {
        *self.counts.entry(what.into()).or_default() += more;
    }

    /// Seconds at the quick pace, stretched to that of the agents.
    pub(super) const fn seconds(&self, seconds: u64) -> Duration {
        Duration::from_secs(seconds * self.cluster.pace.stretch())
    }

    pub(super) const fn machines(&self) -> std::ops::Range<usize> {
        0..self.cluster.hosts.len()
    }

    pub(super) fn is_out(&self, outage: Outage) -> bool {
        self.outages.contains_key(&outage)
    }

    fn is_hindered(&self, machine: usize) -> bool {
        [Outage::Agent(machine), Outage::Etcd(machine), Outage::Stores]
            .into_iter()
            .any(|it| self.is_out(it))
    }

    /// Asks all agents for their status. Fails if one has ended by itself.
    pub(super) async fn observe(&mut self) -> Result<(), Trouble> {
        let hosts = &self.cluster.hosts;
        let ended = hosts.iter().find_map(Host::agent_ended);
        self.destroyed.retain(|at| !hosts[*at].data_dir().join("member").exists());
        let asked = self.machines().filter(|at| !self.is_out(Outage::Agent(*at)));
        let answers =
            asked.map(async |at| Some((at, status::ask(&hosts[at].socket()).await.ok()?)));
        self.statuses = join_all(answers).await.into_iter().flatten().collect();
        self.machines().for_each(|at| self.note_presence(at));
        if let Some(now) =
            self.statuses.values().map(Status::progress).max().filter(|now| *now > self.progress)
        {
            self.progress = now;
            self.print(&format!(
                "  incarnation {}, attempt {}: {}",
                now.inc,
                now.attempt,
                status::phase_at(now.place)
            ));
        }
        ended.map_or(Ok(()), |ended| Err(Trouble(ended)))
    }

    /// A member that is fenced with its data takes part in the restore. One that is silent may miss it, also if only
    /// a busy machine is the cause.
    fn note_presence(&mut self, machine: usize) {
        let name = self.cluster.hosts[machine].name.as_str();
        let fencing = || self.statuses.values().filter(|it| it.phase() == "fencing");
        let has_consented = |status: &Status| {
            let mut members = status.0["members"].as_array().into_iter().flatten();
            members.any(|it| it["name"] == name && it["fence"] == "consent")
        };
        if self.is_hindered(machine)
            || fencing().any(|it| !has_consented(it) && it.fresh_vote_of(name).is_none())
        {
            self.ledger.set_late(machine);
        } else if self.statuses.values().all(|it| it.inc() == self.inc)
            && fencing().any(has_consented)
        {
            let own = |disk: &&mut DiskCopy| {
                disk.machine == machine && disk.extent.cluster == self.start.cluster
            };
            self.ledger.disks.iter_mut().filter(own).for_each(|disk| disk.is_late = false);
        }
    }

    /// What this machine's etcd has applied, if it is a voter and answers. It needs no quorum.
    pub(super) async fn applied(&self, machine: usize) -> Option<Extent> {
        if self.is_out(Outage::Etcd(machine)) {
            return None;
        }
        let mut client = connect(&self.cluster.hosts[machine].client_url).await.ok()?;
        let status =
            tokio::time::timeout(Duration::from_secs(1), client.status()).await.ok()?.ok()?;
        let header = status.header().filter(|_| !status.is_learner())?;
        Some(Extent { cluster: header.cluster_id(), revision: header.revision().try_into().ok()? })
    }

    /// The highest incarnation that an agent reports.
    pub(super) fn latest_inc(&self) -> u64 {
        self.statuses.values().map(Status::inc).max().unwrap_or_default()
    }

    /// Records a choice between two histories. Until the first one, restores continue the recorded history.
    pub(super) fn note_choice(&mut self, choice: Option<Choice>) {
        let inc = self.latest_inc();
        let Some(split) = &mut self.split else { return };
        if split.choices.is_empty() {
            let recorded =
                self.writer.so_far().acks.into_iter().filter(|it| !split.is_diverged(it));
            split.recorded_clusters = recorded.map(|it| it.cluster).collect();
        }
        split.choices.extend(choice.map(|it| (it, inc)));
    }

    /// Records the copies of the data that exist now.
    pub(super) async fn note_copies(&mut self) -> Result<(), Trouble> {
        let applied = join_all(self.machines().map(|at| self.applied(at))).await;
        for (machine, extent) in applied.into_iter().enumerate() {
            let Some(extent) = extent else { continue };
            let was_late =
                self.ledger.disks.iter().any(|disk| disk.machine == machine && disk.is_late);
            let is_late = was_late || self.is_hindered(machine);
            self.ledger.disks.push(DiskCopy { machine, extent, is_late });
        }
        self.backups.refresh().await
    }

    /// Runs `requorum` on a machine; `None`: it did not end in time, and may have taken effect.
    pub(super) async fn output(
        &self,
        machine: usize,
        words: &[&str],
    ) -> Result<Option<Output>, Trouble> {
        tokio::time::timeout(self.seconds(20), self.cluster.hosts[machine].run(words))
            .await
            .ok()
            .transpose()
    }

    /// As [`Self::output`], with a line in the journal. Returns the exit code. A crash or a usage error fails the round.
    pub(super) async fn command(
        &mut self,
        machine: usize,
        words: &[&str],
    ) -> Result<Option<i32>, Trouble> {
        let command = format!("{}$ requorum {}", self.cluster.hosts[machine].name, words.join(" "));
        let Some(Output { status, stdout, stderr }) = self.output(machine, words).await? else {
            self.print(&format!("{command}: timed out"));
            return Ok(None);
        };
        let printed = String::from_utf8_lossy(&[stdout, stderr].concat()).trim().replace('\n', " ");
        let line = format!("{command}: {status}: {printed}");
        if matches!(status.code(), None | Some(2 | 101)) {
            return Err(Trouble(line));
        }
        self.print(&line);
        Ok(status.code())
    }
}
