//! Explores small sub-models completely. Invariants must hold, and the situations that a sub-model names must
//! be reached.
//!
//! The number of states is checked too, so that a change of the model is noticed.

use simulations::explore::{
    self, SearchReport,
    submodels::{self, SubModel},
};

fn report(name: &str) -> (SubModel, SearchReport) {
    let sub = submodels::ALL.iter().find(|sub| sub.name == name).expect("the sub-model exists");
    let sub = sub.clone().with_members(3);
    let report = explore::run(&sub, None);
    (sub, report)
}

/// Explores a sub-model, which must have this number of states.
fn explore_sub_model(name: &str, states: u64) {
    let (sub, report) = report(name);
    assert!(report.is_right(&sub), "{name}: {report:#?}");
    assert!(report.exhausted || sub.breaks, "{name} reaches its limit of states");
    assert_eq!(
        report.unique, states,
        "{name}: the number of states has changed; if the model was changed on purpose, write the new number here"
    );
}

macro_rules! sub_models {
    ($($name:ident $sub:literal $states:literal,)+) => {$(
        #[test]
        fn $name() {
            explore_sub_model($sub, $states);
        }
    )+};
}

sub_models! {
    lost_disks_are_restored "wipes" 66_139,
    votes_may_be_wrong "lies" 93_193,
    earlier_leaders_go_on "leaders" 85_977,
    a_write_is_applied_late "late" 264_982,
    a_write_is_applied_twice "twice" 197_870,
    systemd_starts_etcd_at_any_time "gates" 132_705,
    the_quorum_is_lost_at_the_slow_pace "waking" 75_034,
    an_operator_pauses_the_agents "pauses" 9_632,
    only_a_false_attestation_breaks_s1 "perjury" 11_441,
}

#[test]
fn every_sub_model_is_described() {
    for sub in submodels::ALL {
        assert!(!sub.covers.is_empty() && !sub.bounds_in_words().is_empty(), "{}", sub.name);
    }
}
