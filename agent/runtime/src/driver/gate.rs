//! Gathers the facts that a gate needs, and does what [`start::decide`] asks for before it answers.

use super::{executor::Executor, peers};
use agent_ports::{etcd::Etcd, machine::Machine};
use protocol::{
    boot::StartDecision,
    observation::LogState,
    start::{self, StartFacts, Table, Verdict},
};

/// Decides about a start that no agent has asked for. Reads the data's provenance and the peers' answers, which `facts`
/// lack. `stores` writes to the lock table, if that was read. `may_hold`: `false` if an operator only asks, perhaps with
/// other settings than the node's.
pub async fn decide_at_gate(
    facts: StartFacts<'_>,
    machine: &dyn Machine,
    etcd: &dyn Etcd,
    stores: Option<&Executor>,
    may_hold: bool,
) -> StartDecision {
    let provenance = machine.provenance(None).await;
    let (hold, damage) = (machine.read_hold().await, machine.log_damage().await);
    let answers;
    let mut facts: StartFacts<'_> = facts; // for a shorter lifetime
    (facts.provenance, facts.held_for) = (provenance.as_ref(), hold.reason());
    facts.log_damage = damage.as_deref();
    facts.has_signed_off = machine.read_sign_off().await.is_some();
    let mut verdict = start::decide(&facts);
    if let Verdict::AskPeers(urls) = verdict {
        answers = peers::ask(etcd, urls, facts.data.log == LogState::Missing).await;
        facts.answers = Some(&answers);
        verdict = start::decide(&facts);
    }
    // No agent may be running, so a gate leaves what it has found for the next one. Only an agent ends a hold.
    if let Some(why) = facts.hold().filter(|_| may_hold && facts.held_for.is_none()) {
        hold_starts(machine, &why).await;
    }
    if let (Verdict::RecordFirst(why, write), Table::Read(records)) = (&verdict, facts.table)
        && let Some((stores, ctrl)) = stores.zip(records.ctrl.as_ref())
    {
        return match stores.write(&ctrl.uid, write).await {
            Ok(_) => StartDecision::Start(why.clone()),
            Err(failure) => StartDecision::Unknown(format!(
                "this node's data has diverged, and that can't be recorded: {}",
                failure.text
            )),
        };
    }
    verdict.alone()
}

/// A failure is only logged: the decision about the present start does not depend on it.
pub(super) async fn hold_starts(machine: &dyn Machine, why: &str) {
    if let Err(error) = machine.hold(Some(why)).await {
        tracing::warn!(%error, "could not record that etcd must not start");
    }
}
