//! Lists the sub-models, and describes them in words. The full model is too large for one search, so each
//! sub-model allows one kind of trouble and explores it completely.
//!
//! Together they show for each of these kinds that a restore never leads to two clusters that accept writes,
//! and loses no acknowledged write that a stopped member has. Everything else is left to the simulator.

use super::{
    action::{Action, Mishap},
    coverage::Coverage,
    faults::{A_QUORUM, ALWAYS, FaultKind},
};
use protocol::{
    cluster::blocking,
    registry::{Change, Records},
};

/// One part of the model.
#[derive(Clone, Debug)]
pub struct SubModel {
    /// Its name.
    pub name: &'static str,
    /// What it covers, in one sentence.
    pub covers: &'static str,
    /// The number of seats.
    pub members: usize,
    /// What has happened before it begins.
    pub begins: StartingPoint,
    /// Whether the agents were at the slow pace then.
    pub begins_slow: bool,
    /// The faults, and how often each may happen.
    pub faults: &'static [(FaultKind, u8)],
    /// Its bounds.
    pub bounds: Bounds,
    /// Whether effects on the machine (stop, start, swap, fence marker) are performed within the turn that
    /// asks for them.
    pub machine_at_once: bool,
    /// Whether an agent's write to its own seat's record is applied within its turn.
    pub seat_writes_at_once: bool,
    /// The situations that the search must reach.
    pub must_reach: &'static [Coverage],
    /// Whether an operator attests something false. Then S1 must break, and only S1.
    pub breaks: bool,
}

/// The bounds of a sub-model, beside the number of each fault. In all of them only one incarnation ends.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// How many attempts may begin.
    pub attempts: u64,
    /// How often the lease may be taken.
    pub leaders: u64,
    /// Whether the restore goes on after the commit. If not, the search goes on with what is left of the
    /// old incarnation.
    pub restores: bool,
    /// Up to which version of the cluster record a draft may be written; 0: restores are not prepared.
    pub drafts: u64,
}

impl Bounds {
    /// Whether a write is within the bounds. A write beyond them fails for its sender, so the search within
    /// the bounds is complete.
    pub(super) fn allow(&self, change: &Change, records: &Records) -> bool {
        let Some(ctrl) = &records.ctrl else { return false };
        let epoch = ctrl.lease.as_ref().map_or(0, |lease| lease.epoch);
        match change.name {
            "start fencing" => ctrl.attempt < self.attempts,
            "acquire" => epoch < self.leaders,
            "commit" => ctrl.inc == 1,
            "draft" => ctrl.version <= self.drafts,
            "advance" | "report" => self.restores,
            "replan" => false,
            // After an approval, each vote that comes or goes may change what the attempt waits for.
            "park" => ctrl.approved.is_empty(),
            // A voter may be removed, and a new member is not followed beyond its first stage.
            "membership" => ctrl.op.as_ref().is_none_or(|op| op.removed.is_some()),
            _other => true,
        }
    }
}

/// What has happened before the search begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartingPoint {
    /// Nothing.
    Settled,
    /// The first seats have lost their data, just enough to destroy the quorum.
    QuorumLost,
    /// The first seats have lost their data, one fewer than would destroy the quorum.
    OneLessLost,
    /// The first seat's member is etcd's leader and its agent has ended. The last seats have lost their
    /// data, one fewer than would destroy the quorum.
    LeaderCutOff,
    /// The machines of the first seats are terminated, just enough to destroy the quorum. New ones may start.
    MachinesGone,
}

impl StartingPoint {
    /// The actions that lead there.
    pub(super) fn actions(self, members: usize) -> Vec<Action> {
        let lost = blocking(members);
        let wipe = |seat| Action::Mishap(Mishap::Wipe(seat));
        match self {
            Self::Settled => Vec::new(),
            Self::QuorumLost => (0..lost).map(wipe).collect(),
            Self::MachinesGone => {
                (0..lost).map(|seat| Action::Mishap(Mishap::Terminate(seat))).collect()
            }
            Self::OneLessLost => (0..lost - 1).map(wipe).collect(),
            Self::LeaderCutOff => {
                let last = members - (lost - 1)..members;
                last.map(wipe).chain([Action::Crash(0)]).collect()
            }
        }
    }

    const fn description(self) -> &'static str {
        match self {
            Self::Settled => "all members are healthy",
            Self::QuorumLost => "a quorum's data is lost",
            Self::MachinesGone => "a quorum's machines are gone",
            Self::OneLessLost => "one member fewer has lost its data than would destroy the quorum",
            Self::LeaderCutOff => {
                "etcd's leader has no agent, one member fewer lost than destroys the quorum"
            }
        }
    }
}

impl SubModel {
    /// The same sub-model with this number of seats.
    #[must_use]
    pub fn with_members(self, members: usize) -> Self {
        Self { members, ..self }
    }

    /// Whether all agents allow an early attempt, and the time for any other never passes. In the other sub-models an
    /// attempt may begin at any moment, which includes the early ones.
    pub(super) fn is_only_early(&self) -> bool {
        self.name == EARLY
    }

    /// The faults and bounds in words.
    pub(crate) fn bounds_in_words(&self) -> String {
        let often = |count: u8| match count {
            ALWAYS => "unlimited".to_owned(),
            A_QUORUM => format!("x{}", blocking(self.members)),
            count => format!("x{count}"),
        };
        let faults: Vec<String> = self
            .faults
            .iter()
            .map(|(fault, count)| format!("{fault:?} {}", often(*count)))
            .collect();
        let Bounds { attempts, leaders, restores, .. } = self.bounds;
        format!(
            "{} seats; at first {}; {}; attempts {attempts}, leaders {leaders}{}; machine steps {}",
            self.members,
            self.begins.description(),
            if faults.is_empty() { "no faults".to_owned() } else { faults.join(", ") },
            if restores { ", restores run" } else { ", up to the commit only" },
            if self.machine_at_once { "at once" } else { "one by one" },
        )
    }
}

/// Up to the commit only, and with what old members may do after it.
pub(super) const fn decision(attempts: u64, leaders: u64) -> Bounds {
    Bounds { attempts, leaders, restores: false, drafts: 0 }
}

const EARLY: &str = "early";

pub(super) const BASE: SubModel = SubModel {
    name: "",
    covers: "",
    members: 3,
    begins: StartingPoint::Settled,
    begins_slow: false,
    faults: &[],
    bounds: decision(1, 1),
    machine_at_once: true,
    seat_writes_at_once: true,
    must_reach: &[],
    breaks: false,
};

/// The sub-models of the default mode.
pub const ALL: &[SubModel] = &[
    SubModel {
        name: "wipes",
        covers: "a quorum's data volumes are emptied at any time; explored until the cluster is complete again",
        faults: &[(FaultKind::Wipe, A_QUORUM)],
        bounds: Bounds { restores: true, ..decision(1, 1) },
        must_reach: &[Coverage::Opened, Coverage::Healed, Coverage::LostData, Coverage::Consented],
        ..BASE
    },
    SubModel {
        name: "drafts",
        covers: "a restore is drafted and prepared at any time before the commit; explored until the cluster is complete again",
        begins: StartingPoint::QuorumLost,
        bounds: Bounds { restores: true, drafts: 2, ..decision(1, 1) },
        must_reach: &[Coverage::OpenedUnstarted, Coverage::Healed],
        ..BASE
    },
    SubModel {
        name: "waking",
        covers: "the quorum is lost at the slow pace, and an agent ends at any time",
        begins: StartingPoint::QuorumLost,
        begins_slow: true,
        faults: &[(FaultKind::Crash, 1)],
        must_reach: &[Coverage::LostData, Coverage::Reseated],
        ..BASE
    },
    SubModel {
        name: EARLY,
        covers: "only an early attempt is ever due; the last disk is lost at any time, and votes may report false failures",
        begins: StartingPoint::OneLessLost,
        faults: &[(FaultKind::Wipe, 1), (FaultKind::FalseVotes, ALWAYS)],
        must_reach: &[Coverage::LostData, Coverage::Consented],
        ..BASE
    },
    SubModel {
        name: "lies",
        covers: "nothing is lost, votes may report failures that did not happen, and two agents lead in turn",
        faults: &[(FaultKind::FalseVotes, ALWAYS)],
        bounds: decision(1, 2),
        must_reach: &[Coverage::Aborted, Coverage::RunsAgain, Coverage::TwoLeaders],
        ..BASE
    },
    SubModel {
        name: "leaders",
        covers: "the lease is taken over twice, and earlier leaders go on as if they still had it",
        begins: StartingPoint::QuorumLost,
        bounds: decision(1, 3),
        must_reach: &[Coverage::TwoLeaders, Coverage::Refused],
        ..BASE
    },
    SubModel {
        name: "attempts",
        covers: "an agent ends at any time; a second attempt follows an aborted one",
        begins: StartingPoint::QuorumLost,
        faults: &[(FaultKind::Crash, 1)],
        bounds: decision(2, 1),
        must_reach: &[Coverage::SecondAttempt, Coverage::Reseated],
        ..BASE
    },
    SubModel {
        name: "steps",
        covers: "an agent ends between any two effects on its machine",
        begins: StartingPoint::QuorumLost,
        faults: &[(FaultKind::Crash, 1)],
        machine_at_once: false,
        seat_writes_at_once: false,
        must_reach: &[Coverage::Reseated],
        ..BASE
    },
    SubModel {
        name: "late",
        covers: "a write is given up and applied later, perhaps during another attempt",
        begins: StartingPoint::QuorumLost,
        faults: &[(FaultKind::LateWrite, 1)],
        bounds: decision(2, 1),
        seat_writes_at_once: false,
        must_reach: &[Coverage::LateWrite],
        ..BASE
    },
    SubModel {
        name: "twice",
        covers: "a write is applied twice, the second time at any later moment",
        begins: StartingPoint::QuorumLost,
        faults: &[(FaultKind::RepeatedWrite, 1)],
        bounds: decision(2, 1),
        seat_writes_at_once: false,
        must_reach: &[Coverage::LateWrite],
        ..BASE
    },
    SubModel {
        name: "gates",
        covers: "systemd starts etcd between any two effects, while votes may report false failures",
        begins: StartingPoint::OneLessLost,
        faults: &[(FaultKind::FalseVotes, ALWAYS), (FaultKind::Gate, 1)],
        machine_at_once: false,
        must_reach: &[Coverage::Aborted],
        ..BASE
    },
    SubModel {
        name: "silence",
        covers: "the stores do not answer, and members start by the records on their own disks",
        begins: StartingPoint::OneLessLost,
        faults: &[
            (FaultKind::FalseVotes, ALWAYS),
            (FaultKind::PowerCut, 1),
            (FaultKind::NoStores, 1),
        ],
        must_reach: &[Coverage::Aborted],
        ..BASE
    },
    SubModel {
        name: "disks",
        covers: "a root disk is lost, while votes may report false failures",
        begins: StartingPoint::OneLessLost,
        faults: &[(FaultKind::FalseVotes, ALWAYS), (FaultKind::LoseRoot, 1)],
        ..BASE
    },
    SubModel {
        name: "volumes",
        covers: "a machine is terminated, and its volume is mounted on another, which takes the member over",
        begins: StartingPoint::OneLessLost,
        faults: &[
            (FaultKind::FalseVotes, ALWAYS),
            (FaultKind::Terminate, 1),
            (FaultKind::MoveVolume, 1),
        ],
        must_reach: &[Coverage::TakenOver],
        ..BASE
    },
    SubModel {
        name: "logs",
        covers: "clients write during an attempt; the writes are acknowledged before or after the commit",
        begins: StartingPoint::LeaderCutOff,
        faults: &[(FaultKind::Put, 1), (FaultKind::FalseVotes, ALWAYS)],
        must_reach: &[Coverage::Acknowledged, Coverage::LateAcknowledgement],
        ..BASE
    },
    SubModel {
        name: "pauses",
        covers: "an operator pauses the agents at any time, and lets them go on",
        begins: StartingPoint::QuorumLost,
        faults: &[(FaultKind::Pause, 1)],
        must_reach: &[Coverage::Paused],
        ..BASE
    },
    SubModel {
        name: "without",
        covers: "an operator runs `restore --without` at any time, while new machines claim the seats",
        begins: StartingPoint::MachinesGone,
        faults: &[(FaultKind::RestoreWithout, 1)],
        must_reach: &[Coverage::FewerNodes],
        ..BASE
    },
    SubModel {
        name: "leaving",
        covers: "an operator runs `remove`, and a quorum's data volumes are emptied at any time",
        faults: &[(FaultKind::Remove, 1), (FaultKind::Wipe, A_QUORUM)],
        must_reach: &[Coverage::LeavingInterrupted],
        ..BASE
    },
    SubModel {
        name: "perjury",
        covers: "an operator attests that a machine is gone although it runs: only this may break S1",
        begins: StartingPoint::OneLessLost,
        faults: &[(FaultKind::Attest, 1), (FaultKind::FalseVotes, ALWAYS)],
        breaks: true,
        ..BASE
    },
];
