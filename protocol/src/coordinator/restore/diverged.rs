//! The choice between the cluster's history and diverged data (docs/protocol/diverged-data.md#diverged-data). Either one is a
//! rollback, which saves both histories before its commit (S29).

use crate::{
    change,
    cluster::{Seat, SeatId, quorum},
    coordinator::{
        cluster_view::{ClusterView, Step},
        outlook::MemberState,
    },
    detail::Detail,
    divergence::{DIVERGED, named_node},
    plan::loss_text,
    reason::{Reason, ReasonCode},
    registry::{
        Adoption, ApprovalReason, Change, Diverged, Owner, Phase, RestoreRequest, WaitingFor,
        adoption,
    },
    source,
    turn::TableEffect,
    vote::Health,
};
use alloc::{format, string::String, vec::Vec};

impl<'a> ClusterView<'a> {
    /// The diverged data that is on record for a seat.
    pub(crate) fn diverged_at(&self, seat_id: SeatId) -> Option<&'a Diverged> {
        self.records.diverged(seat_id)
    }

    /// The silent machine with diverged data that has taken the seat of an attested one. Every restore waits for it.
    pub(crate) fn diverged_successor(&self, seat_id: SeatId) -> Option<&'a Owner> {
        let (diverged, owner) =
            self.diverged_at(seat_id).zip(self.records.seat(seat_id).owner.as_ref())?;
        let is_silent = self.vote(seat_id).is_none() && owner.instance == diverged.instance;
        (is_silent && self.records.is_attested(seat_id, self.ctrl.inc)).then_some(owner)
    }

    /// Whether the seat's agent is silent, and no restore can be committed until it has saved its diverged data.
    pub(crate) fn withholds_diverged_data(&self, seat_id: SeatId) -> bool {
        let is_saved = |it: &Diverged| {
            self.ctrl.phase == Phase::Fencing
                && it.saved.as_ref().is_some_and(|(of, _)| *of == self.ctrl.attempt)
        };
        self.diverged_at(seat_id).is_some_and(|it| !is_saved(it))
            && self.reported_state(seat_id) == MemberState::Unreachable
    }

    /// All seats with diverged data. This machine's counts before it is on record.
    pub(crate) fn diverged_seats(&self) -> impl Iterator<Item = (&'a Seat, &Diverged)> {
        self.ctrl.seats.iter().filter_map(|seat| {
            let own = self.diverged.as_deref().filter(|_| seat.id == self.seat_id);
            Some((seat, self.diverged_at(seat.id).or(own)?))
        })
    }

    /// Whether the requested restore may set aside this diverged data.
    pub(crate) fn is_chosen(&self, diverged: &Diverged) -> bool {
        let has_source = self.kept_node().is_none_or(|name| self.kept_data(name).is_some());
        self.is_rollback() && has_source && self.ctrl.is_confirmed(diverged)
    }

    /// Whether a seat's diverged data serves clients. If the seat's agent is silent, running agents of the same
    /// diverged cluster override its record.
    pub(crate) fn serves_diverged(&self, seat: &Seat, diverged: &Diverged) -> bool {
        let mut peers = self
            .diverged_seats()
            .filter(|(other, it)| self.vote(other.id).is_some() && it.is_peer_of(diverged));
        diverged.data.has_quorum
            && (self.vote(seat.id).is_some() || peers.all(|(_, it)| it.data.has_quorum))
    }

    /// The node whose data the request keeps, until that data is saved.
    pub(crate) fn kept_node(&self) -> Option<&'a str> {
        named_node(self.ctrl.named_source()?)
    }

    pub(super) fn kept_data(&self, name: &str) -> Option<&'a Diverged> {
        self.diverged_at(self.ctrl.seat_named(name)?.id)
    }

    /// `name (state), name (state)` for all diverged data.
    pub(super) fn describe_diverged(&self) -> Option<String> {
        let all = self.diverged_seats().map(|(seat, it)| format!("{} ({it})", seat.name));
        all.reduce(|list, next| list + ", " + &next)
    }

    /// Why no restore may begin, be committed or open.
    pub(crate) fn why_choice_is_needed(&self) -> Option<Reason> {
        self.diverged_seats().find(|(_, it)| !self.is_chosen(it))?;
        let rest = format!(
            "{}, so nothing is restored until you choose what to keep; `requorum status` shows the commands",
            self.describe_diverged()?
        );
        Some(Detail::ChoiceNeeded.reason(&rest))
    }

    /// Keeps a prepared restore, which opens before any etcd runs, from beginning a second history.
    pub(super) fn hold_first_member(&self) -> Option<Step> {
        let (seat, _) = self.diverged_seats().next()?;
        let has_run = |it: &Seat| {
            self.records.seat(it.id).ran.as_ref().is_some_and(|ran| ran.inc == self.ctrl.inc)
        };
        let text = format!(
            "does not start the restored member, because the data of {} has diverged",
            seat.name
        );
        Step::wait(ReasonCode::Starting, text).filter(|_| !self.ctrl.seats.iter().any(has_run))
    }

    /// Like `why_choice_is_needed`, unless all diverged members are being replaced at an operator's request.
    pub(crate) fn open_choice(&self) -> Option<Reason> {
        let are_replaced = self.diverged_seats().all(|(seat, _)| self.is_being_replaced(seat.id));
        self.why_choice_is_needed().filter(|_| !self.quorum_is_proven() || !are_replaced)
    }

    /// Whether a replacement is under way that may set this seat's diverged data aside.
    pub(crate) fn is_being_replaced(&self, seat_id: SeatId) -> bool {
        let confirmed = self.ctrl.confirmed.as_ref();
        self.ctrl.op.as_ref().is_some_and(|op| op.seat_id == seat_id)
            && confirmed.is_some_and(|it| it.replaces || it.inc < self.ctrl.inc)
            && self.diverged_at(seat_id).is_some_and(|it| self.ctrl.is_confirmed(it))
    }

    /// Whether [`Self::decide_choice`] takes this request.
    pub(crate) fn is_choice(&self, request: &RestoreRequest) -> bool {
        self.diverged_seats().next().is_some()
            || request.source.as_deref().and_then(named_node).is_some()
    }

    /// Records the operator's choice. It replaces an earlier request, which may not cover all diverged data.
    pub(crate) fn decide_choice(
        &self,
        request: RestoreRequest,
    ) -> Result<(Change, Reason), Reason> {
        let Some(all) = self.describe_diverged() else {
            let text = "no agent has found diverged data, so there is nothing to choose; if you changed a node's \
                        data by hand, start its agent first. A machine that was attested to be gone does not count";
            return Err(Reason::new(ReasonCode::AllWell, text));
        };
        self.check_in_place(None)?;
        if !request.rollback {
            let text = "a restore has already been requested; `requorum status` shows it";
            return Err(self
                .why_choice_is_needed()
                .unwrap_or_else(|| Reason::new(ReasonCode::Requested, text)));
        }
        if let Some(Step::Wait(reason)) =
            self.paused().or_else(|| self.conflicts_prevent_a_restore())
        {
            return Err(reason);
        }
        self.check_all_can_be_stopped()?;
        let (source, kept) = self.chosen_source(&request)?;
        let given_up = self.diverged_seats().filter_map(|(seat, it)| it.given_up(&seat.name));
        let given_up = String::from_iter(given_up.map(|text| format!(". Warning: {text}")));
        let text = format!(
            "the restore is requested, and keeps {kept}. Data has diverged on {all}. Each node's present `member` is \
             saved first, and `requorum restore --undo --because TEXT` brings it back{given_up}"
        );
        let mut after = self.with_request(RestoreRequest { source, ..request });
        // The seat may have had other data when a restore without it was approved.
        after.approved.retain(|it| it.about.is_none_or(|id| self.diverged_at(id).is_none()));
        Ok((change::operator_command(self.ctrl, after), Reason::new(ReasonCode::Requested, text)))
    }

    /// Refuses while the diverged data of this seat, or of any, is outside the data directory.
    pub(crate) fn check_in_place(&self, only: Option<SeatId>) -> Result<(), Reason> {
        let mut named =
            self.diverged_seats().filter(|(seat, _)| only.is_none_or(|id| id == seat.id));
        let outside =
            named.find_map(|(seat, it)| Some((&seat.name, &it.data.directory.as_ref()?.path)));
        let Some((name, directory)) = outside else { return Ok(()) };
        let text = format!(
            "{name} has data in {directory}, where no agent can save it: `requorum status` shows what to do"
        );
        Err(Reason::new(ReasonCode::Foreign, text))
    }

    /// The source for the record, and its description.
    fn chosen_source(&self, request: &RestoreRequest) -> Result<(Option<String>, String), Reason> {
        let recorded = (
            None,
            "the newest state of the recorded cluster that a snapshot has, or a member that has not diverged"
                .into(),
        );
        let Some(source) = request.source.as_deref() else { return Ok(recorded) };
        let Some(name) = named_node(source) else {
            self.check_named_source(request)?;
            return Ok((Some(source.into()), format!("the snapshot {source}")));
        };
        let seat = self.ctrl.seat_named(name).ok_or_else(|| Reason::unknown_seat(name))?;
        if let Some(diverged) = self.diverged_at(seat.id) {
            if diverged.is_missing() {
                let text =
                    format!("{name} has no data to keep ({diverged}): mount that directory first");
                return Err(Reason::new(ReasonCode::Unable, text));
            }
            return Ok((
                Some(source.into()),
                format!("the data of {name}, or of a member that continues its log"),
            ));
        }
        let with_data =
            [Health::Healthy, Health::NoQuorum, Health::Stopped, Health::StoppedByOperator];
        let text = if self.vote(seat.id).is_some_and(|vote| with_data.contains(&vote.health)) {
            format!(
                "the data of {name} is not known to have diverged: to keep the recorded cluster, run `requorum \
                 restore --rollback --because TEXT`"
            )
        } else {
            format!("no agent reports data on {name}: start its agent, or name another node")
        };
        Err(Reason::new(ReasonCode::Unable, text))
    }

    /// Refuses while a diverged cluster could go on serving clients beside the restored one.
    fn check_all_can_be_stopped(&self) -> Result<(), Reason> {
        for (seat, diverged) in self.diverged_seats() {
            let name = &seat.name;
            if self.diverged_at(seat.id).is_none() {
                let text = format!(
                    "no agent has recorded the data of {name} yet: start its agent, and run this again"
                );
                return Err(Reason::new(ReasonCode::EvidenceMissing, text));
            }
            let is_known = |id| {
                self.diverged_seats().any(|(_, it)| it.data.member_id == id)
                    || self
                        .ctrl
                        .members
                        .iter()
                        .any(|it| it.id == id && self.votes_healthy(it.seat_id))
            };
            let members = &diverged.data.members;
            let unknown = members.iter().filter(|id| !is_known(**id)).count();
            if diverged.data.has_quorum && unknown >= quorum(members.len()) {
                let text = format!(
                    "{unknown} of the {} members in the etcd cluster of {name} have no agent, and would go on \
                     serving clients: start their agents or stop their etcd, and run this again",
                    members.len()
                );
                return Err(Reason::new(ReasonCode::EvidenceMissing, text));
            }
        }
        Ok(())
    }

    /// The leader's steps between the fences and the choice of the snapshot.
    pub(super) fn await_diverged_data(&self) -> Option<Step> {
        self.diverged_seats()
            .find_map(|(seat, it)| self.await_saved(seat, it))
            .or_else(|| self.name_kept_snapshot())
    }

    fn await_saved(&self, seat: &Seat, diverged: &Diverged) -> Option<Step> {
        let name = &seat.name;
        let Some((_, key)) = diverged.saved.as_ref().filter(|(of, _)| *of == self.ctrl.attempt)
        else {
            return Step::wait(
                ReasonCode::Salvaging,
                format!("waits until the diverged data of {name} is saved"),
            );
        };
        let catalogue = match self.catalogue() {
            Ok(catalogue) => catalogue,
            Err(step) => return Some(step),
        };
        let is_stored = catalogue.iter().any(|it| Some(&it.key()) == key.as_ref());
        if is_stored || self.is_approved_without(seat.id) || self.kept_node() == Some(name) {
            return None;
        }
        Some(
            self.ask_about_survivor(
                seat.id,
                &format!("the diverged data of {name} can't be saved"),
            ),
        )
    }

    /// The kept node, if its etcd was started by hand after its snapshot was named, and it has saved a later one.
    fn kept_node_with_later_data(&self) -> Option<&'a str> {
        let confirmed = self.ctrl.confirmed.as_ref().filter(|it| it.inc == self.ctrl.inc)?;
        let name = confirmed.kept.as_deref()?;
        let catalogue = self.catalogue().ok()?;
        let named = catalogue.iter().find(|it| Some(&it.key()) == self.ctrl.named_source())?;
        let all = self.diverged_seats().map(|(_, it)| it);
        let latest = self.kept_data(name)?.latest_state(all, catalogue)?;
        let is_later = latest.last_entry() > named.last_entry() || latest.revision > named.revision;
        // An older agent may have recorded another request, without a new confirmation.
        (is_later && named.etcd_version == DIVERGED).then_some(name)
    }

    /// Turns the request into one for an adopted snapshot.
    fn name_kept_snapshot(&self) -> Option<Step> {
        let name = self.kept_node().or_else(|| self.kept_node_with_later_data())?;
        let catalogue = match self.catalogue() {
            Ok(catalogue) => catalogue,
            Err(step) => return Some(step),
        };
        let kept = self.kept_data(name);
        let all = self.diverged_seats().map(|(_, it)| it);
        let Some(manifest) = kept.and_then(|it| it.latest_state(all, catalogue)) else {
            let parked = WaitingFor::Approval(ApprovalReason::NoSource);
            return Some(self.park(parked, ReasonCode::NoSnapshot, kept_data_is_gone(name)));
        };
        let mut after = self.ctrl.clone();
        let request = after.request.as_mut()?;
        request.source = Some(manifest.key());
        let adoption = Adoption {
            sha256: manifest.sha256,
            inc: self.ctrl.inc,
            by: request.by.clone(),
            because: format!("to keep the data of {name}"),
            unix_time: None,
        };
        after.adopted = adoption::with_adoption(self.ctrl, adoption, source::lineage(self.ctrl));
        after.parked = None;
        let text = format!("keeps the data of {name}, which is saved as {}", manifest.key());
        Step::act(
            TableEffect::Write(change::operator_command(self.ctrl, after)),
            ReasonCode::Salvaging,
            text,
        )
    }

    /// The manifest keys of diverged data.
    pub(super) fn diverged_manifests(&self) -> impl Iterator<Item = &String> {
        self.diverged_seats().filter_map(|(_, it)| it.manifest())
    }

    /// What a commit sets aside, if data has diverged. The revisions of two histories can't be compared.
    pub(super) fn describe_choice(&self, loss: u64) -> Option<String> {
        let names = Vec::from_iter(self.diverged_seats().map(|(seat, _)| seat.name.as_str()));
        let keeps = self.diverged_manifests().any(|key| Some(key) == self.ctrl.named_source());
        names.first()?;
        Some(if keeps {
            "the recorded cluster is set aside for diverged data".into()
        } else {
            let is_known = loss > 0 && self.ctrl.named_source().is_none();
            let lost = is_known.then(|| format!(", and {}", loss_text(loss)));
            format!(
                "the diverged data of {} is set aside{}",
                names.join(", "),
                lost.unwrap_or_default()
            )
        })
    }
}

pub(super) fn kept_data_is_gone(name: &str) -> String {
    format!(
        "the diverged data of {name} is gone or can't be saved: see `requorum explain` there, or run `requorum abort`"
    )
}
