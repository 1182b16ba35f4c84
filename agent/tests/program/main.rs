//! Tests of the command line and the settings. They need no etcd.

mod cli_golden;
mod env_file_compat;
mod limits;
mod released;
mod settings_as_written;
