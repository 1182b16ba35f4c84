//! Traits for everything outside the agent, from the crate `agent-ports`. Only `setup` uses [`installer`].

pub mod installer;

pub use agent_ports::{
    certificates, chunk_source, clock, cloud, etcd, machine, object_store, old_members, permits,
    preflight, registry, service, snapshots, watchdog, webhook,
};
