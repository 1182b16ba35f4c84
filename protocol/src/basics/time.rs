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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_runs_backwards_only_makes_an_agent_wait_longer() {
        assert_eq!(Moment(5).since(Moment(9)), Span(0));
        assert_eq!(Moment(9).since(Moment(5)), Span(4));
        assert_eq!(Moment(u64::MAX) + Span(1), Moment(u64::MAX));
    }
}
