//! Reads the status of a running agent. Only this module knows the fields of that document.
//!
//! In: the agent's socket, `<state dir>/agent.sock`. It answers the line `{"request":"status"}` with one
//! line of JSON (`requorum.status/1`). Fields may be added to the document, so unknown ones are ignored.

use serde_json::Value;
use sim_stores::trouble::Trouble;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixStream,
    time::timeout,
};

/// How long an agent may take to answer. It answers at once unless it is paused.
const TIMEOUT: Duration = Duration::from_secs(1);
/// All phases in the order in which one attempt goes through them.
const PHASES: [&str; 10] = [
    "genesis",
    "fencing",
    "aborted",
    "committed",
    "restoring",
    "starting",
    "verifying",
    "open",
    "healing",
    "idle",
];

/// The progress of a recovery. The cluster record only moves upwards in this order, so the greatest of
/// several agents' values is the latest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecoveryProgress {
    /// The incarnation.
    pub inc: u64,
    /// The attempt, whose number never falls.
    pub attempt: u64,
    /// The position of the phase in the list.
    pub place: usize,
}

/// The leader and its fencing token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Its `ETCD_NAME`.
    pub name: String,
    /// Its epoch.
    pub epoch: u64,
}

/// The status document of one agent.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Status(pub Value);

impl Status {
    /// The phase in lower case; empty if it is missing.
    pub fn phase(&self) -> String {
        self.0["phase"].as_str().unwrap_or_default().to_ascii_lowercase()
    }

    /// The incarnation; 0 before the first one.
    pub fn inc(&self) -> u64 {
        self.0["inc"].as_u64().unwrap_or(0)
    }

    /// The attempt; 0 before the first one.
    pub fn attempt(&self) -> u64 {
        self.0["attempt"].as_u64().unwrap_or(0)
    }

    /// The progress. An unknown phase counts as the first one.
    pub fn progress(&self) -> RecoveryProgress {
        RecoveryProgress { inc: self.inc(), attempt: self.attempt(), place: place(&self.phase()) }
    }

    /// The leader.
    pub fn leader(&self) -> Option<Leader> {
        let leader = &self.0["leader"];
        Some(Leader { name: leader["name"].as_str()?.to_owned(), epoch: leader["epoch"].as_u64()? })
    }

    /// What the attempt waits for, such as `min-members`.
    pub fn parked(&self) -> Option<String> {
        Some(text(&self.0["parked"])).filter(|why| !why.is_empty() && why != "false")
    }

    /// The last vote of this member's agent; `None`: there is none.
    pub(crate) fn vote_of(&self, name: &str) -> Option<String> {
        let mut members = self.0["members"].as_array()?.iter();
        let member = members.find(|member| member["name"].as_str() == Some(name))?;
        Some(member["vote"].as_str()?.to_owned())
    }

    /// The state of this member in one word; from a released agent, its vote.
    pub fn state_of(&self, name: &str) -> Option<String> {
        let mut members = self.0["overview"]["members"].as_array().into_iter().flatten();
        let member = members.find(|member| member["name"].as_str() == Some(name));
        member.map(|member| text(&member["state"])).or_else(|| self.fresh_vote_of(name))
    }

    /// The last vote of this member's agent, if it is fresh.
    pub fn fresh_vote_of(&self, name: &str) -> Option<String> {
        let mut members = self.0["members"].as_array()?.iter();
        let member = members.find(|member| member["name"].as_str() == Some(name))?;
        member["fresh"].as_bool().filter(|fresh| *fresh)?;
        self.vote_of(name)
    }

    /// The revision of the newest snapshot that this agent took.
    pub fn newest_snapshot(&self) -> Option<u64> {
        self.0["newest_snapshot"]["revision"].as_u64()
    }

    /// Whether the slow pace is on record.
    pub fn is_slow(&self) -> bool {
        self.0["pace"] == "slow"
    }

    /// Whether witness mode is on, and any site may fail.
    pub(crate) fn may_lose_any_site(&self) -> bool {
        let sites = self.0["checks"]["witness"]["sites"].as_array();
        sites.is_some_and(|all| all.iter().all(|it| it["may_fail"] == true))
    }

    /// The codes of its reasons.
    pub fn codes(&self) -> Vec<String> {
        let notes = self.0["reasons"].as_array().map(Vec::as_slice).unwrap_or_default();
        notes.iter().filter_map(|note| Some(note["code"].as_str()?.to_owned())).collect()
    }

    /// What the votes say about the quorum, such as `quorum-lost`.
    pub fn verdict(&self) -> String {
        text(&self.0["verdict"])
    }

    /// Why the agent acts or waits, in one sentence.
    pub fn waiting(&self) -> String {
        text(&self.0["waiting"])
    }

    /// The evidence that the attempt lacks, one text for each seat.
    pub fn missing(&self) -> Vec<String> {
        self.0["missing"].as_array().into_iter().flatten().map(text).collect()
    }

    /// The revision of the snapshot that was restored, if it is known.
    pub fn source_revision(&self) -> Option<u64> {
        self.0["source"]["revision"].as_u64()
    }
}

/// The position of a phase in the list.
pub fn place(phase: &str) -> usize {
    PHASES.iter().position(|known| *known == phase).unwrap_or(0)
}

/// The phase at a position.
pub(crate) fn phase_at(place: usize) -> &'static str {
    PHASES.get(place).copied().unwrap_or("?")
}

/// The highest incarnation, if all agents report phase idle.
pub fn idle(statuses: &[Status]) -> Option<u64> {
    let idle = statuses.iter().all(|status| status.phase() == "idle");
    statuses.iter().map(Status::inc).max().filter(|inc| idle && *inc > 0)
}

/// Whether all agents report phase idle in this incarnation.
pub(crate) fn idle_in(inc: u64, statuses: &[Status]) -> bool {
    idle(statuses) == Some(inc) && statuses.iter().all(|status| status.inc() == inc)
}

/// The status of the agents at these sockets; `None`: one does not answer.
pub(crate) async fn ask_all(sockets: impl IntoIterator<Item = PathBuf>) -> Option<Vec<Status>> {
    let mut all = Vec::new();
    for socket in sockets {
        all.push(ask(&socket).await.ok()?);
    }
    Some(all)
}

/// Asks the agent at a socket.
///
/// # Errors
/// If nothing listens, the agent is paused, or its answer is not JSON.
pub async fn ask(socket: &Path) -> Result<Status, Trouble> {
    match timeout(TIMEOUT, exchange(socket)).await {
        Ok(answer) => answer,
        Err(_) => Err(Trouble(format!("{}: the agent does not answer", socket.display()))),
    }
}

async fn exchange(socket: &Path) -> Result<Status, Trouble> {
    let at = |error: std::io::Error| Trouble::of(socket.display(), error);
    let mut stream = UnixStream::connect(socket).await.map_err(at)?;
    stream.write_all(b"{\"request\":\"status\"}\n").await.map_err(at)?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).await.map_err(at)?;
    let document = serde_json::from_str(&line).map_err(|e| Trouble::of(socket.display(), e))?;
    Ok(Status(document))
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => value.to_string(),
    }
}

/// How often a command's output has `text`, wherever its lines are broken.
pub fn count_in(printed: &str, text: &str) -> usize {
    let joined = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ");
    joined(printed).matches(&joined(text)).count()
}

/// Whether a command's output has `text`, wherever its lines are broken.
pub fn says(printed: &str, text: &str) -> bool {
    count_in(printed, text) > 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ctrl_only_moves_upwards() {
        let walk = [(1, 0, "genesis"), (1, 0, "idle"), (1, 1, "fencing"), (1, 1, "aborted")];
        let on = [(1, 1, "idle"), (1, 2, "fencing"), (2, 2, "committed"), (2, 2, "starting")];
        let again = [(2, 3, "fencing"), (2, 3, "aborted"), (2, 3, "starting"), (2, 3, "idle")];
        let places: Vec<RecoveryProgress> = [walk, on, again]
            .concat()
            .iter()
            .map(|(inc, attempt, phase)| {
                Status(json!({"inc": inc, "attempt": attempt, "phase": phase})).progress()
            })
            .collect();
        assert!(places.is_sorted_by(|a, b| a < b), "{places:?}");
    }

    #[test]
    fn nulls_and_absent_fields_say_nothing() {
        for document in [json!({}), json!({"leader": null, "parked": null, "missing": null})] {
            let status = Status(document);
            assert_eq!(status.leader(), None);
            assert_eq!(status.parked(), None);
            assert!(status.missing().is_empty() && status.waiting().is_empty());
        }
        assert_eq!(
            Status(json!({"parked": "min-members"})).parked().as_deref(),
            Some("min-members")
        );
    }
}
