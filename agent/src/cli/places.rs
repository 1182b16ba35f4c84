//! Reads the bucket and the prefix of another cluster from a flag.

use agent_ports::store_url::StoreUrl;

pub(super) fn place(text: &str) -> Result<StoreUrl, &'static str> {
    StoreUrl::parse(text).ok_or("expected s3://BUCKET/PREFIX")
}
