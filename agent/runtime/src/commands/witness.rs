//! The commands that write the record of witness mode. [`protocol::witness`] and [`protocol::away`] decide what to
//! write, or refuse.

use super::stores::{read_records, read_votes, write_record};
use crate::{
    driver::Executor,
    exit::{Code, Problem},
};
use protocol::{
    away,
    observation::{Identity, TableState},
    registry::{Change, ClusterRecord},
    witness,
};

/// How often the write is tried if the record changes meanwhile, or an answer is lost.
const TRIES: usize = 5;

/// One of these commands.
#[derive(Clone, Copy, Debug)]
pub enum WitnessCommand<'a> {
    /// `witness on`.
    On {
        /// `--prefer`.
        prefer: &'a [String],
        /// `--shrink`.
        shrinks: bool,
        /// `--same-store`.
        same_store: bool,
    },
    /// `witness off`.
    Off,
    /// `away` on this node.
    Away(&'a Identity),
    /// `away --cancel` for the node with this name.
    Cancel(&'a str),
}

impl WitnessCommand<'_> {
    /// The cluster record, and the write for this command. `reached`: the state of the lock table that this machine has seen.
    ///
    /// # Errors
    /// The command is refused, or a store fails.
    pub async fn plan(
        self,
        executor: &Executor,
        uid: &str,
        reached: TableState,
    ) -> Result<(ClusterRecord, Change), Problem> {
        let records = read_records(executor, uid).await?;
        let Some(ctrl) = records.ctrl.as_ref().filter(|it| !it.reached().is_behind(reached)) else {
            let text = "the lock table has lost the cluster's record, or is an older copy";
            return Err(Problem::new(Code::Refused, text).next("requorum status"));
        };
        let decided = match self {
            Self::On { prefer, shrinks, same_store } => {
                let votes = read_votes(executor, uid).await?;
                let reported = votes.iter().filter_map(|it| Some((it.seat_id, it.stores.clone()?)));
                let locks = &executor.ports.registry;
                let (lock, own) = (locks.address(uid).kind, locks.access());
                witness::enable(ctrl, prefer, shrinks).and_then(|write| {
                    witness::check_stores(ctrl, lock, &own, &reported.collect(), same_store)
                        .map(|()| write)
                })
            }
            Self::Off => witness::disable(ctrl),
            Self::Away(me) => away::announce(ctrl, &records, me),
            Self::Cancel(name) => away::withdraw(ctrl, name),
        };
        let change = decided.map_err(|why| {
            Problem::new(Code::Refused, why.text).because(why.code.name()).next("requorum status")
        })?;
        Ok((ctrl.clone(), change))
    }

    /// Makes that write, and returns the cluster record before it.
    ///
    /// # Errors
    /// The command is refused, or a store fails.
    pub async fn store(
        self,
        executor: &Executor,
        uid: &str,
        reached: TableState,
    ) -> Result<ClusterRecord, Problem> {
        for _ in 0..TRIES {
            let (ctrl, change) = self.plan(executor, uid, reached).await?;
            if write_record(executor, uid, change).await? {
                return Ok(ctrl);
            }
        }
        let text =
            "the lock table keeps changing, or does not answer; the command may have been stored";
        Err(Problem::new(Code::Failed, text).next("requorum status"))
    }
}
