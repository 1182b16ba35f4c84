//! The released effects. New programs use [`turn`].

use super::extension::Addition;
pub use crate::turn::{
    ExpectedMember, Join, Lane, ListedMember, NewCluster, SaveRequest, StartEtcd,
};
use crate::{
    cluster::{ClusterId, Digest, Instance, MemberId, SeatId},
    observation::{Alarm, AttemptId, MemberHost},
    plan::Plan,
    registry::{Change, ObjectRef, RestoreSource},
    source, turn,
    vote::Vote,
};
use alloc::{boxed::Box, string::String, vec, vec::Vec};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    Table(TableEffect),
    ExchangeVotes(Option<Box<Vote>>),
    Observe { check_at: Option<u64> },
    Machine(MachineEffect),
    Data(DataEffect),
    Draft(DraftEffect),
    Etcd(EtcdEffect),
    ReadInstanceStates(Vec<Instance>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TableEffect {
    ProbeStores,
    Discover,
    ReadRecords,
    Write(Change),
    CreateCluster(NewCluster),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MachineEffect {
    Stop,
    WriteFenceMarker(AttemptId),
    RemoveFenceMarker(AttemptId),
    Retire(u64),
    StoreOpened(u64),
    StoreSeat(String, SeatId),
    StoreRan(MemberHost),
    TakePrepared { draft: Digest, plan: Digest },
    Swap { plan: Box<Plan>, digest: Digest, old_inc: u64 },
    MoveAside { inc: u64 },
    Start(StartEtcd),
    ReadLog,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DataEffect {
    OpenCopy,
    FetchPlan(ObjectRef),
    PutPlan(Box<Plan>),
    Restore(Box<Plan>, Digest),
    Save(Box<SaveRequest>),
    SalvageCopy { inc: u64, cluster_id: ClusterId },
    SalvageRunning { inc: u64, cluster_id: ClusterId },
    ReadCatalogue { inc: u64, pointers: Vec<String> },
    Verify(RestoreSource),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DraftEffect {
    Prepare(Box<Plan>),
    Discard { keep: Option<Digest> },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum EtcdEffect {
    ListMembers,
    Ping(Vec<String>),
    RemoveMember(MemberId),
    AddLearner { peer_url: String },
    Promote(MemberId),
    CommitEmptyEntry,
    Disarm { alarms: Vec<Alarm>, same_as: Vec<String> },
}

impl From<Effect> for turn::Effect {
    fn from(effect: Effect) -> Self {
        match effect {
            Effect::Table(it) => Self::Table(it.into()),
            Effect::ExchangeVotes(None) => Self::ReadVotes,
            Effect::ExchangeVotes(Some(vote)) => Self::ExchangeVotes(vote, None),
            Effect::Observe { check_at } => Self::Observe { check_at },
            Effect::Machine(it) => Self::Machine(it.into()),
            Effect::Data(it) => Self::Data(it.into()),
            Effect::Draft(it) => Self::Draft(it.into()),
            Effect::Etcd(it) => Self::Etcd(it.into()),
            Effect::ReadInstanceStates(it) => Self::ReadInstanceStates(it),
        }
    }
}

/// The released form of an effect. `None` if it has none.
pub(crate) fn released(effect: turn::Effect) -> Option<(Effect, Option<Addition>)> {
    match effect {
        turn::Effect::Table(it) => TableEffect::released(it),
        turn::Effect::ReadVotes => Some((Effect::ExchangeVotes(None), None)),
        turn::Effect::ExchangeVotes(vote, checks) => {
            Some((Effect::ExchangeVotes(Some(vote)), checks.map(Addition::Checks)))
        }
        turn::Effect::Observe { check_at } => Some((Effect::Observe { check_at }, None)),
        turn::Effect::Machine(it) => MachineEffect::released(it),
        turn::Effect::Data(it) => DataEffect::released(it),
        turn::Effect::Draft(it) => DraftEffect::released(it),
        turn::Effect::Etcd(it) => EtcdEffect::released(it),
        turn::Effect::ReadInstanceStates(it) => Some((Effect::ReadInstanceStates(it), None)),
    }
}

/// Converts the effects of one lane both ways. `same` has the variants that are unchanged, `current` says what the
/// other released ones are now, and `released` gives the other present ones their released form and addition.
macro_rules! convert {
    ($lane:ident: $name:ident,
     same { $($variant:ident $(($($item:ident),*))? $({ $($field:ident),* })?),* }
     current { $($old:pat => $now:expr,)* }
     released { $($new:pat => $then:expr,)* }) => {
        impl From<$name> for Effect {
            fn from(effect: $name) -> Self {
                Self::$lane(effect)
            }
        }

        impl From<$name> for turn::$name {
            fn from(effect: $name) -> Self {
                match effect {
                    $($name::$variant $(($($item),*))? $({ $($field),* })? => Self::$variant $(($($item),*))? $({ $($field),* })?,)*
                    $($old => $now,)*
                }
            }
        }

        impl $name {
            fn released(effect: turn::$name) -> Option<(Effect, Option<Addition>)> {
                let (effect, addition) = match effect {
                    $(turn::$name::$variant $(($($item),*))? $({ $($field),* })? => (Self::$variant $(($($item),*))? $({ $($field),* })?, None),)*
                    $($new => $then,)*
                };
                Some((effect.into(), addition))
            }
        }
    };
}

convert! {
    Table: TableEffect,
    same { ProbeStores, Discover, ReadRecords, CreateCluster(cluster) }
    current {
        TableEffect::Write(change) => Self::write(change),
    }
    released {
        turn::TableEffect::Write { change, field } => (Self::Write(change), field.map(Addition::Field)),
    }
}

convert! {
    Machine: MachineEffect,
    same {
        Stop, WriteFenceMarker(id), RemoveFenceMarker(id), Retire(inc), StoreOpened(inc), StoreSeat(uid, seat_id),
        StoreRan(ran), TakePrepared { draft, plan }, Swap { plan, digest, old_inc }, MoveAside { inc }, ReadLog
    }
    current {
        MachineEffect::Start(start) => Self::Start(start, None),
    }
    released {
        turn::MachineEffect::Start(start, check) => (Self::Start(start), check.map(Addition::PeerCheck)),
        turn::MachineEffect::StoreHold(_) | turn::MachineEffect::StoreSignOff(_) => return None,
    }
}

convert! {
    Data: DataEffect,
    same { OpenCopy, FetchPlan(pin), PutPlan(plan), Save(save), ReadCatalogue { inc, pointers }, Verify(source) }
    current {
        DataEffect::Restore(plan, digest) => Self::Restore { plan, digest, keep_only: None },
        DataEffect::SalvageCopy { inc, cluster_id } =>
            Self::SalvageCopy { inc, cluster_id, is_local: false, takes_database: false },
        DataEffect::SalvageRunning { inc, cluster_id } => Self::SalvageRunning { inc, cluster_id, is_local: false },
    }
    released {
        turn::DataEffect::Restore { plan, digest, keep_only } =>
            (Self::Restore(plan, digest), keep_only.map(Addition::KeepOnly)),
        turn::DataEffect::SalvageCopy { inc, cluster_id, is_local, .. } =>
            (Self::SalvageCopy { inc, cluster_id }, is_local.then_some(Addition::KeepLocal)),
        turn::DataEffect::SalvageRunning { inc, cluster_id, is_local } =>
            (Self::SalvageRunning { inc, cluster_id }, is_local.then_some(Addition::KeepLocal)),
        turn::DataEffect::SalvageDiverged { inc, cluster_id } =>
            (Self::SalvageCopy { inc, cluster_id }, Some(Addition::Diverged)),
        turn::DataEffect::UploadLocal(manifest) =>
            (Self::Verify(source::from_manifest(&manifest, 0)), Some(Addition::Upload(manifest))),
    }
}

convert! {
    Draft: DraftEffect,
    same { Prepare(draft) }
    current {
        DraftEffect::Discard { keep } => Self::Discard { keep, with_local: false },
    }
    released {
        turn::DraftEffect::Discard { keep, with_local } =>
            (Self::Discard { keep }, with_local.then_some(Addition::DiscardLocal)),
    }
}

convert! {
    Etcd: EtcdEffect,
    same {
        ListMembers, Ping(urls), RemoveMember(id), AddLearner { peer_url }, Promote(id), CommitEmptyEntry,
        Disarm { alarms, same_as }
    }
    current {}
    released {
        turn::EtcdEffect::ReadThroughPeers(urls, _) => (Self::Ping(urls), None),
        turn::EtcdEffect::PingMember(url, _) => (Self::Ping(vec![url]), None),
        turn::EtcdEffect::Seal => (Self::CommitEmptyEntry, Some(Addition::Seal)),
    }
}

// These functions were released as `const`, so they can't convert.

impl Effect {
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Table(effect) => effect.name(),
            Self::Machine(effect) => effect.name(),
            Self::Data(effect) => effect.name(),
            Self::Draft(DraftEffect::Prepare(_)) => "prepare",
            Self::Draft(DraftEffect::Discard { .. }) => "discard",
            Self::Etcd(effect) => effect.name(),
            Self::ExchangeVotes(_) => "exchange votes",
            Self::Observe { .. } => "look",
            Self::ReadInstanceStates(_) => "ask the cloud",
        }
    }

    pub const fn lane(&self) -> Lane {
        match self {
            Self::Table(_) => Lane::LockTable,
            Self::ExchangeVotes(_) => Lane::Votes,
            Self::Observe { .. } => Lane::Observe,
            Self::Machine(_) => Lane::Machine,
            // the comparison reads all data of all members
            Self::Etcd(EtcdEffect::Disarm { same_as, .. }) if !same_as.is_empty() => Lane::Data,
            Self::Data(_) => Lane::Data,
            Self::Draft(_) => Lane::Draft,
            Self::Etcd(_) => Lane::Etcd,
            Self::ReadInstanceStates(_) => Lane::Cloud,
        }
    }
}

impl TableEffect {
    pub const fn name(&self) -> &'static str {
        match self {
            Self::ProbeStores => "prove the stores",
            Self::Discover => "discover",
            Self::ReadRecords => "read the table",
            Self::Write(change) => change.name,
            Self::CreateCluster(_) => "found",
        }
    }
}

impl MachineEffect {
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Stop => "stop",
            Self::WriteFenceMarker(_) => "mark",
            Self::RemoveFenceMarker(_) => "unmark",
            Self::Retire(_) => "retire",
            Self::StoreOpened(_) => "remember opened",
            Self::StoreSeat(..) => "remember seat",
            Self::StoreRan(_) => "remember ran",
            Self::TakePrepared { .. } => "take prepared",
            Self::Swap { .. } => "swap",
            Self::MoveAside { .. } => "move aside",
            Self::Start(_) => "start",
            Self::ReadLog => "read log",
        }
    }
}

impl DataEffect {
    pub const fn name(&self) -> &'static str {
        match self {
            Self::OpenCopy => "open a copy",
            Self::FetchPlan(_) => "fetch plan",
            Self::PutPlan(_) => "put plan",
            Self::Restore(..) => "restore",
            Self::Save(_) => "save",
            Self::SalvageCopy { .. } => "salvage",
            Self::SalvageRunning { .. } => "salvage early",
            Self::ReadCatalogue { .. } => "read catalogue",
            Self::Verify(_) => "verify",
        }
    }
}

impl EtcdEffect {
    pub const fn name(&self) -> &'static str {
        match self {
            Self::ListMembers => "list members",
            Self::Ping(_) => "ping",
            Self::RemoveMember(_) => "remove member",
            Self::AddLearner { .. } => "add learner",
            Self::Promote(_) => "promote",
            Self::CommitEmptyEntry => "commit empty entry",
            Self::Disarm { .. } => "disarm alarms",
        }
    }
}
