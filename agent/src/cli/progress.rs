//! Shows the progress of a long-running verb on stderr.

use crate::render::{self, OutputFormat};
use agent_runtime::report::progress::ProgressDocument;
use std::time::Duration;

/// How often the progress is read. Faster work shows no progress.
const EVERY: Duration = Duration::from_millis(500);

/// Does `work`, and meanwhile shows what `read` returns.
pub(super) async fn with_progress<T>(
    work: impl Future<Output = T>,
    read: impl AsyncFn() -> Option<ProgressDocument>,
    output: OutputFormat,
) -> T {
    let show = async {
        for round in 1.. {
            tokio::time::sleep(EVERY).await;
            if let Some(progress) = read().await {
                render::progress(&progress, round, output);
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        done = work => done,
        never = show => never,
    }
}
