//! Performs the effects on small objects in the bucket: votes and plans.

use crate::{
    driver::{
        executor::Executor,
        failures::{EffectResult, bad, store_failed},
    },
    ports::object_store::{Object, PutOutcome, StoreError},
    report::node,
};
use protocol::{
    cluster::{Digest, SeatId},
    event::Outcome,
    limits::{PLAN_BYTES, SLOTS_MAX, VOTE_BYTES},
    plan::Plan,
    registry::ObjectRef,
    time::Span,
    vote::Vote,
    wire::{Keys, encode_plan, encode_vote, parse_plan, parse_vote},
};
use std::{collections::BTreeMap, sync::Arc};

impl Executor {
    pub(crate) fn keys(&self, uid: &str) -> Keys {
        Keys::new(&self.config.prefix, uid)
    }

    /// Writes this agent's vote, then reads all votes. If the vote can't be written, the exchange fails: a
    /// bucket that accepts no writes must not count as reachable.
    pub(super) async fn exchange_votes(&self, uid: &str, vote: Option<&Vote>) -> EffectResult {
        let keys = self.keys(uid);
        if let Some(vote) = vote {
            let report = self.reports.lock().own.clone();
            let bytes = report.into_iter().fold(encode_vote(vote), node::attach);
            self.publish(&keys.vote(vote.seat_id), bytes).await.map_err(store_failed)?;
        }
        let (mut votes, mut unreadable, mut forbidden) = (Vec::new(), BTreeMap::new(), None);
        for seat_id in 0..SLOTS_MAX {
            let seat_id = SeatId(u8::try_from(seat_id).unwrap_or(u8::MAX));
            let (key, now) = (keys.vote(seat_id), self.ports.clock.now());
            if self.unused_seats.lock().await.contains(seat_id, now) {
                continue;
            }
            let object = match self.ports.store.poll(&key, VOTE_BYTES).await {
                Err(StoreError::Bad(why)) => Err(why),
                // perhaps only this object is refused, because somebody encrypted it with another key
                Err(StoreError::Forbidden(why)) => {
                    forbidden = Some(why.clone());
                    Err(why)
                }
                read => Ok(read.map_err(store_failed)?),
            };
            self.unused_seats.lock().await.take_read(seat_id, matches!(object, Ok(None)), now);
            let vote = object.and_then(|object| {
                let read = &mut self.reports.lock().read;
                match object.as_ref().and_then(|object| node::detach(&object.bytes)) {
                    Some(report) => drop(read.insert(seat_id, report)),
                    None => drop(read.remove(&seat_id)),
                }
                parse_vote_of(seat_id, object.as_ref()).map_err(|why| format!("{key}: {why}"))
            });
            match vote {
                Ok(vote) => votes.extend(vote.map(Arc::new)),
                Err(why) => drop(unreadable.insert(seat_id, why)),
            }
        }
        if let Some(why) = forbidden.filter(|_| votes.is_empty()) {
            return Err(store_failed(StoreError::Forbidden(why)));
        }
        self.log_unreadable_votes(&unreadable).await;
        Ok(Outcome::Votes {
            read: votes,
            unreadable: unreadable.into_iter().collect(),
            ages: self.ages_of_votes(),
        })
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
                tracing::warn!(slot = %seat_id, why, "a vote can't be read, so it counts as missing");
            }
        }
        logged.clone_from(unreadable);
    }

    /// Replaces whatever is stored under the key of this agent's vote, whatever its size. The lock table
    /// gives the seat to this agent, and nobody relies on a vote alone.
    async fn publish(&self, key: &str, bytes: Vec<u8>) -> Result<(), StoreError> {
        let mut etag = self.vote_etag.lock().await;
        for last in [false, true] {
            let put = match etag.as_deref() {
                Some(known) => self.ports.store.put_if_match(key, bytes.clone(), known).await,
                None => self.ports.store.put_if_absent(key, bytes.clone()).await,
            };
            match put {
                Ok(PutOutcome::Done { etag: new }) => {
                    *etag = Some(new);
                    return Ok(());
                }
                Ok(PutOutcome::Conflict) => {}
                // perhaps reading the object is forbidden, and replacing it is not
                Err(StoreError::Forbidden(_)) if !last => {}
                Err(error) => return Err(error),
            }
            *etag = self.version(key).await?;
        }
        Err(StoreError::Unavailable(format!("another process keeps writing {key}")))
    }

    /// The ETag of an object, even if it is too large to read or this agent may not read it.
    async fn version(&self, key: &str) -> Result<Option<String>, StoreError> {
        let listed = self.ports.store.list_stored(key).await?;
        Ok(listed.into_iter().find(|stored| stored.key == key).and_then(|stored| stored.etag))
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
                "the plan {full} has another sha256 than the cluster record names"
            )));
        }
        Ok(Outcome::Plan(parse_plan(&object.bytes).map_err(bad)?))
    }

    pub(super) async fn read_catalogue(
        &self,
        uid: &str,
        inc: u64,
        pointers: &[String],
    ) -> EffectResult {
        self.manifests(uid, inc, pointers).await.map(Outcome::Catalogue)
    }
}

/// Parses the vote that was read for the seat `seat_id`. `None` if there is no object.
fn parse_vote_of(seat_id: SeatId, object: Option<&Object>) -> Result<Option<Vote>, String> {
    let Some(object) = object else { return Ok(None) };
    let vote = parse_vote(&object.bytes).map_err(|error| error.to_string())?;
    if vote.seat_id == seat_id {
        return Ok(Some(vote));
    }
    Err(format!("it is the vote of another seat, {}", vote.seat_id))
}
