//! Keeps `kube rebuild` from starting a second control plane beside the old one, or beside another rebuilt one.

use super::{catalog::SnapshotCatalog, lost_cluster::LastVotes};
use crate::exit::{Code, Problem};
use agent_ports::store_url::StoreUrl;
use async_trait::async_trait;
use protocol::limits::Timers;

/// The machine on which a control plane is rebuilt. Each method can be repeated.
#[async_trait]
pub trait ControlPlane: Sync {
    /// Does the slow work that starts nothing, such as pulling images.
    async fn prepare(&self) -> Result<(), Problem>;
    /// Fails if an API server of the old cluster answers.
    async fn check_endpoint(&self) -> Result<(), Problem>;
    /// Writes the files, and returns when the new cluster serves.
    async fn build(&self) -> Result<(), Problem>;
}

/// Where a cluster is rebuilt.
pub struct Successor<'a> {
    old: &'a SnapshotCatalog,
    /// `BUCKET/PREFIX` of the new cluster.
    place: String,
    ignores_others: bool,
}

/// A rebuild whose old cluster was found silent.
pub struct Rebuild<'a> {
    successor: Successor<'a>,
    votes: LastVotes<'a>,
}

impl<'a> Successor<'a> {
    /// `place`: `BUCKET/PREFIX` of the new cluster. `ignores_others`: the operator says that other rebuilds were abandoned.
    pub fn new(old: &'a SnapshotCatalog, place: &str, ignores_others: bool) -> Self {
        Self { old, place: place.trim_end_matches('/').into(), ignores_others }
    }

    async fn check_alone(&self) -> Result<(), Problem> {
        let mut all = self.old.successors().await?.into_iter();
        let Some(other) = all.find(|it| *it != self.place && !self.ignores_others) else {
            return Ok(());
        };
        Err(Problem::new(
            Code::Refused,
            format!("a rebuild of this cluster was begun in {}", StoreUrl::quote_place(&other)),
        )
        .because("that cluster may be running, or have later writes")
        .next("give --from that prefix; if that rebuild was abandoned, add --again"))
    }

    /// Each rebuild lists the successors after its own write, so of two at least one sees the other.
    async fn claim(&self) -> Result<(), Problem> {
        self.old.add_successor(&self.place).await;
        self.check_alone().await
    }

    /// Waits until the old agents count as silent. `wake` brings them to the fast pace.
    ///
    /// # Errors
    /// [`Code::Refused`]: there is another rebuild. [`Code::Held`]: an old agent votes.
    pub async fn await_silence(
        self,
        timers: &Timers,
        wake: impl Future<Output = Result<(), Problem>>,
    ) -> Result<Rebuild<'a>, Problem> {
        self.check_alone().await?;
        let votes = self.old.last_votes().await?;
        if !votes.time_left(None, timers).is_zero() {
            self.old.notice("checking that the old cluster's agents are silent");
            wake.await?;
            votes.await_silence(timers).await?;
        }
        Ok(Rebuild { successor: self, votes })
    }
}

impl Rebuild<'_> {
    /// The votes that the old agents left.
    pub const fn votes(&self) -> &LastVotes<'_> {
        &self.votes
    }

    /// Builds the control plane, unless the old one or another rebuild has appeared since the plan was made.
    pub async fn run(&self, machine: &impl ControlPlane) -> Result<(), Problem> {
        machine.prepare().await?;
        machine.check_endpoint().await?;
        self.votes.check().await?;
        // Without this check a refused rebuild would leave its mark, and the other one could not be resumed.
        self.successor.check_alone().await?;
        self.successor.claim().await?;
        // An agent votes before it reads the marks for a restore, so either it sees this one, or its vote is seen here.
        self.votes.check().await?;
        machine.build().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::fakes::FakePorts;
    use protocol::cluster::SeatId;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    /// A machine, and what happens elsewhere while it pulls its images.
    struct Machine<'a> {
        old: &'a SnapshotCatalog,
        written_meanwhile: Option<String>,
        old_one_answers: bool,
        is_built: AtomicBool,
    }

    #[async_trait]
    impl ControlPlane for Machine<'_> {
        async fn prepare(&self) -> Result<(), Problem> {
            if let Some(key) = &self.written_meanwhile {
                self.old
                    .executor
                    .ports
                    .store
                    .put_if_absent(key, Vec::new())
                    .await
                    .expect("written");
            }
            Ok(())
        }

        async fn check_endpoint(&self) -> Result<(), Problem> {
            if self.old_one_answers { Err(Problem::new(Code::Held, "it answers")) } else { Ok(()) }
        }

        async fn build(&self) -> Result<(), Problem> {
            self.is_built.store(true, Relaxed);
            Ok(())
        }
    }

    fn lost_cluster() -> SnapshotCatalog {
        SnapshotCatalog::without_records(FakePorts::new(1).executor(), "uid".into())
    }

    fn machine(old: &SnapshotCatalog, written_meanwhile: Option<String>) -> Machine<'_> {
        Machine { old, written_meanwhile, old_one_answers: false, is_built: AtomicBool::new(false) }
    }

    async fn rebuild(machine: Machine<'_>, place: &str, again: bool) -> Result<(), Code> {
        let silent = Successor::new(machine.old, place, again)
            .await_silence(&Timers::PRODUCTION, async { Ok(()) });
        let done = async { silent.await?.run(&machine).await }.await.map_err(|it| it.code);
        assert_eq!(machine.is_built.into_inner(), done.is_ok());
        done
    }

    #[tokio::test]
    async fn a_rebuild_can_be_resumed_but_another_one_needs_the_flag() {
        let old = lost_cluster();
        assert_eq!(rebuild(machine(&old, None), "bucket/one/", false).await, Ok(()));
        assert_eq!(rebuild(machine(&old, None), "bucket/one", false).await, Ok(()));
        assert_eq!(rebuild(machine(&old, None), "bucket/two", false).await, Err(Code::Refused));
        assert_eq!(rebuild(machine(&old, None), "bucket/two", true).await, Ok(()));
    }

    #[tokio::test]
    async fn the_second_of_two_simultaneous_claims_fails() {
        let old = lost_cluster();
        let [one, two] = ["bucket/one", "bucket/two"].map(|it| Successor::new(&old, it, false));
        assert!(one.check_alone().await.is_ok() && two.check_alone().await.is_ok());
        assert!(one.claim().await.is_ok());
        assert_eq!(two.claim().await.map_err(|it| it.code), Err(Code::Refused));
    }

    #[tokio::test]
    async fn nothing_is_built_beside_a_cluster_that_appears_after_the_plan() {
        let old = lost_cluster();
        let keys = old.executor.keys(&old.uid);
        let answered = Machine { old_one_answers: true, ..machine(&old, None) };
        assert_eq!(rebuild(answered, "bucket/one", false).await, Err(Code::Held));
        let voted = machine(&old, Some(keys.vote(SeatId(0))));
        assert_eq!(rebuild(voted, "bucket/one", false).await, Err(Code::Held));
        assert_eq!(old.successors().await.expect("listed"), [""; 0]);

        let old = lost_cluster();
        let overtaken = machine(&old, Some(keys.under("rebuilt/bucket/two")));
        assert_eq!(rebuild(overtaken, "bucket/one", false).await, Err(Code::Refused));
    }
}
