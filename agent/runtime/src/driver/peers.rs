//! Asks the etcds at other members' addresses. Any of them may belong to another cluster by now.

use agent_ports::etcd::{Etcd, MemberEndpoint};
use futures_util::future::join_all;
use protocol::{
    boot::{StartDecision, empty_member::EmptyStart},
    cluster::{ClusterId, Seat},
    observation::ProbeResult,
    provenance::PeerCheck,
};
use std::time::Duration;

/// How long a start waits for peers. One that has quorum answers at once.
const START_PATIENCE: Duration = Duration::from_secs(1);

async fn cluster_at(etcd: &dyn Etcd, endpoint: &MemberEndpoint) -> Option<ClusterId> {
    let ProbeResult::Status(status) = etcd.probe(endpoint).await else { return None };
    Some(status.cluster_id)
}

/// The client URLs at which the cluster of the member at `own` answers.
pub(super) async fn of_same_cluster(
    etcd: &dyn Etcd,
    own: &MemberEndpoint,
    urls: &[String],
) -> Vec<String> {
    if urls.is_empty() {
        return Vec::new();
    }
    let endpoints = Vec::from_iter(urls.iter().cloned().map(MemberEndpoint::Client));
    let asked = join_all(endpoints.iter().map(|endpoint| cluster_at(etcd, endpoint)));
    let (own, others) = tokio::join!(cluster_at(etcd, own), asked);
    let same = urls.iter().zip(others).filter(|(_, other)| own.is_some() && *other == own);
    same.map(|(url, _)| url.clone()).collect()
}

/// Why the agent must not start its member, if a peer's answer shows that.
pub(super) async fn check_start(etcd: &dyn Etcd, check: &PeerCheck) -> Option<String> {
    let asked = Vec::from_iter(check.peers.iter().map(|peer| async move {
        let endpoint = MemberEndpoint::Client(peer.client_url.clone());
        let answer = tokio::time::timeout(START_PATIENCE, etcd.probe(&endpoint)).await;
        let Ok(ProbeResult::Status(status)) = answer else { return None };
        check.refusal(peer, &status)
    }));
    join_all(asked).await.into_iter().flatten().next()
}

/// The gate's refusal, if the peers' member lists forbid this start.
pub async fn check_empty_start<'a>(
    etcd: &dyn Etcd,
    mut start: EmptyStart<'a>,
    configured: &'a [Seat],
) -> Option<StartDecision> {
    let ask = |url: &str| {
        let endpoint = MemberEndpoint::Client(url.into());
        async move { Some((cluster_at(etcd, &endpoint).await?, etcd.addresses(&endpoint).await.ok()?)) }
    };
    let asked = Vec::from_iter(start.targets(configured).into_iter().map(ask));
    for (cluster_id, members) in join_all(asked).await.into_iter().flatten() {
        for [_, peer_url, client_url] in members {
            start.add(cluster_id, &peer_url, !client_url.is_empty());
        }
    }
    start.refusal()
}
