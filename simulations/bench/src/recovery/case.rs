//! The cases of `bench-recovery --cases`.

use sim_pace::Pace;
use std::{fmt, str::FromStr};

/// A size of the database in MB, and perhaps a variant: `1000` or `1000:cold`.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    pub(super) megabytes: u64,
    pub(super) variant: Variant,
}

/// What differs from the plain case, in which two of three members lose their data at the slow pace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    Plain,
    /// The survivor is in the middle of a regular save.
    Saving,
    /// Values of 20 kB, all of which are still in etcd's log, on a machine that keeps no page cache.
    Cold,
    /// No member survives.
    AllLost,
    /// The short timers of drills.
    Quick,
    /// The failure period is set to this number of seconds.
    Window(u64),
}

impl Case {
    pub(super) fn pace(self) -> Pace {
        if self.variant == Variant::Quick { Pace::Quick } else { Pace::Production }
    }

    /// Whether the outage is mostly a fixed wait, so that one round at the fast pace is enough.
    pub(super) const fn waits_long(self) -> bool {
        matches!(self.variant, Variant::AllLost | Variant::Window(_))
    }
}

impl FromStr for Case {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = |text: &str| {
            let hint = "write a size in MB, and perhaps :saving, :cold, :all, :quick or :SECONDS";
            text.parse().map_err(|_| hint)
        };
        let (size, variant) = match text.split_once(':') {
            None => (text, Variant::Plain),
            Some((size, "saving")) => (size, Variant::Saving),
            Some((size, "cold")) => (size, Variant::Cold),
            Some((size, "all")) => (size, Variant::AllLost),
            Some((size, "quick")) => (size, Variant::Quick),
            Some((size, seconds)) => (size, Variant::Window(number(seconds)?)),
        };
        Ok(Self { megabytes: number(size)?, variant })
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MB", self.megabytes)?;
        match self.variant {
            Variant::Plain => Ok(()),
            Variant::Saving => f.write_str(", during a save"),
            Variant::Cold => f.write_str(", long log, no page cache"),
            Variant::AllLost => f.write_str(", 3 of 3 lost"),
            Variant::Quick => f.write_str(", short timers"),
            Variant::Window(seconds) => write!(f, ", failure period of {seconds} s"),
        }
    }
}
