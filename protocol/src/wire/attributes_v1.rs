//! The format of the [`AddedFields`]: `confirmed`, `witness` and `local` in the row `ctrl`, the others in the rows of seats.
//! Conditions use `diverged.id`, `diverged.v` and `listed.instance`, so their type and meaning never change.

use super::{
    WireError,
    ctrl_v1::{LAYOUT, LAYOUT_WITH_WITNESS},
    fields::{Fields, Node},
    manifest_v1::{encode_manifest, parse_manifest},
    names::parse_row,
    registry_v1::WireChange,
    slot_v1::{log, read_log},
};
use crate::{
    cluster::{Instance, Nonce},
    provenance::LogSamples,
    registry::{
        AddedFields, Cause, Confirmation, Diverged, DivergedData, Field, FieldChange, LeftLog,
        Listing, LocalSalvage, NamedHalf, OtherDataDir, Proposal, RecordedOrigin, Row, SkippedSave,
        Upload, VolumeRecord, Witness,
    },
};
use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};
use serde_json::{Map, Value, json};

const CAUSES: [(Cause, &str); 4] = [
    (Cause::OtherCluster, "other-cluster"),
    (Cause::OtherLog, "other-log"),
    (Cause::Forced, "forced"),
    (Cause::Copied, "copied"),
];
const UPLOADS: [(Upload, &str); 3] =
    [(Upload::Pending, "pending"), (Upload::Done, "done"), (Upload::Impossible, "impossible")];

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
            Some(Row::Ctrl) => {
                added.confirmed = at.get("confirmed").optional(read_confirmation)?;
                added.witness = at.get("witness").optional(read_witness)?;
                added.local = at.get("local").optional(read_local)?;
            }
            Some(Row::Seat(id)) => {
                let nonce =
                    at.get("survivor_first").optional(|it| it.map()?.get("nonce").text())?;
                added.survivor_first.extend(nonce.map(|it| (id, Nonce(it))));
                let skipped = at.get("skipped_save").optional(read_skipped_save)?;
                added.skipped_saves.extend(skipped.map(|it| (id, it)));
                added.listings.extend(at.get("listed").optional(read_listing)?.map(|it| (id, it)));
                added.volumes.extend(at.get("volume").optional(read_volume)?.map(|it| (id, it)));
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
    /// Adds the change of an attribute to this write.
    #[must_use]
    pub fn with_field(mut self, field: Option<&FieldChange>) -> Self {
        let Some(field) = field else { return self };
        let (name, value) = match &*field.0 {
            Field::Confirmed(it) => ("confirmed", it.as_ref().map(confirmation)),
            Field::Witness(it) => {
                let layout = if it.is_some() { LAYOUT_WITH_WITNESS } else { LAYOUT };
                self.set.insert("layout".into(), layout.into());
                ("witness", it.as_ref().map(witness))
            }
            Field::Local(it) => ("local", it.as_ref().map(local)),
            Field::SurvivorFirst(it) => ("survivor_first", Some(json!({ "nonce": it.0 }))),
            Field::SkippedSave(it) => {
                ("skipped_save", Some(json!({ "inc": it.inc, "revision": it.revision })))
            }
            Field::Listing(it) => {
                ("listed", Some(json!({ "instance": it.instance.0, "scope": it.scope })))
            }
            Field::Volume(it) => ("volume", Some(volume(it))),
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
    json!({
        "inc": it.inc,
        "proposal": proposal,
        "diverged": it.diverged,
        "kept": it.kept,
        "replace": it.replaces.then_some(true),
    })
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
        kept: at.get("kept").optional(Node::text)?,
        replaces: at.get("replace").optional(Node::flag)?.unwrap_or_default(),
    })
}

fn witness(it: &Witness) -> Value {
    let half = it.half.as_ref().map(|half| {
        let slots = Vec::from_iter(half.seats.iter().map(|id| id.0));
        json!({ "attempt": half.attempt, "slots": slots, "withdrawn": half.is_withdrawn })
    });
    let away = Vec::from_iter(it.away.iter().map(|(id, boot_id)| match boot_id {
        Some(boot_id) => json!({ "slot": id.0, "boot_id": boot_id }),
        None => json!({ "slot": id.0 }),
    }));
    json!({
        "prefer": Vec::from_iter(it.prefer.iter().map(|id| id.0)),
        "half": half,
        "sealed": Vec::from_iter(it.sealed.iter().map(ToString::to_string)),
        "failovers": it.failovers,
        "shrink": it.shrinks.then_some(true),
        "away": (!away.is_empty()).then_some(away),
    })
}

fn read_witness(node: &Node<'_>) -> Result<Witness, WireError> {
    let at = node.map()?;
    let away = at.get("away").optional(|all| {
        all.list(|entry| {
            let at = entry.map()?;
            Ok((at.get("slot").slot()?, at.get("boot_id").optional(Node::text)?))
        })
    })?;
    Ok(Witness {
        prefer: at.get("prefer").list(Node::slot)?,
        half: at.get("half").optional(|half| {
            let at = half.map()?;
            Ok(NamedHalf {
                attempt: at.get("attempt").number()?,
                seats: at.get("slots").list(Node::slot)?,
                is_withdrawn: at.get("withdrawn").flag()?,
            })
        })?,
        sealed: at.get("sealed").list(Node::member_id)?,
        failovers: at.get("failovers").number32()?,
        shrinks: at.get("shrink").optional(Node::flag)?.unwrap_or_default(),
        away: away.into_iter().flatten().collect(),
    })
}

fn local(it: &LocalSalvage) -> Value {
    json!({
        "instance": it.instance.0,
        "manifest": String::from_utf8_lossy(&encode_manifest(&it.manifest)),
        "upload": UPLOADS.iter().find(|(state, _)| *state == it.upload).map(|(_, name)| name),
    })
}

fn read_local(node: &Node<'_>) -> Result<LocalSalvage, WireError> {
    let at = node.map()?;
    let upload = |text: &str| UPLOADS.iter().find(|(_, name)| *name == text).map(|it| it.0);
    Ok(LocalSalvage {
        instance: Instance(at.get("instance").text()?),
        manifest: parse_manifest(at.get("manifest").text()?.as_bytes())?,
        upload: at.get("upload").named(upload)?,
    })
}

fn read_skipped_save(node: &Node<'_>) -> Result<SkippedSave, WireError> {
    let at = node.map()?;
    Ok(SkippedSave { inc: at.get("inc").number()?, revision: at.get("revision").number()? })
}

fn read_listing(node: &Node<'_>) -> Result<Listing, WireError> {
    let at = node.map()?;
    Ok(Listing {
        instance: Instance(at.get("instance").text()?),
        scope: at.get("scope").optional(Node::text)?,
    })
}

fn volume(it: &VolumeRecord) -> Value {
    let left = it.log.as_ref().map(|it| {
        json!({ "inc": it.inc, "instance": it.instance.0, "log": log(&it.summary), "covered": it.is_covered })
    });
    json!({ "cluster": it.cluster, "signed_off": it.signed_off.as_ref().map(|it| &it.0), "left": left })
}

fn read_volume(node: &Node<'_>) -> Result<VolumeRecord, WireError> {
    let at = node.map()?;
    Ok(VolumeRecord {
        cluster: at.get("cluster").text()?,
        signed_off: at.get("signed_off").optional(Node::text)?.map(Nonce),
        log: at.get("left").optional(|left| {
            let at = left.map()?;
            Ok(LeftLog {
                inc: at.get("inc").number()?,
                instance: Instance(at.get("instance").text()?),
                summary: read_log(&at.get("log"))?,
                is_covered: at.get("covered").flag()?,
            })
        })?,
    })
}

fn origin(it: &RecordedOrigin) -> Value {
    json!({
        "inc": it.inc,
        "cluster_id": it.cluster_id.to_string(),
        "member_id": it.member_id.to_string(),
        "sha256": it.digest.map(|digest| digest.to_string()),
        "forced": it.forced,
        "forced_with": it.forced_with.map(|version| version.to_string()),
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
        forced_with: at.get("forced_with").etcd_version()?,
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
        "samples": Some(&data.samples).filter(|it| **it != LogSamples::default()).map(samples),
        "quorum": data.has_quorum,
        "directory": data.directory.as_ref().map(|it| json!({ "path": it.path, "movable": it.is_movable })),
        "missing": data.missing,
        "saved_in": it.saved.as_ref().map(|(attempt, _)| attempt),
        "manifest": it.manifest(),
    })
}

fn samples(it: &LogSamples) -> Value {
    let entries =
        it.entries.iter().map(|(index, digest)| json!({ "index": index, "digest": digest }));
    json!({ "commit": it.commit, "entries": Vec::from_iter(entries) })
}

fn read_samples(node: &Node<'_>) -> Result<LogSamples, WireError> {
    let at = node.map()?;
    let entries = at.get("entries").list(|entry| {
        let at = entry.map()?;
        Ok((at.get("index").number()?, at.get("digest").number32()?))
    })?;
    Ok(LogSamples::new(entries, at.get("commit").number()?))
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
            samples: at.get("samples").optional(read_samples)?.unwrap_or_default(),
            has_quorum: at.get("quorum").flag()?,
            missing: at.get("missing").optional(Node::text)?,
            directory: at.get("directory").optional(|directory| {
                let at = directory.map()?;
                Ok(OtherDataDir::new(at.get("path").text()?, at.get("movable").flag()?))
            })?,
        },
        saved: at.get("saved_in").optional(Node::number)?.map(|attempt| (attempt, manifest)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        change,
        cluster::{ClusterId, Digest, MemberId, SeatId},
        observation::{LogSummary, LogTerms},
        registry::ClusterRecord,
        version::EtcdVersion,
        wire::changed,
    };

    const CLUSTER: ClusterId = ClusterId(0xc1c1_c1c1_c1c1_c1c1);
    const MEMBER: MemberId = MemberId(0xa1a1_a1a1_a1a1_a1a1);
    const DIGEST: Digest = Digest([0xab; 32]);

    /// The field is written as the golden file has it, and read from there.
    fn check(name: &str, field: Field) {
        let golden: Value =
            serde_json::from_str(include_str!("../../tests/golden/added_v1.json")).expect("JSON");
        let stored = golden[name].as_object().expect(name);
        let mut write = changed(&change::genesis(ClusterRecord::new("u".into(), Vec::new())), "op");
        write.set.clear();
        assert_eq!(write.with_field(Some(&field.clone().change())).set, *stored, "{name}");
        let mut expected = AddedFields::default();
        match field {
            Field::Confirmed(it) => expected.confirmed = it,
            Field::Witness(it) => expected.witness = it,
            Field::Local(it) => expected.local = it,
            Field::SurvivorFirst(it) => expected.survivor_first.extend([(SeatId(1), it)]),
            Field::SkippedSave(it) => expected.skipped_saves.extend([(SeatId(1), it)]),
            Field::Listing(it) => expected.listings.extend([(SeatId(1), it)]),
            Field::Volume(it) => expected.volumes.extend([(SeatId(1), it)]),
            Field::Origin(it) => expected.origins.extend([(SeatId(1), it)]),
            Field::Diverged(it) => expected.diverged.extend(it.map(|it| (SeatId(1), it))),
        }
        let row =
            if expected.confirmed.is_some() || expected.has_witness() || expected.local.is_some() {
                "ctrl"
            } else {
                "slot#1"
            };
        assert_eq!(parse_added([(row, stored)]), Ok(expected), "{name}");
    }

    #[test]
    fn confirmations_keep_their_stored_format() {
        let mut it = Confirmation { inc: 3, ..Confirmation::default() };
        check(
            "confirmed_replace",
            Field::Confirmed(Some(Confirmation { replaces: true, ..it.clone() })),
        );
        check("confirmed_minimal", Field::Confirmed(Some(it.clone())));
        it.proposal = Some(Proposal { revision: 54, loss: 5 });
        it.diverged.push("d-1".into());
        check("confirmed_full", Field::Confirmed(Some(it.clone())));
        it.kept = Some("b".into());
        check("confirmed_kept", Field::Confirmed(Some(it)));
    }

    #[test]
    fn the_witness_keeps_its_stored_format() {
        let it = Witness { prefer: [SeatId(1)].into(), ..Witness::default() };
        check("witness_minimal", Field::Witness(Some(it.clone())));
        let away = [(SeatId(0), Some("0b7c".into())), (SeatId(2), None)].into();
        check("witness_away", Field::Witness(Some(Witness { shrinks: true, away, ..it.clone() })));
        let half = Some(NamedHalf { attempt: 4, seats: [SeatId(0)].into(), is_withdrawn: true });
        let it = Witness { half, sealed: [MEMBER].into(), failovers: 2, ..it };
        check("witness_full", Field::Witness(Some(it)));
    }

    #[test]
    fn survivor_first_keeps_its_stored_format() {
        check("survivor_first", Field::SurvivorFirst(Nonce("n-1".into())));
        check("skipped_save", Field::SkippedSave(SkippedSave { inc: 3, revision: 54 }));
        for (upload, name) in UPLOADS {
            let it = LocalSalvage {
                instance: Instance("i-1".into()),
                manifest: crate::example::manifest(7),
                upload,
            };
            check(&format!("local_{name}"), Field::Local(Some(it)));
        }
    }

    #[test]
    fn listings_keep_their_stored_format() {
        let it = Listing { instance: Instance("i-1".into()), scope: None };
        check("listed_excluded", Field::Listing(it.clone()));
        let scope = Some("123456789012/eu-central-1".into());
        check("listed", Field::Listing(Listing { scope, ..it }));
    }

    #[test]
    fn volumes_keep_their_stored_format() {
        let it = VolumeRecord { cluster: "5e1f".into(), signed_off: None, log: None };
        check("volume_claimed", Field::Volume(it.clone()));
        let summary = LogSummary {
            last_term: 2,
            last_index: 9,
            commit: 8,
            in_force: [MEMBER].into(),
            configs: [[MEMBER].into()].into(),
            config_indexes: [1].into(),
            settled: true,
            terms: LogTerms([(1, 2)].into()),
        };
        let log = LeftLog { inc: 3, instance: Instance("i-1".into()), summary, is_covered: true };
        let it = VolumeRecord { signed_off: Some(Nonce("n-1".into())), log: Some(log), ..it };
        check("volume_signed_off", Field::Volume(it));
    }

    #[test]
    fn origins_keep_their_stored_format() {
        let it = RecordedOrigin {
            inc: 3,
            cluster_id: CLUSTER,
            member_id: MEMBER,
            digest: None,
            forced: 9,
            forced_with: None,
        };
        check("origin_minimal", Field::Origin(it.clone()));
        let it = RecordedOrigin { digest: Some(DIGEST), ..it };
        check("origin_full", Field::Origin(it.clone()));
        let forced_with = Some(EtcdVersion(3, 5, 16));
        check("origin_forced_with", Field::Origin(RecordedOrigin { forced_with, ..it }));
    }

    #[test]
    fn records_of_diverged_data_keep_their_stored_format() {
        let data = DivergedData {
            directory: None,
            missing: None,
            cause: Cause::OtherCluster,
            cluster_id: CLUSTER,
            member_id: MEMBER,
            origin: None,
            members: [MEMBER, MemberId(0xb2b2_b2b2_b2b2_b2b2)].into(),
            revision: 40,
            last_index: None,
            samples: LogSamples::default(),
            has_quorum: false,
        };
        let mut it = Diverged {
            id: "d-1".into(),
            version: 2,
            inc: 3,
            instance: Instance("i-1".into()),
            data,
            saved: None,
        };
        check("diverged_minimal", Field::Diverged(Some(it.clone())));
        it.data.cause = Cause::OtherLog;
        it.saved = Some((4, None));
        check("diverged_unsaved", Field::Diverged(Some(it.clone())));
        it.data = DivergedData {
            cause: Cause::Forced,
            origin: Some(DIGEST),
            last_index: Some(50),
            has_quorum: true,
            ..it.data
        };
        it.saved = Some((4, Some("inc/3/snap/m.json".into())));
        check("diverged_full", Field::Diverged(Some(it.clone())));
        it.data.cause = Cause::Copied;
        it.data.directory = Some(OtherDataDir::new("/var/lib/restored".into(), true));
        check("diverged_elsewhere", Field::Diverged(Some(it.clone())));
        it.data.missing = it.data.directory.take().map(|it| it.path);
        check("diverged_missing", Field::Diverged(Some(it.clone())));
        it.data.samples = LogSamples::new([(5, 77)].into(), 9);
        check("diverged_sampled", Field::Diverged(Some(it)));
    }
}
