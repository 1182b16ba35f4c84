//! The decisions that only a static pod needs: how long the kubelet may take to replace the pod, and whether its gate
//! may be removed (`docs/protocol/starting-etcd.md#etcd-in-a-static-pod`).

use crate::{
    boot::{self, StartDecision, StoredCluster},
    cluster::Instance,
    observation::{LogState, MemberData, PersistentState},
    time::{Moment, Span},
};
use alloc::{format, string::String};

/// How long the kubelet may take to apply a changed manifest. `kubeadm upgrade` waits as long.
pub const APPLIED_WITHIN: Span = Span::seconds(300);

/// Whether a pod without a container may just be waiting for the kubelet to replace it, as in an upgrade.
///
/// Then etcd has not failed. `first_seen`: when the present manifest was first seen; `None` if that was before the last
/// boot, so that this kubelet has read no other.
pub fn may_be_replacing(now: Moment, first_seen: Option<Moment>) -> bool {
    first_seen.is_some_and(|seen| now.since(seen) < APPLIED_WITHIN)
}

/// The risk of removing the gate, if it holds etcd back. An operator may accept that risk.
///
/// # Errors
/// A restore relies on this gate, so no operator may remove it.
pub fn risk_without_gate(
    me: &Instance,
    data: &MemberData,
    state: &PersistentState,
) -> Result<Option<String>, String> {
    if let Err(StartDecision::Fenced(why)) =
        boot::may_start(me, data, state, &StoredCluster::Unread)
    {
        return Err(why);
    }
    let (StartDecision::Pending(why) | StartDecision::Fenced(why) | StartDecision::Unknown(why)) =
        boot::unless_founding(boot::gate_alone(me, data, state), false, data)
    else {
        return Ok(None);
    };
    // the data may belong to a fenced incarnation unless the machine is known to have opened a later one
    let fenced = state.fence_marker.map_or(0, |marker| marker.inc).max(state.retired);
    let is_unopened =
        data.incarnation.as_ref().is_some_and(|it| it.plan.is_some() && it.inc > state.opened);
    if (fenced > 0 && fenced >= state.opened) || is_unopened || data.swap.is_some() {
        return Err(format!("this machine has not finished its part of a restore: {why}"));
    }
    Ok(Some(if data.log == LogState::Missing {
        "the data dir holds no member, so etcd may found an empty cluster, which Kubernetes would then serve".into()
    } else {
        format!("etcd may serve outdated data, or that of another cluster: {why}")
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::{ClusterId, MemberId},
        observation::{AttemptId, DataIncarnation, MemberHost},
    };

    #[test]
    fn the_kubelet_has_five_minutes_unless_the_machine_has_booted_since() {
        let seen = Moment(7000);
        assert!(may_be_replacing(seen + Span::seconds(299), Some(seen)));
        assert!(!may_be_replacing(seen + Span::seconds(300), Some(seen)));
        assert!(!may_be_replacing(Moment(0), None));
    }

    #[test]
    fn a_fence_keeps_the_gate_whatever_the_data_dir_holds() {
        let me = Instance("i-1".into());
        let empty = MemberData::empty(None);
        let log = LogState::Present { cluster_id: ClusterId(1), member_id: MemberId(2) };
        let unknown = MemberData { log, ..empty.clone() };
        let incarnation = Some(DataIncarnation { inc: 2, plan: Some("abc".into()) });
        let own = MemberData { incarnation, ..unknown.clone() };
        let ran = MemberHost {
            inc: 2,
            instance: me.clone(),
            member_id: MemberId(2),
            plan: "abc".into(),
            fs: "fs".into(),
        };
        let open =
            PersistentState { ran: Some(ran), opened: 2, retired: 1, ..PersistentState::default() };
        assert_eq!(risk_without_gate(&me, &own, &open), Ok(None));
        for data in [&empty, &unknown] {
            assert!(matches!(risk_without_gate(&me, data, &open), Ok(Some(_))), "{data:?}");
        }
        let fence_marker = Some(AttemptId { inc: 2, attempt: 1 });
        for state in [
            PersistentState { fence_marker, ..open.clone() },
            PersistentState { fence_marker, ..PersistentState::default() },
            PersistentState { retired: 2, ..open.clone() },
            PersistentState { opened: 1, ..open.clone() },
        ] {
            for data in [&own, &empty, &unknown] {
                assert!(risk_without_gate(&me, data, &state).is_err(), "{data:?} {state:?}");
            }
        }
        assert!(
            risk_without_gate(&me, &MemberData { swap: Some("abc".into()), ..own }, &open).is_err()
        );
    }
}
