//! Checks logs whose beginning was purged, which the simulator does not have.

use protocol::{
    cluster::{ClusterId, Digest, Instance, MemberId, SeatId},
    divergence::SeatHistory,
    example,
    observation::{LogState, MemberData, MemberHost},
    provenance::{Origin, Provenance},
    registry::{ClusterRecord, Records, SeatRecord},
};

#[test]
fn an_interrupted_swap_explains_only_a_log_without_requests() {
    let (me, cluster_id, member_id) = (Instance("a1".into()), ClusterId(2), MemberId(2));
    let (plan, fs) = Default::default();
    let ran = MemberHost { inc: 1, instance: me.clone(), member_id: MemberId(1), plan, fs };
    let records = Records {
        ctrl: Some(ClusterRecord {
            inc: 2,
            ..ClusterRecord::new("u".into(), example::seats(&["a"]))
        }),
        seats: vec![(SeatId(0), SeatRecord { ran: Some(ran), ..SeatRecord::default() })],
        ..Records::default()
    };
    let history = SeatHistory::new(&records, "a").expect("the seat");
    let log = LogState::Present { cluster_id, member_id };
    let data = MemberData { log, swap: Some("plan".into()), ..MemberData::empty(None) };
    for origin in [Origin::Pending, Origin::Unknown, Origin::Known(Digest::of(b"request"))] {
        let mut found = Provenance::new(cluster_id, member_id, origin);
        found.revision = 2;
        let diverged = history.compare(&me, &data, &found);
        assert_eq!(diverged.is_none(), origin == Origin::Pending, "{origin:?}");
    }
}
