//! The cluster on which each drill runs: under load, and with its status recorded.
//!
//! In: the options. Out: a report. A scenario causes failures, waits, and records checks. An error ends the
//! scenario and counts as a failed check.

use crate::{
    cluster::{Cluster, DrillOptions},
    host::Wipe,
    recording::Recorder,
    report::{Lost, Report},
    status::RecoveryProgress,
    timeline::{Tell, Timeline, TimelineEntry},
    verdict::{self, Checks, Hash, LoadContent},
    writer::{Ack, WriteHistory, Writer},
};
use sim_stores::trouble::Trouble;
use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

/// Writes before a failure.
pub(super) const LOAD: usize = 100;
/// Writes after a recovery, which prove that the cluster serves again.
const SOME_WRITES: usize = 20;
/// How long before a failure a lost write may have been acknowledged. etcd tells followers what was
/// committed with the next heartbeat, after 100 ms at most, and the machine may be busy.
const LAST_ROUND_TRIP: Duration = Duration::from_secs(1);

/// Which acknowledged writes a recovery may lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// None.
    Nothing,
    /// Only writes that no survivor had learned of, acknowledged right before a failure. All writes up to
    /// the revision that a survivor knew are kept.
    LastRoundTrip {
        /// The highest revision that a survivor had applied at the failure; `None`: it was not asked.
        known: Option<u64>,
    },
    /// Exactly the writes after the snapshot, which holds at least this revision.
    AfterSnapshot {
        /// The revision at the end of an operator's save.
        saved: u64,
    },
}

/// A cluster under load.
pub(super) struct TestCluster {
    pub(super) cluster: Cluster,
    pub(super) writer: Writer,
    pub(super) timeline: Timeline,
    pub(super) checks: Checks,
    /// The incarnation when the cluster was last healthy.
    pub(super) inc: u64,
    /// The directory of the next version of etcd.
    pub(super) newer_etcd_dir: Option<PathBuf>,
    /// The program of another version of the agent, for drills that mix two.
    pub(super) other_binary: Option<PathBuf>,
    /// The directory that `.ci/tools-patroni` fills.
    pub(super) patroni_dir: Option<PathBuf>,
    /// The directory of Prometheus.
    pub(super) prometheus_dir: Option<PathBuf>,
    recorder: Recorder,
    cuts: Vec<Instant>,
    tell: Tell,
    lost: Vec<Lost>,
    hashes: Vec<Hash>,
}

impl TestCluster {
    /// Starts a cluster, waits until it is healthy, and starts the load.
    pub(super) async fn open(options: &DrillOptions, tell: Tell) -> Result<Self, Trouble> {
        let cluster = Cluster::start(options).await?;
        let (members, dir) = (options.members, cluster.dir().display());
        tell(TimelineEntry::Line(if options.story {
            format!(
                "starting {members} etcd members, a Requorum agent beside each, and a client that writes"
            )
        } else {
            format!("{members} machines are starting in {dir}")
        }));
        let timeline = Timeline::start(cluster.sockets(), tell.clone(), options.story);
        let inc = cluster.ready().await?;
        let recorder = Recorder::start(
            cluster.hosts.iter().map(|host| (host.name.clone(), Some(host.socket()))).collect(),
        );
        let writer = Writer::start(&cluster.urls());
        Ok(Self {
            cluster,
            writer,
            timeline,
            checks: Checks::default(),
            inc,
            newer_etcd_dir: options.newer_etcd_dir.clone(),
            other_binary: options.other_binary.clone(),
            patroni_dir: options.patroni_dir.clone(),
            prometheus_dir: options.prometheus_dir.clone(),
            recorder,
            cuts: Vec::new(),
            tell,
            lost: Vec::new(),
            hashes: Vec::new(),
        })
    }

    /// Prints a step of the drill.
    pub(super) fn print(&self, line: impl Into<String>) {
        let line = line.into();
        self.recorder.note(&line);
        (self.tell)(TimelineEntry::Line(line));
    }

    /// The number of members of a majority.
    pub(super) fn majority(&self) -> usize {
        self.cluster.hosts.len() / 2 + 1
    }

    /// A majority, with etcd's leader first, and the other members.
    pub(super) async fn majority_and_rest(&self) -> (Vec<usize>, Vec<usize>) {
        let mut order = self.cluster.leader_first().await;
        let rest = order.split_off(self.majority().min(order.len()));
        (order, rest)
    }

    /// Waits until this many more writes are acknowledged.
    pub(super) async fn load(&self, more: usize) -> Result<(), Trouble> {
        let goal = self.writer.acknowledged() + more;
        self.cluster
            .until(&format!("{more} more writes are acknowledged"), async |_| {
                (self.writer.acknowledged() >= goal).then_some(())
            })
            .await
    }

    /// Pauses the load, and waits until every member has applied every acknowledged write.
    pub(super) async fn settle(&mut self) -> Result<(), Trouble> {
        self.writer.rest().await?;
        verdict::hashes(&self.cluster.members()).await.map(drop)
    }

    /// Saves a snapshot as an operator. Returns the revision before the save, which the snapshot holds at
    /// least.
    pub(super) async fn save_on(&mut self, machine: usize) -> Result<u64, Trouble> {
        let host = &self.cluster.hosts[machine];
        let (head, _, _) = verdict::own_view(&host.client_url).await?;
        let output = host.run(&["save"]).await?;
        let printed = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        self.checks.note("`requorum save` succeeds", output.status.success(), printed);
        Ok(head)
    }

    /// Marks the moment of a failure, from which the figures are counted.
    pub(super) fn cut(&mut self) {
        let at = self.timeline.cut();
        self.cuts.push(at);
    }

    /// These machines lose their disks as nearly at the same time as possible.
    pub(super) fn lose_disks(&mut self, victims: &[usize], what: Wipe) -> Result<(), Trouble> {
        let names: Vec<&str> =
            victims.iter().map(|index| self.cluster.hosts[*index].name.as_str()).collect();
        let (lost, all, names) = (names.len(), self.cluster.hosts.len(), names.join(", "));
        self.print(format!(
            "killing {lost} of {all} etcd members and deleting their data: {names}"
        ));
        for index in victims {
            self.cluster.hosts[*index].pause_agent()?;
        }
        for index in victims {
            self.cluster.hosts[*index].kill_etcd()?;
        }
        self.cut();
        for index in victims {
            self.cluster.hosts[*index].wipe(what)?;
        }
        Ok(())
    }

    /// The highest revision that any of these members has applied. They answer that without a quorum.
    pub(super) async fn known_revision(&mut self, survivors: &[usize]) -> u64 {
        let mut known = 0;
        for index in survivors {
            if let Ok((revision, _, _)) =
                verdict::own_view(&self.cluster.hosts[*index].client_url).await
            {
                known = known.max(revision);
            }
        }
        let seen = format!("revision {known}");
        self.checks.note("a survivor answers without a quorum", known > 0, seen);
        known
    }

    /// Waits until an agent reports this phase of this incarnation, or a later one.
    pub(super) async fn reached(
        &self,
        what: &str,
        goal: RecoveryProgress,
    ) -> Result<RecoveryProgress, Trouble> {
        self.cluster
            .until(what, async |_| {
                let now = self.timeline.latest()?.progress();
                // The attempt may be a later one, because an aborted attempt in between is no fault.
                ((now.inc, now.place) >= (goal.inc, goal.place) && now.attempt >= goal.attempt)
                    .then_some(now)
            })
            .await
    }

    /// Waits until the cluster was restored once and is complete again.
    pub(super) async fn restored(&mut self) -> Result<(), Trouble> {
        self.cluster.healed(self.inc + 1).await?;
        self.inc += 1;
        let highest = self.highest_inc();
        self.checks.equal("the cluster was restored exactly once", &highest, &self.inc);
        Ok(())
    }

    /// Waits until the cluster is healthy again in the same incarnation.
    pub(super) async fn healed_without_restore(&mut self) -> Result<(), Trouble> {
        self.cluster.healed(self.inc).await?;
        let highest = self.highest_inc();
        self.checks.equal("no restore: the incarnation is the same", &highest, &self.inc);
        Ok(())
    }

    /// Waits until an agent gives a reason with this code and these words, and notes it as a check.
    pub(super) async fn explains(&mut self, code: &str, words: &str) -> Result<(), Trouble> {
        let what = format!("`explain` shows {code}");
        let found = self.cluster.until(&what, async |cluster| {
            let statuses = cluster.statuses().await?;
            let reasons = statuses.iter().filter_map(|status| status.0["reasons"].as_array());
            let mut reasons = reasons.flatten().filter(|reason| reason["code"] == code);
            reasons.find_map(|reason| {
                reason["text"].as_str().filter(|text| text.contains(words)).map(str::to_owned)
            })
        });
        let text = found.await?;
        self.checks.note(what, true, text);
        Ok(())
    }

    /// The highest incarnation that any agent has reported.
    pub(super) fn highest_inc(&self) -> u64 {
        self.timeline.changes().iter().map(|change| change.progress.inc).max().unwrap_or(0)
    }

    /// Lets the load go on for a while, ends it, and compares the keys in etcd with the acknowledged
    /// writes.
    pub(super) async fn check_writes(&mut self, loss: Loss) -> Result<(), Trouble> {
        self.writer.go_on();
        self.load(SOME_WRITES).await?;
        let members = self.cluster.members();
        let compared = verdict::compare(&mut self.checks, &mut self.writer, &members);
        let (content, hashes) = compared.await?;
        self.hashes = hashes;
        self.judge_losses(loss, &content);
        let n = self.cluster.hosts.len();
        let members = verdict::members(&self.cluster.hosts[0].client_url).await?;
        self.checks.equal("all seats are voters, none a learner", &members, &(n, 0));
        Ok(())
    }

    fn judge_losses(&mut self, loss: Loss, content: &LoadContent) {
        let history = self.writer.so_far();
        let lost = verdict::lost(&history, content);
        self.lost = lost.iter().map(|ack| self.describe(ack)).collect();
        let count = lost.len();
        match loss {
            Loss::Nothing => {
                self.checks.note(
                    "no acknowledged write is lost",
                    count == 0,
                    format!("{count} lost"),
                );
            }
            Loss::LastRoundTrip { known } => {
                if let Some(known) = known {
                    let learned = lost.iter().filter(|ack| ack.revision <= known).count();
                    let what = format!("all writes up to a survivor's revision {known} are kept");
                    self.checks.note(what, learned == 0, format!("{learned} of them lost"));
                }
                let early = lost.iter().filter(|ack| !self.shortly_before_a_cut(ack)).count();
                let what = "lost writes were acknowledged right before a failure";
                self.checks.note(
                    what,
                    early == 0,
                    format!("{count} lost, {early} of them earlier"),
                );
            }
            Loss::AfterSnapshot { saved } => self.judge_snapshot(saved, &history, content),
        }
    }

    fn judge_snapshot(&mut self, saved: u64, history: &WriteHistory, content: &LoadContent) {
        // Writes that the old incarnation acknowledged. The cluster id tells them from later ones.
        let now = history.acks.last().map(|ack| ack.cluster);
        let before: Vec<&Ack> =
            history.acks.iter().filter(|ack| Some(ack.cluster) != now).collect();
        // If no agent reported the snapshot's revision, it is that of the last kept write of the old
        // incarnation.
        let kept = before
            .iter()
            .filter(|ack| content.keys.contains_key(&crate::writer::key(ack.number)))
            .map(|ack| ack.revision)
            .max();
        let source = self.timeline.source_revision().or(kept).unwrap_or(0);
        let after: Vec<u64> =
            before.iter().filter(|ack| ack.revision > source).map(|ack| ack.number).collect();
        let lost = verdict::lost(history, content);
        let gone: Vec<u64> = lost.iter().map(|ack| ack.number).collect();
        let what = format!("exactly the writes after the snapshot's revision {source} are lost");
        self.checks.note(
            what,
            gone == after,
            format!("{} lost, {} after", gone.len(), after.len()),
        );
        let what = "the newest snapshot was restored";
        self.checks.note(
            what,
            source >= saved,
            format!("revision {source}, an operator saved at {saved}"),
        );
    }

    fn shortly_before_a_cut(&self, ack: &Ack) -> bool {
        self.cuts.iter().any(|cut| {
            let before = cut.saturating_duration_since(ack.acked);
            let after = ack.acked.saturating_duration_since(*cut);
            before <= LAST_ROUND_TRIP && after <= LAST_ROUND_TRIP
        })
    }

    /// Runs `requorum COMMAND` on a machine, and checks its exit code and that it prints `text`.
    pub(super) async fn check_command(
        &mut self,
        machine: usize,
        command: &str,
        code: i32,
        text: &str,
    ) -> Result<(), Trouble> {
        let words: Vec<&str> = command.split(' ').collect();
        let output = self.cluster.hosts[machine].run(&words).await?;
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let line = printed.lines().find(|line| line.contains(text));
        let line = line.filter(|_| output.status.code() == Some(code));
        let what = format!("`requorum {command}` ends with {code}");
        self.checks.note(what, line.is_some(), line.unwrap_or(&printed).trim());
        Ok(())
    }

    fn describe(&self, ack: &Ack) -> Lost {
        let before_cut = self.cuts.last().map_or(0.0, |cut| {
            cut.saturating_duration_since(ack.acked).as_secs_f64()
                - ack.acked.saturating_duration_since(*cut).as_secs_f64()
        });
        Lost { number: ack.number, revision: ack.revision, before_cut }
    }

    /// Ends the cluster and completes the report.
    pub(super) fn report(self, ended: &Result<(), Trouble>, report: Report, keeps: bool) -> Report {
        let mut report = Report {
            figures: self.timeline.figures(|cut| self.writer.first_after(cut)),
            recording: self.recorder.finish(),
            lost: self.lost,
            hashes: self.hashes,
            checks: self.checks,
            kept: keeps.then(|| self.cluster.dir().display().to_string()),
            ..report
        };
        report.finish(ended, &self.writer, &self.cluster.stores);
        if report.checks.failed() > 0 {
            self.timeline
                .withheld()
                .into_iter()
                .for_each(|line| (self.tell)(TimelineEntry::Line(line)));
        }
        report
    }
}
