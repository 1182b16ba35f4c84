//! What the slow pace and prepared restores add to the stored formats.

use crate::records;
use protocol::{
    change,
    pace::AgentPace,
    plan::Plan,
    registry::ClusterRecord,
    time::Span,
    vote::Vote,
    wire::{changed, encode_ctrl, encode_slot, encode_vote, parse_ctrl, parse_slot, parse_vote},
};
use serde_json::json;

const POLL: Span = Span::seconds(30);

/// The first release reads layout 1 only.
#[test]
fn the_cluster_record_has_another_layout_exactly_while_agents_may_be_slow() {
    let mut ctrl = records::full_ctrl();
    for (pace, layout, stored) in [
        (AgentPace::Slow(POLL), Some(3), Some(json!({"name": "slow", "poll_ms": 30_000}))),
        (AgentPace::Waking(POLL), None, Some(json!({"name": "waking", "poll_ms": 30_000}))),
        (AgentPace::Fast, Some(1), None),
    ] {
        let write = changed(&change::pace(&ctrl, pace), "op");
        assert_eq!(write.set.get("layout").and_then(|it| it.as_u64()), layout);
        assert_eq!(write.set.get("pace"), stored.as_ref());
        assert_eq!(write.remove.contains(&"pace".into()), stored.is_none());
        ctrl.pace = pace;
        assert_eq!(parse_ctrl(&encode_ctrl(&ctrl)), Ok(ctrl.clone()));
    }
}

#[test]
fn a_draft_keeps_the_layout_and_has_the_digest_of_its_plan() {
    let (ctrl, plan) = (records::full_ctrl(), records::full_plan());
    let draft = Plan::draft(
        ctrl.uid.clone(),
        plan.inc,
        plan.token.clone(),
        plan.seats.clone(),
        plan.source.clone(),
    );
    assert_eq!(draft.draft_digest(), plan.draft_digest());
    let ctrl = ClusterRecord { draft: Some(draft.into()), ..ctrl };
    assert_eq!(encode_ctrl(&ctrl)["layout"], 1);
    assert_eq!(parse_ctrl(&encode_ctrl(&ctrl)), Ok(ctrl));
}

#[test]
fn all_that_restored_data_depends_on_changes_the_digest_of_a_draft() {
    let changes: [fn(&mut Plan); 6] = [
        |plan| plan.token += "x",
        |plan| plan.seats[0].name += "x",
        |plan| plan.seats[0].peer_url += "0",
        |plan| drop(plan.seats.pop()),
        |plan| plan.source.bump += 1,
        |plan| plan.source.object = None,
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut plan = records::full_plan();
        change(&mut plan);
        assert_ne!(plan.draft_digest(), records::full_plan().draft_digest(), "change {number}");
    }
}

#[test]
fn a_calm_vote_and_a_prepared_content_are_read_as_written() {
    let vote = Vote { calm: Some(POLL), ..records::minimal_vote() };
    assert_eq!(parse_vote(&encode_vote(&vote.clone().into())), Ok(vote.into()));
    let mut seat = records::full_slot();
    seat.restore.iter_mut().for_each(|report| report.content = Some(report.plan));
    assert_eq!(parse_slot(&encode_slot(&seat)), Ok(seat));
}
