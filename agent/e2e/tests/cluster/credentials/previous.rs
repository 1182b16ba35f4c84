//! Follows docs/guides/everything-is-gone.md with the policies that `generate iam` prints.

use super::{Stores, TIMEOUT, access_keys, run};
use agent_aws::{
    aws::{AwsOverrides, clients},
    s3::S3Store,
};
use agent_ports::object_store::{ObjectStore as _, StoreError};
use protocol::{
    cluster::SeatId,
    wire::{Keys, parse_cluster},
};
use sim_drill::{host::Host, verdict::all_serve};
use sim_stores::{
    policy::KeyRole,
    stores::{BUCKET, PREFIX},
    trouble::until,
};

/// The role of the nodes under the prefix `new`, made on a machine without settings.
async fn role(more: &[&str]) -> KeyRole {
    let line = format!(
        "generate iam --account 123456789012 --region eu-central-1 --snapshots s3://{BUCKET}/{PREFIX}/new"
    );
    let words = Vec::from_iter(line.split(' ').chain(more.iter().copied()));
    let env = [("AWS_EC2_METADATA_DISABLED".to_owned(), "true".to_owned())].into();
    let (code, policy, stderr) = run(&env, &words).await;
    assert_eq!(code, 0, "{stderr}");
    KeyRole::of(&[&policy], &[]).expect("a policy")
}

async fn until_it_serves(host: &Host) {
    let urls = [host.client_url.clone()];
    let serves = async || Ok(all_serve(&urls, 1).await.then_some(()));
    let served = until("etcd serves", TIMEOUT, serves).await;
    served.unwrap_or_else(|why| panic!("{why}: {}", host.log_tail()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_nodes_may_begin_with_the_previous_prefix_but_not_change_it() {
    let old = format!("s3://{BUCKET}/{PREFIX}/old");
    let (without, with) = (role(&[]).await, role(&["--previous", &old]).await);
    let stores = Stores::with(vec![("without", without), ("with", with.clone())]).await;
    let mut lost = stores.host("old", &access_keys("environment"));
    lost.start_agent().expect("it starts");
    until_it_serves(&lost).await;
    crate::cluster::put(&lost, "kept").await;
    super::until_saved(&lost).await;
    lost.power_off().expect("it stops");

    let mut new = stores.host("new", &access_keys("without"));
    new.is_founded();
    let restore = ["restore", "--new-cluster", "--from", &old];
    let (code, said) = crate::cluster::run(&new, &restore).await;
    assert!(code != 0 && said.contains("AccessDenied"), "{said}");
    access_keys("with").iter().for_each(|(name, value)| new.set(name, value));
    let (code, said) = crate::cluster::run(&new, &restore).await;
    assert_eq!(code, 0, "{said}");
    new.start_agent().expect("it starts");
    until_it_serves(&new).await;
    super::until_saved(&new).await;
    assert_eq!(crate::cluster::get(&new).await, "kept");

    let settings = AwsOverrides {
        region: Some("eu-central-1".into()),
        s3_endpoint: Some(stores.objects.url()),
        credentials: Some(("with".into(), "with-secret".into())),
        ..AwsOverrides::default()
    };
    let store = S3Store::new(clients(&settings).await.expect("a client").s3, BUCKET);
    let prefix = format!("{PREFIX}/old");
    let file = store.get(&Keys::cluster_json(&prefix), usize::MAX).await.expect("read");
    let keys = Keys::new(&prefix, &parse_cluster(&file.expect("there").bytes).expect("valid").uid);
    let mark = keys.under(&format!("rebuilt/{BUCKET}/{PREFIX}/new"));
    store.put_if_absent(&mark, Vec::new()).await.expect("as `kube rebuild` does");
    assert_eq!(with.refused(), [""; 0]);
    let written = store.put_if_absent(&keys.under(&Keys::data(1, "other")), Vec::new()).await;
    assert!(matches!(written, Err(StoreError::Forbidden(_))), "{written:?}");

    // `kube rebuild` notices a survivor only by its votes, and the survivor has the changed role too.
    let vote = async || store.get(&keys.vote(SeatId(0)), usize::MAX).await.expect("read");
    let last = vote().await;
    access_keys("with").iter().for_each(|(name, value)| lost.set(name, value));
    lost.start_agent().expect("it starts");
    let votes = async || Ok((vote().await != last).then_some(()));
    let voted = until("the survivor votes", TIMEOUT, votes).await;
    voted.unwrap_or_else(|why| panic!("{why}: {}", lost.log_tail()));
}
