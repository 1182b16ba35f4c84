//! The end of the phase FENCING (docs/protocol/snapshots.md#choosing-the-snapshot): chooses and tests a snapshot,
//! asks an operator if necessary, writes the plan, and commits the restore. Every step before the
//! commit may be repeated.

use crate::{
    change,
    cluster::{Digest, Seat},
    coordinator::{
        cluster_view::{ClusterView, Step},
        restore::diverged::kept_data_is_gone,
    },
    fence::{self, FenceStatus},
    limits::REVISION_END,
    manifest::{Doubt, Manifest},
    mutant::{self, Mutant},
    plan::Plan,
    reason::{Reason, ReasonCode},
    registry::{ApprovalReason, Proposal, RestoreSource, WaitingFor, adoption},
    snapshot_checks,
    source::{self, SourceChoice},
    time::{Moment, utc},
    turn::{DataEffect, Effect, TableEffect},
};
use alloc::{borrow::Cow, collections::BTreeSet, string::String, vec::Vec};

/// The maximum number of rejected snapshots that a plan names.
const NAMED_MAX: usize = 8;

impl ClusterView<'_> {
    /// The manifests that a restore chooses from, if they were listed during this phase; otherwise the step
    /// that lists them.
    #[expect(clippy::result_large_err, reason = "the step is taken at once")]
    pub(crate) fn catalogue(&self) -> Result<&[Manifest], Step> {
        let since = &self.core.known.since;
        // A volume may have saved its data just before it claimed a seat.
        let claims = since.owner.values().filter(|_| self.core.volume.is_some());
        let since = claims.map(|it| it.1).chain(since.phase.map(|it| it.1)).max();
        self.catalogue_of(source::lineage(self.ctrl), since.unwrap_or_default())
    }

    /// The manifests of an incarnation, if they were listed at `since` or later; otherwise the
    /// step that lists them.
    #[expect(clippy::result_large_err, reason = "the step is taken at once")]
    pub(crate) fn catalogue_of(&self, inc: u64, since: Moment) -> Result<&[Manifest], Step> {
        let known = &self.core.known;
        let read =
            if inc < self.ctrl.inc { &known.snapshots.ended } else { &known.snapshots.catalogue };
        let read = read
            .as_ref()
            .filter(|read| read.inc == inc && read.asked >= since)
            .filter(|read| !self.lacks_salvage(read))
            .filter(|read| self.ctrl.named_source().is_none_or(|key| read.pointers.contains(key)));
        match read {
            Some(read) => Ok(&read.manifests),
            None => {
                let reason =
                    Reason::new(ReasonCode::Salvaging, "lists the snapshots in the bucket");
                Err(Step::Do(
                    Effect::Data(DataEffect::ReadCatalogue { inc, pointers: self.pointers() }),
                    reason,
                ))
            }
        }
    }

    /// When the manifests that a restore chooses from were last listed.
    pub(super) fn listed_at(&self) -> Option<Moment> {
        let known = &self.core.known;
        let has_ended = source::lineage(self.ctrl) < self.ctrl.inc;
        let read = if has_ended { &known.snapshots.ended } else { &known.snapshots.catalogue };
        Some(read.as_ref()?.asked)
    }

    pub(crate) fn list_snapshots(&self) -> DataEffect {
        DataEffect::ReadCatalogue { inc: source::lineage(self.ctrl), pointers: self.pointers() }
    }

    /// Snapshots that this attempt could not restore.
    pub(crate) fn bad_snapshots(&self) -> Vec<Digest> {
        self.core.known.bad_in(self.ctrl.attempt)
    }

    /// Succeeds if a snapshot was restored for the draft, or [tested](Self::tested).
    #[expect(clippy::result_large_err, reason = "the step is taken at once")]
    pub(crate) fn proven(&self, source: &RestoreSource, since: Moment) -> Result<(), Step> {
        if self.has_prepared(source) { Ok(()) } else { self.tested(source, since) }
    }

    /// Succeeds if a snapshot was tested at `since` or later; otherwise gives the step that tests it.
    #[expect(clippy::result_large_err, reason = "the step is taken at once")]
    pub(crate) fn tested(&self, source: &RestoreSource, since: Moment) -> Result<(), Step> {
        let Some(pin) = &source.object else { return Ok(()) };
        self.await_upload(source).map_or(Ok(()), Err)?;
        let mut verified = self.core.known.snapshots.verified.iter();
        if verified.any(|(sha256, asked)| *sha256 == pin.sha256 && *asked >= since) {
            return Ok(());
        }
        if self.preparation_replaces_test(source) {
            let text = "waits until it has restored the draft itself";
            return Err(Step::Wait(Reason::new(ReasonCode::Preparing, text)));
        }
        let revision = source.revision;
        let text =
            alloc::format!("checks that the snapshot at revision {revision} can be restored");
        Err(Step::Do(
            Effect::Data(DataEffect::Verify(source.clone())),
            Reason::new(ReasonCode::Salvaging, text),
        ))
    }

    /// Manifest keys in votes, salvages and the request. The bucket's LIST may not show them yet
    /// (docs/protocol/records.md#conditional-writes).
    pub(super) fn pointers(&self) -> Vec<String> {
        let salvages = self.records.salvages().map(|(_, salvage)| salvage);
        let named = self.ctrl.request.as_ref().and_then(|request| request.source.clone());
        let mut keys = self.core.known.votes.manifests();
        keys.extend(salvages.filter_map(|salvage| salvage.manifest.clone()));
        keys.extend(self.diverged_manifests().cloned());
        keys.extend(named);
        keys
    }

    /// The steps after enough members are fenced: choose and test a snapshot, ask an operator, count the
    /// nodes, write the plan, commit.
    pub(super) fn choose_and_commit(&self, standing: &FenceStatus) -> Option<Step> {
        if let Some(step) = self.await_salvage(standing) {
            return Some(step);
        }
        let catalogue = match self.catalogue() {
            Ok(catalogue) => catalogue,
            Err(step) => return Some(step),
        };
        let chosen = match self.choose(catalogue) {
            Ok((source, fallbacks)) => (self.as_tested(source), fallbacks),
            Err(step) => return Some(step),
        };
        let loss = self.loss(&chosen.0);
        let proposal = Proposal { revision: chosen.0.revision, loss };
        self.ask_about_returned_data(standing)
            .or_else(|| self.ask_about_unfenced(standing))
            .or_else(|| self.ask_about_doubtful(&self.with_offered(catalogue), &chosen.0, proposal))
            .or_else(|| self.ask_about_doubtful(self.went_back_to(&chosen.0)?, &chosen.0, proposal))
            .or_else(|| self.ask_about_copies(standing, proposal))
            .or_else(|| self.ask_about_going_back(&chosen.0, proposal))
            .or_else(|| self.ask_about_last_writes(proposal))
            .or_else(|| self.ask_about_loss(proposal))
            .map(|question| self.keep_looking(question))
            .or_else(|| self.count_members(&chosen.0))
            .or_else(|| self.await_votes_after_approval(standing))
            .or_else(|| self.commit(standing, chosen, loss))
    }

    /// A lower bound on the lost revisions that clients may have seen. It excludes revisions of an incarnation that
    /// never opened, which no client saw, and those that the last restore's bump skipped, which no write has.
    pub(crate) fn loss(&self, chosen: &RestoreSource) -> u64 {
        // Snapshots count too, because votes may lack their revisions: those of a doubtful snapshot, and those that a
        // restore of a named snapshot discards after members were stopped by hand.
        let counts = |it: &&Manifest| {
            snapshot_checks::holds_the_past(it)
                && (it.doubt.is_some() || self.ctrl.named_source().is_some())
        };
        let saved =
            self.catalogue().unwrap_or_default().iter().filter(counts).map(|it| it.revision);
        let highest = saved.fold(self.core.known.votes.highest_revision(), u64::max);
        match &self.ctrl.source {
            Some(source) if !self.ctrl.opened => {
                let before = self.ctrl.predecessor().map_or(0, |it| it.loss);
                (source.revision + before).saturating_sub(chosen.revision)
            }
            Some(source) if chosen.revision < source.revision + source.bump => {
                let since = highest.saturating_sub(source.revision + source.bump);
                since + source.revision.saturating_sub(chosen.revision)
            }
            Some(_) | None => highest.saturating_sub(chosen.revision),
        }
    }

    /// Whether the request is a rollback. It discards intact data, so that data is always saved first.
    pub(crate) fn is_rollback(&self) -> bool {
        self.ctrl.request.as_ref().is_some_and(|request| request.rollback)
    }

    #[expect(clippy::result_large_err, reason = "the step is taken at once")]
    fn choose(&self, catalogue: &[Manifest]) -> Result<(RestoreSource, Vec<String>), Step> {
        // A snapshot that was intact in an earlier attempt may be gone now.
        let since = self.core.known.since.phase.map(|(_, since)| since).unwrap_or_default();
        let Some((source, fallbacks)) = self.best_source(catalogue) else {
            let older = self.before_local_source()?.filter(|_| self.abort_for_any_data().is_none());
            let source = source::from_manifest(
                older.ok_or_else(|| self.await_source())?,
                self.highest_seen(catalogue),
            );
            return self.tested(&source, since).map(|()| (source, Vec::new()));
        };
        if self.restores_alone(&source).is_some() {
            return Ok((source, fallbacks)); // etcd has checked it when it was made
        }
        self.prepared_or_proven(&source, since).map(|()| (source, fallbacks))
    }

    /// The source that would be restored now, and the keys of the next older snapshots.
    pub(super) fn best_source(
        &self,
        catalogue: &[Manifest],
    ) -> Option<(RestoreSource, Vec<String>)> {
        let catalogue = &*self.with_offered(catalogue);
        let highest = self.highest_seen(catalogue);
        match source::choose(self.ctrl, catalogue, &self.bad_snapshots()) {
            SourceChoice::Manifest(manifest, fallbacks) => {
                let other_members = source::other_members(self.ctrl, &manifest);
                Some((
                    RestoreSource { other_members, ..source::from_manifest(&manifest, highest) },
                    fallbacks,
                ))
            }
            SourceChoice::Again(source) => {
                let plan = self.plan().filter(|_| !self.ctrl.opened);
                let fallbacks = plan.map(|plan| plan.fallbacks.clone()).unwrap_or_default();
                Some((source::restore_again(&source, highest), fallbacks))
            }
            SourceChoice::None => None,
        }
    }

    fn await_source(&self) -> Step {
        self.abort_for_any_data().or_else(|| self.read_catalogue_again()).unwrap_or_else(|| {
            self.park(
                WaitingFor::Approval(ApprovalReason::NoSource),
                ReasonCode::NoSnapshot,
                self.no_source(),
            )
        })
    }

    /// With nothing to restore, the data of any seat is worth another attempt.
    fn abort_for_any_data(&self) -> Option<Step> {
        self.abort_for(&self.returned_data(&fence::fence_status(self.ctrl, self.records)))
    }

    /// Lists the bucket again from time to time while there is nothing to restore, because
    /// somebody may add a snapshot.
    fn read_catalogue_again(&self) -> Option<Step> {
        let asked = self.listed_at()?;
        let due = self.ctrl.parked.is_some() && self.now.since(asked) >= self.timers().lin;
        let effect = Effect::Data(self.list_snapshots());
        let reason = Reason::new(ReasonCode::NoSnapshot, self.no_source());
        due.then_some(Step::Do(effect, reason))
    }

    /// Why a requested restore can't begin yet: its snapshot is missing, was not tested, is too new, or would
    /// lock the agents out.
    pub(crate) fn requested_source_waits(&self, since: Moment) -> Option<Step> {
        if let Some(name) = self.kept_node() {
            // that data is saved only after its etcd has stopped
            return self
                .kept_data(name)
                .is_none()
                .then(|| Step::wait(ReasonCode::NoSnapshot, kept_data_is_gone(name)))?;
        }
        let catalogue = match self.catalogue_of(source::lineage(self.ctrl), since) {
            Ok(catalogue) => catalogue,
            Err(step) => return Some(step),
        };
        let source = match source::choose(self.ctrl, catalogue, &self.bad_snapshots()) {
            SourceChoice::Manifest(manifest, _) => source::from_manifest(&manifest, 0),
            SourceChoice::Again(source) => source,
            SourceChoice::None => return self.named_waits(catalogue), // a salvage may still be possible
        };
        let source = self.as_tested(source);
        let refused = self.refuse_rollback(source.min_etcd).filter(|_| self.is_rollback());
        refused
            .map(Step::Wait)
            .or_else(|| self.proven(&source, since).err())
            .or_else(|| self.would_lock_out(&source))
    }

    /// Blocks a rollback that would lock the agents out of etcd, because users and passwords are restored with the
    /// keys. It would replace a working cluster with one that the agents can't protect.
    fn would_lock_out(&self, source: &RestoreSource) -> Option<Step> {
        self.ctrl.named_source().filter(|_| self.is_rollback())?;
        let why = self.core.known.snapshots.login_refused.get(&source.object.as_ref()?.sha256)?;
        let text = alloc::format!(
            "the requested rollback can't begin: {why}. Run `requorum abort` to withdraw it"
        );
        Step::wait(ReasonCode::EtcdRefuses, text)
    }

    /// Waits while the requested snapshot is damaged or missing. Somebody may put it back, so it is read
    /// again from time to time.
    fn named_waits(&self, catalogue: &[Manifest]) -> Option<Step> {
        let named = self.ctrl.request.as_ref()?.source.as_ref()?;
        let reason = Reason::new(ReasonCode::NoSnapshot, self.no_source());
        let damaged = catalogue.iter().find(|manifest| manifest.key() == *named);
        if let Some(doubted) =
            damaged.filter(|found| !snapshot_checks::is_trusted(found, &self.ctrl.adopted))
        {
            let (why, force) = doubted.doubt.map(Doubt::name).map_or_else(
                || ("its adoption is no longer on record".into(), String::new()),
                |doubt| (doubt.into(), alloc::format!(" --force {doubt}")),
            );
            let why: String = why;
            let text = alloc::format!(
                "the requested snapshot is doubtful ({why}): run `requorum snapshot adopt \
                 {named}{force} --because TEXT` to restore it anyway, or `requorum abort`"
            );
            return Some(Step::Wait(Reason::new(ReasonCode::DoubtfulSnapshot, text)));
        }
        let effect = match damaged {
            Some(damaged) => Effect::Data(DataEffect::Verify(source::from_manifest(damaged, 0))),
            None => Effect::Data(self.list_snapshots()),
        };
        let asked = self.listed_at()?;
        let due = damaged.is_some() || self.now.since(asked) >= self.timers().lin;
        Some(if due { Step::Do(effect, reason) } else { Step::Wait(reason) })
    }

    fn no_source(&self) -> Cow<'static, str> {
        if self.ctrl.named_source().is_some() {
            return "the requested snapshot is missing or can't be restored: put it back, or run \
                    `requorum abort`"
                .into();
        }
        if let Some(lost) = self.unreadable_source() {
            let text = alloc::format!(
                "the committed snapshot {} can't be read, and no other one may be used: put it back \
                 under that key, or allow a doubtful snapshot or another file with `requorum \
                 snapshot adopt KEY --because TEXT`",
                lost.key
            );
            return text.into();
        }
        let back = self.returned_data(&fence::fence_status(self.ctrl, self.records));
        if back.is_empty() {
            return "there is no snapshot of this incarnation to restore, and no stopped member has \
                    data: bring back a machine that has data, add a snapshot with `requorum \
                    snapshot adopt KEY --because TEXT`, or run `requorum abort`"
                .into();
        }
        let text = alloc::format!(
            "there is no snapshot of this incarnation to restore, but {}: run `requorum abort`, so that it can \
             be used",
            self.describe_return(&back)
        );
        text.into()
    }

    /// The highest revision that clients may have seen, as far as votes and snapshots tell.
    fn highest_seen(&self, catalogue: &[Manifest]) -> u64 {
        let saved = catalogue.iter().map(|manifest| manifest.revision).max().unwrap_or(0);
        let saved = saved.min(REVISION_END);
        let began = self.ctrl.source.as_ref().map_or(0, |source| source.revision + source.bump);
        let diverged = self.diverged_seats().map(|(_, it)| it.data.revision).max().unwrap_or(0);
        self.core.known.votes.highest_revision().max(saved).max(diverged).max(began)
    }

    pub(super) fn park(
        &self,
        parked: WaitingFor,
        code: ReasonCode,
        text: impl Into<Cow<'static, str>>,
    ) -> Step {
        let reason = Reason::new(code, text);
        if self.ctrl.parked == Some(parked) {
            return Step::Wait(reason);
        }
        Step::Do(Effect::Table(TableEffect::Write(change::park(self.ctrl, Some(parked)))), reason)
    }

    /// The seats of the new members.
    pub(super) fn new_seats(&self, source: Option<&RestoreSource>) -> Vec<Seat> {
        let alone = source.and_then(|it| self.restores_alone(it));
        match alone.filter(|_| !mutant::is(Mutant::OthersPlanned)) {
            Some(only) => self.able_seats(None).into_iter().filter(|it| it.id == only).collect(),
            None => self.able_seats(source),
        }
    }

    /// The seats that can take part: those whose agents vote, whose volume is mounted, whose settings
    /// allow a restore, and that can read and open `source`. A node that is being removed takes part only if the
    /// others are too few.
    pub(crate) fn able_seats(&self, source: Option<&RestoreSource>) -> Vec<Seat> {
        let mut seats = self.present_seats();
        seats.retain(|seat| self.why_left_out(seat.id, source).is_none());
        self.keep_one_side(&mut seats);
        if seats.len() > self.terms().min_nodes {
            seats.retain(|seat| self.ctrl.leaving() != Some(seat.id));
        }
        seats
    }

    fn count_members(&self, source: &RestoreSource) -> Option<Step> {
        let reason = self.too_few_nodes(Some(source))?;
        Some(self.park(WaitingFor::MinMembers, reason.code, reason.text))
    }

    pub(crate) fn too_few_nodes(&self, source: Option<&RestoreSource>) -> Option<Reason> {
        let needed = self.terms().min_nodes;
        let live = self.able_seats(source).len();
        if live >= needed && (needed == 1 || !self.lacks_a_half(source)) {
            return None;
        }
        let left_out = self.left_out(source);
        let kind = if self.witness().is_some() && needed > 1 {
            " other than a failover or a rollback"
        } else {
            ""
        };
        let mut text = match live < needed {
            true => alloc::format!(
                "a restore{kind} needs {needed} nodes, and only {live} can take part. {left_out}"
            ),
            false => alloc::format!(
                "a restore{kind} needs more than half of the voters' nodes. {left_out}"
            ),
        };
        if self.ctrl.request.is_some() || !self.quorum_is_proven() {
            text += ". To go on without machines that are permanently gone, run `requorum restore --without NAMES \
                     --because TEXT`";
        }
        Some(Reason::new(ReasonCode::MinMembers, text))
    }

    fn commit(
        &self,
        standing: &FenceStatus,
        chosen: (RestoreSource, Vec<String>),
        loss: u64,
    ) -> Option<Step> {
        let (source, fallbacks) = chosen;
        let epoch = self.epoch();
        let written = self.core.known.plans.written.as_ref().filter(|(_, plan)| {
            let same = (plan.attempt, plan.epoch, plan.inc)
                == (self.ctrl.attempt, epoch, self.ctrl.inc + 1);
            same && plan.source == source && plan.seats == self.new_seats(Some(&source))
        });
        if let Some((pin, plan)) = written {
            let counted: Vec<_> = standing.fenced.iter().map(|(seat_id, _)| *seat_id).collect();
            let text = alloc::format!(
                "commits restore attempt {}: incarnation {} ends, and revision {} is restored; {}",
                self.ctrl.attempt,
                self.ctrl.inc,
                plan.source.revision,
                self.describe_choice(loss).unwrap_or_else(|| adoption::loss_text(
                    &self.ctrl.adopted,
                    &plan.source,
                    loss
                ))
            );
            let unknown = self.describe_unknown_loss(&plan.source);
            let text = unknown.into_iter().fold(text, |text, more| text + "; " + &more);
            let commit = change::commit(self.ctrl, self.records, plan, pin, &counted);
            let commit = change::unless_diverged_since(commit, self.ctrl, self.records);
            let commit = commit.with_ctrl(|after| {
                after.predecessor = self.predecessor_of(plan, standing).map(Into::into);
                if let Some(witness) = after.witness.as_mut().filter(|_| self.terms().is_failover())
                {
                    witness.failovers = witness.failovers.saturating_add(1);
                }
            });
            return Step::act(TableEffect::Write(commit), ReasonCode::Restoring, text);
        }
        let plan = self.new_plan(source, fallbacks, loss, self.ctrl.inc + 1);
        Step::act(
            DataEffect::PutPlan(plan.into()),
            ReasonCode::Restoring,
            "writes the plan of the restore",
        )
    }

    /// Names the snapshots that this attempt could not restore. The plan keeps them, so that one can later
    /// see why an older one was restored.
    fn passed_over(&self) -> String {
        let bad = self.bad_snapshots();
        let read = [&self.core.known.snapshots.catalogue, &self.core.known.snapshots.ended];
        let found = read.into_iter().flatten().flat_map(|read| &read.manifests);
        let keys = found.filter(|manifest| bad.contains(&manifest.sha256)).map(Manifest::key);
        let keys: BTreeSet<String> = keys.collect();
        let keys: Vec<String> = keys.into_iter().rev().take(NAMED_MAX).collect(); // newest first
        if keys.is_empty() {
            return String::new();
        }
        alloc::format!("; passed over, since they could not be restored: {}", keys.join(", "))
    }

    /// Why more may be lost than the revisions show.
    fn describe_unknown_loss(&self, source: &RestoreSource) -> Option<String> {
        let parked = WaitingFor::Approval(ApprovalReason::Doubt);
        let mut approved = self.ctrl.approved.iter().filter(|it| it.attempt == self.ctrl.attempt);
        let doubt = "writes may be lost that only another member or snapshot had";
        (approved.any(|it| it.parked == parked).then(|| doubt.into()))
            .or_else(|| self.describe_damaged_data())
            .or_else(|| self.describe_lost_survivor(source))
            .or_else(|| {
                Some(alloc::format!(
                    "writes after {} may be missing",
                    utc(self.complete_until(source)?)
                ))
            })
    }

    /// The time up to which `source` has all writes, if it may lack later ones.
    fn complete_until(&self, source: &RestoreSource) -> Option<u64> {
        let is_plain = !self.terms().is_failover() && self.diverged_seats().next().is_none();
        let pin = source.object.as_ref().filter(|_| is_plain)?;
        adoption::find(&self.ctrl.adopted, &pin.sha256).is_none().then_some(())?;
        let own = &self.checks()?.own;
        let earlier = own.regular.iter().chain(&own.latest).filter(|it| {
            Manifest::inc_of(&it.key) == Manifest::inc_of(&pin.key)
                && Manifest::revision_of(&it.key).is_some_and(|it| it <= source.revision)
        });
        earlier.filter_map(|it| it.began).max()
    }

    /// No restore takes the data of a removed member by itself, because it may have been replaced for being wrong.
    fn replaced_data_hint(&self, loss: u64) -> Option<String> {
        let seat = crate::old_members::replaced_seat(self.ctrl)?;
        (loss > 0 && self.ctrl.named_source().is_none()).then(|| {
            alloc::format!(
                "{} was being replaced: `requorum restore --undo --dry-run` there shows whether its old member has \
                 newer data",
                seat.name
            )
        })
    }

    pub(super) fn new_token(&self, inc: u64) -> String {
        alloc::format!("{}-{inc}-{}", self.ctrl.uid, self.core.fresh("token"))
    }

    pub(super) fn new_plan(
        &self,
        source: RestoreSource,
        fallbacks: Vec<String>,
        loss: u64,
        inc: u64,
    ) -> Plan {
        let because = match &self.ctrl.request {
            Some(request) => alloc::format!("asked for by {}: {}", request.by, request.because),
            None if !self.ctrl.opened => "the last plan could not be completed".into(),
            None => alloc::format!("a quorum of incarnation {} was lost", inc - 1),
        } + &self.passed_over();
        let because = self
            .describe_choice(loss)
            .into_iter()
            .chain(self.describe_unknown_loss(&source))
            .chain(self.replaced_data_hint(loss))
            .fold(because, |text, more| text + "; " + &more);
        Plan {
            uid: self.ctrl.uid.clone(),
            inc,
            attempt: self.ctrl.attempt,
            epoch: self.epoch(),
            token: self
                .drafted_token(&source)
                .filter(|_| inc > self.ctrl.inc)
                .unwrap_or_else(|| self.new_token(inc)),
            seats: self.new_seats(Some(&source)),
            source,
            fallbacks,
            loss,
            because,
        }
    }
}
