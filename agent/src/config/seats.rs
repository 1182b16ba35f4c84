//! Name, peer URL and client URL of each member.
//!
//! The members are those in `ETCD_INITIAL_CLUSTER`. Their client URLs come from `REQUORUM_CLIENT_URLS`, else
//! from kube-aws's `ETCD_ENDPOINTS`, else they are derived from this node's own URL. Settings that contradict
//! the list of members are refused.

use super::{choices::number, pairs};
use crate::config::variables::{Environment, required, wrong};
use agent_runtime::exit::Problem;
use protocol::{
    cluster::{Seat, SeatId, host},
    limits::SLOTS_MAX,
    url::MemberUrl,
};
use std::collections::{BTreeMap, BTreeSet};

/// Names and URLs, in the order of the setting.
type Pairs = [(String, String)];

/// The seats, numbered in the order of their names, which counts only for a new cluster record. If the
/// reader does not call etcd, wrong client URLs are replaced by the likeliest ones.
pub(super) fn seats(
    env: &Environment,
    name: &str,
    peers: &Pairs,
    calls_etcd: bool,
) -> Result<Vec<Seat>, Problem> {
    check_count_and_index(env, name, peers)?;
    let clients = match client_urls(env, name, peers) {
        Err(_) if !calls_etcd => {
            client_urls_like_mine(env, name, peers).unwrap_or_else(|_| peers.to_vec())
        }
        clients => clients?,
    };
    let mut clients: BTreeMap<_, _> = clients.into_iter().collect();
    let sorted: BTreeMap<_, _> = peers.iter().cloned().collect();
    let seat = |(number, (name, peer_url)): (usize, (String, String))| {
        let seat_id = SeatId(u8::try_from(number).unwrap_or(u8::MAX));
        let client_url = clients.remove(&name).unwrap_or_default();
        Seat { id: seat_id, name, peer_url, client_url }
    };
    Ok(sorted.into_iter().enumerate().map(seat).collect())
}

/// The client URLs that this node's member advertises: its seat's, and the others in `ETCD_ADVERTISE_CLIENT_URLS`.
pub(super) fn advertised(env: &Environment, seat: &Seat) -> String {
    let all = env.get("ETCD_ADVERTISE_CLIENT_URLS").into_iter().flat_map(|text| text.split(','));
    let all = all.map(|url| url.trim().trim_end_matches('/'));
    let own = MemberUrl::new(&seat.client_url).with_port().to_string();
    let others = all.filter(|url| *url != own && is_plain(url, true));
    others.fold(own.clone(), |list, url| list + "," + url)
}

/// The client URL of each member, by its name. `REQUORUM_CLIENT_URLS` may have more names.
fn client_urls(
    env: &Environment,
    name: &str,
    peers: &Pairs,
) -> Result<Vec<(String, String)>, Problem> {
    let key = "REQUORUM_CLIENT_URLS";
    let Some(text) = env.get(key) else {
        return match env.get("ETCD_ENDPOINTS") {
            Some(text) => endpoints(env, text, name, peers),
            None => client_urls_like_mine(env, name, peers),
        };
    };
    let listed = pairs(key, text)?;
    if peers.iter().all(|(name, _)| listed.iter().any(|(at, _)| at == name)) {
        return Ok(listed);
    }
    Err(wrong(key, text, "one URL for each name in ETCD_INITIAL_CLUSTER"))
}

/// Checks that each member has its own URLs, and that etcd accepts them. The gate does not check that, so
/// that such a mistake does not keep etcd down.
pub(super) fn check(env: &Environment, seats: &[Seat]) -> Result<(), Problem> {
    let mut seen = BTreeSet::new();
    let peers = seats.iter().map(|seat| ("ETCD_INITIAL_CLUSTER", &seat.peer_url));
    let mut listed = ["REQUORUM_CLIENT_URLS", "ETCD_ENDPOINTS"].into_iter();
    let clients = listed.find(|key| env.contains_key(*key));
    // a list is only for clients, who know the port of http and https
    let needs_port = |key: &str| clients != Some(key);
    let clients = clients.unwrap_or("ETCD_ADVERTISE_CLIENT_URLS");
    for (key, url) in peers.chain(seats.iter().map(|seat| (clients, &seat.client_url))) {
        let value = env.get(key).map(String::as_str).unwrap_or_default();
        if !is_plain(url, needs_port(key)) {
            let wanted = "a comma-separated list of http(s)://host:port without paths";
            return Err(wrong(key, value, wanted));
        }
        if !seen.insert(url) {
            let wanted = format!(
                "a list with a different URL for each member, but {url} appears twice; set client URLs with \
                 REQUORUM_CLIENT_URLS=name=url,..."
            );
            return Err(wrong(key, value, &wanted));
        }
    }
    let key = "REQUORUM_CLIENT_URLS";
    let Some(text) = env.get(key) else { return Ok(()) };
    let is_known = |name: &str| seats.iter().any(|seat| seat.name == name);
    for (name, _) in pairs(key, text)?.iter().filter(|(name, _)| !is_known(name)) {
        tracing::warn!(
            "{key} has a URL for {name}, which is not used: ETCD_INITIAL_CLUSTER does not name {name}"
        );
    }
    Ok(())
}

fn is_plain(url: &str, needs_port: bool) -> bool {
    let url = MemberUrl::new(url);
    url.is_valid() && (url.port.is_some() || !needs_port)
}

/// Checks kube-aws's number of members and its index of this member. If they do not match the list, the
/// settings are those of another cluster.
fn check_count_and_index(env: &Environment, name: &str, peers: &Pairs) -> Result<(), Problem> {
    let all = peers.len() as u64;
    let (count, index) = ("ETCDADM_MEMBER_COUNT", "ETCDADM_MEMBER_INDEX");
    if let Some(value) = number(env, count, 1..=SLOTS_MAX as u64)?.filter(|value| *value != all) {
        let wanted = format!("{all}, the number of members in ETCD_INITIAL_CLUSTER");
        return Err(wrong(count, &value.to_string(), &wanted));
    }
    let Some(value) = number(env, index, 0..=all - 1)? else { return Ok(()) };
    match peers.iter().position(|(at, _)| at == name) {
        Some(place) if place as u64 != value => {
            let wanted = format!("{place}, the position of {name} in ETCD_INITIAL_CLUSTER");
            Err(wrong(index, &value.to_string(), &wanted))
        }
        Some(_) | None => Ok(()), // if the name is not in the list, ETCD_NAME is refused later
    }
}

/// The client URLs in kube-aws's `ETCD_ENDPOINTS`, which has them in the order of the members. A URL with the
/// host of another member is refused, because the agent would ask the wrong member.
fn endpoints(
    env: &Environment,
    text: &str,
    name: &str,
    peers: &Pairs,
) -> Result<Vec<(String, String)>, Problem> {
    let key = "ETCD_ENDPOINTS";
    let urls: Vec<&str> = text.split(',').map(|url| url.trim().trim_end_matches('/')).collect();
    let is_url = |url: &&str| MemberUrl::new(url).is_http();
    if urls.len() != peers.len() || !urls.iter().all(is_url) {
        let wanted =
            "one http(s)://host:port for each member in ETCD_INITIAL_CLUSTER, in its order";
        return Err(wrong(key, text, wanted));
    }
    for (url, (at, peer)) in urls.iter().zip(peers) {
        let other = peers.iter().find(|(_, other)| host(other) == host(url));
        if let Some((other, _)) = other.filter(|_| host(peer) != host(url)) {
            let wanted =
                format!("in the order of ETCD_INITIAL_CLUSTER: {url} is {other}'s, not {at}'s");
            return Err(wrong(key, text, &wanted));
        }
    }
    let listed = |(url, (at, _)): (&&str, &(String, String))| (at.clone(), (*url).to_owned());
    let mut listed: Vec<_> = urls.iter().zip(peers).map(listed).collect();
    let advertised = env.get("ETCD_ADVERTISE_CLIENT_URLS");
    let mine = listed.iter_mut().find(|(at, _)| at == name);
    if let (Some(advertised), Some((_, mine))) = (advertised, mine) {
        let mut own = advertised.split(',').map(|url| url.trim().trim_end_matches('/'));
        if !own.any(|url| url == mine) {
            let wanted =
                format!("a list with {name} at {advertised}, its ETCD_ADVERTISE_CLIENT_URLS");
            return Err(wrong(key, text, &wanted));
        }
    }
    Ok(listed)
}

/// The default client URLs: the host of each member's peer URL, with the scheme and port of this node's
/// client URL.
fn client_urls_like_mine(
    env: &Environment,
    name: &str,
    peers: &Pairs,
) -> Result<Vec<(String, String)>, Problem> {
    let key = "ETCD_ADVERTISE_CLIENT_URLS";
    let mine = required(env, key, "this node's client URL")?;
    let mine = mine.split(',').next().unwrap_or_default().trim().trim_end_matches('/').to_owned();
    let own = MemberUrl::new(&mine);
    if own.scheme.is_empty() {
        return Err(wrong(key, &mine, "http(s)://host:port"));
    }
    let url = |(at, peer): &(String, String)| {
        let url = if at == name {
            mine.clone()
        } else {
            MemberUrl { host: host(peer), ..own }.to_string()
        };
        (at.clone(), url)
    };
    Ok(peers.iter().map(url).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settled(set: &[(&str, &str)]) -> Result<Vec<String>, Problem> {
        let peers = [("b", "https://b:2380"), ("a", "https://a:2380"), ("c", "https://c:2380")];
        let peers = peers.map(|(name, url)| (name.to_owned(), url.to_owned()));
        let own = ("ETCD_ADVERTISE_CLIENT_URLS", "https://b:2379");
        let env = set.iter().copied().chain([own]);
        let env = env.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Ok(seats(&env, "b", &peers, true)?.into_iter().map(|seat| seat.client_url).collect())
    }

    #[test]
    fn the_settings_of_kube_aws_are_used() {
        let listed = "https://b:2379,https://a:4001/, https://c:2379";
        let wanted = ["https://a:4001", "https://b:2379", "https://c:2379"].map(ToOwned::to_owned);
        let counts = [("ETCDADM_MEMBER_COUNT", "3"), ("ETCDADM_MEMBER_INDEX", "0")];
        let all = [&counts[..], &[("ETCD_ENDPOINTS", listed)]].concat();
        assert_eq!(settled(&all), Ok(wanted.to_vec()), "it counts by the list, not by the names");
        let ours = "a=https://a:1,b=https://b:1,c=https://c:1";
        let both = [("ETCD_ENDPOINTS", "https://balancer:2379"), ("REQUORUM_CLIENT_URLS", ours)];
        assert_eq!(settled(&both).expect("ours goes before")[2], "https://c:1");
    }

    #[test]
    fn contradictions_to_the_list_of_members_are_refused_by_name() {
        for (key, value, named) in [
            ("ETCDADM_MEMBER_COUNT", "5", "must be 3"),
            ("ETCDADM_MEMBER_INDEX", "1", "must be 0, the position of b"),
            ("ETCDADM_MEMBER_INDEX", "3", "from 0 to 2"),
            ("ETCD_ENDPOINTS", "https://b:2379,https://a:2379", "one http(s)://host:port for each"),
            ("ETCD_ENDPOINTS", "b:2379,a:2379,c:2379", "one http(s)://host:port for each"),
            ("ETCD_ENDPOINTS", "https://b:2379,https://c:2379,https://a:2379", "is c's, not a's"),
            ("ETCD_ENDPOINTS", "https://b:4001,https://a:4001,https://c:4001", "with b at"),
        ] {
            let problem = settled(&[(key, value)]).expect_err(value);
            assert!(problem.sentence.starts_with(key), "{problem}");
            assert!(problem.sentence.contains(named), "{problem}");
        }
    }
}
