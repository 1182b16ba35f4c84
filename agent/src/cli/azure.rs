//! The hints that take the place of those about AWS if the store is in Azure.

use crate::config::Settings;
use agent_ports::store_url::Scheme;

pub(super) const CHECK: &str = "check the container, the credentials with their role, and the network: docs/guides/set-up-azure.md";
pub(super) const KEEP_VERSIONS: &str =
    "turn on blob versioning: docs/guides/set-up-azure.md#keep-old-versions";
pub(super) const ALLOW_DELETING: &str =
    "allow these credentials to delete blobs: docs/guides/set-up-azure.md#permissions";

pub(super) fn is_used(settings: &Settings) -> bool {
    settings.store_url().scheme == Scheme::Azure
}
