//! Lists blobs. The crate's own listing fails as a whole if one name has an empty segment, which any program may write.

use super::{
    container::{AzureStore, Request},
    errors::Failure,
};
use crate::aws::OPERATION;
use agent_ports::object_store::{ListedObject, ListedPart, StoreError};
use aws_smithy_types::{DateTime, date_time::Format};
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use tokio::time::timeout;

/// Blobs in one page, as in S3.
const PAGE: usize = 1000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    blobs: Blobs,
    #[serde(default)]
    next_marker: String,
}

#[derive(Deserialize)]
struct Blobs {
    #[serde(default, rename = "Blob")]
    all: Vec<Blob>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Blob {
    name: String,
    properties: Properties,
}

#[derive(Deserialize)]
struct Properties {
    #[serde(rename = "Last-Modified")]
    written: String,
    #[serde(rename = "Etag")]
    etag: String,
    #[serde(rename = "Content-Length")]
    size: u64,
}

impl AzureStore {
    pub(super) async fn listing(
        &self,
        prefix: &str,
        after: &str,
        enough: usize,
    ) -> Result<ListedPart, StoreError> {
        // Only newer versions of the service honour `startFrom`.
        let start = [("prefix", prefix), ("startFrom", after)];
        let (mut objects, mut marker) = (Vec::new(), String::new());
        loop {
            let given =
                start.into_iter().chain([("marker", &*marker)]).filter(|it| !it.1.is_empty());
            let query = given.map(|(name, value)| {
                format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))
            });
            let page = self.page(String::from_iter(query)).await;
            let page = page.map_err(|it| it.meaning(&self.doing("listing", prefix)))?;
            let now = self.time().unix();
            let found = page.blobs.all.into_iter().filter(|it| it.name.as_str() > after);
            objects.extend(found.map(|it| listed(it, now)));
            marker = page.next_marker;
            if marker.is_empty() || objects.len() >= enough {
                objects.sort_unstable_by(|one: &ListedObject, other| one.key.cmp(&other.key));
                let is_last = marker.is_empty() && objects.len() <= enough;
                objects.truncate(enough);
                return Ok(ListedPart { objects, is_last });
            }
        }
    }

    async fn page(&self, query: String) -> Result<Page, Failure> {
        let request = Request::new(
            Method::GET,
            format!("restype=container&comp=list&maxresults={PAGE}{query}"),
        );
        let body =
            timeout(OPERATION, self.send(OPERATION, "", &request).await?.into_body().bytes()).await;
        let body = body.map_err(|_| Failure::NoAnswer("timed out".into()))?.map_err(Failure::of)?;
        quick_xml::de::from_reader(&*body).map_err(Failure::of)
    }
}

fn listed(Blob { name, properties }: Blob, now: u64) -> ListedObject {
    // Headers have an ETag in quotes, and listings without.
    let etag = Some(format!("\"{}\"", properties.etag.trim_matches('"')));
    let written = DateTime::from_str(&properties.written, Format::HttpDate).ok();
    let age = written.and_then(|it| u64::try_from(it.secs()).ok()).map(|at| now.saturating_sub(at));
    ListedObject { key: name, size: properties.size, etag, age }
}
