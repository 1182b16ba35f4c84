//! Looks at the stores before `setup` changes anything, because a gate on the wrong prefix holds etcd back.

use super::flags::SetupFlags;
use crate::{
    cli::{PortFactory, agent::node_config, lock::is_table_missing},
    config::{OWN_FILE, Settings},
    render::{self, OutputFormat},
};
use agent_ports::{etcd::MemberEndpoint, store_url::StoreUrl};
use agent_runtime::{
    commands::{
        lost_cluster::successors,
        stores::{discover, read_cluster_record},
    },
    driver::Executor,
    exit::{Code, Problem},
};
use protocol::divergence::has_wrong_prefix;
use std::time::Duration;
use tokio::time::timeout;

/// How long the stores may take to answer.
pub(super) const STORES_TIMEOUT: Duration = Duration::from_secs(15);

/// Fails if the prefix is known to be that of another cluster. Stores that can't be read need not exist yet.
pub(super) async fn check(
    flags: &SetupFlags,
    settings: &Settings,
    factory: &dyn PortFactory,
    output: OutputFormat,
) -> Result<(), Problem> {
    let has_choice = flags.rollback || flags.keep.is_some();
    let checked = async {
        if is_table_missing(&factory.ports(settings).await.ok()?.registry).await {
            let text = format!(
                "warning: the lock table {} does not exist; run `requorum create-table` before you start the agent",
                settings.table
            );
            render::notice(&text, output);
        }
        other_cluster(factory, settings, has_choice).await
    };
    let found = timeout(STORES_TIMEOUT, checked).await.unwrap_or_else(|_| {
        let late = Problem::new(Code::StoreUnreachable, "the stores do not answer");
        has_choice.then(|| undecided(late.next("check the network, and run the command again")))
    });
    found.map_or(Ok(()), |it| {
        Err(Problem { sentence: format!("nothing was written: {}", it.sentence), ..it })
    })
}

/// A choice would restore a cluster that may have been rebuilt.
fn undecided(problem: Problem) -> Problem {
    let sentence = "cannot determine whether this prefix's cluster was rebuilt elsewhere".into();
    let clause = problem.clause();
    Problem { sentence, ..problem }.because(clause)
}

/// Why the prefix, or what this machine remembers, is that of another cluster than this node's etcd. `None` also if etcd does not
/// answer, or the prefix has no cluster. `has_choice`: the operator says that etcd was rebuilt here; otherwise a cluster
/// record that can't be read gives `None` too.
pub(in crate::cli) async fn other_cluster(
    factory: &dyn PortFactory,
    settings: &Settings,
    has_choice: bool,
) -> Option<Problem> {
    let executor = Executor::new(factory.ports(settings).await.ok()?, node_config(settings));
    let own = MemberEndpoint::Client(settings.own_seat()?.client_url.clone());
    let running = executor.ports.etcd.probe(&own).await.status()?.cluster_id;
    let read = async {
        let Some(uid) = discover(&executor).await? else { return Ok(None) };
        read_cluster_record(&executor, uid).await
    };
    let record = match read.await {
        Ok(record) => record?,
        Err(problem) => return has_choice.then(|| undecided(problem)),
    };
    let (url, recorded) = (settings.store_url(), record.cluster_id?);
    if running == recorded {
        let known = executor.known_cluster().await.filter(|it| *it != record.uid)?;
        let (dir, text) = (
            settings.state_dir.display(),
            "this machine remembers another cluster than its etcd's",
        );
        return Some(
            Problem::new(Code::Foreign, text)
                .because(format!("{dir} belongs to the cluster {known}"))
                .next(format!("stop the agent, move {dir} away, and run `requorum setup`")),
        );
    }
    let rebuilt = match successors(&executor, &record.uid).await {
        Ok(places) => places,
        Err(problem) => return Some(undecided(problem)),
    };
    let is_wrong = has_wrong_prefix(&record, &settings.name, running, !rebuilt.is_empty());
    let places = Vec::from_iter(rebuilt.iter().map(|it| StoreUrl::quote_place(it)));
    let (history, other_way) = match places.join(" and in ") {
        _ if !is_wrong => return None,
        none if none.is_empty() && has_choice => return None,
        none if none.is_empty() => {
            (none, "or, to add this node to the recorded cluster, stop its etcd first")
        }
        places => (
            format!(", and was rebuilt in {places}"),
            "for a machine of the old cluster, or an abandoned rebuild, see docs/guides/rebuild-a-control-plane.md#an-old-machine-comes-back",
        ),
    };
    let sentence = format!("{url} belongs to another cluster than this node's etcd");
    let problem = Problem::new(Code::Foreign, sentence)
        .because(format!("etcd has the id {running}; that cluster has {recorded}{history}"));
    Some(problem.next(format!(
        "use the prefix of this node's cluster, with `setup --snapshots` or in {OWN_FILE}; {other_way}"
    )))
}
