//! Lists the faults, and counts how often each may still happen.
//!
//! In: the number of each fault in a sub-model. Out: whether a fault may happen once more. Everything that
//! could happen without end is counted here, so that the number of states is finite.

/// A fault, or another event that happens a limited number of times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FaultKind {
    /// An agent process ends, and the effects that it asked for are not performed.
    Crash,
    /// A machine loses power and boots again.
    PowerCut,
    /// A data volume is emptied.
    Wipe,
    /// A machine is terminated, its data volume remains, and a new machine takes its seat.
    Terminate,
    /// The volume of a terminated machine is mounted on a new one.
    MoveVolume,
    /// A machine loses power, and boots with a new root disk.
    LoseRoot,
    /// An agent gives up a write, or ends, and the write is applied later.
    LateWrite,
    /// A write is applied twice, the second time later.
    RepeatedWrite,
    /// An operator attests that a machine is gone, although it still runs or may run again.
    Attest,
    /// An operator asks for a restore without the machines that are gone.
    RestoreWithout,
    /// An operator begins the removal of a member. etcd is never told, so both sets of voters stay on record.
    Remove,
    /// An operator pauses the agents, and may resume them.
    Pause,
    /// An agent can't reach the stores for longer than any timeout.
    NoStores,
    /// All votes report a failure, true or not.
    FalseVotes,
    /// A service manager runs the gate and starts etcd by itself.
    Gate,
    /// A client writes.
    Put,
}

/// Any number of times.
pub(crate) const ALWAYS: u8 = u8::MAX;

/// As many as destroy the quorum.
pub(crate) const A_QUORUM: u8 = u8::MAX - 1;

const KINDS: usize = FaultKind::Put as usize + 1;

/// The faults that may still happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Allowance([u8; KINDS]);

impl Allowance {
    /// Allows these faults, each this many times.
    pub(super) fn of(faults: &[(FaultKind, u8)], members: usize) -> Self {
        let mut counts = [0; KINDS];
        for (fault, count) in faults {
            let lost = protocol::cluster::blocking(members) as u8;
            counts[*fault as usize] = if *count == A_QUORUM { lost } else { *count };
        }
        Self(counts)
    }

    /// Allows all faults any number of times.
    pub(super) const fn any() -> Self {
        Self([ALWAYS; KINDS])
    }

    /// Whether the fault may happen once more.
    pub(super) const fn has(&self, fault: FaultKind) -> bool {
        self.0[fault as usize] > 0
    }

    /// What remains after the fault has happened; `None`: it may not happen.
    pub(super) fn spend(&self, fault: FaultKind) -> Option<Self> {
        let mut rest = *self;
        let count = &mut rest.0[fault as usize];
        *count = match *count {
            ALWAYS => ALWAYS,
            count => count.checked_sub(1)?,
        };
        Some(rest)
    }
}
