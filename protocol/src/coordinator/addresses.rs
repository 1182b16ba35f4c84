//! Follows members whose peer URLs change (docs/protocol/membership.md#changed-addresses).
//!
//! In: etcd's member list, and the URL from its settings that each agent records when it claims its seat. While etcd
//! has a quorum, its list is authoritative. Without a quorum etcd can't change a URL, so the next plan uses the
//! configured URLs.

use crate::{
    cluster::{Seat, SeatId, quorum},
    coordinator::cluster_view::{ClusterView, Step},
    fence::FenceStatus,
    reason::{Reason, ReasonCode},
    registry::{ApprovalReason, ClusterRecord, Evidence, Proposal},
    turn::ListedMember,
    url::MemberUrl,
};
use alloc::{format, string::String, vec::Vec};

impl<'a> ClusterView<'a> {
    /// The peer URL in the settings of the seat's owner; `None` if the first release recorded that owner.
    fn configured_url(&self, seat_id: SeatId) -> Option<&'a str> {
        Some(&self.records.seat(seat_id).owner.as_ref()?.location.as_ref()?.peer_url)
    }

    /// The URL of a seat's owner, if etcd does not know it. An outdated URL says nothing about a later machine, which may
    /// really have that address.
    fn unknown_url(&self, seat: &Seat) -> Option<&'a str> {
        let (url, record) = (self.configured_url(seat.id)?, self.records.seat(seat.id));
        let machines = record.owner.as_ref().zip(record.ran.as_ref());
        let is_later = machines.is_some_and(|(owner, ran)| owner.instance != ran.instance);
        let is_known = if is_later { url == seat.peer_url } else { self.ctrl.knows_url(seat, url) };
        (!is_known && !record.is_vacant()).then_some(url)
    }

    /// The new peer URL of the machine that ran the seat's member, if etcd does not know that URL.
    pub(crate) fn new_url(&self, seat: &Seat) -> Option<&'a str> {
        let (url, record) = (self.unknown_url(seat)?, self.records.seat(seat.id));
        (record.owner.as_ref()?.instance == record.ran.as_ref()?.instance).then_some(url)
    }

    /// The seat with its successor's URLs, if the successor has a different peer URL. An owner on record
    /// without a client URL does not qualify: it claimed the seat without the check in [`Self::why_stray`].
    pub(crate) fn successor(&self, seat: &Seat) -> Option<Seat> {
        let peer_url = self.unknown_url(seat).filter(|_| self.new_url(seat).is_none())?.into();
        let client_url = self.records.seat(seat.id).owner.as_ref()?.client_url.clone()?;
        Some(Seat { peer_url, client_url, ..seat.clone() })
    }

    /// Why this node may not claim its seat: it has another URL, and the seat's machine is not proven gone. It may belong
    /// to a second cluster under this prefix.
    pub(crate) fn why_stray(&self) -> Option<Reason> {
        let (me, seat) = (&self.core.me, self.ctrl.seat(self.seat_id)?);
        let (url, holder) = (&me.location.as_ref()?.peer_url, self.mine.starter(self.ctrl.inc));
        let has_run = self.mine.ran.as_ref().is_some_and(|ran| ran.instance == me.instance);
        let held = self.data().log.owner().map(|(cluster_id, _)| cluster_id);
        let is_adopted = holder.is_none()
            && held.is_some_and(|held| self.ctrl.cluster_id.is_none_or(|id| id == held));
        let is_known = *url == seat.peer_url || (held.is_some() && self.ctrl.knows_url(seat, url));
        if is_known || holder == Some(&me.instance) || has_run || is_adopted {
            return None;
        }
        let Seat { name, peer_url, .. } = seat;
        let next = match holder {
            Some(old) if self.mine.is_gone(old) || self.is_terminated(old) => return None,
            Some(old) => format!(
                "If it replaces machine {old}, which is permanently gone, run `requorum attest {name} --because TEXT`"
            ),
            None => {
                format!("To use this URL, run `requorum remove {name}` and then `requorum join`")
            }
        };
        let text = format!(
            "the cluster has {name} at {peer_url}, but this node has {url}, so it takes no part. {next}; \
             otherwise correct its settings"
        );
        Some(Reason::new(ReasonCode::SeatsDiffer, text))
    }

    /// All seats with their nodes' current URLs, or with the recorded URLs if two seats would share a peer URL.
    pub(crate) fn present_seats(&self) -> Vec<Seat> {
        let moved = |seat: &Seat| Some(seat.moved_to(self.new_url(seat)?, &self.policy().seats));
        let mut moved: Vec<Seat> = self.ctrl.seats.iter().filter_map(moved).collect();
        let mut successors =
            Vec::from_iter(self.ctrl.seats.iter().filter_map(|it| self.successor(it)));
        let wanted = self.ctrl.seats_with(&[&moved[..], &successors].concat());
        successors.retain(|seat| !is_shared(seat, &wanted));
        moved.extend(successors);
        self.seats_moved(&moved)
    }

    /// Why no new member can start at this node's address. A machine that has run at the URL on record is not checked.
    pub(crate) fn address_conflict(&self) -> Option<String> {
        let seat = self.ctrl.seat(self.seat_id)?;
        let has_run = self.observation.persistent_state.ran.is_some() || self.held().is_some();
        let Some(url) = self.unknown_url(seat).filter(|_| self.owner().is_some()) else {
            return self.certificate_conflict(&seat.peer_url).filter(|_| !has_run);
        };
        if self.successor(seat).is_some() && self.present_seats().contains(seat) {
            return Some(format!(
                "another seat has its peer URL {url}: give it another address, or `requorum remove` that seat"
            ));
        }
        self.certificate_conflict(url)
    }

    /// Why the other members would refuse this node's peer certificate at this URL.
    pub(crate) fn certificate_conflict(&self, peer_url: &str) -> Option<String> {
        let (names, url) = (self.observation.peer_names.as_ref()?, MemberUrl::new(peer_url));
        url.why_uncovered(names).filter(|_| url.is_secure())
    }

    fn seats_moved(&self, moved: &[Seat]) -> Vec<Seat> {
        let seats = self.ctrl.seats_with(moved);
        if moved.iter().any(|it| is_shared(it, &seats)) { self.ctrl.seats.clone() } else { seats }
    }

    /// The seats for a replacement whose old member is removed: the learner is added where its node is now.
    pub(crate) fn seats_for_learner(&self, seat_id: SeatId, listed: &[ListedMember]) -> Vec<Seat> {
        let mut moved = self.present_seats();
        // a replacement removes the member that it finds at its URL
        moved.retain(|seat| {
            seat.id == seat_id && listed.iter().all(|member| member.peer_url != seat.peer_url)
        });
        self.seats_moved(&moved)
    }

    /// Aborts the attempt if the intact members form a quorum, unless a quorum of them has new peer URLs. Such members
    /// would not find each other after a restart, so they are restored from the best of their logs (S8).
    pub(crate) fn restart_unless_moved(&self, standing: &FenceStatus) -> Option<Step> {
        let mut moved = self.present_seats();
        moved.retain(|seat| self.ctrl.is_member(seat.id) && !self.ctrl.seats.contains(seat));
        let among = |seats: &[SeatId]| moved.iter().filter(|seat| seats.contains(&seat.id)).count();
        let (intact, needed) = (among(&standing.intact), quorum(self.ctrl.members.len()));
        // Whether a restart helps if fewer have moved depends on who reaches whom, so an operator decides.
        let too_few_stayed = intact > 0 && standing.intact.len() - intact < needed;
        if intact >= needed || (too_few_stayed && self.ctrl.request.is_some()) {
            return None;
        }
        if intact + among(&standing.missing) >= needed && self.in_phase() < self.timers().gather {
            return Step::wait(
                ReasonCode::Gathering,
                "waits until the nodes with new addresses are fenced",
            );
        }
        let text = format!(
            "{} members were fenced with intact data, so a restart is enough",
            standing.intact.len()
        );
        self.abort_attempt(ReasonCode::Recoverable, &text)
    }

    /// Asks an operator before a restore counts on a node that has moved and lost its data. A clone of a running
    /// machine looks the same once the original has recorded a later raft index.
    pub(crate) fn ask_about_copies(
        &self,
        standing: &FenceStatus,
        proposal: Proposal,
    ) -> Option<Step> {
        if standing.recoverable || self.ctrl.request.is_some() {
            return None;
        }
        let nodes = self.about_seats(|seat_id| {
            let seat = self.ctrl.seat(seat_id)?;
            let is_lost = standing.fenced.contains(&(seat_id, Evidence::DataLost));
            let url = self.new_url(seat).filter(|_| is_lost)?;
            Some(format!("it moved from {} to {url}, and its data is lost or old", seat.peer_url))
        })?;
        let why = format!("{nodes}. No etcd may run at the old URLs");
        let otherwise = "stop these copies of running machines, and run `requorum abort`";
        self.propose(proposal, ApprovalReason::Ask, &why, otherwise)
    }

    /// Waits while etcd has a quorum and does not know a node's new URL. The URL may be mistyped or meant for later,
    /// and a rollback would stop a working cluster to apply it.
    pub(crate) fn unconfirmed_move(&self) -> Option<Step> {
        self.report_addresses().filter(|_| self.has_moved_beside_a_quorum())
    }

    pub(crate) fn has_moved_beside_a_quorum(&self) -> bool {
        self.ctrl.seats.iter().any(|seat| self.new_url(seat).is_some()) && self.quorum_is_proven()
    }

    /// The cluster record with the URLs at which etcd lists its voters. Settings that differ at that moment are noted
    /// as outdated. Otherwise they would look like a move, and a restore would bring the old URL back.
    pub(crate) fn with_listed_urls(&self, listed: &[ListedMember]) -> ClusterRecord {
        let mut after = self.ctrl.clone();
        let moved = self.ctrl.voters_with_agents().filter_map(|voter| {
            let url = &listed.iter().find(|member| member.id == voter.id)?.peer_url;
            let seat = self.ctrl.seat(voter.seat_id).filter(|seat| seat.peer_url != *url)?;
            Some(seat.moved_to(url, &self.policy().seats))
        });
        let moved: Vec<Seat> = moved.collect();
        if moved.is_empty() && after.outdated_urls.is_empty() {
            return after;
        }
        after.seats = self.seats_moved(&moved);
        let outdated = after.seats.iter().filter_map(|seat| {
            let (before, noted) =
                (&self.ctrl.seat(seat.id)?.peer_url, self.ctrl.outdated_url(seat.id));
            let configured = self.configured_url(seat.id).or(noted).unwrap_or(before);
            let is_outdated = *before != seat.peer_url || noted == Some(configured);
            (is_outdated && configured != seat.peer_url).then(|| (seat.id, configured.into()))
        });
        after.outdated_urls = outdated.collect();
        after
    }

    /// Says which URLs a write of the cluster record changes.
    pub(crate) fn describe_moves(&self, after: &ClusterRecord) -> Option<String> {
        self.about_seats(|seat_id| {
            let (old, new) = (&self.ctrl.seat(seat_id)?.peer_url, &after.seat(seat_id)?.peer_url);
            if old != new {
                return Some(format!(
                    "etcd lists it at {new} instead of {old}, so the record is updated"
                ));
            }
            let changed = self.ctrl.outdated_url(seat_id) != after.outdated_url(seat_id);
            changed.then(|| "its settings no longer have its old URL".into())
        })
    }

    /// Reports nodes whose settings have another peer URL than etcd.
    pub(crate) fn report_addresses(&self) -> Option<Step> {
        let lines = self.about_seats(|seat_id| {
            let seat = self.ctrl.seat(seat_id)?;
            let (recorded, configured) = (&seat.peer_url, self.configured_url(seat_id)?);
            if configured == recorded || self.records.seat(seat_id).is_vacant() {
                return None;
            }
            if self.unknown_url(seat).is_none() {
                return Some(format!(
                    "etcd and the agents use {recorded}: use it instead of {configured} in its \
                     ETCD_INITIAL_CLUSTER, and restart its agent"
                ));
            }
            self.new_url(seat)?;
            let voter = self.ctrl.members.iter().find(|voter| voter.seat_id == seat_id);
            let next = match voter.filter(|_| self.quorum_is_proven()) {
                Some(voter) => format!(
                    "run `etcdctl member update {} --peer-urls={configured}`, or correct its ETCD_INITIAL_CLUSTER",
                    voter.id
                ),
                None if self.present_seats().contains(seat) => {
                    "two nodes would have the same URL: correct ETCD_INITIAL_CLUSTER and restart the agent on \
                     each".into()
                }
None if self.ctrl.aborts > 0 => "if restarts do not restore quorum, run `requorum restore --because TEXT`".into(),
                None => "a restore or a replacement uses the new URL".into(),
            };
            Some(format!("its configured URL changed from {recorded} to {configured}; {next}"))
        })?;
        let needs_operator = self.has_moved_beside_a_quorum();
        Step::wait(
            if needs_operator { ReasonCode::SeatsDiffer } else { ReasonCode::AddressChanged },
            lines,
        )
    }
}

fn is_shared(seat: &Seat, all: &[Seat]) -> bool {
    all.iter().any(|other| other.id != seat.id && other.peer_url == seat.peer_url)
}
