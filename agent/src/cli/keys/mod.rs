//! `keys`: shows the keys of past revisions, and writes them back into the running cluster. None of these verbs needs
//! an agent.

pub(crate) mod past;
pub(crate) mod restore;

use super::{
    Context,
    direct::connection::{KeyConnection, Members},
};
use crate::{config::is_workstation, interrupted::unless_interrupted, render};
use agent_ports::keys::KeySelection;
use agent_runtime::{
    commands::{
        catalog::LazyCatalog,
        keys::{
            kubernetes,
            past::{Sources, no_etcd},
        },
    },
    exit::Problem,
};
use clap::{ArgGroup, Args, Subcommand};
use std::{ffi::OsString, os::unix::ffi::OsStrExt as _};

/// Which keys are meant; by default all.
#[derive(Debug, Args)]
pub(crate) struct SelectionFlags {
    /// Only the keys that begin with this
    #[arg(long)]
    prefix: Option<OsString>,
    /// Only this key
    #[arg(long, conflicts_with_all = ["prefix", "namespace"])]
    key: Option<OsString>,
    /// Only this Kubernetes namespace and the objects in it
    #[arg(long, value_name = "NAME", conflicts_with = "prefix", value_parser = namespace_name)]
    namespace: Option<String>,
}

impl SelectionFlags {
    fn keys(&self) -> KeySelection {
        match (&self.key, &self.namespace) {
            (Some(key), _) => KeySelection::only(key.as_bytes()),
            (_, Some(name)) => kubernetes::selection(name),
            _ => KeySelection::below(self.prefix.as_deref().unwrap_or_default().as_bytes()),
        }
    }
}

/// The flags of `ls` and `diff`.
#[derive(Debug, Args)]
#[command(group = past_is_required())]
pub(crate) struct ListFlags {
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
pub(crate) enum KeysVerb {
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
    #[command(group = past_is_required(), group = ArgGroup::new("which").args(["prefix", "key", "namespace"]).required(true))]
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

pub(super) fn namespace_name(text: &str) -> Result<String, &'static str> {
    let is_valid = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '-';
    let name = Some(text).filter(|text| !text.is_empty() && text.chars().all(is_valid));
    name.map(Into::into).ok_or("expected lower-case letters, digits and `-`")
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
    context.settings()?;
    let (keys, point) = match &verb {
        KeysVerb::Get { key, past } => (KeySelection::only(key.as_bytes()), past.point(context)),
        KeysVerb::Log { selection, past, .. }
        | KeysVerb::Ls(ListFlags { selection, past, .. })
        | KeysVerb::Diff(ListFlags { selection, past, .. })
        | KeysVerb::Restore { selection, past, .. } => (selection.keys(), past.point(context)),
    };
    let connection = connect(context, &keys).await;
    let catalog = context.lazy_catalog();
    let sources = Sources::new(keys.clone(), connection.clone().map(|it| it.keys), &catalog);
    let output = context.output;
    match verb {
        KeysVerb::Log { since, .. } => {
            let since = since.map(|time| time.unix(context));
            render::key_log(&sources.log(&point, since).await?, output);
        }
        KeysVerb::Get { .. } => render::value(&sources.get(&point).await?, output),
        KeysVerb::Ls(flags) => render::keys(&sources.list(&point, flags.values).await?, output),
        KeysVerb::Diff(flags) => render::keys(&sources.diff(&point, flags.values).await?, output),
        KeysVerb::Restore { flags, .. } => {
            let check_again = async { connection?.check(&keys).await.map(drop) };
            restore::run(context, &sources, &point, &flags, check_again).await?;
        }
    }
    Ok(())
}

/// All keys in the running etcd and in the snapshots.
pub(super) async fn live_sources<'a, 'c>(
    context: &Context<'_>,
    catalog: &'a LazyCatalog<'c>,
) -> Sources<'a, 'c> {
    let keys = KeySelection::below(b"");
    let live = connect(context, &keys).await.map(|it| it.keys);
    Sources::new(keys, live, catalog)
}

/// Connects to a member that has a quorum, if possible to this node's.
pub(super) async fn connect(
    context: &Context<'_>,
    keys: &KeySelection,
) -> Result<KeyConnection, Problem> {
    if is_workstation(&context.values) {
        return Err(no_etcd());
    }
    Members::find(context).await?.connect(context, keys).await?.ok_or_else(no_etcd)
}
