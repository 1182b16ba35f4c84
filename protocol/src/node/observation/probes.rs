//! Judges what etcd's members answer when they are asked directly.
//!
//! Votes say nothing about a member whose agent is down, and an address may belong to another etcd by now. An answer
//! with the recorded cluster id and member id proves that the member runs. Silence proves nothing, so answers serve
//! only to refuse commands and correct reports; they never permit anything.

use crate::{
    cluster::{ClusterId, MemberId, Seat, SeatId},
    coordinator::{ClusterState, ClusterStatus, MemberState, Outlook},
    observation::{EtcdStatus, MemberData, PersistentState},
    reason::{Reason, ReasonCode},
    registry::{ClusterRecord, Records},
    turn::Command,
    vote::Health,
};
use alloc::{format, string::String, vec, vec::Vec};

/// The code in reports for two clusters that both have a quorum. No decision of the coordinator has this reason.
pub const TWO_CLUSTERS: &str = "TWO_CLUSTERS";

/// An etcd cluster that answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenCluster {
    /// Its id.
    pub id: ClusterId,
    /// The names of the seats at whose addresses the cluster answered.
    pub names: Vec<String>,
    /// It served a linearizable read.
    pub has_quorum: bool,
}

/// Groups answers, each with the name that was asked for, by cluster id.
pub fn clusters<'a>(
    answers: impl IntoIterator<Item = (&'a String, &'a EtcdStatus)>,
) -> Vec<SeenCluster> {
    let mut seen: Vec<SeenCluster> = Vec::new();
    for (name, status) in answers {
        if let Some(cluster) = seen.iter_mut().find(|it| it.id == status.cluster_id) {
            cluster.names.push(name.clone());
            cluster.names.dedup();
            cluster.has_quorum |= status.linearizable;
        } else {
            seen.push(SeenCluster {
                id: status.cluster_id,
                names: vec![name.clone()],
                has_quorum: status.linearizable,
            });
        }
    }
    seen
}

/// Whether an answer counts for the cluster. Without a known id every answer does.
pub fn belongs(known: Option<ClusterId>, answered: ClusterId) -> bool {
    known.is_none_or(|id| id == answered)
}

/// Says which cluster answers where, unless all answers are from the one that is expected.
pub fn conflict(known: Option<ClusterId>, seen: &[SeenCluster]) -> Option<String> {
    if seen.len() < 2 && seen.iter().all(|it| belongs(known, it.id)) {
        return None;
    }
    let place = |it: &SeenCluster| {
        let quorum = if it.has_quorum { "with" } else { "without" };
        format!("cluster {} answers on {}, {quorum} a quorum", it.id, it.names.join(", "))
    };
    let recorded = known.map(|id| format!("the recorded cluster is {id}"));
    Some(Vec::from_iter(seen.iter().map(place).chain(recorded)).join("; "))
}

/// The member that this machine ran, unless a restore may have ended its incarnation.
pub fn own_member(state: &PersistentState) -> Option<MemberId> {
    let ended = state.fence_marker.map_or(0, |it| it.inc).max(state.retired);
    let ran = state.ran.as_ref().filter(|ran| ran.inc > ended && ran.inc >= state.reached().inc)?;
    Some(ran.member_id)
}

/// The cluster id in the log of `own_member`.
pub fn own_cluster(state: &PersistentState, data: &MemberData) -> Option<ClusterId> {
    let (cluster_id, member_id) = data.log.owner()?;
    (own_member(state) == Some(member_id)).then_some(cluster_id)
}

/// Whether a command states that machines are gone, so that the members must be asked first.
pub fn attests(command: &Command) -> bool {
    if let Command::DryRun(command) = command {
        return attests(command);
    }
    matches!(
        command,
        Command::Attest { .. } | Command::AttestNamed { .. } | Command::RestoreWithout { .. }
    )
}

/// Whether the members must be probed, because some member lacks a fresh, healthy vote.
pub fn are_needed(status: &ClusterStatus) -> bool {
    status.opened && status.members.iter().any(|it| !it.fresh || it.vote != Some(Health::Healthy))
}

/// What a member tells about itself even without a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberHeader {
    /// Its cluster.
    pub cluster_id: ClusterId,
    /// Its own id.
    pub member_id: MemberId,
    /// The revision of its key space.
    pub revision: u64,
}

impl MemberHeader {
    /// The header of a response.
    pub const fn new(cluster_id: ClusterId, member_id: MemberId, revision: u64) -> Self {
        Self { cluster_id, member_id, revision }
    }
}

/// One round of probes of the recorded seats.
#[derive(Clone, Debug)]
pub struct Probes {
    ctrl: ClusterRecord,
    statuses: Vec<(String, EtcdStatus)>,
    /// Of all answers, also those without a status.
    headers: Vec<(String, MemberHeader)>,
    /// Why an address refused to tell even a header.
    refusals: Vec<(String, String)>,
    /// The ids of the diverged data on the machines that ran the seats' members.
    diverged: Vec<(SeatId, ClusterId, MemberId)>,
}

impl Probes {
    /// A round without answers.
    pub const fn new(ctrl: ClusterRecord) -> Self {
        Self {
            ctrl,
            statuses: Vec::new(),
            headers: Vec::new(),
            refusals: Vec::new(),
            diverged: Vec::new(),
        }
    }

    /// A round without answers, in which a member that was restored by hand also proves that its machine runs.
    pub fn of(records: &Records) -> Option<Self> {
        let ctrl = records.ctrl.as_ref()?;
        let diverged = ctrl.seats.iter().filter_map(|Seat { id, .. }| {
            let (it, ran) = (records.diverged(*id)?, records.seat(*id).ran.as_ref()?);
            (it.instance == ran.instance).then_some((*id, it.data.cluster_id, it.data.member_id))
        });
        Some(Self { diverged: diverged.collect(), ..Self::new(ctrl.clone()) })
    }

    /// The names and client URLs to ask. This node's settings may have a URL that suits it better than the recorded one.
    pub fn targets(&self, configured: &[Seat]) -> Vec<(String, String)> {
        let mut targets = Vec::new();
        for seat in &self.ctrl.seats {
            let configured = configured.iter().filter(|it| it.peer_url == seat.peer_url);
            targets.extend(
                configured.chain([seat]).map(|it| (seat.name.clone(), it.client_url.clone())),
            );
        }
        targets.dedup();
        targets
    }

    /// Adds the status that a client URL of the seat `name` returned.
    pub fn add(&mut self, name: String, status: EtcdStatus) {
        let header = MemberHeader::new(status.cluster_id, status.member_id, status.revision);
        self.add_header(name.clone(), header);
        self.statuses.push((name, status));
    }

    /// Adds the answer of a member that tells its status only after a login, which needs a quorum.
    pub fn add_header(&mut self, name: String, header: MemberHeader) {
        self.headers.push((name, header));
    }

    /// Adds a refusal, such as of a certificate. It does not show whose etcd runs at the address, so it refuses no command.
    pub fn add_refusal(&mut self, name: String, why: String) {
        self.refusals.push((name, why));
    }

    /// The highest revision with which a member of the recorded cluster answered, or 0.
    pub fn highest_revision(&self) -> u64 {
        let headers = self.headers.iter().map(|(_, header)| header);
        let own = headers.filter(|it| Some(it.cluster_id) == self.ctrl.cluster_id);
        own.map(|it| it.revision).max().unwrap_or(0)
    }

    fn has_quorum(&self, member: &MemberHeader) -> bool {
        self.statuses.iter().any(|(_, it)| {
            it.linearizable
                && (it.cluster_id, it.member_id) == (member.cluster_id, member.member_id)
        })
    }

    /// The answer of a seat's recorded member, at whichever address.
    fn answer_of(&self, seat: &Seat) -> Option<&MemberHeader> {
        let voter = self.ctrl.members.iter().find(|it| it.seat_id == seat.id).map(|it| it.id);
        let learner =
            self.ctrl.op.as_ref().filter(|op| op.seat_id == seat.id).and_then(|op| op.added);
        self.headers.iter().map(|(_, header)| header).find(|it| {
            Some(it.cluster_id) == self.ctrl.cluster_id
                && [voter, learner].contains(&Some(it.member_id))
        })
    }

    fn has_diverged_answer(&self, seat: &Seat) -> bool {
        self.headers.iter().any(|(name, it)| {
            *name == seat.name && self.diverged.contains(&(seat.id, it.cluster_id, it.member_id))
        })
    }

    /// Refuses a command that states that the machine of a running member is gone.
    pub fn refusal(&self, command: &Command) -> Option<Reason> {
        if let Command::DryRun(command) = command {
            return self.refusal(command);
        }
        let is_named = |seat: &&Seat| {
            matches!(command, Command::Attest { seat_id, .. } if *seat_id == seat.id)
                || matches!(command, Command::AttestNamed { name, .. } if *name == seat.name)
                || matches!(command, Command::RestoreWithout { names, .. } if names.contains(&seat.name))
        };
        let mut named = self.ctrl.seats.iter().filter(is_named);
        if let Some(Seat { name, .. }) = named.clone().find(|it| self.has_diverged_answer(it)) {
            let text = format!(
                "the etcd with the diverged data of {name} still answers, so its machine is not gone: start its agent if that is down"
            );
            return Some(Reason::new(ReasonCode::SeatTaken, text));
        }
        let (name, member) = named.find_map(|seat| Some((&seat.name, self.answer_of(seat)?)))?;
        let runs = format!(
            "{name} still answers as member {} of this cluster, so its machine is not gone: start its agent if that is down",
            member.member_id
        );
        Some(if self.has_quorum(member) && matches!(command, Command::RestoreWithout { .. }) {
            Reason::new(
                ReasonCode::QuorumAlive,
                format!("etcd has a quorum, so nothing has to be restored. {runs}"),
            )
        } else {
            Reason::new(ReasonCode::SeatTaken, runs)
        })
    }

    /// What the answers add to the votes.
    pub fn findings(&self, status: &ClusterStatus, outlook: &Outlook) -> ProbeFindings {
        if status.inc != self.ctrl.inc {
            return ProbeFindings::default();
        }
        // A running agent's vote takes precedence over a probe that is some seconds old.
        let silent = status.members.iter().zip(&outlook.members).filter(|(member, state)| {
            !member.fresh && matches!(state, MemberState::Unreachable | MemberState::Dead)
        });
        let mut refusals = self.refusals.clone();
        refusals.retain(|(name, _)| silent.clone().any(|(member, _)| member.name == *name));
        let running = Vec::from_iter(silent.filter_map(|(member, _)| {
            let seat = self.ctrl.seat(member.seat_id)?;
            let serves = self.answer_of(seat).map(|it| self.has_quorum(it));
            Some((
                seat.name.clone(),
                serves.or_else(|| self.has_diverged_answer(seat).then_some(false))?,
            ))
        }));
        let is_unproven = matches!(
            outlook.state,
            ClusterState::QuorumLost | ClusterState::Stopped | ClusterState::Unknown
        );
        let seen = clusters(self.statuses.iter().map(|(name, status)| (name, status)));
        let is_split = seen.iter().filter(|it| it.has_quorum).count() > 1;
        ProbeFindings {
            has_unreported_quorum: is_unproven && running.iter().any(|(_, serves)| *serves),
            running,
            refusals,
            two_clusters: conflict(self.ctrl.cluster_id, &seen).filter(|_| is_split),
            is_pending: false,
        }
    }
}

/// What the members' answers show and the votes do not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProbeFindings {
    /// The members that run although their agents are silent, and whether each is part of a quorum.
    pub running: Vec<(String, bool)>,
    /// The members with silent agents whose addresses refused the probe, and why.
    pub refusals: Vec<(String, String)>,
    /// A member in `running` proves a quorum that the votes do not show.
    pub has_unreported_quorum: bool,
    /// Which clusters answer where, if more than one has a quorum.
    pub two_clusters: Option<String>,
    /// The members must be asked, and the first round has not ended.
    pub is_pending: bool,
}

impl ProbeFindings {
    /// The findings before the first round.
    pub fn before_a_round(status: &ClusterStatus) -> Self {
        Self { is_pending: are_needed(status), ..Self::default() }
    }

    /// Whether the answers disprove that this member's machine is gone. With `None`, whether they do so for any silent
    /// agent's machine.
    pub fn disproves_gone(&self, member: Option<&str>) -> bool {
        self.running.iter().any(|(name, _)| member.is_none_or(|it| it == name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cluster::Member, example};

    #[test]
    fn only_an_answer_with_both_recorded_ids_refuses_an_attestation() {
        let ctrl = ClusterRecord {
            cluster_id: Some(ClusterId(1)),
            members: vec![Member { seat_id: SeatId(0), id: MemberId(7) }],
            ..ClusterRecord::new("u".into(), example::seats(&["a", "b"]))
        };
        let commands = [
            Command::Attest { seat_id: SeatId(0), by: String::new(), because: String::new() },
            Command::AttestNamed { name: "a".into(), by: String::new(), because: String::new() },
        ];
        for (at, cluster, member, refuses) in
            [("a", 1, 7, true), ("b", 1, 7, true), ("a", 2, 7, false), ("a", 1, 8, false)]
        {
            let [mut probes, mut without_login] = [(); 2].map(|()| Probes::new(ctrl.clone()));
            let header = MemberHeader::new(ClusterId(cluster), MemberId(member), 9);
            without_login.add_header(at.into(), header);
            assert_eq!(without_login.highest_revision(), if cluster == 1 { 9 } else { 0 });
            let status = example::status(MemberId(member), 1);
            probes.add(
                at.into(),
                EtcdStatus { cluster_id: ClusterId(cluster), linearizable: false, ..status },
            );
            for command in &commands {
                assert!(attests(command));
                assert_eq!(probes.refusal(command).is_some(), refuses, "{at} {cluster} {member}");
                assert_eq!(without_login.refusal(command), probes.refusal(command));
            }
        }
    }
}
