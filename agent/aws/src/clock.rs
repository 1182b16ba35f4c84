//! Reads CLOCK_BOOTTIME: Rust's `Instant` stops while a machine is suspended, and a lease holder must notice
//! that it slept (docs/protocol/records.md#leader-lease).

use crate::aws::time::StoreTime;
use agent_ports::clock::Clock;
use protocol::time::Moment;

/// The kernel's boot-time clock, and how far this machine's date differs from the stores'.
#[derive(Clone, Debug, Default)]
pub struct BootClock(pub StoreTime);

impl Clock for BootClock {
    fn now(&self) -> Moment {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        let millis = time.tv_sec.saturating_mul(1000).saturating_add(time.tv_nsec / 1_000_000);
        Moment(u64::try_from(millis).unwrap_or(0))
    }

    fn unix(&self) -> u64 {
        self.0.unix()
    }

    fn ahead(&self) -> i64 {
        self.0.ahead()
    }
}
