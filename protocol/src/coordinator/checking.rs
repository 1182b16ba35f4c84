//! Decides which checks of the backups run on this node, and when a chain that has failed one is ended
//! (docs/protocol/checks.md).
//!
//! In: the latest view, and the reports of all agents. Out: [`Coordinator::running_checks`], pings while a test runs, and
//! the steps of a repair. The agent that found a failure repeats its check until it passes.

use crate::{
    checks::{
        Check, CheckKind, CheckReport, FailedCheck, Fault, PeerTrust, READY_TIMEOUT, SavedSnapshot,
    },
    cluster::{Seat, SeatId},
    coordinator::{
        cluster_view::{ClusterView, Step},
        known::{
            checks::{Checks, LookBasis, RunningCheck, Tries},
            readiness::Readiness,
        },
        outlook::ClusterState,
        state::Coordinator,
    },
    manifest::{Manifest, SnapshotTrigger},
    mutant::{self, Mutant},
    reason::ReasonCode,
    registry::Phase,
    snapshot_checks, source,
    time::{Moment, Span},
    turn::{EtcdEffect, Lane},
    version::EtcdVersion,
};
use alloc::{format, string::String, vec::Vec};

/// The snapshot intervals between two looks. The tenth leaves time to repeat one that has failed.
const INTERVALS_PER_LOOK: u64 = 9;
/// The pause between repeated tests or repairs doubles so many times.
const DOUBLINGS: u32 = 6;

impl Coordinator {
    /// The checks that must be running. The agent ends any other at once.
    pub fn running_checks(&self) -> impl Iterator<Item = &Check> + Clone {
        let running = self.checks.iter().flat_map(|it| it.looking.iter().chain(&it.testing));
        let of_node = self.checks.iter().flat_map(|it| &it.readiness).flat_map(Readiness::running);
        running.map(|it| &it.check).chain(of_node)
    }

    /// Begins and ends checks and repairs.
    pub(crate) fn advance_checks(&mut self, now: Moment) {
        let Some(mut checks) = self.checks.take() else { return };
        let listed = checks.listed.take();
        // The other nodes check a new authority of this one against their own.
        let told = |Checks { own, .. }: &Checks| {
            (own.is_ready, own.failed_node.is_some(), own.signers.clone())
        };
        let before = told(&checks);
        checks.advance_readiness(self, now);
        match self.last_view(now) {
            Ok(view) => checks.advance(&view, listed.as_deref()),
            Err(_) => (checks.looking, checks.testing, checks.steady) = (None, None, None),
        }
        if told(&checks) != before {
            self.known.pace.disturb("a check of this node has news");
        }
        self.checks = Some(checks);
        self.advance_promise(now);
    }

    /// The promise depends on the reports, so the view must have the checks.
    fn advance_promise(&mut self, now: Moment) {
        let Some(readiness) = self.checks.as_ref().and_then(|it| it.readiness.as_ref()) else {
            return;
        };
        let mut promised = readiness.promised.clone();
        if let Ok(view) = self.last_view(now) {
            promised.advance(&view);
        }
        if let Some(readiness) = self.checks.as_mut().and_then(|it| it.readiness.as_mut()) {
            readiness.promised = promised;
        }
    }
}

impl Checks {
    /// These checks need no view, so that their result is there for the first vote, and for a node that is cut off.
    fn advance_readiness(&mut self, core: &Coordinator, now: Moment) {
        let Some(readiness) = self.readiness.as_mut().filter(|_| !core.policy.observes) else {
            return;
        };
        let timers = &core.policy.timers;
        for it in readiness.checks.iter_mut().filter(|it| it.is_due(now, timers)) {
            self.started += 1;
            it.running = Some((Check::of_node(self.started, it.kind, Vec::new()), now));
        }
        // A bucket may take the small upload and refuse a snapshot.
        let view = core.last_view(now).ok();
        let saves = view.as_ref().is_none_or(|view| view.failed_save().is_none());
        let (is_proven, failure) = (readiness.is_proven(now, timers), readiness.failure().cloned());
        self.own.signers.clone_from(&readiness.trust.signers);
        self.own.failed_node = failure.or_else(|| self.refused_peer(view.as_ref()?));
        self.own.is_ready = is_proven && saves && self.own.failed_node.is_none();
    }

    /// A running etcd keeps its connections, so a half-done change of authorities would show only in a restore.
    fn refused_peer(&self, view: &ClusterView<'_>) -> Option<FailedCheck> {
        let trust = &self.readiness.as_ref()?.trust;
        let peer = |report: &CheckReport| PeerTrust::new(report.signers.clone(), Vec::new());
        let Seat { name, .. } = view.ctrl.seats.iter().find(|seat| {
            seat.id != view.seat_id
                && view.vote(seat.id).is_some()
                && self.read.get(&seat.id).is_some_and(|it| !trust.accepts(&peer(it)))
        })?;
        let why = format!(
            "its etcd would refuse the peer certificate of {name}; add that CA to its --peer-trusted-ca-file, and restart its etcd"
        );
        let now = self.unix(view.now);
        let since = self.own.failed_node.as_ref().map_or(now, |it| it.since);
        Some(FailedCheck { fault: Fault::Unready, base: None, since, why })
    }

    fn advance_links(&mut self, view: &ClusterView<'_>) {
        let Some(Readiness { links, .. }) = &mut self.readiness else { return };
        let (now, period) = (view.now, view.timers().lin);
        let is_old = |began: Moment| now.since(began) > period.times(2) + READY_TIMEOUT;
        links.found.take_if(|(began, _)| is_old(*began));
        // An outage that has led to an attempt forgets no survivor, until its agent votes for it again.
        let is_kept =
            view.ctrl.phase == Phase::Fencing || (view.ctrl.aborts > 0 && !view.quorum_is_proven());
        links.without_agent.retain(|id, at| view.vote(*id).is_none() && (is_kept || !is_old(*at)));
        let is_due = links.found.as_ref().is_none_or(|(began, _)| now.since(*began) >= period);
        let is_needed = !view.policy().observes && view.cluster_state() != ClusterState::Healthy;
        if is_due && is_needed && links.running.is_none() {
            let others = view.ctrl.seats.iter().filter(|it| it.id != view.seat_id);
            links.silent = others.clone().map(|it| it.id).collect();
            links.silent.retain(|id| view.vote(*id).is_none());
            let peers = others.map(|it| (it.id, view.new_url(it).unwrap_or(&it.peer_url).into()));
            self.started += 1;
            let check = Check::of_node(self.started, CheckKind::Links, peers.collect());
            links.running = Some((check, now));
        }
        self.own.unreached = links.found.as_ref().map(|(_, unreached)| unreached.clone());
    }

    fn advance(&mut self, view: &ClusterView<'_>, listed: Option<&[Manifest]>) {
        self.advance_links(view);
        let known = &view.core.known;
        let saved = known.saves.last.as_ref().map(|(_, manifest)| manifest);
        // Salvaged and adopted snapshots may have the indexes of another log.
        let mut usable = source::of_lineage(view.ctrl, listed.unwrap_or_default(), &[]);
        usable.retain(|it| matches!(it.reason, SnapshotTrigger::Timer | SnapshotTrigger::Hand));
        let saved = saved.map(|it| (it, SavedSnapshot::own(it, known.saves.took))).into_iter();
        let saved = saved.chain(usable.into_iter().map(|it| (it, SavedSnapshot::of(it))));
        let saved = saved.filter(|(it, _)| snapshot_checks::is_trusted(it, &view.ctrl.adopted));
        let saved = saved.map(|(it, saved)| (saved, it.reason == SnapshotTrigger::Timer));
        let acts = view.owner().is_some() && !view.policy().observes;
        if known.votes.seat_read_at(view.seat_id).is_none() {
            return;
        }
        if !self.has_inherited && !view.policy().observes {
            self.inherit(view.seat_id);
        }
        self.merge(view.now, source::lineage(view.ctrl), &Vec::from_iter(saved));
        let healthy = view.allows_tests().then(|| view.healthy_voters()).filter(|_| acts);
        if self.steady.map(|(count, _)| count) != healthy {
            self.steady = healthy.map(|count| (count, view.now));
            self.testing = None;
        }
        let is_settled = self.is_steady_for(view, view.timers().calm.half());
        let is_due = is_settled && self.due(view).is_some_and(|due| due <= self.unix(view.now));
        self.due_since = self.due_since.or(Some(view.now)).filter(|_| is_due);
        if acts {
            let targets = self.targets(view);
            self.take_over_failure(view, &targets);
            self.advance_repairs(view, &targets);
            self.begin_look(view, &targets);
            self.begin_test(view, &targets, listed.is_some());
        }
    }

    /// The newest regular snapshot, whose chain the next one extends, and the snapshot that a restore would choose.
    pub(crate) fn targets(&self, view: &ClusterView<'_>) -> Vec<SavedSnapshot> {
        let regular = self.own.regular.iter().filter(|_| view.timers().snapshot.0 > 0);
        let mut targets = Vec::from_iter(regular.chain(&self.own.latest).cloned());
        targets.dedup_by(|one, other| one.key == other.key);
        targets
    }

    /// The last report of a seat's agent.
    pub(crate) fn report_of(&self, view: &ClusterView<'_>, seat: SeatId) -> Option<&CheckReport> {
        let is_own = seat == view.seat_id && self.has_inherited && view.owner().is_some();
        if is_own { Some(&self.own) } else { self.read.get(&seat) }
    }

    /// The failures that count: those of running agents, and all that concern the chain in use.
    pub(crate) fn failures<'v>(&self, view: &ClusterView<'v>) -> Vec<(&'v Seat, &FailedCheck)> {
        let reports =
            view.ctrl.seats.iter().filter_map(|it| Some((it, self.report_of(view, it.id)?)));
        let all = reports.flat_map(|(seat, report)| report.failures().map(move |it| (seat, it)));
        all.filter(|_| !mutant::is(Mutant::FailureIgnored))
            .filter(|(seat, it)| view.vote(seat.id).is_some() || it.is_of(&self.targets(view)))
            .collect()
    }

    /// When the next test is due, in seconds since 1970; `None` if tests are off.
    pub(crate) fn due(&self, view: &ClusterView<'_>) -> Option<u64> {
        let since = self.own.tests_since?;
        let Some(tested) = &self.own.tested else { return Some(since) };
        let regular = tested.at + self.interval.0 / 1000;
        let is_upgraded = view.etcd_versions().is_some_and(|now| Some(now) != tested.etcd);
        Some(if is_upgraded { regular.min(self.unix(view.now)) } else { regular })
    }

    /// Repeats the failed test of an agent that no longer runs, unless its node is the likely cause. Otherwise the
    /// failure would end with that agent's seat.
    fn take_over_failure(&mut self, view: &ClusterView<'_>, targets: &[SavedSnapshot]) {
        let is_gone = |id: SeatId| view.ctrl.seat(id).is_none() || view.vote(id).is_none();
        // A test that began before the failure may have covered an older snapshot.
        let tested =
            self.own.tested.as_ref().map_or(0, |it| it.at.saturating_sub(it.took.0.div_ceil(1000)));
        let mut reports = self.read.iter().filter(|(id, _)| **id != view.seat_id && is_gone(**id));
        let open = reports.find_map(|(_, report)| {
            let failure = report.failed_test.as_ref().filter(|it| tested <= it.since)?;
            failure.may_be_damage_of(targets).then_some(failure)
        });
        if self.own.failed_test.is_none() && open.is_some() {
            (self.own.failed_test, self.testing) = (open.cloned(), None);
        }
    }

    fn is_steady_for(&self, view: &ClusterView<'_>, span: Span) -> bool {
        self.steady.is_some_and(|(_, since)| view.now.since(since) >= span)
    }

    fn begin_look(&mut self, view: &ClusterView<'_>, targets: &[SavedSnapshot]) {
        if view.ctrl.inc == 0 {
            return;
        }
        // Without a healthy member the data directory may be a bare mount point, in which nothing must be created.
        let kind = if view.reaches_quorum() { CheckKind::LookWithNode } else { CheckKind::Look };
        let basis = LookBasis {
            keys: self.own.keys.clone(),
            kind,
            is_outage: !view.quorum_is_proven(),
            inc: view.ctrl.inc,
            has_targets: !targets.is_empty(),
            is_replaced: self.own.failed_look.as_ref().is_some_and(|it| is_replaced(it, targets)),
        };
        let is_current = self.looked_with.as_ref() == Some(&basis);
        let has_read = is_current && basis.has_targets && self.looks.ended.is_some();
        self.own.has_looked = (self.own.has_looked || has_read)
            && basis.is_outage
            && self.looks.failed == 0
            && self.readiness.is_some();
        if self.looking.is_none() && (!is_current || self.is_look_due(view)) {
            self.looks.ended.take_if(|_| !is_current);
            self.looked_with = Some(basis);
            self.looking = Some(self.begin(view, kind, targets));
        }
    }

    fn begin_test(&mut self, view: &ClusterView<'_>, targets: &[SavedSnapshot], is_listed: bool) {
        if self.testing.is_some() || !self.is_test_due(view, targets) || targets.is_empty() {
            return;
        }
        // A verification would clear a failure that only a restore shows.
        let repeats = self.own.failed_test.is_some();
        let kind = if !is_listed {
            CheckKind::List(source::lineage(view.ctrl))
        } else if view.healthy_voters() < view.ctrl.members.len() && !repeats {
            CheckKind::Verify
        } else {
            CheckKind::Rehearse
        };
        self.testing = Some(self.begin(view, kind, targets));
    }

    fn begin(
        &mut self,
        view: &ClusterView<'_>,
        kind: CheckKind,
        targets: &[SavedSnapshot],
    ) -> RunningCheck {
        self.started += 1;
        let is_urgent = self.own.failed_test.is_some();
        let check = Check {
            number: self.started,
            kind,
            targets: targets.into(),
            is_urgent,
            peers: Vec::new(),
        };
        RunningCheck { check, began: view.now, etcd: view.etcd_versions(), pinged: None }
    }

    fn is_look_due(&self, view: &ClusterView<'_>) -> bool {
        let pause = match (self.looks.failed, &self.own.failed_look) {
            (0, None) => view.look_period(),
            (2.., _) | (0, Some(_)) if view.quorum_is_proven() => view.timers().reconcile,
            (_, _) => view.timers().vote.times(2), // a restore may be waiting
        };
        self.looks.ended.is_none_or(|ended| view.now.since(ended) >= pause)
    }

    fn is_test_due(&self, view: &ClusterView<'_>, targets: &[SavedSnapshot]) -> bool {
        if let Some(failure) = &self.own.failed_test {
            let Tries { ended, failed } = self.tests;
            let pause = view.back_off(failed.saturating_sub(is_replaced(failure, targets).into()));
            return self.is_steady_for(view, view.timers().lin.times(2))
                && ended.is_none_or(|ended| view.now.since(ended) >= pause);
        }
        // Each node leaves those before it time to test, and to say so at the slow pace.
        let wait = || view.timers().slow_reread().times(self.nodes_before(view) as u64);
        self.due_since.is_some_and(|since| view.now.since(since) >= wait())
    }

    /// How many nodes come before this one. The turn passes on by seat number, with etcd's leader last.
    fn nodes_before(&self, view: &ClusterView<'_>) -> usize {
        let last = self.own.tested.as_ref().and_then(|it| view.ctrl.seat_named(&it.node));
        let first = last.map_or(0, |seat| seat.id.0 + 1);
        let leader = view.answer().and_then(|status| status.leader);
        let place = |seat_id: SeatId| {
            let mut members = view.ctrl.members.iter();
            let leads = members.any(|it| it.seat_id == seat_id && Some(it.id) == leader);
            (leads, seat_id.0.wrapping_sub(first))
        };
        let tests =
            |report: &CheckReport| report.tests_since.is_some() && report.failed_test.is_none();
        let able = view.ctrl.members.iter().map(|it| it.seat_id).filter(|seat_id| {
            view.votes_healthy(*seat_id) && self.report_of(view, *seat_id).is_some_and(tests)
        });
        able.filter(|seat_id| place(*seat_id) < place(view.seat_id)).count()
    }

    fn advance_repairs(&mut self, view: &ClusterView<'_>, targets: &[SavedSnapshot]) {
        let failures = self.failures(view);
        let is_well = failures.is_empty();
        // A node without this agent's key could not read a new base either.
        let is_broken = failures.iter().any(|(seat, it)| {
            let reads =
                self.report_of(view, seat.id).is_some_and(|it| it.keys.reads(&self.own.keys));
            it.is_of(targets) && (reads || it.fault != Fault::Unreadable)
        });
        let (began, count) = self.repairs.last.map_or((None, 0), |(at, count)| (Some(at), count));
        // A further base would be doubtful too, and change the key that an operator is told to adopt.
        let tries =
            if is_broken && view.report_doubtful_snapshot().is_some() { DOUBLINGS } else { count };
        let has_rested = began.is_none_or(|at| view.now.since(at) >= view.back_off(tries));
        let is_broken = is_broken && !mutant::is(Mutant::DamagedChainKept);
        if is_broken && view.own_claim().is_some() && has_rested && !self.is_repairing(view) {
            self.repairs.total += 1;
            self.repairs.last = Some((view.now, count + 1));
        } else if is_well && has_rested {
            self.repairs.last = None;
        }
    }

    /// Whether a chain was ended, and no save has begun and succeeded since.
    fn is_repairing(&self, view: &ClusterView<'_>) -> bool {
        let saves = &view.core.known.saves;
        self.repairs.last.is_some_and(|(began, _)| {
            saves.last.as_ref().is_none_or(|(ended, _)| *ended < began + saves.took)
        })
    }
}

/// Whether the chain that has failed is no longer in use.
fn is_replaced(failure: &FailedCheck, targets: &[SavedSnapshot]) -> bool {
    failure.base.is_some() && !failure.is_of(targets)
}

impl<'a> ClusterView<'a> {
    pub(crate) fn checks(&self) -> Option<&'a Checks> {
        self.core.checks.as_deref()
    }

    /// Whether a fresh vote shows that the checks of this seat's node have passed.
    pub(crate) fn is_ready(&self, seat_id: SeatId) -> bool {
        let Some(checks) = self.checks().filter(|it| it.readiness.is_some()) else { return true };
        self.vote(seat_id).is_some()
            && checks.report_of(self, seat_id).is_some_and(|it| it.is_ready)
    }

    /// Whether the checks know of no snapshot to look at.
    pub(crate) fn lacks_checked_snapshot(&self) -> bool {
        self.checks().is_some_and(|it| it.readiness.is_some() && it.targets(self).is_empty())
    }

    /// Why this seat's node is known not to be ready.
    pub(crate) fn failed_node_check(&self, seat_id: SeatId) -> Option<&'a str> {
        Some(&self.checks()?.report_of(self, seat_id)?.failed_node.as_ref()?.why)
    }

    /// Whether this seat's node is known not to be ready, or to be unable to read the snapshots.
    pub(crate) fn has_failed_its_checks(&self, seat_id: SeatId) -> bool {
        let report = self.checks().and_then(|it| it.report_of(self, seat_id));
        report.is_some_and(|it| it.failed_node.is_some() || it.failed_look.is_some())
    }

    /// The time between two looks.
    pub(crate) fn look_period(&self) -> Span {
        let (snapshot, minute) = (self.timers().snapshot, self.timers().reconcile);
        (if snapshot.0 == 0 { minute } else { snapshot.min(minute) }).times(INTERVALS_PER_LOOK)
    }

    /// The pause after so many tries in a row: none, a minute, three, seven, up to about an hour.
    fn back_off(&self, tries: u32) -> Span {
        self.timers().reconcile.times((1 << tries.min(DOUBLINGS)) - 1)
    }

    /// A membership change or a requested restore does not prevent tests, because it may wait for days.
    fn allows_tests(&self) -> bool {
        let is_left_alone = self.ctrl.paused.is_none();
        self.is_at_rest() && is_left_alone && self.reaches_quorum() && self.draft().is_none()
    }

    pub(crate) fn healthy_voters(&self) -> usize {
        self.ctrl.members.iter().filter(|it| self.votes_healthy(it.seat_id)).count()
    }

    fn etcd_versions(&self) -> Option<(EtcdVersion, EtcdVersion)> {
        let votes = self.ctrl.seats.iter().filter_map(|it| self.core.known.votes.last(it.id));
        let versions = votes.filter_map(|vote| vote.versions.etcd);
        versions.clone().min().zip(versions.max())
    }

    /// Pings the other members while a test runs. Their votes may take minutes to show a failure.
    pub(crate) fn ping_for_test(&self) -> Option<Step> {
        let test = self.checks()?.testing.as_ref()?;
        let is_due = test.pinged.is_none_or(|(at, _)| self.now.since(at) >= self.timers().poll);
        let peers = Some(self.ctrl.peers_of(self.seat_id)).filter(|it| is_due && !it.is_empty())?;
        Step::act(EtcdEffect::Ping(peers), ReasonCode::AllWell, "tests a restore")
    }

    /// Whether a check of a chain in use has failed.
    pub(crate) fn is_backup_broken(&self) -> bool {
        self.checks().is_some_and(|checks| {
            checks.failures(self).iter().any(|(_, it)| it.is_of(&checks.targets(self)))
        })
    }

    /// The same, or an operator's failed check may concern such a chain.
    pub(crate) fn is_backup_suspect(&self) -> bool {
        self.is_backup_broken()
            || self.checks().is_some_and(|checks| {
                checks.failures(self).iter().any(|(_, it)| it.fault == Fault::Unconfirmed)
            })
    }

    /// Whether this agent has to save a new base at once.
    pub(crate) fn is_repairing(&self) -> bool {
        self.own_claim().is_some() && self.checks().is_some_and(|it| it.is_repairing(self))
    }

    /// The name of the chain that this agent extends under the claim with this chain. Each repair changes it.
    pub(crate) fn chain_name(&self, claimed: &str) -> String {
        match self.checks().map_or(0, |it| it.repairs.total) {
            0 => claimed.into(),
            repairs => format!("{claimed}+{repairs}"),
        }
    }

    /// Changes etcd's database before a snapshot that replaces a damaged one. An unchanged database would give the same
    /// file, whose manifest exists and names the damaged objects.
    pub(crate) fn renew_content(&self) -> Option<Step> {
        let targets = self.checks().filter(|_| self.reaches_quorum())?.targets(self);
        let is_same =
            targets.iter().any(|it| self.answer().is_some_and(|now| now.applied <= it.applied));
        let is_possible = !self.core.known.failures.contains_key(&Lane::Etcd)
            || self.core.lanes.is_free(Lane::Etcd, self.now);
        let why =
            "commits an empty raft entry, so that the next snapshot differs from the damaged one";
        (is_same
            && is_possible
            && self.is_backup_suspect()
            && !mutant::is(Mutant::SameContentSaved))
        .then(|| Step::act(EtcdEffect::CommitEmptyEntry, ReasonCode::Saving, why))?
    }
}
