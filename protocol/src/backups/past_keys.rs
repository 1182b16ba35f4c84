//! Decides which keys of a past state are written back into a running cluster.

/// Why a key that was deleted or changed is left as it is; `None` if it is written back. `is_leased`: whether it has a
/// lease now, or `None` if it is missing.
///
/// A key with a lease belongs to a client that may be gone. Written back, it would never expire, or would replace
/// the lock of a live client.
pub const fn why_skipped(
    was_leased: bool,
    is_leased: Option<bool>,
    overwrite: bool,
) -> Option<&'static str> {
    match (was_leased, is_leased) {
        (true, _) | (_, Some(true)) => Some("leased"),
        (false, Some(false)) if !overwrite => Some("exists"),
        (false, Some(false) | None) => None,
    }
}
