//! Tests of the command line, the settings and the socket. They need no etcd.

mod cli_golden;
mod compat;
mod env_file_compat;
mod limits;
mod local_socket;
mod released;
mod settings_as_written;
