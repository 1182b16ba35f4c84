//! Checks what an agent says about the tests of a restore before it knows what the others have done.

#![cfg(debug_assertions)] // `coordinator::model` exists only with debug assertions

use crate::begun_once::{look, members, new_agent, records};
use protocol::{
    checks::NodeKeys,
    coordinator::{CheckPolicy, model::NOW},
    example::seats,
    observation::Process,
    registry::{ClusterRecord, Phase},
    time::Span,
};

#[test]
fn no_time_is_given_for_the_next_test_until_the_votes_were_read() {
    for (interval, is_unknown) in [(Span(0), false), (Span(60_000), true)] {
        let ctrl = ClusterRecord {
            inc: 1,
            phase: Phase::Idle,
            members: members(&[0, 1, 2]),
            ..ClusterRecord::new("u".into(), seats(&["a", "b", "c"]))
        };
        let checks = CheckPolicy { interval, keys: NodeKeys::default(), of_node: true };
        let mut core = new_agent(false, Some(checks));
        core.read_and_decide(None, records(ctrl, None), look(Process::Stopped, None, None));
        let summary = core.check_summary(NOW).expect("it has read the records");
        assert_eq!((summary.due, summary.is_due_unknown), (None, is_unknown));
    }
}
