//! `witness on` and `witness off`. [`protocol::witness`] decides what to write, or refuses.

use super::stores::{read_cluster_record, read_votes, write_with};
use crate::{
    driver::Executor,
    exit::{Code, Problem},
};
use protocol::{observation::TableState, registry::ClusterRecord, witness};

/// How often the write is tried if the record changes meanwhile, or an answer is lost.
const TRIES: usize = 5;

/// Turns the mode on with this preferred site, or off. `reached`: the state of the lock table that this machine has seen.
/// Returns the cluster record before the write.
///
/// # Errors
/// The command is refused, or a store fails.
pub async fn switch(
    executor: &Executor,
    uid: &str,
    reached: TableState,
    prefer: Option<&[String]>,
) -> Result<ClusterRecord, Problem> {
    if prefer.is_some() {
        read_votes(executor, uid).await?;
    }
    for _ in 0..TRIES {
        let ctrl = read_cluster_record(executor, uid.into()).await?;
        let Some(ctrl) = ctrl.filter(|it| !it.reached().is_behind(reached)) else {
            let text = "the lock table has lost the cluster's record, or is an older copy";
            return Err(Problem::new(Code::Refused, text).next("requorum status"));
        };
        // The agents that report checks are those that know witness mode.
        let supports = |id| executor.reports.lock().read_checks.contains_key(&id);
        let decided = match prefer {
            Some(names) => witness::turn_on(&ctrl, names, supports),
            None => witness::turn_off(&ctrl),
        };
        let (change, addition) = decided.map_err(|why| {
            Problem::new(Code::Refused, why.text).because(why.code.name()).next("requorum status")
        })?;
        if write_with(executor, uid, change, Some(addition)).await? {
            return Ok(ctrl);
        }
    }
    let text = "the lock table keeps changing, or does not answer; the mode may have been changed";
    Err(Problem::new(Code::Failed, text).next("requorum status"))
}
