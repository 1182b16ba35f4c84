//! Tests of the command line and the settings. They need no etcd.

mod cli_golden;
mod limits;
mod settings_as_written;
