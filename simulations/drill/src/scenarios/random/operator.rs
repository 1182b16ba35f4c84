//! The operator of the random drill. It runs only what `requorum status -o json` suggests, exactly as suggested, and
//! only if the drill knows the precondition to be true.

use super::{
    histories::History,
    state::{Outage, Round},
};
use serde::Deserialize;
use serde_json::Value;
use sim_stores::trouble::Trouble;
use std::{collections::BTreeMap, time::Instant};

/// An entry of `overview.actions`.
#[derive(Debug, Deserialize)]
pub(super) struct Action {
    code: String,
    pub(super) node: Option<String>,
    pub(super) argv: Vec<String>,
    precondition: Option<Precondition>,
}

impl Action {
    /// The history that it keeps, if it is one of the choices for diverged data.
    pub(super) fn keeps(&self) -> Option<History> {
        match (self.code.as_str(), self.precondition.as_ref()?.kind.as_str()) {
            ("FOREIGN", "data-correct") => Some(History::Diverged),
            ("FOREIGN", "accepts-loss") => Some(History::Recorded),
            _ => None,
        }
    }
}

#[derive(Debug, Deserialize)]
struct Precondition {
    kind: String,
    member: Option<String>,
    revisions: Option<u64>,
    text: String,
}

#[derive(Default)]
pub(super) struct Operator {
    looked: Option<Instant>,
    looks: usize,
    /// The suggestions of the previous look. Like a person, it does not react to one that lasts for only a moment.
    seen: Vec<Vec<String>>,
    /// When each command was last run. One that did not help is not repeated at once.
    ran: BTreeMap<(Option<String>, Vec<String>), Instant>,
}

impl Operator {
    /// Reads the status on the next node if it is time to, and runs at most one command.
    pub(super) async fn act(&mut self, round: &mut Round) -> Result<(), Trouble> {
        if self.looked.is_some_and(|at| at.elapsed() < round.seconds(1)) {
            return Ok(());
        }
        self.join_again(round).await?;
        // Starting the program is expensive, so the sockets tell where it is worth it.
        let asking =
            round.statuses.iter().filter(|(_, it)| !it.0["overview"]["actions"][0].is_null());
        let seen = std::mem::take(&mut self.seen);
        self.looks += 1;
        let Some(here) = asking.map(|(at, _)| *at).cycle().nth(self.looks / 3) else {
            return Ok(());
        };
        let mut actions = suggestions(round, here).await?;
        // The guide says to start all agents before a choice. Their votes may show that none is needed.
        let mut members = round.statuses[&here].0["members"].as_array().into_iter().flatten();
        let all_vote = round.outages.is_empty() && members.all(|it| it["fresh"] == true);
        actions.retain(|it| all_vote || it.keeps().is_none());
        self.looked = Some(Instant::now());
        self.seen = actions.iter().map(|action| action.argv.clone()).collect();
        for action in actions.iter().filter(|action| seen.contains(&action.argv)) {
            let at = action.node.as_deref().map_or(Ok(here), |name| machine(round, name))?;
            let command = (action.node.clone(), action.argv.clone());
            let is_recent =
                self.ran.get(&command).is_some_and(|at| at.elapsed() < round.seconds(8));
            if is_recent || !is_possible(round, action, at)? {
                continue;
            }
            self.ran.insert(command, Instant::now());
            if run(round, action, at).await? {
                self.seen.clear();
                break;
            }
        }
        Ok(())
    }

    /// Runs `join` on the removed nodes, where `status` shows no cluster.
    async fn join_again(&mut self, round: &mut Round) -> Result<(), Trouble> {
        for at in round.removed.clone() {
            let name = round.cluster.hosts[at].name.clone();
            let has_seat = round.statuses.get(&at).is_some_and(|it| it.0["members"][0].is_object());
            let command = (Some(name), vec!["join".to_owned()]);
            let is_recent =
                self.ran.get(&command).is_some_and(|at| at.elapsed() < round.seconds(4));
            if !has_seat && !is_recent && !round.is_out(Outage::Agent(at)) {
                self.ran.insert(command, Instant::now());
                let code = round.command(at, &["join"]).await?;
                round.count("removed nodes that joined again", (code == Some(0)).into());
            }
        }
        Ok(())
    }
}

async fn suggestions(round: &Round, at: usize) -> Result<Vec<Action>, Trouble> {
    let output = round.output(at, &["status", "-o", "json"]).await?;
    let Some(output) = output.filter(|it| it.status.success()) else { return Ok(Vec::new()) };
    let invalid = |why| Trouble::of("invalid JSON from `requorum status`", why);
    let status: Value = serde_json::from_slice(&output.stdout).map_err(invalid)?;
    Vec::deserialize(&status["overview"]["actions"]).map_err(invalid)
}

pub(super) fn machine(round: &Round, name: &str) -> Result<usize, Trouble> {
    let found = round.cluster.hosts.iter().position(|host| host.name == name);
    found.ok_or_else(|| {
        Trouble(format!("`status` suggests an action for {name}, which is not a member"))
    })
}

pub(super) fn is_possible(round: &Round, action: &Action, at: usize) -> Result<bool, Trouble> {
    let has = |word: &str| action.argv.iter().any(|it| it == word);
    // The approval of a failover names no loss, so the ledger allows none for it.
    let has_witness = round.statuses.values().any(|it| it.0["checks"]["witness"].is_object());
    if has("--yes")
        || (action.precondition.is_none() && (has("attest") || (has("approve") && !has_witness)))
    {
        return Err(Trouble(format!(
            "`status` suggests --yes, or omits a precondition: {action:?}"
        )));
    }
    // These machines have no service manager, and the drill starts their agents when an outage ends.
    let is_ours =
        matches!(&action.argv[..], [program, verb, ..] if program == "requorum" && verb != "agent");
    if !is_ours || round.is_out(Outage::Agent(at)) {
        return Ok(false);
    }
    if let Some(history) = action.keeps() {
        let needless =
            || Trouble(format!("`status` offers a choice, but no data has diverged: {action:?}"));
        return Ok(round.split.as_ref().ok_or_else(needless)?.wanted == history);
    }
    let Some(precondition) = &action.precondition else { return Ok(true) };
    let without = action.argv.iter().skip_while(|word| *word != "--without").nth(1);
    let names = without.or(precondition.member.as_ref()).map(|names| names.split(','));
    let members = names.into_iter().flatten().map(|name| machine(round, name));
    let members = members.collect::<Result<Vec<usize>, Trouble>>()?;
    let is_gone = |at: &usize| {
        // The successor may have the seat by now, and be silent for a moment.
        let successor = &round.cluster.hosts[*at].env()["REQUORUM_INSTANCE"];
        round.destroyed.contains(at) && !precondition.text.split(' ').any(|word| word == successor)
    };
    Ok(match precondition.kind.as_str() {
        "machine-gone" | "volume-gone" => !members.is_empty() && members.iter().all(is_gone),
        "cause-fixed" => round.outages.is_empty(),
        // The load never deletes or overwrites a key.
        "data-correct" => true,
        "accepts-loss" | "maintenance-over" => true,
        _ => false,
    })
}

/// Returns whether the command succeeded.
async fn run(round: &mut Round, action: &Action, at: usize) -> Result<bool, Trouble> {
    let mut words: Vec<&str> = action.argv[1..].iter().map(String::as_str).collect();
    let asks = words.contains(&"--without");
    words.extend(asks.then_some("--yes")); // its question is the precondition
    let serving = round.writer.so_far().acks.last().map_or(0, |ack| ack.cluster);
    round.print(&format!("advice for {}: {:?}", action.code, action.precondition));
    let code = round.command(at, &words).await?;
    round
        .count(format!("advice `{}`{}", words[0], if code == Some(0) { "" } else { " failed" }), 1);
    if asks || action.keeps() == Some(History::Diverged) {
        round.note_command(at, &words, code).await?;
    }
    // Only a loss that the advice named counts as accepted.
    if let Some(loss) =
        action.precondition.as_ref().filter(|it| it.kind == "accepts-loss" && code != Some(12))
    {
        match loss.revisions {
            Some(revisions) => round.ledger.accept(serving, revisions),
            None => round.ledger.gave_up_disks = true,
        }
        round.note_command(at, &words, code).await?;
    }
    Ok(code == Some(0))
}
