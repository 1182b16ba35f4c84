//! Asks the etcds at other members' addresses. Any of them may belong to another cluster by now.

use agent_ports::etcd::{Etcd, MemberEndpoint};
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use protocol::{
    cluster::{ClusterId, Seat},
    observation::{EtcdStatus, ProbeResult, probes::Probes},
    provenance::PeerCheck,
    start::PeerAnswer,
    turn::ExpectedMember,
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

/// Whether this member answers at this client URL.
pub(super) async fn answers_at(etcd: &dyn Etcd, url: &str, member: &ExpectedMember) -> bool {
    status_at(etcd, url).await.is_some_and(|it| member.is(it.cluster_id, it.member_id))
}

/// Whether a member of this cluster at one of these client URLs answers a linearizable read.
pub(super) async fn have_quorum(etcd: &dyn Etcd, urls: &[String], cluster: ClusterId) -> bool {
    let asked = FuturesUnordered::from_iter(urls.iter().map(|url| status_at(etcd, url)));
    asked.any(async |it| it.is_some_and(|it| it.linearizable && it.cluster_id == cluster)).await
}

async fn status_at(etcd: &dyn Etcd, client_url: &str) -> Option<EtcdStatus> {
    etcd.probe(&MemberEndpoint::Client(client_url.into())).await.status().cloned()
}

/// A status that shows all that was committed before the call, if it proves a quorum. A probe reads the status before
/// the read that makes a follower catch up.
async fn current_status(etcd: &dyn Etcd, client_url: &str) -> Option<EtcdStatus> {
    let first = status_at(etcd, client_url).await?;
    if !first.linearizable {
        return Some(first);
    }
    Some(status_at(etcd, client_url).await.filter(|it| it.linearizable).unwrap_or(first))
}

/// Why the agent must not start its member, if a peer's answer shows that.
pub(super) async fn check_start(etcd: &dyn Etcd, check: &PeerCheck) -> Option<String> {
    let mut asked = FuturesUnordered::new();
    for peer in &check.peers {
        asked.push(async move { (peer, current_status(etcd, &peer.client_url).await) });
    }
    while let Some((peer, answer)) = asked.next().await {
        let Some(answer) = answer else { continue };
        let refusal = check.refusal(peer, &answer);
        if refusal.is_some() || check.is_decided_by(&answer) {
            return refusal;
        }
    }
    None
}

/// The answers of the etcds at these client URLs. `lists_members`: each must also give its member list.
pub(super) async fn ask(
    etcd: &dyn Etcd,
    urls: Vec<String>,
    lists_members: bool,
) -> Vec<PeerAnswer> {
    let ask = |url: String| async move {
        let status = current_status(etcd, &url).await?;
        let members = match lists_members {
            true => etcd.addresses(&MemberEndpoint::Client(url.clone())).await.ok()?,
            false => Vec::new(),
        };
        let listed = members.into_iter().map(|[_, peer, client]| (peer, !client.is_empty()));
        Some(PeerAnswer::new(url, status, listed.collect()))
    };
    join_all(urls.into_iter().map(ask)).await.into_iter().flatten().collect()
}

/// Adds the answers of all seats to a round. `configured`: the seats in this node's settings.
pub(crate) async fn ask_members(
    etcd: &dyn Etcd,
    mut probes: Probes,
    configured: &[Seat],
) -> Probes {
    let ask = |(name, url)| async move {
        let endpoint = MemberEndpoint::Client(url);
        let answer = etcd.probe(&endpoint).await;
        let is_refused = matches!(answer, ProbeResult::Refused { .. });
        let header = if is_refused { etcd.header(&endpoint).await } else { None };
        (name, answer, header)
    };
    for (name, answer, header) in join_all(probes.targets(configured).into_iter().map(ask)).await {
        match (answer, header) {
            (ProbeResult::Status(status), _) => probes.add(name, status),
            (_, Some(header)) => probes.add_header(name, header),
            (ProbeResult::Refused { why, .. }, None) => probes.add_refusal(name, why),
            (ProbeResult::NoAnswer, None) => {}
        }
    }
    probes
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
