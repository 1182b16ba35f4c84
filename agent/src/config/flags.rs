//! Settings that can be given as flags. Each flag stands for an environment variable and is checked like it.

use std::path::PathBuf;

/// The flags for settings. The help of each names its variable.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
#[command(next_help_heading = "Settings (flags override the environment, which overrides files)")]
pub(crate) struct Flags {
    /// Read settings from this file, which has the syntax of systemd's EnvironmentFile [REQUORUM_ENV_FILE;
    /// default: /etc/requorum/environment, then kube-aws's files]
    #[arg(long, value_name = "FILE", global = true, hide_short_help = true)]
    pub(crate) env_file: Option<PathBuf>,
    /// Set the name of this node's member, one of those in --initial-cluster [ETCD_NAME]
    #[arg(long, value_name = "NAME", global = true, hide_short_help = true)]
    pub(crate) etcd_name: Option<String>,
    /// Set the peer URLs of all members, name=peer-url,... [ETCD_INITIAL_CLUSTER]
    #[arg(long, value_name = "MEMBERS", global = true, hide_short_help = true)]
    pub(crate) initial_cluster: Option<String>,
    /// Set etcd's data directory [ETCD_DATA_DIR]
    #[arg(long, value_name = "DIR", global = true, hide_short_help = true)]
    pub(crate) data_dir: Option<String>,
    /// Set the client URL of this node's member [ETCD_ADVERTISE_CLIENT_URLS]
    #[arg(long, value_name = "URL", global = true, hide_short_help = true)]
    pub(crate) client_url: Option<String>,
    /// Set the client URLs of all members, name=url,... [REQUORUM_CLIENT_URLS; default: each member's peer
    /// host with the scheme and port of --client-url]
    #[arg(long, value_name = "MEMBERS", global = true, hide_short_help = true)]
    pub(crate) client_urls: Option<String>,
    /// Set the bucket and the prefix of this cluster, s3://bucket/prefix or az://container/prefix
    /// [ETCDADM_CLUSTER_SNAPSHOTS_S3_URI]
    #[arg(long, value_name = "URI", global = true, hide_short_help = true)]
    pub(crate) snapshots: Option<String>,
    /// Set where a new cluster gets its lock table: dynamodb, or s3 for the bucket [REQUORUM_LOCK; default: s3
    /// if only an S3 endpoint outside AWS is set, else dynamodb]
    #[arg(long, value_name = "STORE", global = true, hide_short_help = true)]
    pub(crate) lock: Option<String>,
    /// Set the lock table in DynamoDB [REQUORUM_TABLE; default: requorum]
    #[arg(long, value_name = "TABLE", global = true, hide_short_help = true)]
    pub(crate) table: Option<String>,
    /// Set the directory of the agent's state and socket [REQUORUM_STATE_DIR; default: /var/lib/requorum]
    #[arg(long, value_name = "DIR", global = true, hide_short_help = true)]
    pub(crate) state_dir: Option<String>,
    /// Set the directory of etcd, etcdctl and etcdutl, or the path of that etcdutl [REQUORUM_ETCD_DIR;
    /// default: the first on PATH, else the directory of this program]
    #[arg(
        long,
        visible_alias = "etcdutl",
        value_name = "DIR",
        global = true,
        hide_short_help = true
    )]
    pub(crate) etcd_dir: Option<String>,
    /// Set the id of this machine; it must never have been used by another [REQUORUM_INSTANCE; default: the EC2
    /// instance id, else /etc/machine-id]
    #[arg(long, value_name = "ID", global = true, hide_short_help = true)]
    pub(crate) instance: Option<String>,
    /// Set how repairs start: automatic, ask (an operator approves each restore) or off (only on request)
    /// [REQUORUM_MODE; default: automatic]
    #[arg(long, value_name = "MODE", global = true, hide_short_help = true)]
    pub(crate) mode: Option<String>,
}
