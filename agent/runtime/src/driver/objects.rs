//! Performs the effects on small objects in the bucket: votes and plans.

use crate::{
    driver::{
        executor::{Executor, PublishedVote},
        failures::{EffectResult, bad, store_failed},
    },
    report::node::{self, NodeReport},
};
use agent_ports::object_store::{ListedObject, Object, PutOutcome, StoreError};
use futures_util::future::join_all;
use protocol::{
    checks::CheckReport,
    cluster::{Digest, SeatId},
    limits::{PLAN_BYTES, SLOTS_MAX, VOTE_BYTES},
    plan::Plan,
    registry::ObjectRef,
    time::Span,
    turn::Outcome,
    vote::Vote,
    wire::{Keys, StoredVote, encode_plan, parse_plan, parse_vote},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::timeout;

/// How long the read of one vote may take: less than the gap in reading that would void the other votes.
const VOTE_TIMEOUT: Duration = Duration::from_secs(8);
/// For how many seconds after its last write a vote that this agent may not read is taken for a running agent's.
const RECENT: u64 = 60;

/// Why a read gave no vote.
enum VoteError {
    /// The object is not a vote of this seat. It counts as missing.
    Invalid(String),
    /// Access is denied, and nobody writes the object. It counts as missing, so that an agent can take the seat and
    /// replace it.
    Abandoned(String),
    /// Nothing is known about the seat.
    Failed(StoreError),
}

impl Executor {
    /// The keys of a cluster's objects.
    pub fn keys(&self, uid: &str) -> Keys {
        Keys::new(&self.config.prefix, uid)
    }

    /// Writes this agent's vote, then reads all votes. If the vote can't be written, the exchange fails: a
    /// bucket that accepts no writes must not count as reachable.
    pub(super) async fn exchange_votes(
        &self,
        uid: &str,
        vote: Option<&Vote>,
        checks: Option<&CheckReport>,
    ) -> EffectResult {
        let keys = self.keys(uid);
        if let Some(vote) = vote {
            let report = self.reports.lock().own.clone();
            let stored = StoredVote { checks: checks.cloned(), ..vote.clone().into() };
            self.publish(&keys.vote(vote.seat_id), stored, report).await.map_err(store_failed)?;
        } else {
            self.explain_silence().await;
        }
        let (now, unused) = (self.ports.clock.now(), self.unused_seats.lock().await);
        let seats = (0..).take(SLOTS_MAX).map(SeatId);
        let seats: Vec<_> = seats.filter(|seat_id| !unused.contains(*seat_id, now)).collect();
        drop(unused);
        let results = join_all(seats.iter().map(|seat_id| self.read_vote(&keys, *seat_id))).await;
        let (mut read, mut unreadable, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        let mut store_error = None;
        for (seat_id, result) in seats.into_iter().zip(results) {
            self.unused_seats.lock().await.take_read(seat_id, matches!(result, Ok(None)), now);
            match result {
                Ok(vote) => read.extend(vote.map(Arc::new)),
                Err(VoteError::Invalid(why)) => unreadable.push((seat_id, why)),
                Err(VoteError::Abandoned(why)) => {
                    unreadable.push((seat_id, why.clone()));
                    store_error.get_or_insert(StoreError::Forbidden(why));
                }
                Err(VoteError::Failed(error)) => {
                    failed.push((seat_id, error.to_string()));
                    store_error.get_or_insert(error);
                }
            }
        }
        if let Some(error) = store_error.filter(|_| read.is_empty()) {
            return Err(store_failed(error));
        }
        let errors = unreadable.iter().chain(&failed).cloned().collect();
        self.log_unreadable_votes(&errors).await;
        let checks = Some((self.reports.lock().read_checks.clone(), self.ports.clock.unix()));
        Ok(Outcome::Votes { read, unreadable, failed, ages: self.ages_of_votes(), checks })
    }

    /// Reads one vote, and keeps the reports in it. `None` if there is no object.
    async fn read_vote(&self, keys: &Keys, seat_id: SeatId) -> Result<Option<Vote>, VoteError> {
        let key = keys.vote(seat_id);
        let late =
            |_| VoteError::Failed(StoreError::Unavailable(format!("reading {key}: timed out")));
        let object = timeout(VOTE_TIMEOUT, self.poll_vote(&key)).await.map_err(late)??;
        let shared = &mut *self.reports.lock();
        shared.read.remove(&seat_id);
        shared.read_checks.remove(&seat_id);
        let invalid = |why| VoteError::Invalid(format!("{key}: {why}"));
        let Some(stored) = parse_vote_of(seat_id, object.as_ref()).map_err(invalid)? else {
            return Ok(None);
        };
        shared.read.extend(NodeReport::of(&stored).map(|report| (seat_id, report)));
        shared.read_checks.extend(stored.checks.map(|checks| (seat_id, checks)));
        Ok(Some(stored.vote))
    }

    async fn poll_vote(&self, key: &str) -> Result<Option<Object>, VoteError> {
        match self.ports.store.poll(key, VOTE_BYTES).await {
            Err(StoreError::Bad(why)) => Err(VoteError::Invalid(why)),
            // perhaps only this object is refused, because somebody encrypted it with another key
            Err(StoreError::Forbidden(why)) => {
                let is_old = |object: ListedObject| object.age.is_some_and(|age| age > RECENT);
                if self.listed(key).await.is_ok_and(|object| object.is_none_or(is_old)) {
                    return Err(VoteError::Abandoned(why));
                }
                Err(VoteError::Failed(StoreError::Forbidden(why)))
            }
            read => read.map_err(VoteError::Failed),
        }
    }

    fn ages_of_votes(&self) -> Vec<(SeatId, Span)> {
        let (now, reports) = (self.ports.clock.unix(), self.reports.lock());
        let age = |written: u64| Span(now.saturating_sub(written)).times(1000);
        reports.read.iter().map(|(seat_id, report)| (*seat_id, age(report.written))).collect()
    }

    /// Logs why votes can't be read, each reason once, because votes are read every few seconds.
    async fn log_unreadable_votes(&self, unreadable: &BTreeMap<SeatId, String>) {
        let mut logged = self.unreadable.lock().await;
        for (seat_id, why) in unreadable {
            if logged.get(seat_id) != Some(why) {
                tracing::warn!(slot = %seat_id, why, "a vote can't be read");
            }
        }
        logged.clone_from(unreadable);
    }

    /// Replaces whatever is stored under the key of this agent's vote, whatever its size. The lock table
    /// gives the seat to this agent, and nobody relies on a vote alone.
    async fn publish(
        &self,
        key: &str,
        stored: StoredVote,
        report: Option<NodeReport>,
    ) -> Result<(), StoreError> {
        let bytes = node::encode(stored.clone(), report.clone());
        let mut published = self.published_vote.lock().await;
        let mut etag = published.as_ref().map(|it| it.etag.clone());
        for last in [false, true] {
            let put = match etag.as_deref() {
                Some(known) => self.ports.store.put_if_match(key, bytes.clone(), known).await,
                None => self.ports.store.put_if_absent(key, bytes.clone()).await,
            };
            match put {
                Ok(PutOutcome::Done { etag }) => {
                    *published =
                        Some(PublishedVote { key: key.into(), etag, vote: stored.vote, report });
                    return Ok(());
                }
                Ok(PutOutcome::Conflict) => {}
                // perhaps reading the object is forbidden, and replacing it is not
                Err(StoreError::Forbidden(_)) if !last => {}
                Err(error) => return Err(error),
            }
            etag = match self.listed(key).await {
                Ok(listed) => listed.and_then(|object| object.etag),
                // The vote must be able to report that listings fail.
                Err(why) => Some(self.ports.store.tail(key, 1).await?.ok_or(why)?.etag),
            };
        }
        Err(StoreError::Unavailable(format!("another process keeps writing {key}")))
    }

    /// Attaches to this agent's last vote why it sends no new one. The agent may have lost its seat, so it replaces only what
    /// it has written itself. A failure shows in the reads that follow.
    async fn explain_silence(&self) {
        let Some(checks) = self.reports.lock().silence.take() else { return };
        let Some(last) = &mut *self.published_vote.lock().await else { return };
        let stored = StoredVote { checks: Some(checks), ..last.vote.clone().into() };
        let bytes = node::encode(stored, last.report.clone());
        let put = self.ports.store.put_if_match(&last.key, bytes, &last.etag).await;
        if let Ok(PutOutcome::Done { etag }) = put {
            last.etag = etag;
        }
    }

    /// ETag and age of an object, even if it is too large to read or this agent may not read it.
    async fn listed(&self, key: &str) -> Result<Option<ListedObject>, StoreError> {
        let listed = self.ports.store.list_stored(key).await?;
        Ok(listed.into_iter().find(|stored| stored.key == key))
    }

    pub(super) async fn put_plan(&self, uid: &str, plan: &Plan) -> EffectResult {
        let bytes = encode_plan(plan);
        let sha256 = Digest::of(&bytes);
        let key = Keys::plan(plan.inc, plan.attempt, plan.epoch, &sha256);
        let full = self.keys(uid).under(&key);
        // the key contains the digest, so an object that is there already has the same content
        self.ports.store.put_if_absent(&full, bytes).await.map_err(store_failed)?;
        Ok(Outcome::PlanWritten(ObjectRef { key, sha256 }))
    }

    pub(super) async fn fetch_plan(&self, uid: &str, object_ref: &ObjectRef) -> EffectResult {
        let full = self.keys(uid).under(&object_ref.key);
        let object = self.ports.store.get(&full, PLAN_BYTES).await.map_err(store_failed)?;
        let object = object.ok_or_else(|| bad(format!("the plan {full} is not in the bucket")))?;
        if Digest::of(&object.bytes) != object_ref.sha256 {
            return Err(bad(format!(
                "the sha256 of the plan {full} does not match the cluster record"
            )));
        }
        Ok(Outcome::Plan(parse_plan(&object.bytes).map_err(bad)?))
    }
}

/// Parses the vote that was read for the seat `seat_id`. `None` if there is no object.
fn parse_vote_of(seat_id: SeatId, object: Option<&Object>) -> Result<Option<StoredVote>, String> {
    let Some(object) = object else { return Ok(None) };
    let stored = parse_vote(&object.bytes).map_err(|error| error.to_string())?;
    if stored.vote.seat_id == seat_id {
        return Ok(Some(stored));
    }
    Err(format!("it is the vote of another seat, {}", stored.vote.seat_id))
}
