//! `snapshot get`: writes a snapshot as one plain file, as `etcdctl snapshot save` would have written it.

use crate::{cli::Context, render};
use agent_runtime::{
    driver::snapshot::temporary_file::TemporaryFile,
    exit::{Code, Problem},
    report::units::size,
};
use std::{io, path::Path};
use tokio::{fs::File, io::BufReader};

/// The file appears only when it is complete, and never replaces another.
pub(super) async fn get(context: &Context<'_>, name: &str, to: &Path) -> Result<(), Problem> {
    if to.symlink_metadata().is_ok() {
        let text = format!("{} already exists and will not be overwritten", to.display());
        return Err(Problem::new(Code::Usage, text).next("specify a file that does not exist"));
    }
    let unwritable = |why: io::Error| {
        let problem = Problem::new(Code::Failed, format!("{} can't be written", to.display()));
        problem.because(why).next("specify a file in an existing directory with enough free space")
    };
    let partial =
        TemporaryFile(to.with_extension(format!("{}.part", uuid::Uuid::new_v4().simple())));
    // etcd's data is often secret
    let mut out = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&partial.0)
        .await
        .map_err(unwritable)?;
    let catalog = context.catalog().await?;
    let manifest = catalog.find(Some(name)).await?;
    let file = catalog.download(&manifest).await?;
    let _work = catalog.executor.snapshots.begin_work("writes the file", 0);
    let write = async {
        let from = File::open(file.verified.path()).await?;
        tokio::io::copy_buf(&mut BufReader::with_capacity(1 << 20, from), &mut out).await?;
        out.sync_all().await?;
        tokio::fs::rename(&partial.0, to).await
    };
    write.await.map_err(unwritable)?;
    let text = format!(
        "wrote {}: revision {}, {}, from {}",
        to.display(),
        manifest.revision,
        size(manifest.size),
        manifest.key()
    );
    render::message(&text, context.output);
    Ok(())
}
