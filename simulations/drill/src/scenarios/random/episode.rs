//! Runs the episodes of a round: faults, a recovery within the deadline, and the checks.

use super::{
    histories::{Choice, History, Split},
    loss::{Extent, Ledger, at_most},
    operator::Operator,
    protection::{Exposed, FREQUENT_CHECKS, LOOKED_AFTER},
    script::{Episode, Injection, Script},
    state::Round,
};
use crate::{
    host::{Host, Wipe},
    peer_link::PeerLink,
    status::Status,
    verdict::{self, Checks, LoadContent},
    writer::{Ack, key},
};
use sim_stores::trouble::Trouble;
use std::{
    collections::BTreeSet,
    fs,
    time::{Duration, Instant},
};

const TICK: Duration = Duration::from_millis(200);
/// Writes between the snapshot and the faults. They are more than any script's `REQUORUM_MAX_LOSS`.
const UNSAVED: usize = 25;

pub(super) struct Player<'a> {
    round: &'a mut Round,
    script: &'a Script,
    operator: Operator,
    /// The data at the end of the last episode, and how many writes had been acknowledged by then.
    checked: (LoadContent, usize),
    /// The writes of a diverged history. Their revisions do not continue those of the others.
    diverged: Vec<Ack>,
    /// The leader stays at the script's point until the second fault has struck.
    is_armed: bool,
}

impl<'a> Player<'a> {
    /// Waits until the cluster is ready for the first fault.
    pub(super) async fn new(round: &'a mut Round, script: &'a Script) -> Result<Self, Trouble> {
        let (operator, checked) = Default::default();
        let mut player =
            Self { round, script, operator, checked, diverged: Vec::new(), is_armed: false };
        player.recover().await?;
        if !script.outages.is_empty() {
            player.turn_witness_on().await?;
        }
        Ok(player)
    }

    /// Plays the first episode for so many seconds after its last fault.
    pub(super) async fn play_briefly(&mut self, seconds: u64) -> Result<(), Trouble> {
        let episode = &self.script.episodes[0];
        self.begin().await?;
        for fault in episode.before.iter().chain([&episode.first]) {
            self.round.inject(fault).await?;
        }
        let end = Instant::now() + self.round.seconds(seconds);
        self.until("the faults end", self.deadline(), |_| Instant::now() >= end).await
    }

    pub(super) async fn play(round: &'a mut Round, script: &'a Script) -> Result<(), Trouble> {
        let mut player = Self::new(round, script).await?;
        for episode in &script.episodes {
            player.begin().await?;
            player.strike(episode).await?;
            let (content, serving) = player.recover().await?;
            player.round.note_choice(None);
            match player.round.split.take() {
                Some(split) => player.judge_split(split, content, serving).await?,
                None => player.judge(content, serving)?,
            }
        }
        for episode in &script.outages {
            player.lose_site(episode).await?;
        }
        if let Some(episode) = &script.cut_link {
            player.cut_link(episode).await?;
        }
        player.test_protection().await
    }

    async fn turn_witness_on(&mut self) -> Result<(), Trouble> {
        let site = self.round.machines().take(self.round.machines().len() / 2);
        let names = Vec::from_iter(site.map(crate::cluster::name)).join(",");
        self.round.command(0, &["witness", "on", "--prefer", &names, "--shrink"]).await?;
        let is_on = |status: &Status| status.0["checks"]["witness"].is_object();
        self.until("witness mode is on", self.deadline(), |it| it.all_report(is_on)).await
    }

    /// S31: outages alone lose no write, whatever the operator approves.
    async fn lose_site(&mut self, episode: &Episode) -> Result<(), Trouble> {
        self.begin().await?;
        self.strike(episode).await?;
        let (content, serving) = self.recover().await?;
        let (_, lost) = self.sort_writes(&content, &[]);
        at_most(0, &lost, "there were only outages", |_| true).map_err(Trouble)?;
        self.round.count(
            "outages that ended in a failover",
            (serving != self.round.start.cluster).into(),
        );
        self.judge(content, serving)
    }

    /// L13: the other site rejoins once the link is back. The member failure period has its default meanwhile,
    /// because the short one would hide a wait for it.
    async fn cut_link(&mut self, episode: &Episode) -> Result<(), Trouble> {
        const PERIOD: &str = "ETCDADM_MEMBER_FAILURE_PERIOD_LIMIT";
        self.round.cluster.hosts.iter_mut().for_each(|host| host.set(PERIOD, "600"));
        self.round.link = Some(PeerLink::between(&mut self.round.cluster).await?);
        self.recover().await?;
        self.lose_site(episode).await?;
        // The next step restarts the agents.
        self.round.cluster.hosts.iter_mut().for_each(|host| host.unset(PERIOD));
        Ok(())
    }

    /// S30: once the checks have had their time, a cluster that counts as protected survives the loss of all disks.
    async fn test_protection(&mut self) -> Result<(), Trouble> {
        let (harm, exposed) =
            (&self.script.harm, Exposed::new(self.round, &FREQUENT_CHECKS).await?);
        self.recover().await?;
        self.round.writer.go_on();
        self.load(UNSAVED, self.deadline()).await?;
        self.round.writer.rest().await?;
        self.until("all writes are backed up", self.deadline(), Self::is_backed_up).await?;
        self.round.print(&format!("harm: {harm:?}"));
        exposed.harm(self.round, harm).await?;
        if !self.await_checks().await? {
            self.round.print("not protected; the operator mends what the agents can't");
            self.round.count("harm that was reported", 1);
            exposed.mend(self.round, harm)?;
        }
        self.until("all writes are backed up", self.deadline(), Self::is_backed_up).await?;
        let (before, _) = self.sort_writes(&self.checked.0, &[]);
        let acks = self.round.writer.so_far().acks;
        let backed_up =
            Vec::from_iter(before.iter().chain(&acks[self.checked.1..]).map(|it| it.number));
        self.round.inc = self.round.latest_inc();
        self.round.inject(&(Injection::Wipe(self.round.all_but(&[]), Wipe::Data), 0)).await?;
        let end = self.deadline();
        self.until("the cluster is restored", end, |it| it.round.latest_inc() > it.round.inc)
            .await?;
        exposed.mend_tools(self.round)?; // no test has used those of etcd's leader
        let (content, _) = self.recover().await?;
        match backed_up.iter().filter(|it| !content.keys.contains_key(&key(**it))).count() {
            0 => self.round.count("protected clusters that survived the loss of all disks", 1),
            lost => {
                return Err(Trouble(format!("S30: {lost} writes that were backed up are lost")));
            }
        }
        Ok(())
    }

    /// Waits for a look of each agent and a test of each follower. Returns `false` if the harm is reported first.
    async fn await_checks(&mut self) -> Result<bool, Trouble> {
        let (looked, mut tests) =
            (Instant::now() + self.round.seconds(LOOKED_AFTER), BTreeSet::new());
        let mut is_protected = true;
        self.until("the checks have had their time", self.deadline(), |it| {
            tests.extend(
                it.round.statuses.values().filter_map(|it| it.0["checks"]["tested"]["at"].as_u64()),
            );
            is_protected = !it.all_report(|status| {
                let mut reasons =
                    status.0["overview"]["protection"]["reasons"].as_array().into_iter().flatten();
                reasons
                    .any(|it| it["code"] == "REHEARSAL_FAILED" || it["code"] == "SETTINGS_CONFLICT")
            });
            // Two of these tests may have begun before the harm.
            !is_protected || (Instant::now() >= looked && tests.len() > it.round.machines().len())
        })
        .await?;
        Ok(is_protected)
    }

    fn is_backed_up(&self) -> bool {
        let last = self.round.writer.so_far().acks.last().map(|it| it.revision);
        self.is_well()
            && self.all_report(|status| {
                let it = &status.0["overview"];
                it["protection"]["unsaved_seconds"] == 0
                    && it["snapshot"]["revision"].as_u64() >= last
            })
    }

    async fn tick(&mut self) -> Result<(), Trouble> {
        if !self.is_armed {
            self.release();
        }
        self.round.end_outages().await?;
        tokio::time::sleep(TICK).await;
        if !(self.is_armed && self.is_held()) {
            self.round.observe().await?;
        }
        // A held agent would not answer the operator.
        if self.is_held() { Ok(()) } else { self.operator.act(self.round).await }
    }

    async fn until(
        &mut self,
        what: &str,
        end: Instant,
        mut done: impl FnMut(&Self) -> bool,
    ) -> Result<(), Trouble> {
        while Instant::now() < end {
            self.tick().await?;
            if done(self) {
                return Ok(());
            }
        }
        let states = self.round.statuses.iter().map(|(at, status)| {
            let (name, it) = (&self.round.cluster.hosts[*at].name, &status.0["overview"]);
            format!(
                "\n  {name}: {}, phase {}: {}\n    protection: {}\n    actions: {}",
                it["state"],
                status.phase(),
                status.waiting(),
                it["protection"],
                it["actions"]
            )
        });
        Err(Trouble(format!("timed out waiting until {what}{}", states.collect::<String>())))
    }

    /// The deadline counts from the end of the last outage.
    fn deadline(&self) -> Instant {
        self.round.outages.values().copied().fold(Instant::now(), Instant::max)
            + self.round.cluster.pace.patience()
    }

    async fn load(&mut self, writes: usize, end: Instant) -> Result<(), Trouble> {
        let goal = self.round.writer.acknowledged() + writes;
        self.round.writer.go_on();
        self.until("etcd accepts writes", end, |it| it.round.writer.acknowledged() >= goal).await
    }

    /// Leaves two snapshots, so that one can be damaged, and later writes that all agents know of.
    async fn begin(&mut self) -> Result<(), Trouble> {
        let end = self.deadline();
        for _ in 0..2 {
            self.round.command(0, &["save"]).await?;
            self.load(UNSAVED, end).await?;
        }
        let last = self.round.writer.so_far().acks.last().copied();
        let start = last
            .map(|it| Extent { cluster: it.cluster, revision: it.revision })
            .unwrap_or_default();
        if self.script.max_loss.is_some() {
            let knows = |status: &Status| {
                let mut members = status.0["members"].as_array().into_iter().flatten();
                members.any(|it| it["revision"].as_u64() >= Some(start.revision))
            };
            self.until("the votes report the writes", end, |it| it.all_report(knows)).await?;
        }
        self.until("all agents answer", end, |it| it.all_report(|_| true)).await?;
        self.round.inc = self.round.latest_inc();
        self.round.start = start;
        self.round.killed.clear();
        self.round.ledger =
            Ledger { limit: self.script.max_loss.map(|most| (start, most)), ..Ledger::default() };
        self.round.note_copies().await
    }

    async fn strike(&mut self, episode: &Episode) -> Result<(), Trouble> {
        for fault in &episode.before {
            self.round.inject(fault).await?;
            let next = Instant::now() + self.round.seconds(1);
            self.until("the next fault", self.deadline(), |_| Instant::now() >= next).await?;
        }
        self.round.note_copies().await?;
        self.round.inject(&episode.first).await?;
        self.arm();
        self.round.note_copies().await?;

        // Other faults may lead the recovery past the point. Then the second fault hits the healthy cluster.
        let (point, mut unwell) = (self.script.point, Instant::now());
        let what = format!("the cluster is {point}, or whole and protected");
        self.until(&what, self.deadline(), |it| {
            if !it.is_well() {
                unwell = Instant::now();
            }
            it.is_at_point() || unwell.elapsed() > it.round.seconds(4)
        })
        .await?;
        let what =
            format!("second fault while {}", if self.is_at_point() { point } else { "healthy" });
        self.round.print(&what);
        self.round.count(what, 1);
        self.round.note_copies().await?;
        self.is_armed = false;
        for fault in &episode.second {
            if matches!(fault.0, Injection::Command(..)) {
                self.release();
            }
            self.round.inject(fault).await?;
        }
        Ok(())
    }

    /// Lets `REQUORUM_HOLD` stop the leader again.
    fn arm(&mut self) {
        self.is_armed = true;
        for host in self.round.cluster.hosts.iter().filter(|host| hold(host) == "continue\n") {
            let _ = fs::remove_file(host.state_dir().join("hold")); // at worst the point is missed, and counted so
        }
    }

    fn release(&self) {
        for host in self.round.cluster.hosts.iter().filter(|host| hold(host) != "continue\n") {
            let _ = fs::write(host.state_dir().join("hold"), "continue\n"); // the next tick tries again
        }
    }

    fn is_held(&self) -> bool {
        self.round.cluster.hosts.iter().any(|host| hold(host).starts_with("hold"))
    }

    fn is_at_point(&self) -> bool {
        let mut overviews = self.round.statuses.values().map(|it| &it.0["overview"]);
        match self.script.point {
            "confirming" | "aborted" | "replacing" if self.round.split.is_some() => {
                let mut actions = overviews.filter_map(|it| it["actions"].as_array()).flatten();
                self.is_held() || actions.any(|it| it["code"] == "FOREIGN")
            }
            "confirming" => overviews.any(|it| it["state"] == "quorum-lost"),
            "replacing" => overviews.any(|it| it["next"]["step"] == "continue-replacement"),
            _ => self.is_held(),
        }
    }

    fn all_report(&self, holds: impl Fn(&Status) -> bool) -> bool {
        self.round.machines().all(|at| self.round.statuses.get(&at).is_some_and(&holds))
    }

    fn is_well(&self) -> bool {
        self.round.outages.is_empty()
            && self.all_report(|status| {
                let it = &status.0["overview"];
                status.phase() == "idle"
                    && status.0["request"].is_null()
                    && it["state"] == "healthy"
                    && it["next"]["step"] == "nothing"
                    && it["protection"]["protected"] == true
                    && it["actions"][0].is_null()
            })
    }

    /// Waits until all agents report a whole and protected cluster and etcd confirms it. Returns its data and its id.
    async fn recover(&mut self) -> Result<(LoadContent, u64), Trouble> {
        const WHAT: &str = "the cluster is whole and protected";
        let end = self.deadline();
        loop {
            // Right after a fault the reports are still those from before it.
            let mut unwell = Instant::now();
            self.until(WHAT, end, |it| {
                if !it.is_well() {
                    unwell = Instant::now();
                }
                unwell.elapsed() > it.round.seconds(1)
            })
            .await?;
            self.load(4, end).await?;
            let (round, mut checks) = (&mut *self.round, Checks::default());
            round.writer.rest().await?;
            let last = round.writer.so_far().acks.last().map(|it| it.cluster);
            if let Some(split) = &round.split {
                self.diverged.extend(round.writer.take(|it| split.is_diverged(it)));
            }
            let compared =
                verdict::compare(&mut checks, &mut round.writer, &round.cluster.members()).await;
            let serving = round.applied(0).await.map(|it| it.cluster);
            if let (Ok((content, _)), Some(serving)) = (compared, serving)
                && last == Some(serving)
                && round.cluster.all_serve().await
            {
                return match checks.0.iter().find(|check| !check.passed) {
                    Some(check) => {
                        Err(Trouble(format!("failed check: {} ({})", check.what, check.seen)))
                    }
                    None => Ok((content, serving)),
                };
            }
            round.print("the agents report a whole cluster, but not all members serve");
            round.writer.go_on();
        }
    }

    /// The writes that this episode has kept, and those that it has lost. `diverged`: those of its second history.
    fn sort_writes(&self, content: &LoadContent, diverged: &[Ack]) -> (Vec<Ack>, Vec<Ack>) {
        let acks = self.round.writer.so_far().acks;
        let (old, new) = acks.split_at(self.checked.1);
        // What earlier episodes kept is part of the incarnation in which this one began.
        let old = old
            .iter()
            .chain(&self.diverged)
            .filter(|ack| self.checked.0.keys.contains_key(&key(ack.number)));
        old.map(|ack| Ack { cluster: self.round.start.cluster, ..*ack })
            .chain(new.iter().chain(diverged).copied())
            .partition(|ack| content.keys.contains_key(&key(ack.number)))
    }

    fn sort_histories(&self, content: &LoadContent) -> Result<(Vec<Ack>, Vec<Ack>), Trouble> {
        for ack in &self.diverged {
            let found = content.keys.get(&key(ack.number));
            if found.is_some_and(|it| *it != (ack.revision, ack.number.to_string())) {
                return Err(Trouble(format!("a diverged write was altered to {found:?}: {ack:?}")));
            }
        }
        Ok(self.sort_writes(content, &self.diverged))
    }

    /// Checks the chosen history, and then brings the other one back and checks that.
    async fn judge_split(
        &mut self,
        mut split: Split,
        mut content: LoadContent,
        serving: u64,
    ) -> Result<(), Trouble> {
        let (kept, lost) = self.sort_histories(&content)?;
        let history = split.judge(&kept, &lost, serving).map_err(Trouble)?;
        let what = format!(
            "history {history:?} is whole after {:?}",
            Vec::from_iter(split.choices.iter().map(|it| it.0))
        );
        self.round.print(&format!("{what}: {} writes kept, {} set aside", kept.len(), lost.len()));
        self.round.count(what, 1);
        let shared = kept.iter().filter(|it| it.number <= split.shared).map(|it| it.revision);
        let saved = split.only_saved.map_or(u64::MAX, |it| it.revision);
        self.round.shared_revision = shared.max().unwrap_or(0).min(saved);

        if self.go_back(&split).await? {
            split.choices.push((Choice::Undo, self.round.latest_inc()));
            let (undone, serving) = self.recover().await?;
            let (kept, lost) = self.sort_histories(&undone)?;
            let other =
                if history == History::Recorded { History::Diverged } else { History::Recorded };
            split
                .check(other, &kept, &lost, serving)
                .map_err(|why| Trouble::of("after going back", why))?;
            let what = format!("history {other:?} was brought back");
            self.round.print(&what);
            self.round.count(what, 1);
            content = undone;
        }
        self.end_episode(content);
        self.round.count("writes acknowledged", self.diverged.len() as u64);
        self.round.aim_load(&self.round.all_but(&[])).await
    }

    /// Requests the history that was given up, as the guide says; `false` if it names no way.
    async fn go_back(&mut self, split: &Split) -> Result<bool, Trouble> {
        let round = &mut *self.round;
        round.backups.refresh().await?;
        // An undo brings back only what was set aside last.
        let is_last = match split.choices.last() {
            Some((Choice::Keep | Choice::Rollback, inc)) => round.latest_inc() <= inc + 1,
            Some((Choice::Replace, inc)) => round.latest_inc() == *inc,
            _ => false,
        };
        if !is_last {
            return Ok(false);
        }
        if round.command(split.on[0], &["restore", "--undo", "--because", "drill"]).await?
            != Some(0)
        {
            return Err(Trouble("`restore --undo` did not bring the other history back".into()));
        }
        Ok(true)
    }

    fn end_episode(&mut self, content: LoadContent) {
        let acknowledged = self.round.writer.acknowledged();
        self.round.count("writes acknowledged", (acknowledged - self.checked.1) as u64);
        self.round.count("recoveries", 1);
        self.checked = (content, acknowledged);
    }

    fn judge(&mut self, content: LoadContent, serving: u64) -> Result<(), Trouble> {
        let (kept, lost) = self.sort_writes(&content, &[]);
        let round = &mut *self.round;
        round.ledger.snapshots = round.backups.extents();
        if round.killed.len() == round.machines().len()
            && round.ledger.disks.iter().all(|disk| disk.is_late)
        {
            round.ledger.limit = None; // no process and no disk is left that knows the last revision
        }
        round.print(&format!(
            "whole and protected: {} writes kept, {} lost",
            kept.len(),
            lost.len()
        ));
        round.ledger.judge(&kept, &lost, serving).map_err(Trouble)?;
        round.count("writes lost as approved or documented", lost.len() as u64);
        round.count("recoveries by a restore", (serving != round.start.cluster).into());
        self.end_episode(content);
        Ok(())
    }
}

/// The file by which a held agent and the drill talk.
fn hold(host: &Host) -> String {
    fs::read_to_string(host.state_dir().join("hold")).unwrap_or_default()
}
