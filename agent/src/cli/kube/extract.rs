//! `kube extract`: writes the files of a bundle into a directory (docs/guides/after-kubeadm-reset.md).

use super::old_cluster::{self, KeyFlags};
use crate::{bundle::versions::Versions, cli::Context, render};
use agent_runtime::{exit::Problem, report::units::moment};
use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct ExtractFlags {
    /// The directory below which each file gets its old path
    dir: PathBuf,
    #[command(flatten)]
    keys: KeyFlags,
    /// The bundle to use [default: this node's last one, or else the last of any node]
    #[arg(long, value_name = "NAME")]
    bundle: Option<String>,
    /// Region of the bucket
    #[arg(long)]
    pub(in crate::cli) region: Option<String>,
}

pub(super) async fn run(context: &Context<'_>, flags: &ExtractFlags) -> Result<(), Problem> {
    let (credentials, settings) = (flags.keys.read()?, context.settings()?);
    let old = old_cluster::open(context, &settings.store_url(), None).await?;
    let versions = Versions::read(&old, &credentials).await?;
    let node = context.values.get("ETCD_NAME").map_or("", |it| &it.value);
    let version = versions.last(node, flags.bundle.as_deref())?;
    render::warnings(&versions.other_keys(version), context.output);
    let count = version.bundle.extract(&flags.dir)?;
    let text = format!(
        "wrote the {count} files of bundle {}, saved at {}, below {}. They give full control of the cluster: delete \
         them when you are done",
        version.name.escape_debug(),
        moment(version.saved),
        flags.dir.display()
    );
    render::message(&text, context.output);
    Ok(())
}
