//! The parts of a simulated cluster: members with logs, machines with disks, the lock table and the bucket.
//! They have no clock and do nothing by themselves. [`simulate`](crate::simulate), the walkthroughs and the tests
//! of the whole agent drive them.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a simulated part handles what concerns it; only the coordinator names all cases"
)]

pub mod etcd;
pub mod instant_raft;
pub mod log;
pub mod machine;
pub mod stores;

use protocol::{
    cluster::{Seat, SeatId},
    event::{Failure, FailureKind, Outcome},
};

/// The seats of members with these names.
pub fn seats(names: &[impl AsRef<str>]) -> Vec<Seat> {
    let seat = |(seat_id, name): (usize, &str)| Seat {
        id: SeatId(u8::try_from(seat_id).expect("at most nine seats")),
        name: name.to_owned(),
        peer_url: format!("http://{name}:2380"),
        client_url: format!("http://{name}:2379"),
    };
    names.iter().map(AsRef::as_ref).enumerate().map(seat).collect()
}

/// The result of a call that got no answer, or that was refused for now.
pub fn unavailable(text: &str) -> Outcome {
    Outcome::Failed(Failure { kind: FailureKind::Unavailable, text: text.to_owned() })
}

/// The result of an effect whose data is damaged.
pub fn bad(text: &str) -> Outcome {
    Outcome::Failed(Failure { kind: FailureKind::Bad, text: text.to_owned() })
}
