//! The clock by which an agent measures durations.
//!
//! The clock is monotonic and keeps running while the machine is suspended (docs/protocol/timing.md#clocks). Readings from
//! different machines are not comparable. It is a port so that simulated machines can have simulated time.

use protocol::time::Moment;

/// The clocks of this machine.
pub trait Clock: Send + Sync {
    /// The current time of the monotonic clock.
    fn now(&self) -> Moment;
    /// Unix time, corrected by the stores' clock once a store has responded. Only for display and retention: no
    /// decision compares it with another machine's clock.
    fn unix(&self) -> u64;
    /// Seconds by which this machine's date is ahead of the stores' date; negative if it is behind.
    fn ahead(&self) -> i64;
}
