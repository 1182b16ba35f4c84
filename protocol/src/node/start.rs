//! Decides every start of etcd (`docs/protocol/starting-etcd.md#who-decides`).
//!
//! The agent, the gate of a unit and the gate of a static pod all call [`decide`] with what they can read. They differ
//! only in the evidence that they need from this machine, which [`boot`] judges. The rules about other machines are the
//! same for all of them.

use crate::{
    boot::{self, StartDecision, StoredCluster, empty_member::EmptyStart},
    cluster::{Instance, Seat},
    divergence::{Diverged, OtherDataDir, SeatHistory, unless_elsewhere},
    member_data::why_log_is_cut,
    mutant::{self, Mutant},
    observation::{EtcdStatus, LogState, MemberData, PersistentState},
    provenance::{PeerCheck, Provenance},
    registry::{Change, Records},
    turn::StartEtcd,
};
use alloc::{format, string::String, vec::Vec};

/// The file in the state directory that holds starts back, because the evidence against them may disappear. It contains
/// the reason.
pub const HOLD_FILE: &str = "start-held";

/// The marker of a sign-off, in the state directory (`docs/protocol/pods.md#signing-off`). It names the agent's process.
pub const SIGN_OFF_FILE: &str = "signed-off";

/// Who is about to start etcd.
#[derive(Clone, Copy, Debug)]
pub enum Starter<'a> {
    /// The agent, which has just read the lock table, or a gate that has its permit.
    Agent(&'a StartEtcd),
    /// The agent, while it can't use the stores. What it has read of them may be old.
    AgentWithoutStores,
    /// The gate of a unit, or an agent that answers the gate of a pod.
    Gate {
        /// etcd's settings say `initial-cluster-state=existing`.
        joins: bool,
    },
    /// The gate of a static pod. It can ask only the agent.
    Pod {
        /// etcd's flags say `initial-cluster-state=existing`.
        joins: bool,
        /// See [`boot::gate_in_pod`].
        ran_at_setup: bool,
        /// Whether the agent has allowed this start. Otherwise it has not answered.
        agent_agrees: bool,
    },
}

/// What was read of the lock table.
#[derive(Clone, Copy, Debug)]
pub enum Table<'a> {
    /// It could not be read.
    Unread,
    /// There is no cluster under this prefix.
    NotFounded,
    /// Its rows.
    Read(&'a Records),
}

/// What the etcd at another client URL has answered.
#[derive(Clone, Debug)]
pub struct PeerAnswer {
    client_url: String,
    status: EtcdStatus,
    listed: Vec<(String, bool)>,
}

impl PeerAnswer {
    /// `listed`: the peer URL of each member that it lists, and whether that member has run. Only a start without a log
    /// needs it.
    pub const fn new(client_url: String, status: EtcdStatus, listed: Vec<(String, bool)>) -> Self {
        Self { client_url, status, listed }
    }

    /// Tells `start` which members this peer lists.
    pub fn add_to(&self, start: &mut EmptyStart<'_>) {
        for (peer_url, has_run) in &self.listed {
            start.add(self.status.cluster_id, peer_url, *has_run);
        }
    }
}

/// Everything that a start depends on. A caller leaves out what it can't read.
#[derive(Clone, Copy, Debug)]
pub struct StartFacts<'a> {
    /// Who asks.
    pub starter: Starter<'a>,
    /// This machine.
    pub me: &'a Instance,
    /// What its data dir holds.
    pub data: &'a MemberData,
    /// Damage in its log. etcd might cut the log there, and start without writes that it has acknowledged.
    pub log_damage: Option<&'a str>,
    /// What its agent has stored.
    pub state: &'a PersistentState,
    /// The reason in [`HOLD_FILE`].
    pub held_for: Option<&'a str>,
    /// Whether [`SIGN_OFF_FILE`] exists, or may.
    pub has_signed_off: bool,
    /// What the data shows of its history.
    pub provenance: Option<&'a Provenance>,
    /// Another directory in which etcd has run here.
    pub other_dir: Option<&'a OtherDataDir>,
    /// `ETCD_NAME`.
    pub name: &'a str,
    /// The members in this node's settings.
    pub configured: &'a [Seat],
    /// The lock table.
    pub table: Table<'a>,
    /// The answers to [`Verdict::AskPeers`]; `None` until the peers were asked.
    pub answers: Option<&'a [PeerAnswer]>,
    /// What [`restart`](crate::restart) has made of this start, if a restart may mean a restore.
    pub restart: Option<&'a StartDecision>,
    /// The coordinator's own finding, which also knows of a last survivor.
    pub(crate) diverged: Option<&'a Diverged>,
    /// Whether the member has just had quorum, so that the peers need not be asked.
    pub(crate) had_quorum: bool,
}

/// The result of [`decide`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The answer.
    Decided(StartDecision),
    /// Ask the etcds at these client URLs, and decide again with their answers.
    AskPeers(Vec<String>),
    /// etcd may start, for this reason, once this write has recorded its diverged data. No agent may be running, and the
    /// gates of its peers would take it for the recorded member.
    RecordFirst(String, Change),
}

impl Verdict {
    /// The answer for a caller that can neither ask peers nor write to the lock table.
    pub fn alone(self) -> StartDecision {
        match self {
            Self::Decided(decision) => decision,
            Self::AskPeers(_) | Self::RecordFirst(..) => StartDecision::Unknown(
                "this start depends on other machines: start the agent, which asks them".into(),
            ),
        }
    }
}

/// Decides whether etcd may start.
pub fn decide(facts: &StartFacts<'_>) -> Verdict {
    if facts.has_signed_off {
        let why = "this volume has signed off, so its agent must first claim its seat again in the lock table";
        return Verdict::Decided(StartDecision::Pending(why.into()));
    }
    let diverged = facts.diverged();
    let decision = unless_elsewhere(facts.by_this_machine(diverged.is_some()), facts.other_dir);
    if let Some(diverged) = diverged {
        return facts.decide_for_diverged(decision, diverged);
    }
    if !matches!(decision, StartDecision::Start(_)) {
        return Verdict::Decided(decision);
    }
    let damage = facts.log_damage.map(|why| format!("the log is unusable ({why})"));
    let cut = damage.or_else(|| why_log_is_cut(facts.data, facts.state.ran.as_ref())).map(|why| {
        format!(
            "{why}, so the data counts as lost: the agents replace this member, or restore the cluster"
        )
    });
    if let Some(why) = cut.or_else(|| facts.why_withheld()).or_else(|| facts.why_held()) {
        return Verdict::Decided(StartDecision::Pending(why));
    }
    // This start may have asked for a restore.
    match facts.restart.filter(|_| facts.state.seat_id.is_some()) {
        None => facts.unless_peers_object(decision),
        Some(allowed @ StartDecision::Start(_)) => facts.unless_peers_object(allowed.clone()),
        Some(refused) => Verdict::Decided(refused.clone()),
    }
}

/// The peer URL at which another agent with this machine's id has claimed `seat`, if this node is at `url`, which etcd
/// does not know. Either this node has just moved, or it is a clone.
pub(crate) fn claimed_elsewhere<'a>(
    records: &'a Records,
    seat: &Seat,
    me: &Instance,
    url: &str,
) -> Option<&'a str> {
    let owner = records.seat(seat.id).owner.as_ref().filter(|it| it.instance == *me)?;
    let claimed = owner.location.as_ref()?.peer_url.as_str();
    let is_away = claimed != url && !records.ctrl.as_ref()?.knows_url(seat, url);
    (is_away && !mutant::is(Mutant::SecondClusterHeard)).then_some(claimed)
}

impl<'a> StartFacts<'a> {
    /// The facts that every caller has.
    pub const fn new(
        starter: Starter<'a>,
        me: &'a Instance,
        data: &'a MemberData,
        state: &'a PersistentState,
    ) -> Self {
        Self {
            starter,
            me,
            data,
            log_damage: None,
            state,
            held_for: None,
            has_signed_off: false,
            provenance: None,
            other_dir: None,
            name: "",
            configured: &[],
            table: Table::Unread,
            answers: None,
            restart: None,
            diverged: None,
            had_quorum: false,
        }
    }

    /// Whether the lock table was read, and is no older copy.
    pub(crate) fn has_table(&self) -> bool {
        matches!(self.table, Table::Read(records) if records
            .ctrl
            .as_ref()
            .is_some_and(|ctrl| !ctrl.reached().is_behind(self.state.reached())))
    }

    /// What [`HOLD_FILE`] must keep of these facts: the lock table may not answer at the next start, and peers with
    /// another history may have passed this member by then.
    pub fn hold(&self) -> Option<String> {
        let Some(diverged) = self.diverged() else {
            return self.why_withheld().or_else(|| self.peers_refusal(&self.peer_check()?));
        };
        // Without the stores the peers may be unreachable too, so their silence proves nothing.
        let has_others = self.history()?.has_recorded_voter();
        has_others.then(|| format!("this node's data has diverged ({diverged})"))
    }

    fn history(&self) -> Option<SeatHistory<'a>> {
        let Table::Read(records) = self.table else { return None };
        SeatHistory::new(records, self.name).filter(|_| self.has_table())
    }

    fn node(&self) -> Option<&'a Seat> {
        self.configured.iter().find(|seat| seat.name == self.name)
    }

    fn stored_cluster(&self) -> StoredCluster {
        match self.table {
            // a table that has lost the cluster's record proves nothing about this machine
            Table::Read(records) => {
                records.ctrl.clone().map_or(StoredCluster::Unread, StoredCluster::Read)
            }
            Table::NotFounded => StoredCluster::NotFounded,
            Table::Unread => StoredCluster::Unread,
        }
    }

    /// Applies the boot rule, and refuses an older copy of the disk. The recorded index says nothing about diverged data.
    fn by_this_machine(&self, is_diverged: bool) -> StartDecision {
        let Self { me, data, state, .. } = *self;
        let unless_outdated = |decision| match self.table {
            Table::Read(records) if !is_diverged => {
                boot::unless_outdated(decision, data, state, records)
            }
            Table::Read(_) | Table::Unread | Table::NotFounded => decision,
        };
        match self.starter {
            // The permit would undo these faults of the coordinator.
            Starter::Agent(_)
                if [Mutant::StartForeign, Mutant::StartUnrecorded, Mutant::RanByOwner]
                    .into_iter()
                    .any(mutant::is) =>
            {
                StartDecision::Start(String::new())
            }
            Starter::Agent(start) => unless_outdated(boot::permitted(me, data, state, start)),
            Starter::AgentWithoutStores => {
                match boot::may_start(me, data, state, &self.stored_cluster()) {
                    Ok(_) => {
                        unless_outdated(StartDecision::Start("its own record allows it".into()))
                    }
                    Err(no) => no,
                }
            }
            Starter::Gate { joins } => {
                let table = self.stored_cluster();
                let decision = unless_outdated(boot::gate(me, data, state, &table));
                let Some(node) = self.node() else { return decision };
                boot::unless_added_by_hand(decision, (node, joins), data, state, &table)
            }
            Starter::Pod { joins, ran_at_setup, agent_agrees } => {
                let decision = match agent_agrees {
                    true => StartDecision::Start("the agent agrees".into()),
                    false => boot::gate_in_pod(me, data, state, ran_at_setup),
                };
                boot::unless_founding(decision, joins, data)
            }
        }
    }

    const fn is_gate(&self) -> bool {
        matches!(self.starter, Starter::Gate { .. })
    }

    fn diverged(&self) -> Option<Diverged> {
        if !self.is_gate() {
            return self.diverged.cloned();
        }
        self.history()?.compare(self.me, self.data, self.provenance?)
    }

    /// No agent starts diverged data. An operator may, unless the recorded cluster has gone on.
    fn decide_for_diverged(&self, decision: StartDecision, diverged: Diverged) -> Verdict {
        let Some((history, found)) = self.history().zip(self.provenance).filter(|_| self.is_gate())
        else {
            let why = format!("this node's data has diverged ({diverged})");
            return Verdict::Decided(StartDecision::Pending(why));
        };
        let Some(answers) = self.answers else {
            return ask(history.other_seats());
        };
        let statuses = Vec::from_iter(answers.iter().map(|it| it.status.clone()));
        match history.unless_beside_cluster(decision, &diverged, found, &statuses) {
            StartDecision::Start(why) => {
                Verdict::RecordFirst(why, history.recording(Some(diverged)))
            }
            no @ (StartDecision::Pending(_)
            | StartDecision::Fenced(_)
            | StartDecision::Unknown(_)) => Verdict::Decided(no),
        }
    }

    /// Why the records of other machines keep a sound member stopped.
    fn why_withheld(&self) -> Option<String> {
        let history = self.history()?;
        if history.has_diverged_peers() {
            return Some("it could overwrite the diverged data of other members".into());
        }
        let (seat, url) = (history.ctrl.seat(history.seat_id)?, &self.node()?.peer_url);
        let claimed = claimed_elsewhere(history.records, seat, self.me, url)?;
        Some(format!(
            "{} is on record at {claimed}, but this node has {url}, so it may be a clone: its agent starts etcd once \
             the node at that address is silent",
            seat.name
        ))
    }

    /// A hold is about a log, and counts until an agent ends it.
    pub(crate) fn why_held(&self) -> Option<String> {
        let why = self.held_for.filter(|_| self.data.log != LogState::Missing)?;
        Some(format!(
            "an earlier check holds this member back: {why}. Its agent ends the hold once the lock table and the other \
             agents show no danger. To end it by hand, delete the file {HOLD_FILE} in the state directory"
        ))
    }

    /// Peers without an agent are in no record, so they are asked.
    fn unless_peers_object(&self, decision: StartDecision) -> Verdict {
        let table = if self.is_gate() { self.stored_cluster() } else { StoredCluster::Unread };
        if let Some(mut start) =
            self.node().and_then(|node| EmptyStart::of(&decision, node, self.data, &table))
        {
            let Some(answers) = self.answers else {
                let urls = start.targets(self.configured).into_iter().map(Into::into);
                return Verdict::AskPeers(urls.collect());
            };
            answers.iter().for_each(|answer| answer.add_to(&mut start));
            return Verdict::Decided(start.refusal().unwrap_or(decision));
        }
        let Some(check) = self.peer_check() else { return Verdict::Decided(decision) };
        if self.answers.is_none() {
            return ask(&check.peers);
        }
        Verdict::Decided(self.peers_refusal(&check).map_or(decision, StartDecision::Pending))
    }

    fn peers_refusal(&self, check: &PeerCheck) -> Option<String> {
        self.answers?.iter().find_map(|answer| {
            let peer = check.peers.iter().find(|it| it.client_url == answer.client_url)?;
            check.refusal(peer, &answer.status)
        })
    }

    /// The comparison with the peers for a member that has a log. The agent makes it right before the start.
    pub(crate) fn peer_check(&self) -> Option<PeerCheck> {
        let found = self.provenance.filter(|it| self.data.log.owner() == Some(it.owner()))?;
        if self.had_quorum || self.state.ran.is_none() {
            return None;
        }
        let history = self.history();
        let left = history.zip(self.node()).and_then(|(history, node)| {
            let seat = history.ctrl.seat(history.seat_id)?;
            (!history.ctrl.knows_url(seat, &node.peer_url)).then_some(seat)
        });
        let peers: Vec<&Seat> = match history {
            // A member that has never had quorum has no history to lose.
            Some(it) => it.other_seats().filter(|_| it.origin().is_some()).chain(left).collect(),
            None => self.configured.iter().filter(|it| it.name != self.name).collect(),
        };
        (!peers.is_empty()).then(|| PeerCheck {
            peers: peers.into_iter().cloned().collect(),
            cluster_id: found.cluster_id,
            revision: found.revision,
            applied: self.data.database.as_ref().map(|it| it.last).unwrap_or_default(),
            moved: left.map(|_| found.member_id),
        })
    }
}

fn ask<'a>(seats: impl IntoIterator<Item = &'a Seat>) -> Verdict {
    Verdict::AskPeers(seats.into_iter().map(|it| it.client_url.clone()).collect())
}
