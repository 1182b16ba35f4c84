//! The contract with the client of Azure, against Azurite, and what is different there.

use super::*;
use agent_aws::azure::AzureStore;
use front::{Front, Message};
use sim_stores::{
    azurite::{self, Azurite},
    relay::Relay,
};
use std::collections::BTreeMap;

async fn started() -> (Azurite, AzureStore, TempDir) {
    let azurite = Azurite::start().expect("it starts");
    let store = client_at(&azurite.url());
    store.create().await.expect("a container");
    (azurite, store, tempfile::tempdir().expect("a scratch directory"))
}

fn client_at(url: &str) -> AzureStore {
    azurite::client(azurite::env(url), BUCKET).expect("a client")
}

/// One server for all, because it takes seconds to start. Each part gets a container.
macro_rules! on_azurite {
    ($($part:ident),* $(,)?) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "needs Azurite"]
        async fn azurite_passes_the_same_tests() {
            let azurite = Azurite::start().expect("it starts");
            $(
                let container = stringify!($part).replace('_', "-");
                let store = azurite::client(azurite::env(&azurite.url()), &container).expect("a client");
                store.create().await.expect("a container");
                $part(&store, tempfile::tempdir().expect("a scratch directory").path()).await;
            )*
        }
    };
}

on_azurite!(
    absent_objects_are_none,
    conditions_are_honoured,
    files_are_uploaded_and_downloaded,
    few_requests_store_all_or_nothing,
    a_source_that_fails_at_its_end_replaces_nothing,
    failed_uploads_store_nothing,
    downloads_never_mix_versions,
    copies_create_objects_once,
    foreign_files_are_kept,
    adoptable_files_stay_in_place,
    last_bytes_are_read,
    lists_begin_after_any_key,
    too_large_objects_can_be_replaced,
    deleted_objects_are_gone,
    lists_return_all_pages,
    copies_replace_only_the_named_version,
    uploaded_exports_replace_only_the_seen_version,
    exports_without_an_answer_leave_no_copies,
    files_that_appear_during_an_export_are_kept,
    one_of_many_copies_wins,
    one_of_many_creations_wins,
    one_of_many_replacements_wins,
    one_of_many_large_uploads_wins,
);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Azurite"]
async fn lost_answers_and_failures_are_told_apart() {
    let (azurite, _, scratch) = started().await;
    let relay = Relay::start(loopback(), azurite.address).await.expect("a relay");
    let store = client_at(&format!("http://{}", relay.address()));
    lost_answers_apply_once(&store, &relay, scratch.path()).await;
    let mut wrong_key = azurite::env(&azurite.url());
    wrong_key.insert("AZURE_STORAGE_KEY".into(), "d3Jvbmc=".into());
    let stranger = azurite::client(wrong_key, BUCKET).expect("a client");
    let elsewhere = azurite::client(azurite::env(&azurite.url()), "elsewhere").expect("a client");
    failures_are_told_apart([&stranger, &elsewhere, &store], &relay, scratch.path()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Azurite"]
async fn a_commit_whose_answer_is_lost_counts_and_no_range_is_a_suffix() {
    let (azurite, _, scratch) = started().await;
    let front = Front::start(azurite.url()).await;
    let store = client_at(&front.url);
    front.answer(|request, pass| match pass() {
        _ if request.is("PUT", "comp=blocklist") && request.header("if-none-match").is_none() => {
            panic!("no condition")
        }
        answer
            if request.is("PUT", "comp=blocklist")
                && answer.header("x-ms-error-code").is_none() =>
        {
            Message::answer(504, "")
        }
        answer => answer,
    });
    let file = scratch.path().join("file");
    let moved = write_noise(&file, 9 << 20, 1);
    assert_eq!(upload(&store, "large", &file).await, Ok(moved));
    assert_eq!(front.count(|it| it.is("PUT", "comp=blocklist")), 2);
    front.answer(|_, pass| pass());
    last_bytes_are_read(&store, scratch.path()).await;
    assert_eq!(front.count(|it| it.header("range").is_some_and(|it| it.starts_with("bytes=-"))), 0);
    assert_eq!(store.transfers("test").await, Ok(()));
}

/// Azurite checks no token that Microsoft did not sign, so one server plays both the issuer and the store.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_credentials_reaches_the_store_and_no_error_shows_it() {
    let front = Front::start(String::new()).await;
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let file = scratch.path().join("token");
    std::fs::write(&file, "hidden").expect("written");
    let (authority, identity) = (format!("{}/", front.url), format!("{}/identity", front.url));
    let app = [("AZURE_CLIENT_ID", "c"), ("AZURE_TENANT_ID", "t")];
    let token = r#"{"access_token": "issued", "expires_in": 3600, "expires_on": "9999999999"}"#;
    for (variables, asked) in [
        (vec![("AZURE_STORAGE_SAS_TOKEN", "?sv=1&sig=hidden")], None),
        ([&app[..], &[("AZURE_CLIENT_SECRET", "hidden")]].concat(), Some(" /t/oauth2/")),
        (
            [&app[..], &[("AZURE_FEDERATED_TOKEN_FILE", file.to_str().expect("text"))]].concat(),
            Some(" /t/oauth2/"),
        ),
        (vec![("AZURE_CLIENT_ID", "c")], Some(" /identity?")),
    ] {
        let mut env: BTreeMap<_, _> = azurite::env(&front.url);
        env.remove("AZURE_STORAGE_KEY");
        let issuers = [("AZURE_AUTHORITY_HOST", &*authority), ("IDENTITY_ENDPOINT", &*identity)];
        env.extend(
            variables.iter().chain(&issuers).map(|(name, value)| ((*name).into(), (*value).into())),
        );
        let store = azurite::client(env, BUCKET).expect("a client");
        front.answer(|_, _| {
            Message::answer(401, r#"{"error_description": "AADSTS1: no\r\nTrace"}"#)
        });
        let refused = store.get("key", 1).await;
        let named = if asked.is_some() { "AADSTS1: no" } else { "401" };
        assert!(
            matches!(&refused, Err(StoreError::Forbidden(why)) if why.trim_end().ends_with(named) && !why.contains("hidden")),
            "{refused:?}"
        );
        front.answer(move |request, _| {
            let is_signed = request.header("authorization") == Some("Bearer issued")
                || request.is("", "sig=hidden");
            match asked {
                Some(path) if request.is("", path) => Message::answer(200, token),
                _ if is_signed => Message::answer(404, "").with("x-ms-error-code", "BlobNotFound"),
                _ => Message::answer(403, ""),
            }
        });
        assert_eq!(store.get("key", 1).await, Ok(None), "{variables:?}");
        assert_eq!(store.delete("key").await, Ok(()), "{variables:?}");
        // Only Azure's error code proves that a blob is absent.
        front.answer(|_, _| Message::answer(404, "not found"));
        for error in errors_of(&store, &scratch.path().join("file")).await {
            assert!(
                matches!(&error, StoreError::Unavailable(why) if why.contains("404")),
                "{error:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn odd_names_are_listed_and_refusals_name_their_cure() {
    let front = Front::start(String::new()).await;
    let mut env = azurite::env(&front.url);
    env.remove("AZURE_STORAGE_KEY");
    env.insert("AZURE_STORAGE_SAS_TOKEN".into(), "se=2020-01-02&sig=hidden".into());
    let store = azurite::client(env, BUCKET).expect("a client");
    let properties = "<Last-Modified>Thu, 02 Jan 2020 00:00:00 GMT</Last-Modified><Etag>0x1</Etag><Content-Length>1</Content-Length>";
    let names = ["a//b", "a/c/", "a/d"];
    let blobs = names
        .map(|it| format!("<Blob><Name>{it}</Name><Properties>{properties}</Properties></Blob>"))
        .concat();
    // Azure begins its XML with a byte order mark.
    let page = format!(
        "\u{feff}<?xml version=\"1.0\"?><EnumerationResults><Blobs>{blobs}</Blobs><NextMarker /></EnumerationResults>"
    );
    front.answer_if(|_| true, Message::answer(200, &page));
    assert_eq!(store.list("a/").await, Ok(names.map(String::from).into()));
    front.answer_if(|_| true, Message::answer(409, "").with("x-ms-error-code", "BlobArchived"));
    let archived = store.get("a", 1).await;
    assert!(
        matches!(&archived, Err(StoreError::Unavailable(why)) if why.contains("rehydrate")),
        "{archived:?}"
    );
    let with_key = azurite::client(azurite::env(&front.url), BUCKET).expect("a client");
    assert!(store.has_expired() && !with_key.has_expired());
    for (store, status, code, cure) in [
        (&store, 412, "LeaseIdMissing", "break that lease"),
        (&store, 403, "AuthenticationFailed", "expired at 2020-01-02"),
        (&with_key, 403, "AuthenticationFailed", "the key or token is wrong"),
        (&with_key, 403, "AuthorizationFailure", "network rules"),
        (&with_key, 413, "", "limit the size"),
        (&with_key, 403, "AuthorizationPermissionMismatch", "the role"),
    ] {
        front.answer_if(|_| true, Message::answer(status, "").with("x-ms-error-code", code));
        let refused = store.put_if_match("a", Vec::new(), "\"1\"").await;
        assert!(
            matches!(&refused, Err(StoreError::Forbidden(why)) if why.contains(cure)),
            "{refused:?}"
        );
    }
}
