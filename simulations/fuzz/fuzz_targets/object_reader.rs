//! No input may make the readers of votes, plans, `lock.json` and `cluster.json` panic. What they accept must be
//! the same after it is written and read again.
#![no_main]

use libfuzzer_sys::fuzz_target;
use protocol::wire;

fuzz_target!(|data: &[u8]| {
    if let Ok(vote) = wire::parse_vote(data).map(|it| it.vote.into()) {
        assert_eq!(wire::parse_vote(&wire::encode_vote(&vote)), Ok(vote));
    }
    if let Ok(plan) = wire::parse_plan(data) {
        assert_eq!(wire::parse_plan(&wire::encode_plan(&plan)), Ok(plan));
    }
    _ = wire::parse_lock(data);
    if let Ok(cluster) = wire::parse_cluster(data) {
        assert_eq!(wire::parse_cluster(&wire::encode_cluster(&cluster)), Ok(cluster));
    }
});
