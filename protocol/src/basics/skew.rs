//! Reports that this machine's clock differs from that of the stores. No decision depends on clocks
//! (`docs/protocol/timing.md#clocks`), but certificates and credentials may seem to be expired.

use crate::reason::{Reason, ReasonCode};
use alloc::{format, string::String};

/// How to correct a clock.
pub const CURE: &str = "chronyc makestep, or timedatectl set-ntp true";

/// Describes the difference if it is at least a minute; network time keeps a clock closer than that. `ahead`:
/// in seconds, negative if this machine is behind.
pub fn clock_error(ahead: i64) -> Option<String> {
    let minutes = ahead.unsigned_abs() / 60;
    let side = if ahead > 0 { "ahead of" } else { "behind" };
    (minutes > 0).then(|| format!("this machine's clock is {minutes} min {side} the stores'"))
}

/// `clock_error` with the command that corrects the clock, as the agent reports it.
pub fn clock_reason(ahead: i64) -> Option<Reason> {
    clock_error(ahead)
        .map(|wrong| Reason::new(ReasonCode::ClockWrong, format!("{wrong}; correct it: {CURE}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_reported_from_a_minute_on() {
        assert_eq!((clock_error(0), clock_error(59), clock_error(-59)), (None, None, None));
        for (ahead, said) in [(60, "1 min ahead of"), (-7200, "120 min behind")] {
            assert!(clock_error(ahead).is_some_and(|wrong| wrong.contains(said)), "{ahead}");
        }
        assert!(clock_reason(i64::MIN).is_some_and(|note| note.text.contains(CURE)));
    }
}
