//! Lists everything that can happen in a state.

use super::machine::seat_name;
use protocol::{cluster::SeatId, registry::RestoreRequest, turn::Command};

/// One thing that can happen. Machines are numbered: first the original ones by seat, then their
/// replacements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Action {
    /// An agent takes a turn.
    Turn(usize, TurnConditions),
    /// An operator gives an agent a command.
    Command(usize, OperatorCommand),
    /// An effect that an agent asked for is performed, and the agent gets the result.
    Perform(usize, usize),
    /// A write is applied, and a copy of it will arrive later.
    PerformTwice(usize, usize),
    /// An agent gives up a write that is still under way.
    GiveUp(usize, usize),
    /// A write that was under way reaches the lock table.
    DeliverLate,
    /// The agent's process ends.
    Crash(usize),
    /// A new agent process starts.
    StartAgent(usize),
    /// A machine fails, or its service manager acts.
    Mishap(Mishap),
    /// etcd members exchange messages with each other or with a client.
    Raft(Raft),
    /// A pod or a volume of a StatefulSet comes or goes.
    Pod(PodChange),
}

/// What Kubernetes does to the pod on a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum PodChange {
    /// The agent is told that its pod ends.
    Ends(usize),
    /// The pod is gone, however far its agent was.
    Exits(usize),
    /// A pod with the same name gets a new volume.
    NewVolume(usize),
}

/// Failures of machines, and what service managers do on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Mishap {
    /// The machine loses power.
    PowerCut(usize),
    /// The data volume is emptied.
    Wipe(usize),
    /// The machine is terminated, its volume remains, and a new machine takes its seat.
    Terminate(usize),
    /// A volume moves from one machine to another.
    MoveVolume(usize, usize),
    /// The root disk is lost.
    LoseRoot(usize),
    /// The service manager runs the gate, which allows the start.
    AskGate(usize),
    /// The service manager starts etcd.
    Fork(usize),
}

/// Messages between etcd members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Raft {
    /// A client's write reaches a leader.
    Put(usize),
    /// A leader's log reaches a follower, which acknowledges it.
    Append(usize, usize),
    /// A leader counts its acknowledgements.
    Commit(usize),
}

/// Commands of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum OperatorCommand {
    /// State that the machine of this seat is gone for good.
    Attest(usize),
    /// Restore the cluster without the first seats; the number says how many.
    RestoreWithout(usize),
    /// Take this seat's member out of the cluster.
    Remove(usize),
    /// Pause: begin no attempt.
    Pause,
    /// Resume after a pause.
    Resume,
    /// Approve what the attempt with this number asks.
    Approve(u64),
}

/// What is true in one turn, beside the records and the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum TurnConditions {
    /// No timeout has passed, and all votes are true.
    Patient,
    /// All timeouts have passed, those of the others' leases too.
    Hasty,
    /// All timeouts have passed, and all votes report a failure, true or not. The agent's own etcd does not
    /// answer in time.
    FalseVotes,
    /// All timeouts have passed, and no vote of another agent arrives.
    NoVotes,
    /// The same, and the agent's own etcd does not answer in time.
    Alone,
    /// Neither store has answered for longer than any timeout.
    NoStores,
}

impl TurnConditions {
    /// Whether no timeout has passed.
    pub(super) const fn is_patient(self) -> bool {
        matches!(self, Self::Patient)
    }
}

/// The command as the coordinator receives it.
pub(super) fn command(command: OperatorCommand) -> Command {
    let (by, because) = ("an operator".to_owned(), "because".to_owned());
    match command {
        OperatorCommand::Attest(seat) => {
            Command::Attest { seat_id: SeatId(seat as u8), by, because }
        }
        OperatorCommand::RestoreWithout(gone) => {
            let (source, scope, attempt) = (None, Vec::new(), None);
            let request = RestoreRequest { rollback: false, source, scope, by, because, attempt };
            Command::RestoreWithout { names: (0..gone).map(seat_name).collect(), request }
        }
        OperatorCommand::Remove(seat) => Command::Remove { name: seat_name(seat), because },
        OperatorCommand::Pause => Command::Pause { because, until: None },
        OperatorCommand::Resume => Command::Resume,
        OperatorCommand::Approve(attempt) => Command::Approve { attempt },
    }
}
