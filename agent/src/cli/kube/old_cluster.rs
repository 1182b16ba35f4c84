//! Opens the bucket of a cluster whose keys are lost, for `kube rebuild` and `kube extract`.

use crate::{
    bundle::versions::{Credentials, Versions},
    cli::{Context, agent::node_config},
    render,
};
use agent_ports::store_url::StoreUrl;
use agent_runtime::{
    commands::catalog::SnapshotCatalog,
    driver::Executor,
    exit::{Code, Problem},
};
use clap::{ArgGroup, Args};
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("signer").args(["kubeconfig", "fingerprint"]).required(true))]
pub(super) struct KeyFlags {
    /// The age identity that decrypts the bundle
    #[arg(long, value_name = "FILE")]
    identity: PathBuf,
    /// A kubeconfig of the old cluster, whose certificate authority must have signed the bundle
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The fingerprint of that authority instead, as `setup` printed it
    #[arg(long, value_name = "sha256:HEX", value_parser = fingerprint)]
    fingerprint: Option<String>,
}

impl KeyFlags {
    pub(super) fn read(&self) -> Result<Credentials, Problem> {
        Credentials::read(&self.identity, self.kubeconfig.as_deref(), self.fingerprint.as_deref())
    }
}

fn fingerprint(text: &str) -> Result<String, &'static str> {
    let hex = text.trim().to_lowercase().trim_start_matches("sha256:").replace(':', "");
    let is_valid = hex.len() == 64 && hex.chars().all(|it| it.is_ascii_hexdigit());
    is_valid.then(|| format!("sha256:{hex}")).ok_or("expected sha256: and 64 hexadecimal digits")
}

/// The old cluster's snapshots, with its table and keys once the bundles are known.
pub(super) async fn open(
    context: &Context<'_>,
    url: &StoreUrl,
    known: Option<&Versions>,
) -> Result<SnapshotCatalog, Problem> {
    let mut settings = context.settings()?.at(url);
    if let Some(table) = known.and_then(|it| it.all[0].bundle.settings.get("REQUORUM_TABLE")) {
        settings.table.clone_from(table);
    }
    let mut config = node_config(&settings);
    if let Some(text) = known.and_then(Versions::snapshot_identities) {
        config.snapshot_keys = config
            .snapshot_keys
            .with_identities(&text)
            .map_err(|why| Problem::new(Code::Failed, why))?;
    }
    let executor = Executor::new(context.factory.ports(&settings).await?, config)
        .with_progress(context.progress.clone());
    let catalog = SnapshotCatalog::of_bucket(executor).await?.ok_or_else(|| {
        Problem::new(Code::NoSnapshot, format!("there is no cluster under {url}"))
            .next("name the old nodes' ETCDADM_CLUSTER_SNAPSHOTS_S3_URI")
    })?;
    let output = context.output;
    Ok(catalog.with_notices(move |text| render::notice(text, output)))
}
