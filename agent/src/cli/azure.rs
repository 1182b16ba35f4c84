//! The hints that take the place of those about AWS if the store is in Azure.

use crate::config::Settings;
use agent_ports::store_url::Scheme;

pub(super) const ALLOW: &str =
    "check the credentials and their role: docs/guides/set-up-azure.md#permissions";
pub(super) const KEEP_VERSIONS: &str =
    "turn on blob versioning: docs/guides/set-up-azure.md#keep-old-versions";
pub(super) const ALLOW_DELETING: &str =
    "allow these credentials to delete blobs: docs/guides/set-up-azure.md#permissions";

pub(super) fn is_used(settings: &Settings) -> bool {
    settings.store_url().scheme == Scheme::Azure
}

/// The hint for the store of these settings.
pub(super) fn or<'a>(settings: &Settings, for_azure: &'a str, for_s3: &'a str) -> &'a str {
    if is_used(settings) { for_azure } else { for_s3 }
}
