//! All limits and timers. The relations between timers on which safety or progress depend are checked at
//! compile time.

use crate::time::Span;

/// The most seats that a cluster may have. etcd advises at most 7. 9 leaves some room, and keeps the
/// transaction that commits a restore far below DynamoDB's limit of 100 items.
pub const SLOTS_MAX: usize = 9;
/// After this many aborted attempts in a row, the backoff doubles only once more, and no attempt is aborted only
/// because a member's data came back (liveness property L8).
pub(crate) const ABORTS_PER_WINDOW: u32 = 3;
/// The least `--bump-revision` of a restore, which is also the customary value.
pub const BUMP_MIN: u64 = 1_000_000_000;
/// The highest revision that is accepted from a vote. Votes may be wrong (S21). etcd counts revisions in int64, and
/// 2^62 leaves room for about 4 * 10^9 restores with their bumps.
pub const REVISION_MAX: u64 = 1 << 62;
/// The highest revision of a snapshot that may be restored: with its bump it still fits into int64.
///
/// It is far above [`REVISION_MAX`], because a vote with that revision makes the next restore bump all revisions beyond
/// it.
pub(crate) const REVISION_END: u64 = i64::MAX as u64 - 2 * BUMP_MIN;
/// How many copies of a member's data etcd must refuse before the data counts as lost
/// (`docs/protocol/fences.md#when-data-counts-as-lost`) or as impossible to save.
pub(crate) const REFUSALS: u32 = 3;
/// How many terms of a log a fence record contains at most, the newest ones.
///
/// A snapshot is compared with the log at the snapshot's last index. That entry is rarely more than a few minutes, and
/// thus a few elections, old.
pub const LOG_TERMS_MAX: usize = 64;
/// How many times in a row a leader may fail before it lets another agent lead.
pub(crate) const FAILURES_OF_A_LEADER: u32 = 5;
/// The number of periods without a renewal after which another agent takes over as saver. The saver may have missed one
/// period, and a save may take longer than a period.
pub(crate) const TURNS_MISSED: u64 = 3;
/// At the slow pace, with the lock table in the bucket, a saver renews its claim for so many saves at once. A write
/// costs eight times as much there as in DynamoDB.
pub(crate) const SAVES_PER_CLAIM: u64 = 5;
/// The maximum number of tries to salvage a running member while one quorum loss is being confirmed. A try fails if
/// etcd is still writing.
pub(crate) const EARLY_SALVAGES: u32 = 3;
/// The minimum ratio of the save period to a save's duration. If streaming the file takes longer than a third of the
/// period, saves become rarer, because a stream keeps one core of etcd's machine busy.
pub(crate) const SAVE_SHARE: u64 = 3;
/// A saver misses no period while it saves a database at this speed.
pub(crate) const SAVE_TIME_PER_GB: Span = Span::seconds(60);
/// Up to this size of the database, every snapshot records HashKV. etcd blocks writes while it hashes: 0.6 s for each
/// GB.
pub const HASHED_ALWAYS: u64 = 64 << 20;
/// The longest period between two periodic saves, however long a save takes. One long save may be an outlier.
pub(crate) const SAVE_PERIOD_MAX: Span = Span::seconds(1800);
/// The longest reason that is kept with an adoption of a snapshot, in bytes.
pub const BECAUSE_MAX: usize = 1024;
/// How much of etcd's last error a vote quotes, in bytes.
pub(crate) const ETCD_ERROR_MAX: usize = 400;
/// How many adoptions of snapshots are kept at most. With their reasons they take a tenth of a DynamoDB item.
pub(crate) const ADOPTED_MAX: usize = 32;
/// How many manifests of an incarnation are read at least, the newest ones by name. Manifests that votes or
/// records name are read as well.
pub const MANIFESTS_READ: usize = 32;
/// Older manifests are read until this many are not doubtful. After a night of doubtful snapshots the last good one
/// must still be found: new ones are compared with it, and a restore uses it.
pub const MANIFESTS_SOUND: usize = 8;
/// After so many manifests in a row without a good snapshot, the search skips ahead in growing steps. So
/// doubtful snapshots of one night, one a minute, are all read.
pub const MANIFESTS_USELESS: usize = 512;
/// How many older snapshots a plan lists at most, in case its own can't be read.
pub(crate) const FALLBACKS_MAX: usize = 4;

/// The most packs of a chain: four hours with one snapshot a minute. This limits the requests that a restore
/// needs, and stops a restore if damaged packs refer to each other in a circle.
pub const CHAIN_MAX: usize = 240;
/// For how long after its base a chain is extended at most.
pub const CHAIN_AGE_MAX: Span = Span::seconds(4 * 3600);

/// The largest vote in bytes, twenty times the usual size. Every agent reads all votes every few seconds.
pub const VOTE_BYTES: usize = 16 << 10;
/// The largest `cluster.json` in bytes, a hundred times the usual size.
pub const CLUSTER_BYTES: usize = 16 << 10;
/// The largest lock table in the bucket in bytes, a hundred times the usual size.
pub const LOCK_BYTES: usize = 1 << 20;
/// The largest lock table that can be moved, in bytes. The row that closes it holds a copy of all rows beside
/// its own attributes, and DynamoDB takes 400 kB in a row.
pub const MOVED_BYTES: usize = 128 << 10;
/// The largest manifest in bytes: the longest chain, with the longest keys that S3 allows.
pub const MANIFEST_BYTES: usize = (CHAIN_MAX + 2) * 1024;
/// The largest plan in bytes. An operator's reason may be long, and a committed plan must be readable.
pub const PLAN_BYTES: usize = 1 << 20;

/// How long a machine must have been on record before its absence from the cloud's API counts as evidence
/// (`docs/protocol/fences.md#cloud-evidence`).
pub(crate) const UNLISTED_AFTER: Span = Span::seconds(3600);
/// How long every answer of the cloud's API must have omitted the machine.
pub(crate) const UNLISTED_FOR: Span = Span::seconds(300);

/// How long an operator's command waits until the coordinator has read enough to decide about it.
///
/// This is shorter than the time that the command line waits, so that no command is carried out after its caller has
/// timed out.
pub const COMMAND_TIMEOUT: Span = Span::seconds(6);

/// How many bytes must be free to restore a database of this size: for the download, the restored member, and
/// a tenth of both for other files.
pub const fn room_for_restore(database: u64) -> u64 {
    database.saturating_mul(22) / 10
}

/// How many bytes a second etcd reads from a slow disk when it starts. Until it has read its database, it
/// answers no requests.
const START_RATE: u64 = 50_000_000;

/// How long etcd may need to start with a database of this size.
pub const fn time_to_start(database: u64) -> Span {
    Span::seconds(database / START_RATE)
}

/// The timers of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Timers {
    /// How often an agent reads the lock table and the state of its member.
    pub poll: Span,
    /// How often an agent writes its vote and reads the others'.
    pub vote: Span,
    /// How long a vote stays fresh after its sequence number increased.
    pub lin: Span,
    /// How long members must have failed before the quorum counts as lost.
    pub confirm: Span,
    /// How long an attempt whose fences suffice waits for the other members, whose data may be newer.
    pub gather: Span,
    /// How long an attempt waits for members that may have intact data.
    pub permanent: Span,
    /// How long an attempt may last whose fences do not suffice.
    pub fence: Span,
    /// How often an agent reads the lock table from the first sign of a lost quorum until clients are let in.
    pub hurry: Span,
    /// How long the lease lasts. The leader stops acting after half of this.
    pub lease_ttl: Span,
    /// How often the leader renews the lease.
    pub lease_renew: Span,
    /// How long other agents wait beyond `lease_ttl` before they take the lease.
    pub lease_margin: Span,
    /// The longest time between two reads that does not count as a gap.
    pub gap: Span,
    /// How long a quorum of restored members waits for the rest.
    pub restore: Span,
    /// The backoff after the first aborted attempt. It doubles with each further abort.
    pub recover: Span,
    /// How long a member must have failed before it is replaced.
    pub replace: Span,
    /// How often a snapshot is taken; zero: only when an operator asks.
    pub snapshot: Span,
    /// How often a saved snapshot is compared with the data of the other members.
    pub peer_check: Span,
    /// How often a snapshot is exported to `snapshot.db`.
    pub export: Span,
    /// How long the agent tries to reach the stores before it starts etcd by the machine's own record
    /// (boot rule 2).
    pub alone: Span,
    /// How often the recorded members are compared with etcd's list.
    pub reconcile: Span,
    /// How long the cluster must have been healthy before the agents go to the slow pace.
    pub calm: Span,
    /// How often an agent reads the lock table at the slow pace, unless `confirm` is too short for that.
    pub slow_poll: Span,
    /// How often an agent exchanges votes at the slow pace.
    pub slow_vote: Span,
}

impl Timers {
    /// The defaults.
    pub const PRODUCTION: Self = Self {
        poll: Span::seconds(2),
        vote: Span::seconds(5),
        lin: Span::seconds(15),
        confirm: Span::seconds(60),
        gather: Span::seconds(120),
        permanent: Span::seconds(600),
        fence: Span::seconds(300),
        hurry: Span(200),
        lease_ttl: Span::seconds(20),
        lease_renew: Span::seconds(5),
        lease_margin: Span::seconds(5),
        gap: Span::seconds(10),
        restore: Span::seconds(600),
        recover: Span::seconds(60),
        replace: Span::seconds(600),
        snapshot: Span::seconds(60),
        peer_check: Span::seconds(600),
        export: Span::seconds(900),
        alone: Span::seconds(30),
        reconcile: Span::seconds(60),
        calm: Span::seconds(300),
        slow_poll: Span::seconds(30),
        slow_vote: Span::seconds(420),
    };

    /// Short timers for tests with real processes. Their relations are those of `PRODUCTION`.
    pub const QUICK: Self = Self {
        poll: Span(250),
        vote: Span(500),
        lin: Span(2_000),
        confirm: Span(3_000),
        gather: Span(3_000),
        permanent: Span::seconds(20),
        fence: Span::seconds(15),
        hurry: Span(250),
        lease_ttl: Span(3_000),
        lease_renew: Span(750),
        lease_margin: Span(750),
        gap: Span(2_000),
        restore: Span::seconds(20),
        recover: Span::seconds(5),
        replace: Span::seconds(4),
        snapshot: Span::seconds(10),
        peer_check: Span::seconds(20),
        export: Span::seconds(30),
        alone: Span(3_000),
        reconcile: Span::seconds(5),
        calm: Span::seconds(45),
        slow_poll: Span(1_500),
        slow_vote: Span::seconds(20),
    };

    /// These timers with the shortest failure period, which is the default in witness mode.
    pub(crate) fn for_witness(self) -> Self {
        Self { confirm: self.confirm.min(self.lin), ..self }
    }

    /// How long the data of members must have been lost before an early attempt (one that does not wait for `confirm`).
    pub const fn confirm_early(&self) -> Span {
        self.vote.times(2)
    }

    /// How often an agent exchanges votes while an early attempt may be waiting for them.
    pub(crate) fn hurried_vote(&self) -> Span {
        self.poll.half().max(self.hurry)
    }

    /// The longest wait between two votes or two tries while a replacement is hurried.
    pub(crate) const fn hurried_step(&self) -> Span {
        self.hurry.times(5)
    }

    /// For how long after its boot a machine allows no early attempt.
    pub const fn just_booted(&self) -> Span {
        self.confirm.times(5)
    }

    /// The longest poll interval of the lock table that still lets agents return to the fast pace within `confirm`.
    pub(crate) fn longest_slow_poll(&self) -> Span {
        let left = self.confirm.0.saturating_sub((self.vote.times(2) + self.poll).0);
        self.slow_poll.min(Span(left)).max(self.poll)
    }

    /// How often an agent at the slow pace reads objects that hardly ever change.
    pub fn slow_reread(&self) -> Span {
        self.slow_vote.times(4)
    }

    /// After this time without a new vote, an agent at the slow pace is late.
    pub(crate) fn slow_vote_late(&self) -> Span {
        self.slow_vote + self.vote.times(3)
    }

    const fn is_consistent(&self) -> bool {
        self.lease_renew.0 * 2 < self.lease_ttl.half().0 * 2 // renewed before the holder stops acting
            && self.poll.0 * 2 <= self.gap.0 // one read may fail without a gap
            && self.vote.0 * 2 <= self.gap.0
            && self.vote.0 * 2 < self.lin.0 // a healthy vote is renewed before it is outdated
            && self.gather.0 < self.fence.0 // an attempt has time to wait for the other members
            && self.confirm.0 <= self.gather.0 // an early attempt leaves an unfenced voter as much time as any other
            && self.gather.0 <= self.permanent.0
            && self.lin.0 <= self.confirm.0
            && self.hurry.0 <= self.poll.0
            && self.gap.0 < self.alone.0 // one slow answer of a store does not count as an outage
            && self.vote.0 * 2 + self.poll.0 < self.lin.0 // a wake-up fits into the shortest `confirm`
    }
}

const _: () = assert!(Timers::PRODUCTION.is_consistent());
const _: () = assert!(Timers::QUICK.is_consistent());
