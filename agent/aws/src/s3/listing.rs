//! Lists a part of a folder with `start-after`.
//!
//! S3 lists in the order of the keys. Other stores may not, or may ignore or refuse `start-after`. A part of
//! their listing says nothing about the rest, so it is not used.

use crate::aws::errors::{meaning, status_and_code};
use agent_ports::object_store::StoreError;
use aws_sdk_s3::{operation::list_objects_v2::builders::ListObjectsV2FluentBuilder, types::Object};

/// The most keys that S3 returns for one request.
const PAGE: i32 = 1_000;

/// At least `enough` objects after the key `after` unless there are fewer, and whether they are the last ones.
/// `None` if this store can't list a part.
pub(super) async fn part(
    call: ListObjectsV2FluentBuilder,
    after: &str,
    enough: usize,
    doing: &str,
) -> Result<Option<(Vec<Object>, bool)>, StoreError> {
    let call = call.set_start_after((!after.is_empty()).then(|| after.to_owned()));
    let call = call.max_keys(i32::try_from(enough).unwrap_or(PAGE).clamp(1, PAGE));
    let mut pages = call.into_paginator().send();
    let mut found: Vec<Object> = Vec::new();
    while let Some(page) = pages.next().await {
        let page = match page {
            Err(error) if matches!(status_and_code(&error).0, 400 | 405 | 501) => return Ok(None),
            page => page.map_err(|error| meaning(&error, doing))?,
        };
        let has_more = page.next_continuation_token().is_some_and(|token| !token.is_empty());
        let is_last = !has_more && page.is_truncated != Some(true);
        for object in page.contents.into_iter().flatten() {
            if object.key() <= found.last().map_or(Some(after), Object::key) {
                return Ok(None);
            }
            found.push(object);
        }
        // a page may be short or empty and not the last, for example among delete markers
        if is_last || found.len() >= enough {
            return Ok(Some((found, is_last)));
        }
    }
    Ok(None)
}
