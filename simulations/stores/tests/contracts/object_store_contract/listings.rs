//! Listings of a part of a folder, also at stores that list in other ways than S3.

use super::{BUCKET, Store, client, done};
use agent_aws::s3::S3Store;
use bytes::Bytes;
use http_body_util::Full;
use hyper::{Request, Response, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use std::{net::Ipv4Addr, path::Path};
use tokio::{net::TcpListener, task::JoinSet};

/// Lists two objects of `part/` after a name. Returns their names, with `+` if more follow.
async fn two_after(store: &impl Store, name: &str) -> String {
    let part = store.list_after("part/", &format!("part/{name}"), 2).await.expect("it is listed");
    let names = part.objects.iter().map(|object| object.key.trim_start_matches("part/"));
    names.chain((!part.is_last).then_some("+")).collect()
}

pub(crate) async fn lists_begin_after_any_key(store: &impl Store, _: &Path) {
    for key in ["part/a", "part/c", "part/d", "part/e", "part0"] {
        done(store.put_if_absent(key, Vec::new()).await);
    }
    for (after, expected) in [("0", "ac+"), ("a", "cd+"), ("b", "cd+"), ("d", "e"), ("z", "")] {
        assert_eq!(two_after(store, after).await, expected, "after {after}");
    }
}

/// The answer with these names, as [`two_after`] writes them. `!` is a refusal.
fn page(names: &str) -> http::Result<Response<Full<Bytes>>> {
    if names == "!" {
        return Response::builder()
            .status(501)
            .body("<Error><Code>NotImplemented</Code></Error>".into());
    }
    let entry = |name| match name {
        '+' => {
            "<IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>".into()
        }
        name => format!("<Contents><Key>part/{name}</Key></Contents>"),
    };
    let entries: String = names.chars().map(entry).collect();
    Response::builder().body(format!("<ListBucketResult>{entries}</ListBucketResult>").into())
}

#[tokio::test]
async fn no_object_is_missed_at_stores_that_list_in_other_ways() {
    for (way, first) in [
        ("no order", "ec+"),
        ("start-after ignored", "ac+"),
        ("start-after refused", "!"),
        ("an empty page", "+"),
    ] {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("its address"));
        let service = service_fn(move |request: Request<_>| async move {
            page(match request.uri().query().unwrap_or_default() {
                query if query.contains("continuation-token") => "cde",
                query if query.contains("start-after") => first,
                _ => "ecad",
            })
        });
        let mut server = JoinSet::new();
        server.spawn(async move {
            let mut calls = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                calls.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        let store = S3Store::new(client(&url, "secret").await.s3, BUCKET);
        assert_eq!(two_after(&store, "b").await, "cde", "{way}");
    }
}
