//! etcd as a process that the agent starts itself.

pub mod exec;
pub(crate) mod listeners;
pub(crate) mod etcd_command;
pub mod exec_config;
pub(crate) mod process_table;
pub mod etcd_settings;
pub mod member_process;
pub(crate) mod other_data_dir;
pub mod hangup;
pub mod pruner;
pub mod rehearser;
mod write_pacer;
pub(crate) mod stored_start;
