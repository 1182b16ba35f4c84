//! Parses a DescribeInstances answer into the state of each instance that was asked about.
//!
//! The answer must be complete, and list only these, each once. Otherwise half an answer, or one to
//! another question, could be taken as proof that a machine is gone (docs/protocol/fences.md#cloud-evidence).

use protocol::observation::InstanceState;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// The names of states, by instance id.
pub(crate) type InstanceStates = BTreeMap<String, String>;

#[derive(Deserialize)]
struct Described {
    #[serde(rename = "reservationSet")]
    reservations: Items<Reservation>,
    #[serde(rename = "nextToken")]
    more: Option<String>,
}

#[derive(Deserialize)]
struct Items<T> {
    #[serde(rename = "item", default = "Vec::new")]
    items: Vec<T>,
}

#[derive(Deserialize)]
struct Reservation {
    #[serde(rename = "ownerId")]
    account: Option<String>,
    #[serde(rename = "instancesSet")]
    instances: Items<Machine>,
}

#[derive(Deserialize)]
struct Machine {
    #[serde(rename = "instanceId")]
    id: String,
    #[serde(rename = "instanceState")]
    state: State,
}

#[derive(Deserialize)]
struct State {
    name: String,
}

#[derive(Deserialize)]
struct Refused {
    #[serde(rename = "Errors")]
    errors: Refusals,
}

#[derive(Deserialize)]
struct Refusals {
    #[serde(rename = "Error")]
    first: Refusal,
}

/// Why EC2 refused a call.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Refusal {
    /// EC2's error code; empty: the answer is not EC2's.
    pub(crate) code: String,
    /// EC2's error message.
    pub message: String,
}

/// Whether this is an instance id of EC2: `i-` and 17 hexadecimal digits, or 8 in ids from before 2016.
pub fn is_instance_id(text: &str) -> bool {
    let digits = text.strip_prefix("i-").unwrap_or_default();
    matches!(digits.len(), 8 | 17)
        && digits.bytes().all(|at| matches!(at, b'0'..=b'9' | b'a'..=b'f'))
}

/// The states of the instances that EC2 lists. It may omit one that was terminated more than an hour ago.
///
/// # Errors
/// The answer is invalid or incomplete, or belongs to another request.
pub fn states(body: &str, requested: &BTreeSet<String>) -> Result<InstanceStates, String> {
    let described: Described =
        quick_xml::de::from_str(body).map_err(|why| format!("invalid response ({why})"))?;
    if described.more.is_some_and(|token| !token.is_empty()) {
        return Err("the response is an incomplete list".into());
    }
    let mut states = InstanceStates::new();
    for machine in described.reservations.items.into_iter().flat_map(|one| one.instances.items) {
        if !requested.contains(&machine.id) {
            return Err(format!("the response lists {}, which was not requested", machine.id));
        }
        if states.contains_key(&machine.id) {
            return Err(format!("the response lists {} twice", machine.id));
        }
        states.insert(machine.id, machine.state.name);
    }
    Ok(states)
}

/// The account that owns the instance `id`, from an answer that [`states`] has accepted.
pub(crate) fn account_of(body: &str, id: &str) -> Option<String> {
    let described: Described = quick_xml::de::from_str(body).ok()?;
    let mut reservations = described.reservations.items.into_iter();
    let reservation = reservations.find(|one| one.instances.items.iter().any(|it| it.id == id))?;
    reservation.account.filter(|account| !account.is_empty())
}

/// The code and message of an answer that reports an error.
pub fn refusal(body: &str) -> Refusal {
    quick_xml::de::from_str(body).map(|refused: Refused| refused.errors.first).unwrap_or_default()
}

/// The instance ids in a message.
pub fn ids_in(message: &str) -> BTreeSet<String> {
    let words = message.split(|at: char| !at.is_ascii_alphanumeric() && at != '-');
    words.filter(|word| is_instance_id(word)).map(ToOwned::to_owned).collect()
}

/// What the name of a state means. Only `terminated` is final: a stopped instance may be started again, and
/// one that shuts down may still write.
pub(crate) fn instance_state(state: &str) -> InstanceState {
    if state == "terminated" { InstanceState::Terminated } else { InstanceState::Present }
}
