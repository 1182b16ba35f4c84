//! Points in time and durations as plain numbers. The agent passes the time in, from CLOCK_BOOTTIME, which
//! keeps counting while a machine is suspended. So tests and the simulator control the time.

use core::ops::Add;

/// Milliseconds on this machine's clock since it booted. Never compared between machines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(pub u64);

/// A duration in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span(pub u64);

impl Moment {
    /// The time since `earlier`; zero if the clock ran backwards. So a jump of the clock can only make an
    /// agent wait longer.
    pub fn since(self, earlier: Self) -> Span {
        Span(self.0.saturating_sub(earlier.0))
    }
}

impl Span {
    /// A duration of whole seconds.
    pub const fn seconds(seconds: u64) -> Self {
        Self(seconds * 1000)
    }

    /// This duration multiplied by `times`, without overflow.
    pub const fn times(self, times: u64) -> Self {
        Self(self.0.saturating_mul(times))
    }

    /// Half of this duration.
    pub const fn half(self) -> Self {
        Self(self.0 / 2)
    }
}

impl Add<Span> for Moment {
    type Output = Self;
    fn add(self, span: Span) -> Self {
        Self(self.0.saturating_add(span.0))
    }
}

impl Add for Span {
    type Output = Self;
    fn add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
}

/// Seconds since 1970 in the form of RFC 3339. The libraries for dates would bring a clock with them.
pub(crate) fn utc(seconds: u64) -> alloc::string::String {
    const DAYS_IN_400_YEARS: u64 = 146_097;
    let (mut day, time) = (seconds / 86_400, seconds % 86_400);
    let (mut year, mut month) = (1970 + day / DAYS_IN_400_YEARS * 400, 1);
    day %= DAYS_IN_400_YEARS;
    loop {
        let is_leap =
            year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
        let length = match month {
            2 => 28 + u64::from(is_leap),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        let Some(rest) = day.checked_sub(length) else { break };
        (day, year, month) = (rest, year + month / 12, month % 12 + 1);
    }
    let (hour, minute, second) = (time / 3600, time / 60 % 60, time % 60);
    alloc::format!("{year}-{month:02}-{:02}T{hour:02}:{minute:02}:{second:02}Z", day + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_follow_the_calendar() {
        assert_eq!(utc(0), "1970-01-01T00:00:00Z");
        assert_eq!(utc(951_868_799), "2000-02-29T23:59:59Z");
        assert_eq!(utc(1_798_761_599), "2026-12-31T23:59:59Z");
        assert_eq!(utc(4_107_542_400), "2100-03-01T00:00:00Z");
    }

    #[test]
    fn a_clock_that_runs_backwards_only_makes_an_agent_wait_longer() {
        assert_eq!(Moment(5).since(Moment(9)), Span(0));
        assert_eq!(Moment(9).since(Moment(5)), Span(4));
        assert_eq!(Moment(u64::MAX) + Span(1), Moment(u64::MAX));
    }
}
