//! What `kube rebuild` asks the bucket of a cluster whose machines are gone.

use super::{
    catalog::SnapshotCatalog,
    stores::{read_cluster_record, store_problem},
};
use crate::{
    driver::{Executor, rebuilds::MARKS},
    exit::{Code, Problem},
    report::units::duration,
};
use agent_ports::object_store::ListedObject;
use protocol::{
    limits::{Timers, VOTE_BYTES},
    pace::AgentPace,
    wire::parse_vote,
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The votes of a cluster at one moment.
pub struct LastVotes<'a> {
    catalog: &'a SnapshotCatalog,
    listed: Vec<ListedObject>,
    at: Instant,
}

/// Where the cluster `uid` was rebuilt, each as `BUCKET/PREFIX`.
pub async fn successors(executor: &Executor, uid: &str) -> Result<Vec<String>, Problem> {
    executor.list_rebuilds(uid).await.map_err(|why| store_problem("the bucket", &why))
}

impl SnapshotCatalog {
    /// Where this cluster was rebuilt before, each as `BUCKET/PREFIX`.
    pub async fn successors(&self) -> Result<Vec<String>, Problem> {
        successors(&self.executor, &self.uid).await
    }

    /// Adds one. A failure is only reported, because the source may be a read-only replica.
    pub(crate) async fn add_successor(&self, place: &str) {
        let key = self.executor.keys(&self.uid).under(MARKS) + place.trim_end_matches('/');
        if let Err(why) = self.executor.ports.store.put_if_absent(&key, place.into()).await {
            self.notice(&format!(
                "warning: the old prefix does not show that it was rebuilt: {why}"
            ));
        }
    }

    /// Lists the votes.
    pub(crate) async fn last_votes(&self) -> Result<LastVotes<'_>, Problem> {
        let listed = self
            .executor
            .ports
            .store
            .list_stored(&self.executor.keys(&self.uid).under("votes/"))
            .await;
        Ok(LastVotes {
            catalog: self,
            listed: listed.map_err(|why| store_problem("the bucket", &why))?,
            at: Instant::now(),
        })
    }
}

impl LastVotes<'_> {
    /// How much longer no vote may change until the agents count as silent.
    pub(crate) fn time_left(&self, pace: Option<AgentPace>, timers: &Timers) -> Duration {
        let age = self
            .listed
            .iter()
            .map(|it| it.age.unwrap_or(0))
            .min()
            .map_or(Duration::MAX, Duration::from_secs);
        Duration::from_millis(AgentPace::longest_silence(pace, timers).0)
            .saturating_sub(age.saturating_add(self.at.elapsed()))
    }

    /// A warning if the votes show writes after a snapshot's revision.
    pub async fn later_writes(&self, saved: u64) -> Option<String> {
        let (ports, mut last) = (&self.catalog.executor.ports, (0, None));
        for it in &self.listed {
            let object = ports.store.get(&it.key, VOTE_BYTES).await.ok().flatten();
            let vote = object.and_then(|it| parse_vote(&it.bytes).ok());
            last = last.max((vote.map_or(0, |it| it.vote.revision), it.age));
        }
        let (revision, age) = last;
        let when = age
            .map(|it| format!(" {} ago", duration(it + self.at.elapsed().as_secs())))
            .unwrap_or_default();
        (revision > saved).then(|| {
            format!(
                "an old agent reported revision {revision}{when}; the writes after {saved} are lost"
            )
        })
    }

    /// Fails if an agent has voted since.
    pub async fn check(&self) -> Result<(), Problem> {
        let is_same = |now: &ListedObject| {
            self.listed.iter().any(|it| {
                it.key == now.key && it.etag == now.etag && (it.etag.is_some() || it.age < now.age)
            })
        };
        let listed = self.catalog.last_votes().await?.listed;
        let Some(vote) = listed.iter().find(|it| !is_same(it)) else { return Ok(()) };
        let SnapshotCatalog { executor, uid, .. } = self.catalog;
        let record = read_cluster_record(executor, uid.clone()).await.ok().flatten();
        let mut seats = record.iter().flat_map(|it| &it.seats);
        let seat = seats.find(|it| executor.keys(uid).vote(it.id) == vote.key);
        let name = seat.map_or(&vote.key, |it| &it.name).escape_debug();
        Err(Problem::new(Code::Held, format!("an agent of the old cluster still reports: {name}")).next(
            "run `requorum status` on its machine, which may have newer data; if that must not be used, switch it off",
        ))
    }

    /// Returns once the agents count as silent, and fails if one votes before.
    pub async fn await_silence(&self, timers: &Timers) -> Result<(), Problem> {
        let SnapshotCatalog { executor, uid, .. } = self.catalog;
        let pace =
            read_cluster_record(executor, uid.clone()).await.ok().flatten().map(|it| it.pace);
        if pace != Some(AgentPace::Fast) {
            let seconds = self.time_left(pace, timers).as_secs();
            self.catalog.notice(&format!("the old lock table can't be used to wake the agents; waiting {seconds} s for a vote"));
        }
        loop {
            sleep(Duration::from_millis(timers.poll.0)).await;
            let is_over = self.time_left(pace, timers).is_zero();
            self.check().await?;
            if is_over {
                return Ok(());
            }
        }
    }
}
