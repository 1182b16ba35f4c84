//! `kube`: the verbs for a Kubernetes control plane.

mod extract;
mod objects;
mod old_cluster;
mod rebuild;

use super::Context;
use crate::interrupted::unless_interrupted;
use agent_runtime::exit::Problem;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum KubeVerb {
    /// List deleted objects, each with what its deletion took along
    Deleted(objects::DeletedFlags),
    /// Bring deleted objects back, with what their deletion took along
    Undelete(objects::UndeleteFlags),
    /// Make this new machine the control plane of a cluster that has lost all of its own
    Rebuild(Box<rebuild::RebuildFlags>),
    /// Write the keys and manifests of a bundle into a directory
    Extract(extract::ExtractFlags),
}

pub(super) async fn run(context: &Context<'_>, verb: &KubeVerb) -> Result<(), Problem> {
    match verb {
        KubeVerb::Deleted(flags) => {
            unless_interrupted(objects::deleted(context, flags), "its temporary files are removed")
                .await
        }
        KubeVerb::Undelete(flags) => {
            unless_interrupted(
                objects::undelete(context, flags),
                "some objects may be written already",
            )
            .await
        }
        KubeVerb::Extract(flags) => extract::run(context, flags).await,
        KubeVerb::Rebuild(flags) => {
            unless_interrupted(
                rebuild::run(context, flags),
                "the same command goes on where it stopped",
            )
            .await
        }
    }
}
