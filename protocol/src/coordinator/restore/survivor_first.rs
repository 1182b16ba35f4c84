//! Decides when the only member with data is restored alone, from a salvage that is not in the bucket yet, and what
//! happens if that member is lost (docs/protocol/survivor-first.md). `local_salvage` has the survivor's own steps.

use crate::{
    cluster::{Seat, SeatId},
    coordinator::cluster_view::{ClusterView, Step},
    fence,
    manifest::{Doubt, Manifest},
    mutant::{self, Mutant},
    observation::LogSummary,
    reason::{Reason, ReasonCode},
    registry::{
        ApprovalReason, Evidence, LocalSalvage, Phase, Proposal, Question, RestoreSource, Upload,
    },
    source,
    vote::Health,
};
use alloc::{borrow::Cow, format, string::String, vec::Vec};

fn is_source(local: &LocalSalvage, source: &RestoreSource) -> bool {
    source.object.as_ref().is_some_and(|it| it.key == local.manifest.data)
}

pub(super) fn holds_log(salvage: &Manifest, log: &LogSummary) -> bool {
    salvage.last_entry() >= log.last_saved() || mutant::is(Mutant::ShortSalvageTaken)
}

impl<'a> ClusterView<'a> {
    /// Whether the last agent of a seat had the setting.
    pub(super) fn agrees(&self, seat_id: SeatId) -> bool {
        let record = self.records.seat(seat_id);
        record.owner.as_ref().is_some_and(|it| Some(&it.nonce) == record.survivor_first.as_ref())
    }

    fn all_agree(&self) -> bool {
        self.records.seats.iter().any(|(_, it)| it.survivor_first.is_some())
            && self.ctrl.seats.iter().all(|it| self.agrees(it.id) || self.is_vacant(it.id))
    }

    /// Rule 1: the one voter with data, if it may go first. Votes stand in for the fences that are still to come.
    pub(super) fn find_sole_survivor(&self) -> Option<SeatId> {
        let ctrl = self.ctrl;
        let applies = self.all_agree()
            && ctrl.is_guarded()
            && ctrl.named_source().is_none()
            // Rule 6 needs a snapshot of this incarnation to go back to.
            && self.local_source().is_none()
            && ![Some(ctrl.phase), ctrl.resume].contains(&Some(Phase::Open))
            && self.diverged_seats().next().is_none()
            && !self.quorum_is_proven();
        if !applies {
            return None;
        }
        let standing =
            (ctrl.phase == Phase::Fencing).then(|| fence::fence_status(ctrl, self.records));
        let half = self.winning_half();
        let may_have_data = |id: &SeatId| match (&standing, self.vote(*id)) {
            (Some(it), _) if !it.missing.contains(id) => it.intact.contains(id),
            _ if half.as_ref().is_some_and(|it| !it.contains(id)) => false,
            _ if self.records.is_attested(*id, ctrl.inc) => false,
            (_, Some(vote)) => !matches!(vote.health, Health::DataLost | Health::NeverRan),
            (_, None) => {
                !standing.as_ref().is_some_and(|it| it.blocks) && !self.terms().ends_in_failover()
            }
        };
        let with_data =
            Vec::from_iter(ctrl.members.iter().map(|it| it.seat_id).filter(may_have_data));
        let [only] = with_data[..] else { return None };
        let is_able = self.shortage_of(only).is_none()
            && self.able_seats(None).iter().any(|it| it.id == only);
        // Rule 6 needs the record of a salvage that may be lost, so no other must replace it.
        let follows_another = self.ctrl.local.as_deref().is_some_and(|it| {
            it.manifest.inc == ctrl.inc
                && (it.manifest.taken_by != only || it.upload == Upload::Impossible)
        });
        (is_able && !follows_another && !self.is_restart_enough()).then_some(only)
    }

    /// Whether the machine with the file runs, and has yet to upload it.
    pub(super) fn can_upload(&self, local: &LocalSalvage) -> bool {
        let vote = self.vote(local.manifest.taken_by);
        local.upload == Upload::Pending
            && vote
                .is_some_and(|it| it.instance == local.instance && it.health != Health::Unmounted)
    }

    /// The local salvage that the next commit may use.
    pub(super) fn offered(&self) -> Option<&'a Manifest> {
        let it = &self.ctrl.local.as_deref().filter(|it| self.can_upload(it))?.manifest;
        (it.inc == self.ctrl.inc && self.sole_survivor() == Some(it.taken_by)).then_some(it)
    }

    /// Rule 3: the one seat that restores this source, if it is the local salvage.
    pub(super) fn restores_alone(&self, source: &RestoreSource) -> Option<SeatId> {
        self.ctrl.local.as_deref().filter(|it| is_source(it, source))?;
        Some(self.offered()?.taken_by)
    }

    /// Rule 3: the local salvage competes with the snapshots in the bucket, and replaces those of the same state.
    pub(super) fn with_offered<'c>(&self, catalogue: &'c [Manifest]) -> Cow<'c, [Manifest]> {
        let Some(local) = self.offered() else { return catalogue.into() };
        let differs = |it: &&Manifest| {
            (it.revision, it.last_entry()) != (local.revision, local.last_entry())
                || !matches!(it.doubt, None | Some(Doubt::Uncommitted))
        };
        catalogue.iter().filter(differs).chain([local]).cloned().collect()
    }

    /// Whether the local salvage holds this fenced log.
    pub(crate) fn is_held_locally(&self, log: &LogSummary) -> bool {
        self.offered().is_some_and(|it| holds_log(it, log))
    }

    /// The record of a local salvage from which the present incarnation was restored.
    pub(crate) fn local_source(&self) -> Option<&'a LocalSalvage> {
        let (local, source) = self.ctrl.local.as_deref().zip(self.ctrl.source.as_ref())?;
        is_source(local, source).then_some(local)
    }

    /// The seat that has gone first, while it has the only voter.
    pub(crate) fn gone_first(&self) -> Option<SeatId> {
        let seat_id = self.local_source()?.manifest.taken_by;
        self.ctrl.members.iter().all(|it| it.seat_id == seat_id).then_some(seat_id)
    }

    pub(crate) fn is_sole_voter_missing(&self) -> bool {
        self.gone_first().is_some_and(|id| {
            self.vote(id).is_none() || self.health_of(id) == Some(Health::DataLost)
        })
    }

    /// Any further plan needs its source in the bucket.
    pub(super) fn await_upload(&self, source: &RestoreSource) -> Option<Step> {
        let local =
            self.local_source().filter(|it| is_source(it, source) && self.can_upload(it))?;
        let text =
            format!("waits until {} has uploaded its data", self.name(local.manifest.taken_by));
        Step::wait(ReasonCode::Salvaging, text)
    }

    /// Rule 6: the predecessor's newest snapshot, if nothing is left of an incarnation that began with a local salvage.
    #[expect(clippy::result_large_err, reason = "the step is taken at once")]
    pub(super) fn before_local_source(&self) -> Result<Option<&Manifest>, Step> {
        let applies = self.ctrl.opened && self.ctrl.named_source().is_none();
        let Some(LocalSalvage { manifest, .. }) = self.local_source().filter(|_| applies) else {
            return Ok(None);
        };
        // Like the present incarnation's, these are listed again while there is nothing to restore.
        let catalogue = self.catalogue_of(manifest.inc, self.listed_at().unwrap_or_default())?;
        let usable =
            source::newest_first(self.ctrl, manifest.inc, catalogue, &self.bad_snapshots());
        Ok(usable.into_iter().find(|it| it.cluster_id == manifest.cluster_id))
    }

    /// The predecessor's snapshots, if rule 6 has chosen among them.
    pub(super) fn went_back_to(&self, chosen: &RestoreSource) -> Option<&[Manifest]> {
        self.local_source().filter(|it| !is_source(it, chosen))?;
        let older = self.before_local_source().ok()??;
        chosen.object.as_ref().filter(|it| it.key == older.data)?;
        self.catalogue_of(older.inc, self.listed_at()?).ok()
    }

    /// Rule 6: asks before writes are given up that were only on one disk. The question has a reason of its own, so that
    /// no approval of a known loss answers it.
    pub(super) fn ask_about_going_back(
        &self,
        chosen: &RestoreSource,
        proposal: Proposal,
    ) -> Option<Step> {
        if self.ctrl.named_source().is_some() || mutant::is(Mutant::GoesBackUnasked) {
            return None;
        }
        let ask = |why: &str, otherwise: &str| {
            self.propose(proposal, ApprovalReason::Salvage, why, otherwise)
        };
        let lost_voter = self.lost_sole_voter(chosen);
        let seat_id = lost_voter.or_else(|| self.lost_last_state(chosen))?;
        let name = self.name(seat_id);
        if self.is_attested_with_data(seat_id) {
            let why = format!(
                "{name}, the only survivor, is back, but was attested to be gone; after this restore, \
                 `requorum restore --undo --because TEXT` there gets its writes back and sets later ones aside"
            );
            return ask(&why, "the cluster stays down");
        }
        let why = if lost_voter.is_some() {
            format!(
                "no log or snapshot is left of the member that the agents restored on {name}, the only survivor, so \
                 writes that no agent knows of may be lost"
            )
        } else {
            format!(
                "the last state of {name}, the only survivor, is in no log or snapshot that is left"
            )
        };
        let hint = self.old_data_hint(Some(proposal)).unwrap_or_default();
        ask(&why, &format!("bring back the disk of {name}{hint}"))
    }

    /// For the plan, after that question was answered.
    pub(super) fn describe_lost_survivor(&self, chosen: &RestoreSource) -> Option<String> {
        let seat_id = self.lost_sole_voter(chosen).or_else(|| self.lost_last_state(chosen))?;
        self.ctrl.named_source().is_none().then(|| {
            format!("the last writes may be lost, because only {} had them", self.name(seat_id))
        })
    }

    /// The seat with which this incarnation began, if it was alone and `chosen` has none of the incarnation's writes.
    fn lost_sole_voter(&self, chosen: &RestoreSource) -> Option<SeatId> {
        let ctrl = self.ctrl;
        (ctrl.opened && Manifest::inc_of(&chosen.object.as_ref()?.key) < Some(ctrl.inc))
            .then_some(())?;
        if let Some(local) = self.local_source() {
            return Some(local.manifest.taken_by);
        }
        // The plan itself may be unreadable. Only a member that joined later has no plan in its record.
        let is_planned = |id: &SeatId| {
            let ran = self.records.seat(*id).ran.as_ref();
            ran.is_none_or(|ran| ran.inc < ctrl.inc || !ran.plan.is_empty())
        };
        let voters = || ctrl.members.iter().map(|it| it.seat_id);
        match Vec::from_iter(voters().filter(is_planned))[..] {
            [only] => Some(only),
            [] => voters().next(), // it has been replaced since
            _ => None,
        }
    }

    /// The seat that has kept its last state out of the bucket by rule 2, if `chosen` lacks that state.
    fn lost_last_state(&self, chosen: &RestoreSource) -> Option<SeatId> {
        let is_current = |it: &&LocalSalvage| match self.local_source() {
            Some(_) => !self.ctrl.opened,
            None => it.manifest.inc == self.ctrl.inc,
        };
        let local = self.ctrl.local.as_deref().filter(is_current).map(|it| &it.manifest);
        let kept = local.filter(|it| chosen.revision < it.revision).map(|it| it.taken_by);
        kept.or_else(|| {
            self.ctrl.seats.iter().map(|seat| seat.id).find(|id| {
                self.records.seat(*id).skipped_save.is_some_and(|it| {
                    it.inc == self.ctrl.inc && !self.reaches(chosen.revision, it.revision)
                })
            })
        })
    }

    /// An open question under rule 6. An operator may answer it by naming a better source.
    pub(crate) fn question_after_going_first(&self) -> Option<&'a Question> {
        let is_chosen = self.ctrl.is_guarded() && self.ctrl.named_source().is_none();
        self.ctrl.parked_question().filter(|_| is_chosen && self.local_source().is_some())
    }

    /// Names the nodes whose data may be newer than the predecessor's snapshots: those that were left out with it, and
    /// the survivor, whose old member may have outlasted the local salvage.
    pub(crate) fn old_data_hint(&self, proposal: Option<Proposal>) -> Option<String> {
        let local = &self.local_source().filter(|it| it.upload != Upload::Done)?.manifest;
        let goes_back = proposal.is_none_or(|it| it.revision <= local.revision);
        let may_have_data = |seat: &&Seat| {
            let fence = self.records.seat(seat.id).fence.as_ref();
            seat.id != local.taken_by
                && fence.is_none_or(|it| it.inc < local.inc || it.kind != Evidence::DataLost)
        };
        let is_ahead = proposal.is_none_or(|it| it.revision < local.revision);
        let survivor = (is_ahead && self.vote(local.taken_by).is_some())
            .then(|| format!("{} (if its .requorum/old is left)", self.name(local.taken_by)));
        let others = self.ctrl.seats.iter().filter(may_have_data).map(|it| it.name.clone());
        let names = Vec::from_iter(survivor.into_iter().chain(others));
        (goes_back && !names.is_empty()).then(|| {
            format!(
                "; {} may have newer data, so first try `requorum restore --undo --dry-run` there",
                names.join(" or ")
            )
        })
    }

    /// Says so if the source of the last restore was never in the bucket.
    pub(super) fn not_uploaded(&self) -> Option<String> {
        let local = self.local_source().filter(|it| it.upload != Upload::Done)?;
        let seat = self.ctrl.seat(local.manifest.taken_by);
        let name = seat.map_or("the removed survivor", |it| &it.name);
        Some(format!("{name} has not uploaded the data of the last restore"))
    }

    /// Why the cluster is not protected after a survivor has gone first.
    pub(crate) fn local_gap(&self) -> Option<Reason> {
        let text = self.not_uploaded()?;
        let text =
            self.report_single_disk().into_iter().fold(text, |text, it| text + ", and " + &it.text);
        Some(Reason::new(ReasonCode::NoSnapshot, text))
    }

    pub(crate) fn report_single_disk(&self) -> Option<Reason> {
        let [only] = self.ctrl.members[..] else { return None };
        let serves = matches!(self.ctrl.phase, Phase::Open | Phase::Healing);
        (serves && self.ctrl.seats.len() > 1 && self.agrees(only.seat_id)).then(|| {
            let name = self.name(only.seat_id);
            let text = format!(
                "new writes are on one disk, that of {name}, until a second voter has them"
            );
            Reason::new(ReasonCode::Degraded, text)
        })
    }
}
