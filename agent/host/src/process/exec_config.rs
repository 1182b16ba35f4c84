//! What an agent has to know to run etcd itself.

use std::path::PathBuf;

/// How etcd is run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecConfig {
    /// Directory of the `etcd` binary.
    pub etcd_dir: PathBuf,
    /// `--data-dir`.
    pub data_dir: PathBuf,
    /// The agent's own directory, 0700: lock, pid and log of an etcd that it runs itself.
    pub state_dir: PathBuf,
    /// The socket of a member in quarantine, in a directory that no other user may enter.
    pub socket: PathBuf,
    /// `--name`.
    pub name: String,
    /// `--initial-advertise-peer-urls`.
    pub peer_url: String,
    /// `--listen-peer-urls`.
    pub listen_peer_urls: Vec<String>,
    /// `--listen-client-urls` outside quarantine.
    pub client_urls: Vec<String>,
    /// `--advertise-client-urls`.
    pub advertise_client_urls: Vec<String>,
    /// Clients use TLS, also on the socket: if etcd identifies users by certificates, there is no other way
    /// to log in.
    pub secure: bool,
    /// The variables that etcd reads beside the flags, such as `ETCD_CERT_FILE`, wherever they were set.
    pub environment: Vec<(String, String)>,
    /// etcd's own configuration file. If there is one, etcd ignores its variables and all other flags.
    pub etcd_file: Option<PathBuf>,
    /// Additional flags, such as the quota.
    pub extra_args: Vec<String>,
}
