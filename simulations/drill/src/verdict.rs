//! Compares what etcd holds after a recovery with the writes that it acknowledged.
//!
//! In: the history of writes, and the members' client URLs. Out: checks for the report, each with what was
//! seen.

use super::{
    client_url::ClientUrl,
    writer::{Ack, PREFIX, WriteHistory, Writer, connect, connect_with_limit, key},
};
use etcd_client::{Client, GetOptions};
use serde::Serialize;
use sim_stores::trouble::{Trouble, until};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::timeout;

/// The number of keys that one read returns. That stays far below gRPC's limit of 4 MiB.
const PAGE: i64 = 5_000;
/// How long one answer may take on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(10);

/// One check.
#[derive(Clone, Debug, Serialize)]
pub struct Check {
    /// What had to hold.
    pub what: String,
    /// Whether it did.
    pub passed: bool,
    /// What was seen.
    pub seen: String,
}

/// All checks of a drill, in order.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Checks(pub Vec<Check>);

/// The HashKV of one member.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub struct Hash {
    /// The member.
    pub name: String,
    /// The revision at which it was taken.
    pub revision: u64,
    /// The revision up to which the member had compacted. Hashes can be compared only if this is equal.
    pub compacted: u64,
    /// The hash.
    pub hash: u32,
}

/// The keys of the load that the cluster holds.
#[derive(Clone, Debug, Default)]
pub struct LoadContent {
    /// Revision and value of each key.
    pub keys: BTreeMap<String, (u64, String)>,
    /// The revision at which they were read.
    pub revision: u64,
}

impl Checks {
    /// Records a result.
    pub fn note(&mut self, what: impl Into<String>, passed: bool, seen: impl Into<String>) {
        self.0.push(Check { what: what.into(), passed, seen: seen.into() });
    }

    /// Records whether two values are equal.
    pub fn equal<T: PartialEq + std::fmt::Debug>(&mut self, what: &str, seen: &T, wanted: &T) {
        let passed = seen == wanted;
        let told = if passed { format!("{seen:?}") } else { format!("{seen:?}, not {wanted:?}") };
        self.note(what, passed, told);
    }

    /// How many checks failed.
    pub fn failed(&self) -> usize {
        self.0.iter().filter(|check| !check.passed).count()
    }
}

/// Acknowledged writes whose keys are missing.
pub fn lost<'a>(history: &'a WriteHistory, content: &LoadContent) -> Vec<&'a Ack> {
    history.acks.iter().filter(|ack| !content.keys.contains_key(&key(ack.number))).collect()
}

/// Checks what must hold after every recovery, whatever was lost: the remaining writes have their values
/// and revisions, nobody else wrote, and revisions never fell.
pub fn always(checks: &mut Checks, history: &WriteHistory, content: &LoadContent) {
    let altered: Vec<String> = history
        .acks
        .iter()
        .filter_map(|ack| Some((ack, content.keys.get(&key(ack.number))?)))
        .filter(|(ack, (revision, value))| {
            *revision != ack.revision || *value != ack.number.to_string()
        })
        .map(|(ack, found)| format!("{}: {found:?}, acknowledged at {}", ack.number, ack.revision))
        .collect();
    checks.note(
        "each kept write has its value and its revision",
        altered.is_empty(),
        some(&altered),
    );
    let written: BTreeSet<String> =
        history.acks.iter().map(|ack| ack.number).chain(history.unknown.clone()).map(key).collect();
    let foreign: Vec<String> =
        content.keys.keys().filter(|key| !written.contains(*key)).cloned().collect();
    checks.note("there is no key that the load did not write", foreign.is_empty(), some(&foreign));
    let back = went_back(history);
    checks.note("revisions never fell", back.is_empty(), some(&back));
    let head = history.acks.iter().map(|ack| ack.revision).max().unwrap_or(0);
    let seen = format!("{} after {head}", content.revision);
    checks.note(
        "the present revision is not below that of any acknowledged write",
        content.revision >= head,
        seen,
    );
}

/// Pairs of writes in which the later one got no higher revision, although it was sent after the answer to
/// the earlier one.
fn went_back(history: &WriteHistory) -> Vec<String> {
    let mut by_sending: Vec<&Ack> = history.acks.iter().collect();
    by_sending.sort_by_key(|ack| ack.sent);
    let mut answered = history.acks.iter().peekable(); // already in the order of their answers
    let mut highest = 0;
    let mut back = Vec::new();
    for ack in by_sending {
        while let Some(earlier) = answered.next_if(|earlier| earlier.acked < ack.sent) {
            highest = highest.max(earlier.revision);
        }
        if ack.revision <= highest {
            back.push(format!("write {} at {} after {highest}", ack.number, ack.revision));
        }
    }
    back
}

/// Reads all keys of the load at one revision with linearizable reads, from the first member that answers.
///
/// # Errors
/// If no member returns all of them.
pub async fn read_all(urls: &[ClientUrl]) -> Result<LoadContent, Trouble> {
    let mut last = Trouble("there is no member to read from".into());
    for url in urls {
        match read_from(url).await {
            Ok(content) => return Ok(content),
            Err(trouble) => last = trouble,
        }
    }
    Err(last)
}

async fn read_from(url: &ClientUrl) -> Result<LoadContent, Trouble> {
    let mut client = connect_patiently(url).await?;
    let mut content = LoadContent::default();
    let mut from = PREFIX.to_owned();
    loop {
        let mut options = GetOptions::new().with_range(end()).with_limit(PAGE);
        if content.revision > 0 {
            options = options.with_revision(signed(content.revision)?);
        }
        let answer = in_time(url, client.get(from.as_str(), Some(options))).await?;
        if content.revision == 0 {
            let header = answer.header().ok_or_else(|| Trouble::of(url, "no header"))?;
            content.revision = unsigned(header.revision());
        }
        for pair in answer.kvs() {
            let name = String::from_utf8_lossy(pair.key()).into_owned();
            let value = String::from_utf8_lossy(pair.value()).into_owned();
            from = format!("{name}\0");
            content.keys.insert(name, (unsigned(pair.mod_revision()), value));
        }
        if !answer.more() {
            return Ok(content);
        }
    }
}

/// Pauses the load, and checks what must hold after every recovery on all members. Returns the keys that they
/// hold, because each drill allows other losses, and the hashes.
///
/// # Errors
/// If a member does not answer.
pub async fn compare(
    checks: &mut Checks,
    load: &mut Writer,
    members: &[(String, ClientUrl)],
) -> Result<(LoadContent, Vec<Hash>), Trouble> {
    load.rest().await?;
    let urls: Vec<ClientUrl> = members.iter().map(|(_, url)| url.clone()).collect();
    let content = read_all(&urls).await?;
    always(checks, &load.so_far(), &content);
    let hashes = hashes(members).await?;
    same_content(checks, &hashes);
    Ok((content, hashes))
}

/// The HashKV of each member at the present revision.
///
/// # Errors
/// If a member does not reach that revision or does not answer.
pub async fn hashes(members: &[(String, ClientUrl)]) -> Result<Vec<Hash>, Trouble> {
    let Some((_, first)) = members.first() else { return Ok(Vec::new()) };
    let revision = present_revision(first).await?;
    let mut all = Vec::new();
    for (name, url) in members {
        let what = format!("{name} has applied revision {revision}");
        let look = async || Ok(hash(name, url, revision).await.ok());
        let hash = until(&what, TIMEOUT, look).await?;
        all.push(hash);
    }
    Ok(all)
}

/// The revision of a linearizable read. It is repeated, because an election ends it with an error.
async fn present_revision(url: &ClientUrl) -> Result<u64, Trouble> {
    let mut client = connect_patiently(url).await?;
    let read = async || Ok(client.get(PREFIX, None).await.ok());
    let head = until(&format!("{url} answers a linearizable read"), TIMEOUT, read).await?;
    Ok(unsigned(head.header().map_or(0, etcd_client::ResponseHeader::revision)))
}

async fn hash(name: &str, url: &ClientUrl, revision: u64) -> Result<Hash, Trouble> {
    let mut client = connect_patiently(url).await?.maintenance_client();
    let answer = in_time(url, client.hash_kv(signed(revision)?)).await?;
    Ok(Hash {
        name: name.to_owned(),
        revision,
        compacted: unsigned(answer.compact_version()),
        hash: answer.hash(),
    })
}

/// Checks that all members hold the same.
pub fn same_content(checks: &mut Checks, hashes: &[Hash]) {
    let differing = hashes
        .windows(2)
        .filter(|two| (two[0].hash, two[0].compacted) != (two[1].hash, two[1].compacted))
        .count();
    let seen: Vec<String> = hashes.iter().map(|h| format!("{} {:08x}", h.name, h.hash)).collect();
    let at = hashes.first().map_or(0, |h| h.revision);
    let what = format!("HashKV of all {} members is the same at revision {at}", hashes.len());
    checks.note(what, differing == 0 && !hashes.is_empty(), seen.join(", "));
}

/// The revision, the leader's id and the member's own id, as this member reports them. It needs no quorum.
///
/// # Errors
/// If it does not answer.
pub async fn own_view(url: &ClientUrl) -> Result<(u64, u64, u64), Trouble> {
    let mut client = connect_patiently(url).await?;
    let answer = in_time(url, client.status()).await?;
    let header = answer.header().ok_or_else(|| Trouble::of(url, "no header"))?;
    Ok((unsigned(header.revision()), answer.leader(), header.member_id()))
}

/// The number of voters and learners that a member lists after a linearizable read.
///
/// # Errors
/// If there is no quorum or no answer.
pub async fn members(url: &ClientUrl) -> Result<(usize, usize), Trouble> {
    present_revision(url).await?;
    count_members(url, connect_patiently(url).await?).await
}

async fn count_members(url: &ClientUrl, mut client: Client) -> Result<(usize, usize), Trouble> {
    let list = in_time(url, client.member_list()).await?;
    let learners = list.members().iter().filter(|member| member.is_learner()).count();
    Ok((list.members().len() - learners, learners))
}

/// Whether every member answers a linearizable read and lists this number of voters and no learner. It gives up
/// quickly, so that it can be polled.
pub async fn all_serve(urls: &[ClientUrl], voters: usize) -> bool {
    for url in urls {
        let Some(client) = serving(url).await else { return false };
        if count_members(url, client).await != Ok((voters, 0)) {
            return false;
        }
    }
    true
}

/// A client of the member, if that answers a linearizable read.
pub(crate) async fn serving(url: &ClientUrl) -> Option<Client> {
    let mut client = connect(url).await.ok()?;
    // An etcd that has not had a quorum yet never ends the TLS handshake, for which the client has no limit.
    timeout(TIMEOUT, client.get(PREFIX, None)).await.ok()?.ok()?;
    Some(client)
}

/// The id and peer URL of the member that has never started.
pub async fn never_started(url: &ClientUrl) -> Result<(u64, String), Trouble> {
    let mut client = connect_patiently(url).await?;
    let list = in_time(url, client.member_list()).await?;
    let mut nameless = list.members().iter().filter(|member| member.name().is_empty());
    let member =
        nameless.next().ok_or_else(|| Trouble(format!("{url}: all members have started")))?;
    Ok((member.id(), member.peer_urls().first().cloned().unwrap_or_default()))
}

/// A client for requests that are made once, and must outlast a stall of a busy machine.
///
/// # Errors
/// If the URL is invalid.
pub async fn connect_patiently(url: &ClientUrl) -> Result<Client, Trouble> {
    connect_with_limit(url, TIMEOUT).await
}

async fn in_time<T>(
    url: &ClientUrl,
    work: impl Future<Output = Result<T, etcd_client::Error>>,
) -> Result<T, Trouble> {
    match timeout(TIMEOUT, work).await {
        Ok(done) => done.map_err(|e| Trouble::of(url, e)),
        Err(_) => Err(Trouble(format!("{url}: no answer within {} s", TIMEOUT.as_secs()))),
    }
}

/// The first key after the prefix, because `0` follows `/` in ASCII.
fn end() -> String {
    format!("{}0", PREFIX.trim_end_matches('/'))
}

fn signed(revision: u64) -> Result<i64, Trouble> {
    i64::try_from(revision).map_err(|_| Trouble(format!("{revision} is too high for a revision")))
}

/// etcd uses signed numbers, and -1 for "never".
fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

/// The number of items and the first five of them.
fn some(items: &[String]) -> String {
    match items.len() {
        0 => "none".into(),
        n => format!("{n}: {}", items.iter().take(5).cloned().collect::<Vec<_>>().join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    fn ack(number: u64, revision: u64, sent: u64, acked: u64, zero: Instant) -> Ack {
        let at = |ms| zero + Duration::from_millis(ms);
        Ack { number, revision, cluster: 1, sent: at(sent), acked: at(acked) }
    }

    fn history(acks: Vec<Ack>) -> WriteHistory {
        WriteHistory { acks, ..WriteHistory::default() }
    }

    #[test]
    fn only_a_write_that_was_sent_after_an_answer_must_be_higher() {
        let zero = Instant::now();
        let side_by_side = history(vec![ack(1, 12, 0, 10, zero), ack(2, 11, 5, 12, zero)]);
        assert!(went_back(&side_by_side).is_empty());
        let back = history(vec![ack(1, 12, 0, 10, zero), ack(2, 11, 11, 20, zero)]);
        assert_eq!(went_back(&back).len(), 1);
        let again = history(vec![ack(1, 12, 0, 10, zero), ack(2, 12, 11, 20, zero)]);
        assert_eq!(went_back(&again).len(), 1, "the same revision was returned twice");
    }

    #[test]
    fn altered_foreign_and_lost_keys_are_told() {
        let zero = Instant::now();
        let history = history(vec![ack(1, 5, 0, 1, zero), ack(2, 6, 2, 3, zero)]);
        let mut content = LoadContent { revision: 9, ..LoadContent::default() };
        content.keys.insert(key(1), (7, "1".into()));
        content.keys.insert(key(9), (8, "9".into()));
        let mut checks = Checks::default();
        always(&mut checks, &history, &content);
        assert_eq!(checks.failed(), 2, "{checks:?}");
        assert_eq!(lost(&history, &content).len(), 1);
    }
}
