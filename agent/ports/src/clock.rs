//! The clock by which an agent measures durations.
//!
//! It never goes back, and it goes on while the machine is suspended (docs/protocol.md#clocks). The clocks of
//! two machines have nothing in common. It is a port so that simulated machines can have simulated time.

use protocol::time::Moment;

/// The clocks of this machine.
pub trait Clock: Send + Sync {
    /// The present moment of the clock that never goes back.
    fn now(&self) -> Moment;
    /// Seconds since 1970, corrected by the stores' answers once there were any. Only for people and for
    /// retention: no decision compares it with another machine's clock.
    fn unix(&self) -> u64;
    /// Seconds by which this machine's date is ahead of the stores' date; negative if it is behind.
    fn ahead(&self) -> i64 {
        0
    }
}
