//! `keys`: shows the keys of past revisions, and writes them back into the running cluster. None of these verbs needs
//! an agent.

mod compare;
mod kubernetes;
mod log;
pub mod past;
pub mod restore;
mod show;

use super::{Context, interrupted::unless_interrupted};
use crate::exit::Problem;
use agent_ports::keys::KeySelection;
use clap::{ArgGroup, Args, Subcommand};
use std::{ffi::OsString, os::unix::ffi::OsStrExt as _};

/// Which keys are meant; by default all.
#[derive(Debug, Args)]
pub struct SelectionFlags {
    /// Only the keys that begin with this
    #[arg(long)]
    prefix: Option<OsString>,
    /// Only this Kubernetes namespace and the objects in it
    #[arg(long, value_name = "NAME", conflicts_with = "prefix", value_parser = kubernetes::name)]
    namespace: Option<String>,
}

impl SelectionFlags {
    fn keys(&self) -> KeySelection {
        match &self.namespace {
            Some(name) => kubernetes::selection(name),
            None => KeySelection::below(self.prefix.as_deref().unwrap_or_default().as_bytes()),
        }
    }
}

/// The flags of `ls` and `diff`.
#[derive(Debug, Args)]
#[command(group = past_is_required())]
pub struct ListFlags {
    #[command(flatten)]
    selection: SelectionFlags,
    #[command(flatten)]
    past: past::PastFlags,
    /// Also print the values, which may be secret
    #[arg(long)]
    values: bool,
}

/// The verbs for keys.
#[derive(Debug, Subcommand)]
pub enum KeysVerb {
    /// List changes by revision; --revision, --at or --from names the last one
    Log {
        /// Which keys.
        #[command(flatten)]
        selection: SelectionFlags,
        /// Where the list ends.
        #[command(flatten)]
        past: past::PastFlags,
        /// Begin at this time, such as 2h or 2026-01-31T12:00:00Z (default: 15 minutes before the end)
        #[arg(long, value_name = "TIME", value_parser = past::time)]
        since: Option<past::Time>,
    },
    /// Print the value that a key had
    #[command(group = past_is_required())]
    Get {
        /// The key
        key: OsString,
        /// When.
        #[command(flatten)]
        past: past::PastFlags,
    },
    /// List the keys that existed
    #[command(alias = "list")]
    Ls(ListFlags),
    /// List the keys that were deleted, changed or created since then
    Diff(ListFlags),
    /// Write missing keys back into the running cluster
    #[command(group = past_is_required(), group = ArgGroup::new("which").args(["prefix", "namespace"]).required(true))]
    Restore {
        /// Which keys.
        #[command(flatten)]
        selection: SelectionFlags,
        /// From when.
        #[command(flatten)]
        past: past::PastFlags,
        /// How.
        #[command(flatten)]
        flags: restore::RestoreKeysFlags,
    },
}

fn past_is_required() -> ArgGroup {
    ArgGroup::new("when").args(["revision", "at", "from"]).multiple(true).required(true)
}

impl KeysVerb {
    /// Whether it works without a running etcd.
    pub(super) const fn is_offline(&self) -> bool {
        matches!(self, Self::Log { .. } | Self::Get { .. } | Self::Ls(_))
    }
}

pub(super) async fn run(context: &Context<'_>, verb: KeysVerb) -> Result<(), Problem> {
    let done = match verb {
        KeysVerb::Restore { .. } => "some keys may be written already",
        KeysVerb::Log { .. } | KeysVerb::Get { .. } | KeysVerb::Ls(_) | KeysVerb::Diff(_) => {
            "its temporary files are removed"
        }
    };
    unless_interrupted(act(context, verb), done).await
}

async fn act(context: &Context<'_>, verb: KeysVerb) -> Result<(), Problem> {
    let open = async |keys| past::Sources::open(context, keys).await;
    match verb {
        KeysVerb::Log { selection, past, since } => {
            log::run(&open(selection.keys()).await?, &past, since).await
        }
        KeysVerb::Get { key, past } => {
            show::get(&open(KeySelection::only(key.as_bytes())).await?, &past).await
        }
        KeysVerb::Ls(ListFlags { selection, past, values }) => {
            show::ls(&open(selection.keys()).await?, &past, values).await
        }
        KeysVerb::Diff(ListFlags { selection, past, values }) => {
            show::diff(&open(selection.keys()).await?, &past, values).await
        }
        KeysVerb::Restore { selection, past, flags } => {
            restore::run(&open(selection.keys()).await?, &past, &flags).await
        }
    }
}
