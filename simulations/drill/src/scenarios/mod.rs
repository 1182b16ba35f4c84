//! The list of drills on local processes.
//!
//! In: a name from the command line. Out: a report. A name may have variants, such as
//! `all-disks-lost:deleted-directory`; the name alone runs all of them, each on a cluster of its own.

mod test_cluster;
mod crowded;
mod disks;
mod downgrade;
mod mixed_agents;
mod patroni;
mod postgres;
mod evidence;
mod leader_killed;
mod lease;
mod lock_moved;
mod moved;
mod no_restore;
mod older_table;
mod operator;
mod snapshots;
mod damage;
mod saved;
mod prepared;
pub mod random;
mod slow_pace;
mod encrypted;
mod store_down;
mod strangers;
mod too_old;
mod twice;
mod upgrade;
pub mod standalone;

pub use self::{
    downgrade::DowngradeSurvivor, mixed_agents::LeadingAgent, moved::MembersChange,
    operator::OperatorDrill, patroni::PatroniDrill, prepared::Preparation,
};
use super::{cluster::DrillOptions, report::Report, timeline::Tell};
use crate::scenarios::test_cluster::TestCluster;
use protocol::lock::LockKind;
use sim_stores::trouble::Trouble;

/// How all disks are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disks {
    /// etcd is killed and the data volume is emptied.
    Wiped,
    /// The agent's files on the root disk are deleted too.
    WithRootState,
    /// The data is deleted while etcd runs. etcd goes on acknowledging writes until it is stopped.
    DeletedDirectory,
}

/// What one member loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// All of its data.
    Everything,
    /// Its write-ahead log. The database remains.
    Log,
    /// Its data volume. The write-ahead log is on another disk.
    DataBesideLog,
}

impl Part {
    const fn shows(self) -> &'static str {
        match self {
            Self::Everything => {
                "one member loses its disk and is replaced; nothing is restored or lost"
            }
            Self::Log => {
                "one member loses its write-ahead log and is replaced; nothing is restored"
            }
            Self::DataBesideLog => {
                "one member loses its data volume, but not its log, and is replaced; nothing is restored"
            }
        }
    }
}

/// How a cluster recovers after a majority of its machines disappeared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// New machines take the seats.
    Replacements,
    /// `minMembers: 1` allows a restore on the survivor alone.
    MinMembersOne,
}

/// What happens to the snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Snapshots {
    /// The newest snapshot is the end of a chain.
    Chain,
    /// The newest snapshot is the end of a chain, and all are encrypted.
    Sealed,
    /// The newest snapshots are damaged in the bucket.
    Damaged,
    /// Most keys are missing in the newest snapshots.
    Doubtful,
    /// An operator goes back to an earlier one while the cluster serves.
    GoneBackTo,
}

impl Snapshots {
    const fn shows(self) -> &'static str {
        match self {
            Self::Chain => {
                "all disks are lost; a full snapshot and the incremental ones after it are restored"
            }
            Self::Sealed => {
                "all disks are lost; an encrypted snapshot is restored, and the bucket reveals nothing"
            }
            Self::Damaged => {
                "damaged snapshots are reported; all disks are lost, and the newest undamaged one is restored"
            }
            Self::Doubtful => {
                "the newest snapshots lack most keys; all disks are lost, and an operator has to decide"
            }
            Self::GoneBackTo => {
                "an operator goes back to an earlier snapshot while the cluster serves; exactly the later writes are lost"
            }
        }
    }
}

/// A drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// A majority loses its disks, and the other members survive.
    QuorumLost {
        /// No writes are under way when the disks are lost.
        rested: bool,
    },
    /// All members lose their disks.
    AllDisksLost(Disks),
    /// One member loses its disk or a part of its data.
    OneMemberLost(Part),
    /// All etcds are killed, and the disks remain.
    AllKilled {
        /// All machines lose power while neither store can be reached.
        stores_silent: bool,
    },
    /// The leading agent is killed in this phase.
    LeaderKilled(&'static str),
    /// A majority of the machines disappears with their agents.
    NoEvidence(Outcome),
    /// A minority loses its disks while another machine reboots.
    Reboot,
    /// The quorum is lost again in phase HEALING and in phase OPEN.
    Twice,
    /// An etcd lease expires between the restore and phase OPEN.
    ShortLease,
    /// A restore is prepared while the loss is confirmed.
    Prepared(Preparation),
    /// Something fails while the agents are at the slow pace.
    SlowPace {
        /// One agent dies, and its machine is attested. Otherwise the quorum is lost.
        attests: bool,
    },
    /// S3 can't be reached from before the failure on.
    S3Down,
    /// Disks are lost in the middle of a downgrade of etcd.
    Downgrade(DowngradeSurvivor),
    /// The quorum is lost while released agents run beside new ones.
    MixedAgents(LeadingAgent),
    /// An operator looks at the cluster, or takes a restore back.
    Operator(OperatorDrill),
    /// Patroni and PostgreSQL use the cluster that loses its quorum.
    Patroni(PatroniDrill),
    /// All members lose their disks, and the newest snapshots need more than one file, are encrypted,
    /// damaged or doubtful.
    Snapshots(Snapshots),
    /// The lock table is restored from an older copy, and the quorum is lost.
    OlderTable {
        /// The table is repaired before the quorum is lost.
        repaired_first: bool,
    },
    /// The lock table is moved to the bucket and back, and disks are lost after each move.
    LockMoved,
    /// Agents of another cluster on the same machines get this cluster's prefix.
    SecondCluster,
    /// A member was added to etcd before the agents were installed, and never started.
    StaleMember,
    /// Nodes get an etcd that is older than the snapshots.
    TooOld,
    /// Members have other addresses or names, or were added later.
    Members(MembersChange),
    /// All members lose their disks, and the bucket is full of other objects.
    CrowdedBucket,
    /// A majority loses its disks in the middle of a rolling upgrade of etcd.
    Upgrade {
        /// The members that keep their data have the newer etcd, and the others the older one.
        newer_survives: bool,
    },
}

/// All drills, the short ones first.
pub const ALL: [Scenario; 67] = [
    Scenario::QuorumLost { rested: false },
    Scenario::QuorumLost { rested: true },
    Scenario::OneMemberLost(Part::Everything),
    Scenario::OneMemberLost(Part::Log),
    Scenario::OneMemberLost(Part::DataBesideLog),
    Scenario::AllKilled { stores_silent: false },
    Scenario::AllKilled { stores_silent: true },
    Scenario::AllDisksLost(Disks::Wiped),
    Scenario::AllDisksLost(Disks::WithRootState),
    Scenario::AllDisksLost(Disks::DeletedDirectory),
    Scenario::Snapshots(Snapshots::Chain),
    Scenario::Snapshots(Snapshots::Sealed),
    Scenario::Snapshots(Snapshots::Damaged),
    Scenario::Snapshots(Snapshots::Doubtful),
    Scenario::Snapshots(Snapshots::GoneBackTo),
    Scenario::Operator(OperatorDrill::Status),
    Scenario::Operator(OperatorDrill::Undo),
    Scenario::Operator(OperatorDrill::OldMember),
    Scenario::Operator(OperatorDrill::UndoUnsaved),
    Scenario::Operator(OperatorDrill::DamagedSource),
    Scenario::Operator(OperatorDrill::Stuck),
    Scenario::Operator(OperatorDrill::OldPassword),
    Scenario::Operator(OperatorDrill::Prometheus),
    Scenario::Prepared(Preparation::InTime),
    Scenario::Prepared(Preparation::FalseAlarm),
    Scenario::Prepared(Preparation::AgentsKilled),
    Scenario::Prepared(Preparation::DiskFull),
    Scenario::SlowPace { attests: false },
    Scenario::SlowPace { attests: true },
    Scenario::Reboot,
    Scenario::Twice,
    Scenario::ShortLease,
    Scenario::S3Down,
    Scenario::OlderTable { repaired_first: true },
    Scenario::OlderTable { repaired_first: false },
    Scenario::LockMoved,
    Scenario::SecondCluster,
    Scenario::StaleMember,
    Scenario::TooOld,
    Scenario::Members(MembersChange::Moved),
    Scenario::Members(MembersChange::Updated),
    Scenario::Members(MembersChange::Renamed),
    Scenario::Members(MembersChange::Grown),
    Scenario::CrowdedBucket,
    Scenario::Upgrade { newer_survives: true },
    Scenario::Upgrade { newer_survives: false },
    Scenario::NoEvidence(Outcome::Replacements),
    Scenario::NoEvidence(Outcome::MinMembersOne),
    Scenario::LeaderKilled("fencing"),
    Scenario::LeaderKilled("committed"),
    Scenario::LeaderKilled("restoring"),
    Scenario::LeaderKilled("starting"),
    Scenario::LeaderKilled("verifying"),
    Scenario::LeaderKilled("open"),
    Scenario::LeaderKilled("healing"),
    Scenario::LeaderKilled("aborted"),
    Scenario::Downgrade(DowngradeSurvivor::Newer),
    Scenario::Downgrade(DowngradeSurvivor::Older),
    Scenario::Downgrade(DowngradeSurvivor::None),
    Scenario::MixedAgents(LeadingAgent::Released),
    Scenario::MixedAgents(LeadingAgent::New),
    Scenario::Patroni(PatroniDrill::QuorumLost),
    Scenario::Patroni(PatroniDrill::Failsafe),
    Scenario::Patroni(PatroniDrill::OldSnapshot),
    Scenario::Patroni(PatroniDrill::PrePromote),
    Scenario::Patroni(PatroniDrill::PrePromoteFailsafe),
    Scenario::Patroni(PatroniDrill::Approved),
];

impl Scenario {
    /// Name and variant, as on the command line.
    pub fn name(self) -> String {
        match self {
            Self::QuorumLost { rested: false } => "quorum-lost".into(),
            Self::QuorumLost { rested: true } => "quorum-lost:rested".into(),
            Self::AllDisksLost(Disks::Wiped) => "all-disks-lost".into(),
            Self::AllDisksLost(Disks::WithRootState) => "all-disks-lost:root-state".into(),
            Self::AllDisksLost(Disks::DeletedDirectory) => {
                "all-disks-lost:deleted-directory".into()
            }
            Self::OneMemberLost(Part::Everything) => "one-member-lost".into(),
            Self::OneMemberLost(Part::Log) => "one-member-lost:log".into(),
            Self::OneMemberLost(Part::DataBesideLog) => "one-member-lost:data".into(),
            Self::AllKilled { stores_silent: false } => "all-killed".into(),
            Self::AllKilled { stores_silent: true } => "all-killed:stores-silent".into(),
            Self::LeaderKilled(point) => format!("leader-killed:{point}"),
            Self::NoEvidence(Outcome::Replacements) => "no-evidence:replacements".into(),
            Self::NoEvidence(Outcome::MinMembersOne) => "no-evidence:min-members-1".into(),
            Self::Prepared(what) => what.name().into(),
            Self::SlowPace { attests: false } => "slow-pace:quorum-lost".into(),
            Self::SlowPace { attests: true } => "slow-pace:attest".into(),
            Self::Reboot => "reboot".into(),
            Self::Twice => "twice".into(),
            Self::ShortLease => "short-lease".into(),
            Self::S3Down => "s3-down".into(),
            Self::Downgrade(survivor) => format!("downgrade:{}", survivor.name()),
            Self::MixedAgents(leading) => format!("mixed-agents:{}-leads", leading.name()),
            Self::Patroni(drill) => format!("patroni:{}", drill.name()),
            Self::Operator(drill) => format!("operator:{}", drill.name()),
            Self::OlderTable { repaired_first: true } => "older-table:repaired".into(),
            Self::OlderTable { repaired_first: false } => "older-table:quorum-lost".into(),
            Self::LockMoved => "lock-moved".into(),
            Self::SecondCluster => "second-cluster".into(),
            Self::StaleMember => "stale-member".into(),
            Self::TooOld => "too-old".into(),
            Self::Members(change) => change.name().into(),
            Self::CrowdedBucket => "crowded-bucket".into(),
            Self::Upgrade { newer_survives: true } => "upgrade:newer-survives".into(),
            Self::Upgrade { newer_survives: false } => "upgrade:older-survives".into(),
            Self::Snapshots(Snapshots::Chain) => "snapshots:chain".into(),
            Self::Snapshots(Snapshots::Sealed) => "snapshots:sealed".into(),
            Self::Snapshots(Snapshots::Damaged) => "snapshots:damaged".into(),
            Self::Snapshots(Snapshots::Doubtful) => "snapshots:doubtful".into(),
            Self::Snapshots(Snapshots::GoneBackTo) => "snapshots:gone-back-to".into(),
        }
    }

    /// A description.
    pub const fn shows(self) -> &'static str {
        match self {
            Self::QuorumLost { rested: false } => {
                "a majority loses its disks under load; all writes that a survivor has are kept"
            }
            Self::QuorumLost { rested: true } => {
                "a majority loses its disks while no write is under way; no write is lost"
            }
            Self::AllDisksLost(Disks::Wiped) => {
                "all disks are lost; the newest snapshot is restored, and only later writes are lost"
            }
            Self::AllDisksLost(Disks::WithRootState) => {
                "all disks and the agents' own files are lost; the newest snapshot is restored"
            }
            Self::AllDisksLost(Disks::DeletedDirectory) => {
                "all data is deleted while etcd runs; the newest snapshot is restored after etcd is stopped"
            }
            Self::OneMemberLost(part) => part.shows(),
            Self::Members(change) => change.shows(),
            Self::Downgrade(survivor) => survivor.shows(),
            Self::MixedAgents(leading) => leading.shows(),
            Self::Patroni(drill) => drill.shows(),
            Self::Prepared(what) => what.shows(),
            Self::SlowPace { attests } => slow_pace::shows(attests),
            Self::Operator(drill) => drill.shows(),
            Self::AllKilled { stores_silent: false } => {
                "all etcds are killed, and their data remains; they are started again without a restore"
            }
            Self::AllKilled { stores_silent: true } => {
                "all machines lose power while S3 and DynamoDB do not answer; etcd starts again without them"
            }
            Self::LeaderKilled(_) => {
                "the leading agent is killed in this phase; another agent takes the lease and finishes"
            }
            Self::NoEvidence(Outcome::Replacements) => {
                "a majority of the machines disappears; an operator attests that, and new machines take their seats"
            }
            Self::NoEvidence(Outcome::MinMembersOne) => {
                "a majority of the machines disappears; with minMembers 1 the survivor is restored alone"
            }
            Self::Reboot => {
                "a minority loses its disks while another machine reboots; nothing is restored"
            }
            Self::Twice => "the quorum is lost again in phase HEALING and in phase OPEN",
            Self::ShortLease => "an etcd lease expires before phase OPEN; one attempt is enough",
            Self::S3Down => "the quorum is lost while S3 can't be reached; it is restored later",
            Self::OlderTable { repaired_first: true } => {
                "the lock table is an older copy and is repaired; then a lost quorum is restored as usual"
            }
            Self::OlderTable { repaired_first: false } => {
                "the lock table is an older copy when the quorum is lost; nothing is restored before its repair"
            }
            Self::LockMoved => "the lock moves to the bucket and back; a restore follows each move",
            Self::SecondCluster => {
                "another cluster's agents on the same machines get the same prefix; they change nothing"
            }
            Self::StaleMember => {
                "etcd is adopted with a member that never started; `status` names it, a restore leaves it out"
            }
            Self::TooOld => "nodes get an etcd that can't open the snapshots; no restore uses them",
            Self::CrowdedBucket => {
                "the bucket is full of other objects; the newest snapshot is restored"
            }
            Self::Upgrade { newer_survives: true } => {
                "the quorum is lost in an upgrade of etcd, and only upgraded members keep their data; all versions start"
            }
            Self::Upgrade { newer_survives: false } => {
                "the quorum is lost in an upgrade of etcd, and only members not upgraded yet keep their data"
            }
            Self::Snapshots(what) => what.shows(),
        }
    }

    /// Whether the drill can run only if a second version of etcd is given.
    pub const fn needs_newer_etcd(self) -> bool {
        matches!(self, Self::Upgrade { .. } | Self::Downgrade(_) | Self::TooOld)
    }

    /// Whether the drill mounts file systems.
    pub const fn mounts(self) -> bool {
        matches!(self, Self::Prepared(Preparation::DiskFull))
    }

    /// Sets the options of the cluster that this drill needs.
    fn prepare(self, options: &mut DrillOptions) {
        options.hold = match self {
            Self::LeaderKilled(point) => Some(point),
            Self::ShortLease => Some("verifying"),
            Self::Twice => Some(twice::FIRST),
            Self::QuorumLost { .. }
            | Self::AllDisksLost(_)
            | Self::OneMemberLost(_)
            | Self::AllKilled { .. }
            | Self::NoEvidence(_)
            | Self::Prepared(_)
            | Self::SlowPace { .. }
            | Self::Reboot
            | Self::S3Down
            | Self::Downgrade(_)
            | Self::MixedAgents(_)
            | Self::Patroni(_)
            | Self::Operator(_)
            | Self::OlderTable { .. }
            | Self::LockMoved
            | Self::SecondCluster
            | Self::StaleMember
            | Self::TooOld
            | Self::Members(_)
            | Self::CrowdedBucket
            | Self::Upgrade { .. }
            | Self::Snapshots(_) => None,
        };
        if matches!(self, Self::Snapshots(_)) {
            options.settings = snapshots::SETTINGS;
            options.sealed = self == Self::Snapshots(Snapshots::Sealed);
        }
        if matches!(self, Self::Downgrade(_)) {
            options.settings = downgrade::SETTINGS;
        }
        if let Self::Prepared(what) = self {
            options.settings = what.settings();
            options.small_disks = what == Preparation::DiskFull;
        }
        if matches!(options.hold, Some("starting" | "verifying")) {
            options.settings = &[("REQUORUM_PREPARE", "off")]; // a prepared restore skips these phases
        }
        if let Self::Patroni(drill) = self {
            drill.prepare(options);
        }
        if let (Self::MixedAgents(_), Some(released)) = (self, &mut options.other_binary) {
            std::mem::swap(&mut options.binary, released); // released agents found the cluster
        }
        if matches!(self, Self::MixedAgents(_) | Self::LockMoved) {
            options.lock = LockKind::DynamoDb; // both move it to the bucket later
        }
        options.stale_member = self == Self::StaleMember;
        options.grown = self == Self::Members(MembersChange::Grown);
        // a log on its own disk must be adopted, saved, restored and replaced like any other
        options.log_apart =
            options.stale_member || self == Self::OneMemberLost(Part::DataBesideLog);
        if self == Self::NoEvidence(Outcome::MinMembersOne) {
            options.min_members = Some(1);
        }
    }

    async fn run(self, test: &mut TestCluster) -> Result<(), Trouble> {
        match self {
            Self::QuorumLost { rested } => disks::quorum_lost(test, rested).await,
            Self::AllDisksLost(disks) => disks::all_lost(test, disks).await,
            Self::OneMemberLost(part) => no_restore::one_member_lost(test, part).await,
            Self::AllKilled { stores_silent: false } => no_restore::all_killed(test).await,
            Self::AllKilled { stores_silent: true } => no_restore::stores_silent(test).await,
            Self::Reboot => no_restore::reboot(test).await,
            Self::LeaderKilled(point) => leader_killed::run(test, point).await,
            Self::NoEvidence(after) => evidence::run(test, after).await,
            Self::Prepared(what) => prepared::run(test, what).await,
            Self::SlowPace { attests: false } => slow_pace::quorum_lost(test).await,
            Self::SlowPace { attests: true } => slow_pace::attest(test).await,
            Self::Twice => twice::run(test).await,
            Self::ShortLease => lease::run(test).await,
            Self::S3Down => store_down::run(test).await,
            Self::Downgrade(survivor) => downgrade::run(test, survivor).await,
            Self::MixedAgents(leading) => mixed_agents::run(test, leading).await,
            Self::Patroni(drill) => patroni::run(test, drill).await,
            Self::Operator(drill) => operator::run(test, drill).await,
            Self::LockMoved => lock_moved::run(test).await,
            Self::SecondCluster => strangers::second_cluster(test).await,
            Self::StaleMember => strangers::stale_member(test).await,
            Self::TooOld => too_old::run(test).await,
            Self::Members(change) => moved::run(test, change).await,
            Self::CrowdedBucket => crowded::run(test).await,
            Self::Upgrade { newer_survives } => upgrade::run(test, newer_survives).await,
            Self::Snapshots(what) => snapshots::run(test, what).await,
            Self::OlderTable { repaired_first } => older_table::run(test, repaired_first).await,
        }
    }
}

/// The drills that a name on the command line stands for.
///
/// # Errors
/// If there is no such name. The error lists all names.
pub fn named(name: &str) -> Result<Vec<Scenario>, Trouble> {
    let whole = format!("{name}:");
    let found: Vec<Scenario> = ALL
        .into_iter()
        .filter(|scenario| scenario.name() == name || scenario.name().starts_with(&whole))
        .collect();
    if found.is_empty() {
        let known: Vec<String> = ALL.iter().map(|scenario| scenario.name()).collect();
        return Err(Trouble(format!(
            "there is no drill {name}; the drills are: {}",
            known.join(", ")
        )));
    }
    Ok(found)
}

/// Runs a drill on a cluster of its own. The cluster has ended when this returns or is dropped.
pub async fn run(scenario: Scenario, options: &DrillOptions, tell: Tell) -> Report {
    let mut options = options.clone();
    scenario.prepare(&mut options);
    let has_goals = matches!(
        scenario,
        Scenario::QuorumLost { .. }
            | Scenario::AllDisksLost(Disks::Wiped | Disks::WithRootState)
            | Scenario::Snapshots(Snapshots::Chain | Snapshots::Sealed)
    );
    let report = Report { has_goals, ..Report::empty(scenario.name(), scenario.shows(), &options) };
    let mut test = match TestCluster::open(&options, tell).await {
        Ok(test) => test,
        Err(trouble) => return report.not_started(&trouble),
    };
    let ended = scenario.run(&mut test).await;
    test.report(&ended, report, options.keep)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_means_all_its_variants() {
        assert_eq!(named("leader-killed").expect("known").len(), 8);
        assert_eq!(named("all-disks-lost").expect("known").len(), 3);
        assert_eq!(named("all-disks-lost:root-state").expect("known").len(), 1);
        assert!(named("quorum").is_err(), "the beginning of a name is not enough");
    }

    #[test]
    fn names_are_unique() {
        let mut names: Vec<String> = ALL.iter().map(|scenario| scenario.name()).collect();
        names.sort();
        assert!(names.windows(2).all(|two| two[0] != two[1]), "{names:?}");
    }
}
