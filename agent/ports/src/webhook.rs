//! The receiver of notifications about events such as a lost quorum or a restore.

use async_trait::async_trait;

/// One URL that takes JSON.
#[async_trait]
pub trait Webhook: Send + Sync {
    /// Posts a body, and returns the HTTP status. The error does not name the URL, which is often a secret.
    async fn post(&self, body: String) -> Result<u16, String>;
}
