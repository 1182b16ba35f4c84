//! The command line of `setup`.

/// The flags of `setup`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct SetupFlags {
    /// etcd's unit, if there are several or none is found
    #[arg(long, value_name = "NAME")]
    pub(super) unit: Option<String>,
    /// The manifest of etcd's static pod, if it is not where kubeadm writes it
    #[arg(long, value_name = "FILE", conflicts_with = "unit")]
    pub(super) manifest: Option<String>,
    /// Remove the gate from etcd's static pod, with its patch and settings
    #[arg(long, conflicts_with_all = ["unit", "region", "prune"])]
    pub(super) remove: bool,
    /// With --remove: accept the risk while etcd is down or not healthy. A fence is never removed
    #[arg(long, requires = "remove")]
    pub(super) force: bool,
    /// If etcd was rebuilt or restored by hand: keep this member's data, and restore all members from it
    #[arg(long, value_name = "NAME", conflicts_with_all = ["remove", "rollback"])]
    pub(super) keep: Option<String>,
    /// If etcd was rebuilt or restored by hand: set its data aside, and go back to the backup
    #[arg(long, conflicts_with = "remove")]
    pub(super) rollback: bool,
    /// Region of the bucket and the table, written as AWS_REGION
    #[arg(long)]
    pub(crate) region: Option<String>,
    /// Whether the agents delete old snapshots, written as REQUORUM_PRUNE [default: ask on a new node, else off]
    #[arg(long, value_name = "MODE", value_parser = ["automatic", "off"])]
    pub(super) prune: Option<String>,
    /// Under kubeadm: save the control plane's keys, encrypted for this public key of age [default: ask on a new node]
    #[arg(long, value_name = "age1...", conflicts_with_all = ["unit", "remove"])]
    pub(super) bundle_recipient: Vec<String>,
    /// Write without asking
    #[arg(short, long)]
    pub(super) yes: bool,
    /// Only show what would be written
    #[arg(long, conflicts_with = "yes")]
    pub(super) dry_run: bool,
}
