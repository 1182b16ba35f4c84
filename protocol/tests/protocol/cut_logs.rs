//! Checks a log that ends before its database, which the simulator does not have.

use protocol::{
    boot::StartDecision,
    cluster::{ClusterId, Instance, MemberId},
    member_data::{DataCondition, ExpectedData, examine},
    observation::{EntryId, LogState, MemberData, MemberDatabase, MemberHost, PersistentState},
    start::{StartFacts, Starter, decide},
};

#[test]
fn a_log_that_ends_before_its_database_is_lost_and_never_started() {
    let me = Instance("i".into());
    let (member_id, plan, fs) = (MemberId(1), "".into(), "fs".into());
    let ran = MemberHost { inc: 1, instance: me.clone(), member_id, plan, fs };
    let state = PersistentState {
        uid: Some("u".into()),
        ran: Some(ran.clone()),
        opened: 1,
        ..Default::default()
    };
    for (last, is_cut) in [(8, true), (9, false), (10, false)] {
        let applied = EntryId { term: 2, index: 9 };
        let data = MemberData {
            log: LogState::Present { cluster_id: ClusterId(1), member_id },
            occupied: true,
            last_index: Some(last),
            database: Some(MemberDatabase { members: [member_id].into(), last: applied }),
            ..MemberData::empty(Some("fs".into()))
        };
        let of = ExpectedData { ran: Some(&ran), ..ExpectedData::default() };
        assert_eq!(examine(&data, &of) == DataCondition::CutLog, is_cut);
        assert_eq!(examine(&data, &of).is_lost(), is_cut);
        assert_eq!(examine(&data, &of).may_start(), !is_cut);
        let pod = Starter::Pod { joins: false, ran_at_setup: true, agent_agrees: false };
        for starter in [Starter::AgentWithoutStores, Starter::Gate { joins: false }, pod] {
            let decision = decide(&StartFacts::new(starter, &me, &data, &state)).alone();
            assert_eq!(matches!(decision, StartDecision::Start(_)), !is_cut, "{decision:?}");
        }
    }
}
