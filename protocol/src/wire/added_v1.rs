//! The format of the [`AddedFields`]: `confirmed` in the row `ctrl`, `origin` and `diverged` in the rows of seats.
//! Conditions use `diverged.id` and `diverged.v`, so their type and meaning never change.

use super::{
    WireError,
    fields::{Fields, Node},
    names::parse_row,
    registry_v1::WireChange,
};
use crate::{
    cluster::Instance,
    extension::Addition,
    registry::{
        Proposal, Row,
        added::{AddedFields, Cause, Confirmation, Diverged, DivergedData, Field, RecordedOrigin},
    },
};
use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};
use serde_json::{Map, Value, json};

const CAUSES: [(Cause, &str); 3] = [
    (Cause::OtherCluster, "other-cluster"),
    (Cause::OtherLog, "other-log"),
    (Cause::Forced, "forced"),
];

/// Reads the added attributes from the rows that `parse_records` has accepted.
///
/// # Errors
/// A sentence that names the row and the attribute that can't be read.
pub fn parse_added<'a>(
    rows: impl IntoIterator<Item = (&'a str, &'a Map<String, Value>)>,
) -> Result<AddedFields, WireError> {
    let mut added = AddedFields::default();
    for (name, attributes) in rows {
        let record = format!("row `{name}`");
        let at = Fields::of(&record, attributes);
        match parse_row(name)? {
            Some(Row::Ctrl) => added.confirmed = at.get("confirmed").optional(read_confirmation)?,
            Some(Row::Seat(id)) => {
                added.origins.extend(at.get("origin").optional(read_origin)?.map(|it| (id, it)));
                added
                    .diverged
                    .extend(at.get("diverged").optional(read_diverged)?.map(|it| (id, it)));
            }
            Some(Row::Save) | None => {}
        }
    }
    Ok(added)
}

impl WireChange {
    /// The write with the addition of its effect.
    #[must_use]
    pub fn with(mut self, addition: Option<&Addition>) -> Self {
        let Some(Addition::Field(field)) = addition else { return self };
        let (name, value) = match &*field.0 {
            Field::Confirmed(it) => ("confirmed", it.as_ref().map(confirmation)),
            Field::Origin(it) => ("origin", Some(origin(it))),
            Field::Diverged(it) => ("diverged", it.as_ref().map(diverged)),
        };
        if let Some(Value::Object(mut map)) = value {
            map.retain(|_, value| !value.is_null());
            self.set.insert(name.into(), map.into());
        } else {
            self.remove.push(name.into());
        }
        self
    }
}

fn confirmation(it: &Confirmation) -> Value {
    let proposal = it.proposal.map(|it| json!({ "revision": it.revision, "loss": it.loss }));
    json!({ "inc": it.inc, "proposal": proposal, "diverged": it.diverged })
}

fn read_confirmation(node: &Node<'_>) -> Result<Confirmation, WireError> {
    let at = node.map()?;
    Ok(Confirmation {
        inc: at.get("inc").number()?,
        proposal: at.get("proposal").optional(|proposal| {
            let at = proposal.map()?;
            Ok(Proposal { revision: at.get("revision").number()?, loss: at.get("loss").number()? })
        })?,
        diverged: at.get("diverged").list(Node::text)?,
    })
}

fn origin(it: &RecordedOrigin) -> Value {
    json!({
        "inc": it.inc,
        "cluster_id": it.cluster_id.to_string(),
        "member_id": it.member_id.to_string(),
        "sha256": it.digest.map(|digest| digest.to_string()),
        "forced": it.forced,
    })
}

fn read_origin(node: &Node<'_>) -> Result<RecordedOrigin, WireError> {
    let at = node.map()?;
    Ok(RecordedOrigin {
        inc: at.get("inc").number()?,
        cluster_id: at.get("cluster_id").cluster_id()?,
        member_id: at.get("member_id").member_id()?,
        digest: at.get("sha256").optional(Node::digest)?,
        forced: at.get("forced").number()?,
    })
}

fn diverged(it: &Diverged) -> Value {
    let data = &it.data;
    json!({
        "id": it.id,
        "v": it.version,
        "inc": it.inc,
        "instance": it.instance.0,
        "cause": CAUSES.iter().find(|(cause, _)| *cause == data.cause).map(|(_, name)| name),
        "cluster_id": data.cluster_id.to_string(),
        "member_id": data.member_id.to_string(),
        "origin": data.origin.map(|digest| digest.to_string()),
        "members": Vec::from_iter(data.members.iter().map(ToString::to_string)),
        "revision": data.revision,
        "last_index": data.last_index,
        "quorum": data.has_quorum,
        "saved_in": it.saved.as_ref().map(|(attempt, _)| attempt),
        "manifest": it.manifest(),
    })
}

fn read_diverged(node: &Node<'_>) -> Result<Diverged, WireError> {
    let at = node.map()?;
    let cause = |text: &str| CAUSES.iter().find(|(_, name)| *name == text).map(|(cause, _)| *cause);
    let manifest = at.get("manifest").optional(Node::text)?;
    Ok(Diverged {
        id: at.get("id").text()?,
        version: at.get("v").number()?,
        inc: at.get("inc").number()?,
        instance: Instance(at.get("instance").text()?),
        data: DivergedData {
            cause: at.get("cause").named(cause)?,
            cluster_id: at.get("cluster_id").cluster_id()?,
            member_id: at.get("member_id").member_id()?,
            origin: at.get("origin").optional(Node::digest)?,
            members: at.get("members").list(Node::member_id)?,
            revision: at.get("revision").number()?,
            last_index: at.get("last_index").optional(Node::number)?,
            has_quorum: at.get("quorum").flag()?,
        },
        saved: at.get("saved_in").optional(Node::number)?.map(|attempt| (attempt, manifest)),
    })
}
