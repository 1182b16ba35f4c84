//! The state machine of one agent. It takes one event and returns what the agent has to do: see [`crate::turn`].
//!
//! Each turn decides from the present records and observations alone. So a crash, a lost answer or a new
//! leader needs no code of its own: the next turn finds the same work to do.
//!
//! Begin with `rules`, which lists all rules in their order, and `turns`, which applies them. `known/` is what an agent
//! remembers, and `cluster_view` what the rules decide from. `member/` runs this machine's etcd, `leading` holds the
//! lease, `restore/` restores the whole cluster, `replace/` replaces one member, `saving` takes snapshots, `checking`
//! tests them, and `pacing` sets how often the stores are polled. `witness/` lets half of the voters go on alone,
//! and `pod/` lets the volumes of a StatefulSet come and go.

mod policy;
pub(crate) mod known;
mod state;
mod cluster_view;
mod alarms;
mod outdated;
mod older_agents;
mod genesis;
mod addresses;
mod without_seat;
mod joining;
mod pacing;
mod leading;
mod saving;
mod checking;
mod operator;
mod status;
mod outlook;
mod advice;
#[cfg(debug_assertions)]
pub mod model;
pub(crate) mod member;
pub(crate) mod restore;
pub(crate) mod replace;
mod witness;
mod pod;
mod rules;
mod turns;

pub use advice::{
    Advice, AgentReports, BackupState, OperatorAction, Precondition, PreconditionKind, Promise,
    Protection,
};
pub use alarms::RaisedAlarm;
pub use member::takeover::THE_CLOUD;
pub use outlook::{ClusterState, MemberState, NextStep, Outlook};
pub use policy::{CheckPolicy, CloudTrust, Mode, PodSettings, Policy, Threshold};
pub use restore::preview::RestorePreview;
pub use state::Coordinator;
pub use status::{ClusterStatus, MemberStatus};
