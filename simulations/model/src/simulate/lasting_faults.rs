//! Faults that nobody repairs, and that may show only when a restore or a start needs what they have broken. Only the
//! runs that judge [`statements`](super::statements) have them.

use super::Sim;
use protocol::{
    checks::{CheckKind, PeerTrust},
    turn::{DataEffect, DraftEffect, Effect, Lane, MachineEffect, Outcome},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastingFault {
    FullDisk,
    ReadOnlyDisk,
    FrozenDisk,
    MissingPrograms,
    /// Each of etcd's programs is killed as soon as it runs.
    KilledPrograms,
    /// The other members refuse the peer certificate from etcd's next start on.
    WrongCertificate,
    /// The same, although the certificate is valid for the node's own authorities.
    OtherAuthority,
    /// The bucket does not answer its reads of snapshots.
    HangingReads,
    /// Neither store takes its requests, as with revoked credentials or a wrong prefix.
    NoStores,
    /// The bucket takes votes, and no snapshots.
    RefusedSnapshots,
    /// The bucket lists nothing.
    RefusedListings,
    /// A proxy passes only small objects.
    SmallObjects,
    CutLinks,
}

const ALL: [LastingFault; 13] = [
    LastingFault::FullDisk,
    LastingFault::ReadOnlyDisk,
    LastingFault::FrozenDisk,
    LastingFault::MissingPrograms,
    LastingFault::KilledPrograms,
    LastingFault::WrongCertificate,
    LastingFault::OtherAuthority,
    LastingFault::HangingReads,
    LastingFault::NoStores,
    LastingFault::RefusedSnapshots,
    LastingFault::RefusedListings,
    LastingFault::SmallObjects,
    LastingFault::CutLinks,
];

impl Sim {
    /// Gives some machines one of the faults: one cause often strikes several.
    pub(super) fn inject_lasting_fault(&mut self) {
        let fault = ALL[self.rng.usize(..ALL.len())];
        let living = (0..self.machines.len()).filter(|at| !self.machines[*at].terminated);
        let count = if self.rng.bool() { 1 } else { self.rng.usize(1..=self.options.members) };
        self.history.last_fault_at = self.now;
        for machine in self.rng.choose_multiple(Vec::from_iter(living), count) {
            let name = self.machines[machine].instance.0.clone();
            self.say(&name, &format!("!! {fault:?} for good"));
            self.lasting.insert(machine, fault);
            let here = &mut self.machines[machine];
            match fault {
                LastingFault::FullDisk => here.disk_full = true,
                LastingFault::ReadOnlyDisk | LastingFault::FrozenDisk => here.etcd = None,
                LastingFault::NoStores => {
                    (here.cut_from_table, here.cut_from_bucket) = (true, true)
                }
                LastingFault::CutLinks => here.cut_from_peers = true,
                // A new agent checks at once, so the run need not last as long as that evidence does.
                LastingFault::SmallObjects | LastingFault::RefusedListings
                    if !here.frozen && self.agents.iter().any(|it| it.machine == machine) =>
                {
                    self.kill_agent(machine);
                    self.start_agent(machine);
                }
                _ => {}
            }
        }
        self.schedule_raft();
    }

    /// The outcome of an effect, if a lasting fault decides it.
    pub(super) fn lasting_outcome(&mut self, machine: usize, effect: &Effect) -> Option<Outcome> {
        let fault = *self.lasting.get(&machine)?;
        let starts = matches!(effect, Effect::Machine(MachineEffect::Start(..)));
        let saves = matches!(
            effect,
            Effect::Data(
                DataEffect::Save(_)
                    | DataEffect::SalvageCopy { .. }
                    | DataEffect::SalvageRunning { .. }
                    | DataEffect::SalvageDiverged { .. }
                    | DataEffect::UploadLocal(_)
                    | DataEffect::PutPlan(_)
            )
        );
        let restores = matches!(
            effect,
            Effect::Data(DataEffect::Restore { .. } | DataEffect::Verify(_) | DataEffect::OpenCopy)
                | Effect::Draft(DraftEffect::Prepare(_))
        );
        let writes = saves || restores || effect.lane() == Lane::Machine;
        let fails = match fault {
            LastingFault::ReadOnlyDisk => writes,
            LastingFault::FrozenDisk => writes || effect.lane() == Lane::Observe,
            LastingFault::KilledPrograms if starts => return Some(Outcome::Ok),
            LastingFault::MissingPrograms | LastingFault::KilledPrograms => starts || restores,
            LastingFault::RefusedSnapshots => saves,
            LastingFault::RefusedListings => {
                matches!(effect, Effect::Data(DataEffect::ReadCatalogue { .. }))
            }
            LastingFault::SmallObjects if saves => true,
            LastingFault::HangingReads | LastingFault::SmallObjects => {
                restores && !matches!(effect, Effect::Data(DataEffect::OpenCopy))
            }
            LastingFault::WrongCertificate | LastingFault::OtherAuthority => {
                self.machines[machine].cut_from_peers |= starts;
                false
            }
            _ => false,
        };
        fails.then(|| Outcome::unavailable(format!("{fault:?}")))
    }

    pub(super) fn peer_trust(&self, machine: usize) -> PeerTrust {
        let has_own = self.lasting.get(&machine) == Some(&LastingFault::OtherAuthority);
        let signer = if has_own { machine as u32 + 1 } else { 0 };
        PeerTrust::new(vec![signer], vec![0, signer])
    }

    /// Whether a lasting fault makes this check fail.
    pub(super) fn fails_for_good(&self, machine: usize, kind: CheckKind) -> bool {
        match self.lasting.get(&machine) {
            None
            | Some(
                LastingFault::NoStores | LastingFault::CutLinks | LastingFault::OtherAuthority,
            ) => false,
            Some(LastingFault::HangingReads) => matches!(
                kind,
                CheckKind::Look
                    | CheckKind::LookWithNode
                    | CheckKind::Verify
                    | CheckKind::Rehearse
                    | CheckKind::Transfer
            ),
            Some(LastingFault::RefusedSnapshots) => {
                matches!(kind, CheckKind::Upload | CheckKind::Transfer)
            }
            Some(LastingFault::RefusedListings) => {
                matches!(kind, CheckKind::Listing | CheckKind::List(_))
            }
            Some(LastingFault::SmallObjects) => {
                matches!(kind, CheckKind::Transfer | CheckKind::Verify | CheckKind::Rehearse)
            }
            Some(_) => kind == CheckKind::Node,
        }
    }
}
