//! Remembers what the agent in a pod knows of its volume, and how far it is with signing off (`docs/protocol/pods.md`).

use crate::{
    cluster::Nonce,
    coordinator::policy::PodSettings,
    observation::LogSummary,
    time::Moment,
    turn::{DataEffect, Effect, EtcdEffect, FailureKind, MachineEffect, Outcome},
};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct OwnVolume {
    pub(crate) settings: PodSettings,
    /// The process named in the sign-off marker, if that may be on disk. Only the holder of the agent's lock writes one.
    pub(crate) marker: Option<Nonce>,
    pub(crate) ending: Option<Ending>,
}

/// The results of the steps since the pod began to end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Ending {
    pub(crate) since: Moment,
    /// When the marker of this process was known to be on disk.
    pub(crate) marked: Option<Moment>,
    pub(crate) is_covered: Option<bool>,
    /// The inner `None`: the log is damaged.
    pub(crate) log: Option<Option<LogSummary>>,
    pub(crate) is_saved: bool,
    pub(crate) failures: u32,
}

impl OwnVolume {
    pub(crate) fn take_outcome(&mut self, now: Moment, effect: &Effect, outcome: &Outcome) {
        if let (Effect::Machine(MachineEffect::StoreSignOff(marker)), Outcome::Ok) =
            (effect, outcome)
        {
            self.marker.clone_from(marker);
        }
        let failure = outcome.failure().map(|it| it.kind);
        let Some(ending) = &mut self.ending else { return };
        match (effect, outcome) {
            (Effect::Machine(MachineEffect::StoreSignOff(Some(_))), Outcome::Ok) => {
                ending.marked = Some(now);
            }
            (Effect::Etcd(EtcdEffect::ReadThroughPeers(..)), _) => {
                ending.is_covered = Some(*outcome == Outcome::PeerHasQuorum(true));
            }
            // A read that began for a fence may be of a log that has grown since.
            (Effect::Machine(MachineEffect::ReadLog), _) if ending.marked.is_none() => {}
            (Effect::Machine(MachineEffect::ReadLog), Outcome::Log(log)) => {
                ending.log = Some(Some(log.clone()));
            }
            (Effect::Machine(MachineEffect::ReadLog), _) if failure == Some(FailureKind::Bad) => {
                ending.log = Some(None);
            }
            (Effect::Data(DataEffect::SalvageCopy { is_local: false, .. }), Outcome::Saved(it)) => {
                let log = ending.log.iter().flatten().next();
                ending.is_saved = log.is_some_and(|log| it.last_entry() >= log.last_saved());
                ending.failures += u32::from(!ending.is_saved);
            }
            (Effect::Machine(_) | Effect::Data(DataEffect::SalvageCopy { .. }), _) => {
                ending.failures += u32::from(failure.is_some());
            }
            _ => {}
        }
    }
}
