//! Asks the etcds at other members' addresses. Any of them may belong to another cluster by now.

use agent_ports::etcd::{Etcd, MemberEndpoint};
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use protocol::{
    boot::{StartDecision, empty_member::EmptyStart},
    cluster::{ClusterId, Seat},
    provenance::PeerCheck,
};

async fn cluster_at(etcd: &dyn Etcd, endpoint: &MemberEndpoint) -> Option<ClusterId> {
    Some(etcd.probe(endpoint).await.status()?.cluster_id)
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
    let ask = |peer: &Seat| {
        let endpoint = MemberEndpoint::Client(peer.client_url.clone());
        async move { etcd.probe(&endpoint).await.status().filter(|it| check.is_decided_by(it)).cloned() }
    };
    let mut asked = FuturesUnordered::new();
    for peer in &check.peers {
        asked.push(async move { (peer, ask(peer).await) });
    }
    while let Some((peer, answer)) = asked.next().await {
        let Some(first) = answer else { continue };
        check.refusal(peer, &first)?;
        // A probe reads the status before the read that makes a follower catch up.
        return check.refusal(peer, &ask(peer).await.unwrap_or(first));
    }
    None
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::fakes::FakePorts;
    use protocol::example;

    #[tokio::test(start_paused = true)]
    async fn the_first_peer_with_quorum_decides_however_slow_it_is() {
        for (peers, is_refused) in [
            (["foreign", "slow"], true),
            (["foreign", "foreign"], false),
            (["slow", "lagging"], false),
        ] {
            let check = example::peer_check(&peers, ClusterId(7), 1);
            let refusal = check_start(&*FakePorts::new(0), &check).await;
            assert_eq!(refusal.is_some(), is_refused, "{peers:?}");
        }
    }
}
