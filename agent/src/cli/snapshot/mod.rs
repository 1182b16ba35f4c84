//! `snapshot`: lists, inspects, verifies, gets, adopts, prunes and rehearses the snapshots in the bucket. None of
//! these verbs needs an agent.

pub(super) mod adopt;
mod get;

use super::{Context, azure};
use crate::{
    interrupted::{input_closed, unless_interrupted},
    render,
};
use agent_runtime::{
    commands::{pruning::PrunePlan, rehearsal},
    exit::{Code, Problem},
    report::units::seconds,
};
use clap::{Args, Subcommand};
use protocol::retention::RetentionPolicy;
use std::{num::NonZeroUsize, path::PathBuf};

/// Which snapshots `prune` keeps.
#[derive(Debug, Args)]
pub(crate) struct PruneOptions {
    /// Only show what would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Keep all snapshots that are younger than this
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = time)]
    all_for: u64,
    /// Keep the newest snapshot of each hour for this long
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = time)]
    hourly_for: u64,
    /// Keep the newest snapshot of each day for this long
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = time)]
    daily_for: u64,
    /// Keep at least this many of the newest, however old they are
    #[arg(long, value_name = "N", default_value_t = RetentionPolicy::DEFAULT.least)]
    least: usize,
    /// Keep at most this many, where the other rules allow it
    #[arg(long, value_name = "N")]
    most: Option<usize>,
}

fn time(text: &str) -> Result<u64, String> {
    seconds(text).ok_or_else(|| "expected a duration such as `90s`, `12h` or `30d`".into())
}

/// The verbs for snapshots.
#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotVerb {
    /// List the snapshots, newest first
    #[command(alias = "list")]
    Ls {
        /// Also list those of earlier incarnations, from before the last restore
        #[arg(long)]
        all: bool,
        /// List only the newest N; fast regardless of the number of snapshots
        #[arg(long, value_name = "N")]
        limit: Option<NonZeroUsize>,
    },
    /// Show one snapshot and the objects that it consists of
    Inspect {
        /// An id or key from `ls`, an age such as 2h, or latest (the default)
        key: Option<String>,
    },
    /// Download a snapshot and check that it is complete and matches its manifest
    Verify {
        /// An id or key from `ls`, an age such as 2h, or latest (the default)
        key: Option<String>,
    },
    /// Write a snapshot as one plain file, which etcdutl and other tools can read
    Get {
        /// An id or key from `ls`, an age such as 2h, or latest
        key: String,
        /// The file to write; it must not exist
        file: PathBuf,
    },
    /// Allow restores to use a doubtful snapshot, or one that this cluster did not create
    Adopt {
        /// An id or key from `ls`, or the key of any object in the bucket, such as an old snapshot.db
        key: String,
        /// Why you trust the snapshot; recorded with the adoption
        #[arg(long, value_parser = super::reason())]
        because: String,
        /// The doubt to override, as shown by `ls`
        #[arg(long, value_name = "DOUBT")]
        force: Option<String>,
    },
    /// Delete snapshots that are no longer needed, and data that no snapshot needs
    Prune(PruneOptions),
    /// Test a snapshot: restore a copy beside the running member and start etcd with it
    Rehearse {
        /// An id or key from `ls`, an age such as 2h, or latest (the default)
        key: Option<String>,
    },
}

impl SnapshotVerb {
    /// Whether it changes anything in the stores.
    pub(super) const fn writes(&self) -> bool {
        matches!(self, Self::Adopt { .. } | Self::Prune(_))
    }
}

/// Runs one of the verbs. If it is interrupted, it removes its files and ends what it started. All of them
/// can be repeated.
pub(super) async fn run(
    context: &Context<'_>,
    what: SnapshotVerb,
    for_agent: Option<String>,
) -> Result<(), Problem> {
    if let (Some(depth), SnapshotVerb::Rehearse { key: Some(key) }) = (for_agent, &what) {
        return unless_interrupted(
            test_for_agent(context, key, depth == "verify"),
            "its temporary files are removed",
        )
        .await;
    }
    let done = match &what {
        SnapshotVerb::Prune(_) => {
            "some objects may already be deleted; `requorum snapshot ls` shows what is left"
        }
        SnapshotVerb::Adopt { .. } => {
            "the downloaded file is removed; `requorum snapshot ls` shows whether the snapshot was adopted"
        }
        SnapshotVerb::Ls { .. }
        | SnapshotVerb::Inspect { .. }
        | SnapshotVerb::Verify { .. }
        | SnapshotVerb::Get { .. }
        | SnapshotVerb::Rehearse { .. } => "its temporary files are removed",
    };
    unless_interrupted(act(context, what), done).await
}

async fn act(context: &Context<'_>, what: SnapshotVerb) -> Result<(), Problem> {
    match what {
        SnapshotVerb::Ls { all, limit } => {
            render::listing(&context.catalog().await?.list(all, limit).await?, context.output);
            Ok(())
        }
        SnapshotVerb::Inspect { key } => inspect(context, key).await,
        SnapshotVerb::Verify { key } => verify(context, key).await,
        SnapshotVerb::Get { key, file } => get::get(context, &key, &file).await,
        SnapshotVerb::Adopt { key, because, force } => {
            adopt::adopt(context, &key, because, force.as_deref()).await
        }
        SnapshotVerb::Prune(what) => prune(context, &what).await,
        SnapshotVerb::Rehearse { key } => rehearse(context, key.as_deref()).await,
    }
}

async fn inspect(context: &Context<'_>, key: Option<String>) -> Result<(), Problem> {
    let catalog = context.catalog().await?;
    let parts = catalog.parts(&catalog.find(key.as_deref()).await?).await?;
    let missing =
        parts.objects.iter().find(|part| part.size.is_none()).map(|part| part.key.clone());
    render::parts(&parts, context.output);
    match missing {
        None => Ok(()),
        Some(key) => Err(Problem::new(Code::Failed, format!("{key} is not in the bucket"))
            .because("the snapshot can't be restored without it")
            .next("requorum snapshot ls")),
    }
}

async fn verify(context: &Context<'_>, key: Option<String>) -> Result<(), Problem> {
    let catalog = context.catalog().await?;
    let manifest = rehearsal::find(&catalog, key.as_deref()).await?;
    rehearsal::verify(&catalog, &manifest).await?;
    let text = format!(
        "verified: {} is complete, revision {}, {} bytes",
        manifest.key(),
        manifest.revision,
        manifest.size
    );
    render::message(&text, context.output);
    Ok(())
}

async fn prune(context: &Context<'_>, what: &PruneOptions) -> Result<(), Problem> {
    let policy = RetentionPolicy {
        all: what.all_for,
        hourly_for: what.hourly_for,
        daily_for: what.daily_for,
        least: what.least,
        most: what.most,
    };
    if !policy.is_consistent() {
        let text = "--least must be at least 1, --most not less than --least, and --all-for, --hourly-for, --daily-for must not decrease";
        return Err(Problem::new(Code::Usage, text).next("requorum snapshot prune --help"));
    }
    let plan = PrunePlan::new(context.catalog().await?, &policy).await?;
    let document = if what.dry_run { plan.dry_run() } else { plan.execute().await? };
    render::pruned(&document, context.output);
    let Some(first) = document.refused.first() else { return Ok(()) };
    let text = format!("{} of the obsolete objects could not be deleted", document.refused.len());
    let next = "allow this role s3:DeleteObject below the prefix, or remove the policy that denies it; \
                then run requorum snapshot prune again";
    let next = azure::or(context.settings()?, azure::ALLOW_DELETING, next);
    Err(Problem::new(Code::Undeleted, text).because(&first.because).next(next))
}

async fn rehearse(context: &Context<'_>, key: Option<&str>) -> Result<(), Problem> {
    let catalog = context.catalog().await?;
    let manifest = rehearsal::find(&catalog, key).await?;
    let document = rehearsal::rehearse(&catalog, &manifest).await;
    let Some(failure) = &document.failure else {
        render::rehearsal(&document, context.output);
        return Ok(());
    };
    Err(Problem::new(Code::Failed, format!("the rehearsal of {} failed", document.key))
        .because(failure)
        .next(rehearsal::AFTER_FAILURE))
}

/// Ends early if the agent closes standard input.
async fn test_for_agent(
    context: &Context<'_>,
    key: &str,
    only_verifies: bool,
) -> Result<(), Problem> {
    let test = async {
        render::for_agent(
            &rehearsal::test_for_agent(&context.catalog().await?, key, only_verifies).await,
        );
        Ok(())
    };
    tokio::select! {
        ended = test => ended,
        () = input_closed() => Err(Problem::new(Code::Failed, "the agent has ended the test")),
    }
}
