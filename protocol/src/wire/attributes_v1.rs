//! The formats of `confirmed`, `witness` and `local` in the row `ctrl`, and of the rarer attributes in the rows of seats.
//! Conditions use `diverged.id`, `diverged.v` and `listed.instance`, so their type and meaning never change.

use super::{
    WireError,
    fields::Node,
    log_v1::{log, read_log},
    manifest_v1::{encode_manifest, parse_manifest},
};
use crate::{
    cluster::{Instance, Nonce},
    provenance::LogSamples,
    registry::{
        Cause, Confirmation, Diverged, DivergedData, LeftLog, Listing, LocalSalvage, NamedHalf,
        OtherDataDir, Proposal, RecordedOrigin, SkippedSave, Upload, VolumeRecord, Witness,
    },
};
use alloc::{
    string::{String, ToString},
    vec::Vec,
};
use serde_json::{Value, json};

const CAUSES: [(Cause, &str); 4] = [
    (Cause::OtherCluster, "other-cluster"),
    (Cause::OtherLog, "other-log"),
    (Cause::Forced, "forced"),
    (Cause::Copied, "copied"),
];
const UPLOADS: [(Upload, &str); 3] =
    [(Upload::Pending, "pending"), (Upload::Done, "done"), (Upload::Impossible, "impossible")];

/// An attribute's map without its nulls, which are never stored.
fn stored(mut attribute: Value) -> Value {
    attribute.as_object_mut().into_iter().for_each(|map| map.retain(|_, it| !it.is_null()));
    attribute
}

pub(super) fn confirmation(it: &Confirmation) -> Value {
    let proposal = it.proposal.map(|it| json!({ "revision": it.revision, "loss": it.loss }));
    stored(json!({
        "inc": it.inc,
        "proposal": proposal,
        "diverged": it.diverged,
        "kept": it.kept,
        "replace": it.replaces.then_some(true),
    }))
}

pub(super) fn read_confirmation(node: &Node<'_>) -> Result<Confirmation, WireError> {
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

pub(super) fn witness(it: &Witness) -> Value {
    let half = it.half.as_ref().map(|half| {
        let slots = Vec::from_iter(half.seats.iter().map(|id| id.0));
        json!({ "attempt": half.attempt, "slots": slots, "withdrawn": half.is_withdrawn })
    });
    let away = Vec::from_iter(it.away.iter().map(|(id, boot_id)| match boot_id {
        Some(boot_id) => json!({ "slot": id.0, "boot_id": boot_id }),
        None => json!({ "slot": id.0 }),
    }));
    stored(json!({
        "prefer": Vec::from_iter(it.prefer.iter().map(|id| id.0)),
        "half": half,
        "sealed": Vec::from_iter(it.sealed.iter().map(ToString::to_string)),
        "failovers": it.failovers,
        "shrink": it.shrinks.then_some(true),
        "away": (!away.is_empty()).then_some(away),
    }))
}

pub(super) fn read_witness(node: &Node<'_>) -> Result<Witness, WireError> {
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

pub(super) fn local(it: &LocalSalvage) -> Value {
    json!({
        "instance": it.instance.0,
        "manifest": String::from_utf8_lossy(&encode_manifest(&it.manifest)),
        "upload": UPLOADS.iter().find(|(state, _)| *state == it.upload).map(|(_, name)| name),
    })
}

pub(super) fn read_local(node: &Node<'_>) -> Result<LocalSalvage, WireError> {
    let at = node.map()?;
    let upload = |text: &str| UPLOADS.iter().find(|(_, name)| *name == text).map(|it| it.0);
    Ok(LocalSalvage {
        instance: Instance(at.get("instance").text()?),
        manifest: parse_manifest(at.get("manifest").text()?.as_bytes())?,
        upload: at.get("upload").named(upload)?,
    })
}

pub(super) fn survivor_first(it: &Nonce) -> Value {
    json!({ "nonce": it.0 })
}

pub(super) fn read_survivor_first(node: &Node<'_>) -> Result<Nonce, WireError> {
    node.map()?.get("nonce").text().map(Nonce)
}

pub(super) fn skipped_save(it: &SkippedSave) -> Value {
    json!({ "inc": it.inc, "revision": it.revision })
}

pub(super) fn read_skipped_save(node: &Node<'_>) -> Result<SkippedSave, WireError> {
    let at = node.map()?;
    Ok(SkippedSave { inc: at.get("inc").number()?, revision: at.get("revision").number()? })
}

pub(super) fn listing(it: &Listing) -> Value {
    stored(json!({ "instance": it.instance.0, "scope": it.scope }))
}

pub(super) fn read_listing(node: &Node<'_>) -> Result<Listing, WireError> {
    let at = node.map()?;
    Ok(Listing {
        instance: Instance(at.get("instance").text()?),
        scope: at.get("scope").optional(Node::text)?,
    })
}

pub(super) fn volume(it: &VolumeRecord) -> Value {
    let left = it.log.as_ref().map(|it| {
        json!({ "inc": it.inc, "instance": it.instance.0, "log": log(&it.summary), "covered": it.is_covered })
    });
    stored(
        json!({ "cluster": it.cluster, "signed_off": it.signed_off.as_ref().map(|it| &it.0), "left": left }),
    )
}

pub(super) fn read_volume(node: &Node<'_>) -> Result<VolumeRecord, WireError> {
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

pub(super) fn origin(it: &RecordedOrigin) -> Value {
    stored(json!({
        "inc": it.inc,
        "cluster_id": it.cluster_id.to_string(),
        "member_id": it.member_id.to_string(),
        "sha256": it.digest.map(|digest| digest.to_string()),
        "forced": it.forced,
        "forced_with": it.forced_with.map(|version| version.to_string()),
    }))
}

pub(super) fn read_origin(node: &Node<'_>) -> Result<RecordedOrigin, WireError> {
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

pub(super) fn diverged(it: &Diverged) -> Value {
    let data = &it.data;
    stored(json!({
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
    }))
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

pub(super) fn read_diverged(node: &Node<'_>) -> Result<Diverged, WireError> {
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
        cluster::{ClusterId, Digest, MemberId, SeatId},
        observation::{LogSummary, LogTerms},
        registry::{ClusterRecord, SeatRecord},
        version::EtcdVersion,
        wire::{encode_ctrl, encode_slot, parse_ctrl, parse_slot},
    };
    use alloc::format;
    use serde_json::Map;

    const CLUSTER: ClusterId = ClusterId(0xc1c1_c1c1_c1c1_c1c1);
    const MEMBER: MemberId = MemberId(0xa1a1_a1a1_a1a1_a1a1);
    const DIGEST: Digest = Digest([0xab; 32]);

    fn golden(name: &str) -> Map<String, Value> {
        let all: Value =
            serde_json::from_str(include_str!("../../tests/golden/added_v1.json")).expect("JSON");
        all[name].as_object().expect(name).clone()
    }

    /// The edit changes the row `ctrl` as the golden file says, and is read from there.
    fn in_ctrl(name: &str, edit: impl FnOnce(&mut ClusterRecord)) {
        let mut record = ClusterRecord::new("u".into(), crate::example::seats(&["a"]));
        let mut row = encode_ctrl(&record);
        row.extend(golden(name));
        edit(&mut record);
        assert_eq!((encode_ctrl(&record), parse_ctrl(&row)), (row, Ok(record)), "{name}");
    }

    /// The same for the row of a seat.
    fn in_seat(name: &str, edit: impl FnOnce(&mut SeatRecord)) {
        let mut record = SeatRecord::default();
        let mut row = encode_slot(&record);
        row.extend(golden(name));
        edit(&mut record);
        assert_eq!((encode_slot(&record), parse_slot(&row)), (row, Ok(record)), "{name}");
    }

    #[test]
    fn confirmations_keep_their_stored_format() {
        let mut it = Confirmation { inc: 3, ..Confirmation::default() };
        in_ctrl("confirmed_replace", |record| {
            record.confirmed = Some(Confirmation { replaces: true, ..it.clone() }.into())
        });
        in_ctrl("confirmed_minimal", |record| record.confirmed = Some(it.clone().into()));
        it.proposal = Some(Proposal { revision: 54, loss: 5 });
        it.diverged.push("d-1".into());
        in_ctrl("confirmed_full", |record| record.confirmed = Some(it.clone().into()));
        it.kept = Some("b".into());
        in_ctrl("confirmed_kept", |record| record.confirmed = Some(it.into()));
    }

    #[test]
    fn the_witness_keeps_its_stored_format() {
        let it = Witness { prefer: [SeatId(1)].into(), ..Witness::default() };
        in_ctrl("witness_minimal", |record| record.witness = Some(it.clone().into()));
        let away = [(SeatId(0), Some("0b7c".into())), (SeatId(2), None)].into();
        in_ctrl("witness_away", |record| {
            record.witness = Some(Witness { shrinks: true, away, ..it.clone() }.into())
        });
        let half = Some(NamedHalf { attempt: 4, seats: [SeatId(0)].into(), is_withdrawn: true });
        let it = Witness { half, sealed: [MEMBER].into(), failovers: 2, ..it };
        in_ctrl("witness_full", |record| record.witness = Some(it.into()));
    }

    #[test]
    fn survivor_first_keeps_its_stored_format() {
        in_seat("survivor_first", |record| record.survivor_first = Some(Nonce("n-1".into())));
        in_seat("skipped_save", |record| {
            record.skipped_save = Some(SkippedSave { inc: 3, revision: 54 })
        });
        for (upload, name) in UPLOADS {
            let it = LocalSalvage {
                instance: Instance("i-1".into()),
                manifest: crate::example::manifest(7),
                upload,
            };
            in_ctrl(&format!("local_{name}"), |record| record.local = Some(it.into()));
        }
    }

    #[test]
    fn listings_keep_their_stored_format() {
        let it = Listing { instance: Instance("i-1".into()), scope: None };
        in_seat("listed_excluded", |record| record.listed = Some(it.clone()));
        let scope = Some("123456789012/eu-central-1".into());
        in_seat("listed", |record| record.listed = Some(Listing { scope, ..it }));
    }

    #[test]
    fn volumes_keep_their_stored_format() {
        let it = VolumeRecord { cluster: "5e1f".into(), signed_off: None, log: None };
        in_seat("volume_claimed", |record| record.volume = Some(it.clone().into()));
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
        in_seat("volume_signed_off", |record| record.volume = Some(it.into()));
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
        in_seat("origin_minimal", |record| record.origin = Some(it.clone()));
        let it = RecordedOrigin { digest: Some(DIGEST), ..it };
        in_seat("origin_full", |record| record.origin = Some(it.clone()));
        let forced_with = Some(EtcdVersion(3, 5, 16));
        in_seat("origin_forced_with", |record| {
            record.origin = Some(RecordedOrigin { forced_with, ..it })
        });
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
        in_seat("diverged_minimal", |record| record.diverged = Some(it.clone().into()));
        it.data.cause = Cause::OtherLog;
        it.saved = Some((4, None));
        in_seat("diverged_unsaved", |record| record.diverged = Some(it.clone().into()));
        it.data = DivergedData {
            cause: Cause::Forced,
            origin: Some(DIGEST),
            last_index: Some(50),
            has_quorum: true,
            ..it.data
        };
        it.saved = Some((4, Some("inc/3/snap/m.json".into())));
        in_seat("diverged_full", |record| record.diverged = Some(it.clone().into()));
        it.data.cause = Cause::Copied;
        it.data.directory = Some(OtherDataDir::new("/var/lib/restored".into(), true));
        in_seat("diverged_elsewhere", |record| record.diverged = Some(it.clone().into()));
        it.data.missing = it.data.directory.take().map(|it| it.path);
        in_seat("diverged_missing", |record| record.diverged = Some(it.clone().into()));
        it.data.samples = LogSamples::new([(5, 77)].into(), 9);
        in_seat("diverged_sampled", |record| record.diverged = Some(it.into()));
    }
}
