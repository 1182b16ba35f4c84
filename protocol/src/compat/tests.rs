//! Tests of the conversions. `simulations/model/tests/compat.rs` restores a cluster with the released items.

#![allow(deprecated)]

use crate::{
    cluster::{ClusterId, Instance, MemberId},
    compat::effect::{DataEffect, DraftEffect, Effect, EtcdEffect, released},
    example,
    extension::Addition,
    member_data::{ExpectedData, classify},
    observation::{EntryId, LogState, MemberData, MemberDatabase, MemberHost},
    source, turn,
};
use alloc::boxed::Box;

/// The effects whose released form has an addition, which tells the program what to do instead or as well.
#[test]
fn effects_keep_their_released_meaning() {
    use turn::{DataEffect as Data, DraftEffect as Draft};
    let (inc, cluster_id, manifest) = (1, ClusterId(7), Box::new(example::manifest(5)));
    let copy = || Effect::from(DataEffect::SalvageCopy { inc, cluster_id });
    let verify = DataEffect::Verify(source::from_manifest(&manifest, 0));
    let local = Data::SalvageCopy { inc, cluster_id, is_local: true, takes_database: false };
    let running = Data::SalvageRunning { inc, cluster_id, is_local: true };
    let cases: [(turn::Effect, Effect, Addition); 6] = [
        (local.into(), copy(), Addition::KeepLocal),
        (
            running.into(),
            DataEffect::SalvageRunning { inc, cluster_id }.into(),
            Addition::KeepLocal,
        ),
        (Data::SalvageDiverged { inc, cluster_id }.into(), copy(), Addition::Diverged),
        (Data::UploadLocal(manifest.clone()).into(), verify.into(), Addition::Upload(manifest)),
        (
            Draft::Discard { keep: None, with_local: true }.into(),
            DraftEffect::Discard { keep: None }.into(),
            Addition::DiscardLocal,
        ),
        (turn::EtcdEffect::Seal.into(), EtcdEffect::CommitEmptyEntry.into(), Addition::Seal),
    ];
    for (effect, old, addition) in cases {
        assert_eq!(effect.lane(), old.lane());
        // Without its addition, the released effect is the plain one.
        assert_eq!(released(old.clone().into()), Some((old.clone(), None)));
        assert_eq!(released(effect), Some((old, Some(addition))));
    }
}

#[test]
fn a_cut_log_is_lost_and_never_started() {
    let (member_id, plan, fs) = (MemberId(1), "".into(), "fs".into());
    let ran = MemberHost { inc: 1, instance: Instance("i".into()), member_id, plan, fs };
    let last = EntryId { term: 2, index: 9 };
    let data = MemberData {
        log: LogState::Present { cluster_id: ClusterId(1), member_id },
        occupied: true,
        last_index: Some(8),
        database: Some(MemberDatabase { members: [member_id].into(), last }),
        ..MemberData::empty(Some("fs".into()))
    };
    let state = classify(&data, &ExpectedData { ran: Some(&ran), ..ExpectedData::default() });
    assert!(state.is_lost() && !state.may_start());
}
