//! What `setup` reads and changes on this host: etcd's unit, or its static pod. No agent uses it, so it has no port.

pub(crate) use agent_host::{
    pod::installer::PodInstaller,
    systemd::{
        installer::{AddedLines, check, etcd_units, plan, write},
        sandbox::Sandbox,
    },
};
