//! Reads the bucket and the prefix of another cluster from a flag.

/// The prefix has no slashes around it.
pub(super) fn place(text: &str) -> Result<(String, String), &'static str> {
    let place = text.strip_prefix("s3://").ok_or("expected s3://BUCKET/PREFIX")?;
    let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
    Ok((bucket.into(), prefix.trim_matches('/').into()))
}
