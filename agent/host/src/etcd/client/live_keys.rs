//! Reads past states from a running member, and writes keys back.

use super::errors::{SLOW, at, cause, is_denied, late};
use agent_ports::{
    etcd::MemberEndpoint,
    keys::{KeyChange, KeyHistory, KeySelection, KeyWrite, KeysError, LiveKeys, StoredKey},
};
use async_trait::async_trait;
use etcd_client::{
    Client, Compare, CompareOp, Error, EventType, GetOptions, GetResponse, KeyValue, KvClient, Txn,
    TxnOp, WatchClient, WatchOptions,
};
use protocol::cluster::ClusterId;
use std::{ops::RangeInclusive, time::Duration};
use tokio::time::timeout;
use tonic::{Code, Status};

/// Keys in one answer. Before 3.7 etcd loads their values too, even if it does not send them.
const PAGE: i64 = 1000;
/// Keys in one answer with values, each of which may have 1.5 MiB.
const PAGE_WITH_VALUES: usize = 100;
/// After this silence, etcd is asked whether a watch has caught up.
const QUIET: Duration = Duration::from_millis(100);

/// The keys of one member.
pub(super) struct MemberKeys {
    address: MemberEndpoint,
    kv: KvClient,
    watch: WatchClient,
}

impl MemberKeys {
    pub(super) fn new(address: MemberEndpoint, client: &Client) -> Self {
        // etcd has its own limit for a value, which operators may raise
        let kv = client.kv_client().max_decoding_message_size(usize::MAX);
        Self { address, kv, watch: client.watch_client().max_decoding_message_size(usize::MAX) }
    }

    async fn call<T>(
        &self,
        what: &str,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, KeysError> {
        let text = |why: String| at(&self.address, what, &why).0;
        match timeout(SLOW, call).await.map_err(|_| KeysError::Failed(text(late(SLOW))))? {
            Ok(answer) => Ok(answer),
            Err(Error::GRpcStatus(it)) if it.code() == Code::OutOfRange => {
                Err(KeysError::Compacted)
            }
            Err(Error::GRpcStatus(it)) if is_too_large(&it) => {
                Err(KeysError::TooLarge(text(it.message().into())))
            }
            Err(error) => Err(KeysError::Failed(text(cause(&error)))),
        }
    }

    async fn get(&self, key: &[u8], options: GetOptions) -> Result<GetResponse, KeysError> {
        self.call("reading keys", self.kv.clone().get(key, Some(options))).await
    }

    /// Reads adjacent keys of a listing again with their values. From etcd 3.7 on, a keys-only read omits the lease.
    async fn read_in_full(
        &self,
        adjacent: &[KeyValue],
        revision: u64,
    ) -> Result<Vec<StoredKey>, KeysError> {
        let Some((first, last)) = adjacent.first().zip(adjacent.last()) else {
            return Ok(Vec::new());
        };
        let options = at_revision(revision).with_range([last.key(), &[0]].concat());
        let stored = |it: &KeyValue| StoredKey {
            key: it.key().into(),
            created: it.create_revision().cast_unsigned(),
            modified: it.mod_revision().cast_unsigned(),
            is_leased: it.lease() != 0,
            place: 0..0,
        };
        Ok(self.get(first.key(), options).await?.kvs().iter().map(stored).collect())
    }
}

/// The first key of a selection and the first one after it, as etcd names a range. A zero byte is its word for no limit.
fn range(keys: &KeySelection) -> (Vec<u8>, Vec<u8>) {
    // A single key is not read as a prefix, for which the user may lack permission.
    let next = [&keys.prefix[..], &[0]].concat();
    if !keys.prefix.is_empty() && keys.argument == keys.prefix && !keys.has(&next) {
        return (keys.prefix.clone(), next);
    }
    let mut end = keys.prefix.clone();
    while end.pop_if(|last| *last == u8::MAX).is_some() {}
    match end.last_mut() {
        Some(last) => *last += 1,
        None => end.push(0),
    }
    (if keys.prefix.is_empty() { vec![0] } else { keys.prefix.clone() }, end)
}

/// etcd refuses a request above its limits, and gRPC one far above. A full database has gRPC's code too.
fn is_too_large(status: &Status) -> bool {
    let is_exhausted = status.code() == Code::ResourceExhausted;
    (status.code() == Code::InvalidArgument && !is_denied(status))
        || (is_exhausted && status.message().contains("larger than max"))
}

fn at_revision(revision: u64) -> GetOptions {
    GetOptions::new().with_revision(revision.cast_signed())
}

#[async_trait]
impl KeyHistory for MemberKeys {
    async fn revisions(&self, keys: &KeySelection) -> Result<RangeInclusive<u64>, KeysError> {
        // Only HashKV tells the compact revision, and it blocks writes. The user may be allowed no other key.
        let (key, _) = range(keys);
        let count = async |revision| self.get(&key, at_revision(revision).with_count_only()).await;
        let newest = count(0).await?.header().map_or(1, |it| it.revision().cast_unsigned());
        let (mut oldest, mut readable) = (1, newest);
        while oldest < readable {
            let middle = oldest.midpoint(readable);
            match count(middle).await {
                Ok(_) => readable = middle,
                Err(KeysError::Compacted) => oldest = middle + 1,
                Err(error) => return Err(error),
            }
        }
        Ok(oldest..=newest)
    }

    async fn list(&self, keys: &KeySelection, revision: u64) -> Result<Vec<StoredKey>, KeysError> {
        let ((mut from, end), mut found) = (range(keys), Vec::new());
        loop {
            let options = at_revision(revision).with_range(end.clone()).with_keys_only();
            let page = self.get(&from, options.with_limit(PAGE)).await?;
            let selected = page.kvs().split(|it| !keys.has(it.key()));
            for adjacent in selected.flat_map(|run| run.chunks(PAGE_WITH_VALUES)) {
                found.extend(self.read_in_full(adjacent, revision).await?);
            }
            let Some(last) = page.kvs().last().filter(|_| page.more()) else { return Ok(found) };
            from = [last.key(), &[0]].concat();
        }
    }

    async fn value(&self, key: &StoredKey, revision: u64) -> Result<Vec<u8>, KeysError> {
        let found = self.get(&key.key, at_revision(revision)).await?.take_kvs().pop();
        found.map(|it| it.into_key_value().1).ok_or(KeysError::Compacted)
    }

    async fn changes(
        &self,
        keys: &KeySelection,
        revisions: RangeInclusive<u64>,
    ) -> Result<Vec<KeyChange>, KeysError> {
        let ((from, end), mut client) = (range(keys), self.watch.clone());
        let options = WatchOptions::new().with_range(end).with_fragment();
        let options = options.with_start_revision(revisions.start().cast_signed());
        let mut stream = self.call("watching keys", client.watch(from, Some(options))).await?;
        let mut changes = Vec::new();
        loop {
            let next = async {
                loop {
                    match timeout(QUIET, stream.message()).await {
                        Ok(answer) => return answer,
                        // etcd answers that only once it has sent all events up to the revision in its answer
                        Err(_) => stream.request_progress().await?,
                    }
                }
            };
            let answer = self.call("watching keys", next).await?;
            let ended = |why: &str| KeysError::Failed(at(&self.address, "the watch ended", &why).0);
            let answer = answer.ok_or_else(|| ended("etcd closed it"))?;
            if answer.canceled() {
                let is_compacted = answer.compact_revision() > 0;
                return Err(if is_compacted {
                    KeysError::Compacted
                } else {
                    ended(answer.cancel_reason())
                });
            }
            for (event, it) in answer.events().iter().filter_map(|event| Some((event, event.kv()?)))
            {
                let (revision, key) = (it.mod_revision().cast_unsigned(), it.key().to_vec());
                if revision > *revisions.end() {
                    return Ok(changes);
                }
                let is_deletion = event.event_type() == EventType::Delete;
                changes.extend(keys.has(&key).then_some(KeyChange { revision, key, is_deletion }));
            }
            let reached = answer.header().map_or(0, |it| it.revision().cast_unsigned());
            if answer.events().is_empty() && !answer.created() && reached >= *revisions.end() {
                return Ok(changes);
            }
        }
    }
}

#[async_trait]
impl LiveKeys for MemberKeys {
    async fn cluster_id(&self, keys: &KeySelection) -> Result<ClusterId, KeysError> {
        let answer = self.get(&range(keys).0, GetOptions::new().with_count_only()).await?;
        let header = answer
            .header()
            .ok_or_else(|| KeysError::Failed("etcd's answer has no header".into()))?;
        Ok(ClusterId(header.cluster_id()))
    }

    /// etcd checks the permissions for both branches of a transaction, and never runs the second one if there is no
    /// condition. A deletion needs the same permission as a put, but does not count towards the quota.
    async fn write_refusal(&self, keys: &[&[u8]]) -> Result<Option<String>, KeysError> {
        let never_run = Vec::from_iter(keys.iter().map(|key| TxnOp::delete(*key, None)));
        let refusal = async {
            match self.kv.clone().txn(Txn::new().or_else(never_run)).await {
                Err(Error::GRpcStatus(it)) if is_denied(&it) => Ok(Some(it.message().into())),
                answer => answer.map(|_| None),
            }
        };
        self.call("checking permissions", refusal).await
    }

    async fn write(&self, writes: &[KeyWrite]) -> Result<bool, KeysError> {
        let is_unchanged = |it: &KeyWrite| {
            Compare::mod_revision(&*it.key, CompareOp::Equal, it.over.cast_signed())
        };
        let put = |it: &KeyWrite| TxnOp::put(&*it.key, &*it.value, None);
        let txn = Txn::new()
            .when(Vec::from_iter(writes.iter().map(is_unchanged)))
            .and_then(Vec::from_iter(writes.iter().map(put)));
        Ok(self.call("writing keys", self.kv.clone().txn(txn)).await?.succeeded())
    }
}
