//! A gate that reads all that it can, as `agent/runtime/src/driver/gate.rs` does.

use super::machine::Machine;
use protocol::{
    boot::StartDecision,
    cluster::{Instance, Seat},
    observation::ProbeResult,
    start::{self, PeerAnswer, StartFacts, Starter, Table, Verdict},
};

impl Machine {
    /// The verdict of the gate, which runs as `me` with these settings, and what it leaves in `start::HOLD_FILE`. `ask`:
    /// the answer at a client URL.
    pub fn gate(
        &self,
        (starter, restart): (Starter<'_>, Option<&StartDecision>),
        (me, configured): (&Instance, &[Seat]),
        table: Table<'_>,
        ask: impl Fn(String) -> Option<PeerAnswer>,
    ) -> (Verdict, Option<String>) {
        let (data, memory) = (self.data(), self.memory());
        let provenance = self.read_provenance(&ProbeResult::NoAnswer);
        let answers;
        let mut facts = StartFacts::new(starter, me, &data, &memory);
        (facts.held_for, facts.restart) = (self.held_for.as_deref(), restart);
        facts.has_signed_off = self.signed_off.is_some();
        facts.log_damage = self.has_damaged_log().then_some("a record has a wrong length");
        if matches!(starter, Starter::Gate { .. }) {
            (facts.name, facts.configured, facts.table) = (&self.name, configured, table);
            facts.provenance = provenance.as_ref();
        }
        let mut verdict = start::decide(&facts);
        if let Verdict::AskPeers(urls) = verdict {
            answers = Vec::from_iter(urls.into_iter().filter_map(ask));
            facts.answers = Some(&answers);
            verdict = start::decide(&facts);
        }
        (verdict, self.held_for.clone().or_else(|| facts.hold()))
    }

    /// Whether its member has this client URL.
    pub fn is_at(&self, client_url: &str) -> bool {
        self.peer_url.strip_suffix("80") == client_url.strip_suffix("79")
    }
}
