//! Makes the cluster record follow etcd's member list (docs/protocol/membership.md#membership).
//!
//! In: the list, from a linearizable read. Out: the updated voters and seats; a removed member loses its seat.
//!
//! During a replacement the differences are only noted in `ctrl.drift`. While there are any, no
//! restore begins by itself, because a member without a readable log can't show a change that was made by hand.

use crate::{
    change,
    cluster::{Member, MemberId, SeatId, ids_of},
    coordinator::cluster_view::{ClusterView, Step},
    detail::Drift,
    fence,
    mutant::{self, Mutant},
    reason::ReasonCode,
    registry::{ClusterRecord, Phase, UnattendedMember, seat_numbers},
    time::Moment,
    turn::{EtcdEffect, ListedMember, TableEffect},
};
use alloc::{string::String, vec::Vec};

impl ClusterView<'_> {
    /// Compares etcd's members with the records. Only the agent of the lowest seat with a healthy member does so.
    pub(crate) fn comparer_part(&self) -> Option<Step> {
        let mine = self.owner().is_some() && self.reaches_quorum() && self.is_first_healthy();
        if !self.is_at_rest() || !mine {
            return None;
        }
        if let Some(after) = self.compared() {
            if after == *self.ctrl {
                return self.seal();
            }
            if let Some(text) = self.describe_moves(&after) {
                let change = change::operator_command(self.ctrl, after);
                return Step::act(TableEffect::Write(change), ReasonCode::AddressChanged, text);
            }
            let text = match &after.drift {
                _ if after == (ClusterRecord { aborts: after.aborts, ..self.ctrl.clone() }) => {
                    "resets the abort count, because every seat has served clients for long enough"
                        .into()
                }
                _ if ids_of(&after.members) != ids_of(&self.ctrl.members) => {
                    self.describe_voters(&after)
                }
                None if after.members_seen != self.ctrl.members_seen => {
                    "etcd's members match the records".into()
                }
                same if *same == self.ctrl.drift => {
                    "records etcd's members that have no agent".into()
                }
                Some(drift) => alloc::format!("records how etcd's members differ: {drift}"),
                None => "etcd's members match the records again".into(),
            };
            let change = change::operator_command(self.ctrl, after);
            return Step::act(TableEffect::Write(change), ReasonCode::MembershipDrift, text);
        }
        Step::act(
            EtcdEffect::ListMembers,
            ReasonCode::AllWell,
            "compares etcd's members with the records",
        )
    }

    /// etcd's members and when they were asked for, if that was after the present record was first read. Then no
    /// replacement changed anything in between, and a write fails if one has since.
    pub(super) fn current_list(&self) -> Option<(Moment, &[ListedMember])> {
        let (asked, listed) = self.core.known.etcd.listed.as_ref()?;
        (*asked >= self.core.known.since.version?.1).then_some((*asked, listed))
    }

    /// The cluster record according to a recent list.
    fn compared(&self) -> Option<ClusterRecord> {
        let (asked, listed) = self.current_list()?;
        // `status` must stop asking for an `etcdctl` command soon after the operator has run it.
        let awaits_operator = self.has_moved_beside_a_quorum()
            || self.ctrl.drift.is_some()
            || !self.ctrl.unattended.is_empty();
        let period = if awaits_operator { self.timers().vote } else { self.timers().reconcile };
        let young = self.now.since(asked) < period;
        // etcd may have been forced since the last observation, and only the next one shows that.
        let is_split = listed.len() == 1 && self.ctrl.members.len() > 1;
        let is_observed = !is_split || self.observed_at >= asked;
        young.then(|| if is_observed { self.reconciled(listed) } else { self.ctrl.clone() })
    }

    fn reconciled(&self, listed: &[ListedMember]) -> ClusterRecord {
        let (members, unattended) = match self.ctrl.op {
            None => self.membership(listed),
            // the stage of the replacement tells who votes
            Some(_) => {
                let mut unattended = self.ctrl.unattended.clone();
                unattended
                    .retain(|it| !it.learner || listed.iter().any(|member| member.id == it.id));
                (self.ctrl.members.clone(), unattended)
            }
        };
        let drift = self.drift_of(&members, listed);
        let same = drift.is_none() && self.ctrl.op.is_none();
        let has_old_log = self
            .ctrl
            .seats
            .iter()
            .any(|seat| fence::log_shown_before(self.ctrl, self.records, seat.id).is_some());
        let members_seen =
            if same && has_old_log { self.ctrl.attempt } else { self.ctrl.members_seen };
        // Reset the abort count, or aborts that are months apart would add up and delay a restore.
        let well =
            self.in_phase() >= self.timers().permanent && self.seat_without_service().is_none();
        let aborts = if well { 0 } else { self.ctrl.aborts };
        let after = ClusterRecord {
            unattended,
            drift,
            members_seen,
            aborts,
            ..self.with_listed_urls(listed)
        };
        match self.follows_list() {
            true => after.with_voters(self.records, members),
            false => ClusterRecord { members, ..after },
        }
    }

    /// Whether the record takes all changes of voters from etcd's list.
    fn follows_list(&self) -> bool {
        self.ctrl.inc > 0 && self.ctrl.op.is_none()
    }

    fn describe_voters(&self, after: &ClusterRecord) -> String {
        let removed =
            self.about_seats(|id| after.seat(id).is_none().then_some("its seat is removed"));
        let removed = removed.map(|seats| alloc::format!("; {seats}")).unwrap_or_default();
        alloc::format!("records the voters that etcd lists, now {}{removed}", after.members.len())
    }

    /// The voters that should be on record, and etcd's members without an agent. A voter that its own agent recorded
    /// gets that agent's seat; one without an agent gets a number that no seat has. Unless the record follows the
    /// list, voters that were removed by hand stay on record, and those that were added by hand stay out.
    pub(crate) fn membership(
        &self,
        listed: &[ListedMember],
    ) -> (Vec<Member>, Vec<UnattendedMember>) {
        let mut members: Vec<Member> = self.ctrl.voters_with_agents().collect();
        let is_listed = |id| listed.iter().any(|member| member.id == id);
        let follows = self.follows_list() && members.iter().any(|voter| is_listed(voter.id));
        members.retain(|voter| !follows || is_listed(voter.id));
        let mut listed: Vec<&ListedMember> = listed.iter().collect();
        listed.sort_by_key(|member| member.id); // the record must not depend on the list's order
        let mut unattended = Vec::new();
        for member in listed {
            let ListedMember { id, learner, started, .. } = *member;
            let known = |members: &[Member]| members.iter().any(|voter| voter.id == id);
            if known(&members) {
                continue;
            }
            let free = |seat_id: &SeatId| !members.iter().any(|voter| voter.seat_id == *seat_id);
            match self.seat_running(id).filter(free) {
                Some(_) if learner => {}
                Some(seat_id) => members.push(Member { seat_id, id }),
                None if learner
                    || follows
                    || self.ctrl.phase == Phase::Genesis
                    || known(&self.ctrl.members) =>
                {
                    let peer_url = member.peer_url.clone();
                    unattended.push(UnattendedMember { id, peer_url, learner, started });
                }
                None => {}
            }
        }
        let numbers = seat_numbers().rev();
        let counts = |_: &SeatId| !mutant::is(Mutant::VoterUncounted);
        let numbers = numbers.filter(|number| self.ctrl.seat(*number).is_none()).filter(counts);
        let voters = unattended.iter().filter(|member| !member.learner);
        members
            .extend(numbers.zip(voters).map(|(seat_id, voter)| Member { seat_id, id: voter.id }));
        (members, unattended)
    }

    /// The seat whose agent recorded that it runs this member.
    fn seat_running(&self, id: MemberId) -> Option<SeatId> {
        let runs = |seat_id: &SeatId| {
            let ran = self.records.seat(*seat_id).ran.as_ref();
            ran.is_some_and(|ran| ran.member_id == id && ran.inc == self.ctrl.inc.max(1))
        };
        self.ctrl.seats.iter().map(|seat| seat.id).find(runs)
    }

    /// etcd's members without an agent. A voter that is removed during a replacement stays on record until that ends.
    pub(crate) fn listed_unattended(&self) -> impl Iterator<Item = &UnattendedMember> {
        let is_removed =
            |id| self.ctrl.members.iter().any(|it| it.id == id && self.is_unlisted(it.seat_id));
        self.ctrl.unattended.iter().filter(move |it| self.is_at_rest() && !is_removed(it.id))
    }

    /// Reports etcd's members without an agent, and the command that removes them.
    pub(crate) fn report_unattended_members(&self) -> Option<Step> {
        self.listed_unattended().next()?;
        let lines = self.listed_unattended().map(|member| {
            let UnattendedMember { id, peer_url, learner, started } = member;
            let what = if *learner { "learner" } else { "voter" };
            let why = if *started { "has no agent" } else { "was never started" };
            let start = if *started && !learner { "start one there, or " } else { "" };
            alloc::format!(
                "{what} {id} at {peer_url} {why}: {start}if it is not needed, run `etcdctl member remove \
                 {id}`"
            )
        });
        let lines: Vec<String> = lines.collect();
        let text = alloc::format!(
            "etcd has members without an agent, and each voter among them counts toward its quorum: {}",
            lines.join("; ")
        );
        Step::wait(ReasonCode::UnattendedMember, text)
    }

    /// How etcd's voters differ from `members`, apart from those that the present replacement changes.
    pub(super) fn drift_of(&self, members: &[Member], listed: &[ListedMember]) -> Option<String> {
        let op = self.ctrl.op.as_ref();
        let moves = |id: MemberId| op.is_some_and(|op| [op.removed, op.added].contains(&Some(id)));
        let voters = || listed.iter().filter(|member| !member.learner && !moves(member.id));
        let recorded = |id| members.iter().any(|member| member.id == id);
        let mut unknown: Vec<_> = voters().filter(|member| !recorded(member.id)).collect();
        unknown.sort_by_key(|member| member.id); // the record must not depend on the list's order
        let unknown = unknown.into_iter().map(unrecorded);
        let listed_as = |id| voters().any(|member| member.id == id);
        let stays = members.iter().filter(|member| !moves(member.id));
        let gone = stays.filter(|member| !listed_as(member.id));
        let gone = gone.map(|member| self.unlisted(member));
        Drift::encode(unknown.chain(gone))
    }

    fn unlisted(&self, member: &Member) -> Drift {
        Drift::Unlisted { name: self.name(member.seat_id), id: member.id }
    }

    fn differences(&self) -> impl Iterator<Item = Drift> {
        self.ctrl.drift.iter().flat_map(|drift| Drift::parse(drift))
    }

    /// Whether `repair-table` ran without a quorum, and none has answered since. It leaves the phase `healing`, although
    /// nothing was restored.
    pub(crate) fn is_repaired_without_quorum(&self) -> bool {
        self.differences().any(|it| it == Drift::NotCompared)
    }

    /// Whether a seat's voter was removed from etcd by hand.
    pub(crate) fn is_unlisted(&self, seat_id: SeatId) -> bool {
        let member = self.ctrl.members.iter().find(|member| member.seat_id == seat_id);
        member.is_some_and(|member| self.differences().any(|it| it == self.unlisted(member)))
    }

    /// The id and the peer URL of each voter that etcd lists and the records do not.
    pub(crate) fn unrecorded_voters(&self) -> impl Iterator<Item = (MemberId, String)> {
        self.differences().filter_map(|it| match it {
            Drift::Unrecorded { id, peer_url } => Some((id, peer_url)),
            Drift::Unlisted { .. } | Drift::NotCompared => None,
        })
    }

    /// Blocks automatic restores while etcd's members differ from the records.
    pub(crate) fn drift(&self) -> Option<Step> {
        let drift = self.ctrl.drift.as_ref().filter(|_| self.ctrl.request.is_none())?;
        let text = alloc::format!(
            "etcd's members may differ from the records ({drift}), so no restore begins automatically: run \
             `requorum restore --because ...` if one is needed"
        );
        Step::wait(ReasonCode::MembershipDrift, text)
    }
}

pub(super) fn unrecorded(member: &ListedMember) -> Drift {
    Drift::Unrecorded { id: member.id, peer_url: member.peer_url.clone() }
}
