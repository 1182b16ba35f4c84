//! Gathers the facts that a gate needs, and does what [`start::decide`] asks for before it answers.

use super::{executor::Executor, peers};
use agent_ports::{etcd::Etcd, machine::Machine};
use protocol::{
    boot::StartDecision,
    observation::{LogState, MemberData},
    start::{self, StartFacts, Table, Verdict},
};

/// Decides about a start that no agent has asked for. Reads the data's provenance and the peers' answers, which `facts`
/// lack. `stores` writes to the lock table, if that was read.
pub async fn decide_at_gate(
    mut facts: StartFacts<'_>,
    machine: &dyn Machine,
    etcd: &dyn Etcd,
    stores: Option<&Executor>,
) -> StartDecision {
    let data = MemberData { database: machine.database().await, ..facts.data.clone() };
    let provenance = machine.provenance(None).await;
    facts.is_held = machine.is_held().await == Some(true);
    let mut facts: StartFacts<'_> = facts; // for a shorter lifetime
    (facts.data, facts.provenance) = (&data, provenance.as_ref());
    keep_hold(&facts, machine).await;
    let mut verdict = start::decide(&facts);
    if let Verdict::AskPeers(urls) = verdict {
        let answers = peers::ask(etcd, urls, data.log == LogState::Missing).await;
        let mut answered = facts;
        answered.answers = Some(&answers);
        verdict = start::decide(&answered);
    }
    if let (Verdict::RecordFirst(why, write), Table::Read(records, _)) = (&verdict, facts.table)
        && let Some((stores, ctrl)) = stores.zip(records.ctrl.as_ref())
    {
        return match stores.write(&ctrl.uid, &write.0, Some(&write.1)).await {
            Ok(_) => StartDecision::Start(why.clone()),
            Err(failure) => StartDecision::Unknown(format!(
                "this node's data has diverged, and that can't be recorded: {}",
                failure.text
            )),
        };
    }
    verdict.alone()
}

/// No agent may be running, so a gate leaves what it has read for the next one. Only an agent ends a hold: it also
/// knows of data that can't be read now.
async fn keep_hold(facts: &StartFacts<'_>, machine: &dyn Machine) {
    if let Some(why) = facts.hold().filter(|_| !facts.is_held)
        && let Err(error) = machine.hold(Some(&why)).await
    {
        tracing::warn!(%error, "could not record that etcd must not start without the lock table");
    }
}
