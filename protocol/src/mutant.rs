//! Faults that can be switched on in this crate, one at a time. Each must be caught by the walkthrough or sub-model that
//! `simulations/model/mutants.txt` names; otherwise their checks prove nothing.
//!
//! The code asks [`is`] at each place that a fault changes. The switch exists only with debug assertions. In
//! a release build [`is`] is always `false`.
//!
//! One fault is not among them: a `consent` or `data-lost` fence without the condition on which machine ran the member.
//! It does harm only if that machine was fenced while its volume was not mounted, was terminated before its fence
//! arrived, and another machine took the volume over within the same attempt. No search reaches that, so
//! `tests/protocol/taken_over.rs` tests the write itself. A `never-ran` fence needs no such condition: before the first
//! start on its seat it blocks that start, and afterwards it covers no member.

/// Declares the faults with their names and descriptions.
macro_rules! mutants {
    ($($variant:ident $name:literal $what:literal,)+) => {
        /// A fault that can be switched on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Mutant {
            $(#[doc = $what] $variant,)+
        }

        impl Mutant {
            /// All faults.
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// Its name on the command line, such as `closure-off`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// What it changes.
            pub const fn what(self) -> &'static str {
                match self {
                    $(Self::$variant => $what,)+
                }
            }
        }
    };
}

mutants! {
    RecordBeforeMarker "record-before-marker" "the fence is put on record before the fence marker is on disk",
    CommitUnconditional "commit-unconditional" "a leader's write does not check epoch, version, phase or attempt",
    UnmarkUnasked "unmark-unasked" "a fence marker is removed although its attempt was not aborted",
    BlockingOneLess "blocking-one-less" "one fence less than needed is enough",
    StrangerNeverRan "stranger-never-ran" "a new machine may state that a seat never ran a member, although another machine ran it",
    BootIgnoresMarker "boot-ignores-marker" "etcd starts although a fence marker forbids it",
    MarkerOnVolumeOnly "marker-on-volume-only" "the fence marker is written to the data volume only",
    FenceNotAdopted "fence-not-adopted" "a machine does not adopt the fence that its seat has on record",
    AttestedUnwritten "attested-unwritten" "an attested seat counts as fenced without a fence on record",
    StaleToken "stale-token" "a leader's write checks neither its epoch nor its version",
    EvidenceOfAnyAttempt "evidence-of-any-attempt" "fences of earlier attempts count",
    UnmarkByAnyIncarnation "unmark-by-any-incarnation" "an aborted attempt of another incarnation removes a fence marker",
    AttemptReset "attempt-reset" "the numbers of attempts begin anew with each incarnation",
    AttestUnbound "attest-unbound" "an attestation counts for whatever machine owns the seat",
    NoSecondLook "no-second-look" "etcd is not checked again after the fence marker was written",
    MarkedWhileRunning "marked-while-running" "the fence marker is written without stopping etcd",
    RequestKept "request-kept" "a request stays on record after its attempt was committed",
    OpenedKept "opened-kept" "`opened` stays on record after an attempt was committed",
    StartUnquarantined "start-unquarantined" "a restored member accepts clients at once",
    OpenUnverified "open-unverified" "clients are let in before the members' contents were compared",
    CountedOnly "counted-only" "a fence that arrives between the count and the commit is ignored",
    ClosureOff "closure-off" "only the recorded configuration must be blocked",
    FixedBump "fixed-bump" "every restore adds the same number to the revision",
    DoubtIgnored "doubt-ignored" "a doubtful snapshot is restored without an operator",
    OldestSource "oldest-source" "the oldest snapshot is restored",
    TailDropped "tail-dropped" "the log of a stopped member is not restored if its last entries may be uncommitted",
    DivergedKept "diverged-kept" "the whole log of a stopped member is restored although the others continued without its end",
    StaleListTrusted "stale-list-trusted" "a list of snapshots that lacked one is not read again",
    SalvageSkipped "salvage-skipped" "a restore does not wait for a survivor that has newer data than any snapshot",
    VetoIgnored "veto-ignored" "an attempt is not aborted although there is a quorum, or a restart would bring one back",
    HealthyConsents "healthy-consents" "a member that has a quorum takes part in a restore",
    PausedIgnored "paused-ignored" "a pause has no effect",
    UnmountedIsLost "unmounted-is-lost" "an empty data dir counts as lost data on any file system",
    RestoresBeneath "restores-beneath" "a member is restored below the mount point of its volume",
    RanByOwner "ran-by-owner" "the owner of a seat counts as the machine that ran its member",
    StartForeign "start-foreign" "another member's data is started and counted",
    ForeignLog "foreign-log" "a fence contains the log that is in the data dir, even if it is another member's",
    FirstStartUnguarded "first-start-unguarded" "a member that ran before is started as a new one",
    UnmarkWhileAborted "unmark-while-aborted" "a fence marker is removed only while the phase is `aborted`",
    FencingBarred "fencing-barred" "an attempt begins only in phase `idle`",
    NoReplan "no-replan" "a plan that can't be restored is never replaced",
    ConsentOverwritten "consent-overwritten" "a second approval replaces the first",
    SuccessorSilences "successor-silences" "a machine can't be attested while another machine votes for its seat",
    LastLogUnawaited "last-log-unawaited" "a restore does not wait for the only log that may show the present members",
    BadForEver "bad-for-ever" "a snapshot that could not be read once is never tried again",
    ReplacesAtTheEdge "replaces-at-the-edge" "a member is removed however few of the others are healthy",
    AsideEarly "aside-early" "a member's data is moved aside while it is still a voter",
    PromoteUnintended "promote-unintended" "a learner is promoted before the new voters are on record",
    NeverGivesWay "never-gives-way" "a replacement whose machine never comes blocks all others",
    TwoOperations "two-operations" "a replacement begins while another is under way",
    StartUnrecorded "start-unrecorded" "etcd starts before the root disk has its copy of `ran`",
    SilenceStops "silence-stops" "etcd is stopped because the stores do not answer",
    GatherOnly "gather-only" "an attempt does not wait for members that could make a restart enough",
    PresentIsGone "present-is-gone" "a machine that the cloud lists in any state counts as terminated",
    LeftDatabaseStays "left-database-stays" "a learner starts with the database of a member that lost its log",
    LeftDatabaseLost "left-database-lost" "entries that only the database of a lost member has are not restored",
    RefusedStarts "refused-starts" "data that etcd refuses is started again and again",
    OlderCopyStarts "older-copy-starts" "an older copy of a disk counts as the disk",
    NewVolumeAtOnce "new-volume-at-once" "another volume in the place of a member's counts as lost data at once",
    OlderTableBelieved "older-table-believed" "agents follow a lock table that was restored from an older copy",
    RefusalIsSilence "refusal-is-silence" "a member that refuses its agent counts as one without a quorum",
    ConflictIgnored "conflict-ignored" "a member is started in quarantine although its settings let clients in",
    AlarmLeft "alarm-left" "no alarm is ever disarmed",
    VoterUncounted "voter-uncounted" "a voter without an agent is not put on record",
    SecondClusterHeard "second-cluster-heard" "an agent of another cluster on the same machine votes for the member there",
    SeatForEver "seat-for-ever" "the seat of a machine that does not vote any more is never claimed",
    AnyDraftTaken "any-draft-taken" "a prepared member is used although the plan has another draft",
    OpenUncompared "open-uncompared" "clients are let in at once although not all members were prepared",
    SlowIsSilent "slow-is-silent" "silence counts although the agents are not at the fast pace",
    OldRecordUsed "old-record-used" "an agent at the slow pace acts on the records that it read last",
    EarlyWithoutLoss "early-without-loss" "an attempt begins early although too few members have lost their data",

    // witness mode
    NoHalfNamed "no-half-named" "an attempt names no half in a partition",
    BothHalvesFence "both-halves-fence" "members outside the named half fence too",
    LostDisksCount "lost-disks-count" "a half fails over although it has lost a log",
    SilentLogGivenUp "silent-log-given-up" "a failover goes on without the log of a machine that fell silent",
    SealAssumed "seal-assumed" "a half needs to block only the configurations that its members use",
    LoserRestored "loser-restored" "the nodes behind a broken link become voters of the restored cluster",
    AwayRefilled "away-refilled" "a seat that is away gets a new member",
    ReachableTakenOut "reachable-taken-out" "a member is taken out although its etcd responds",
    RemovalUnintended "removal-unintended" "a member is taken out before the remaining voters are on record",
    PreviousVotersForgotten "previous-voters-forgotten" "the voters before a removal leave the record before the seal",

    // survivor first
    ShortSalvageTaken "short-salvage-taken" "a local salvage is restored although the fenced log ends later",
    OthersPlanned "others-planned" "nodes that lack the local salvage become voters",
    SalvageDiscarded "salvage-discarded" "a local source is deleted before its upload",
    GoesBackUnasked "goes-back-unasked" "the predecessor's data is restored without an approval",

    // diverged data
    OtherLogIgnored "other-log-ignored" "data with the recorded ids counts as the member's, whatever its log shows",
    ForcingIgnored "forcing-ignored" "a member that was split off with --force-new-cluster has not diverged",
    AnyForcedFollowed "any-forced-followed" "a forced member counts as the last survivor although others have data",
    DivergedPeersIgnored "diverged-peers-ignored" "a recorded member starts beside a majority that holds another log",
    DivergedUnsaved "diverged-unsaved" "a replacement moves diverged data aside without a snapshot",

    // the checks of the backups
    FailureIgnored "failure-ignored" "a failed check has no effect",
    DamagedChainKept "damaged-chain-kept" "no new base is saved after a chain has failed a check",
    SameContentSaved "same-content-saved" "a damaged snapshot of an idle cluster is replaced by the same file",

    // signing off
    SignOffUnmarked "sign-off-unmarked" "a sign-off is recorded without its marker",
    SignOffUnchecked "sign-off-unchecked" "etcd is not checked again after the sign-off marker was written",
    WithdrawalUnawaited "withdrawal-unawaited" "the sign-off marker is removed before the seat is claimed again",
    SuccessionUnguarded "succession-unguarded" "a new volume attests the old one although that has claimed the seat again",
    OldSignOffCounts "old-sign-off-counts" "the sign-off of an earlier process still counts",
    LastWritesUnsaved "last-writes-unsaved" "a member that signs off assumes that the others have its writes, and records no log",
    LastWritesUnasked "last-writes-unasked" "a restore does not ask about a recorded log that no snapshot holds",
}

#[cfg(debug_assertions)]
static ACTIVE: core::sync::atomic::AtomicUsize = core::sync::atomic::AtomicUsize::new(usize::MAX);

impl Mutant {
    /// The fault with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|mutant| mutant.name() == name)
    }

    /// Switches this fault on for the whole process, or all faults off.
    #[cfg(debug_assertions)]
    pub fn switch(mutant: Option<Self>) {
        let index = mutant.map_or(usize::MAX, |mutant| mutant as usize);
        ACTIVE.store(index, core::sync::atomic::Ordering::Relaxed);
    }
}

/// Whether this fault is switched on.
#[cfg(debug_assertions)]
pub fn is(mutant: Mutant) -> bool {
    ACTIVE.load(core::sync::atomic::Ordering::Relaxed) == mutant as usize
}

/// Whether this fault is switched on: never, in a release build.
#[cfg(not(debug_assertions))]
pub const fn is(_: Mutant) -> bool {
    false
}
