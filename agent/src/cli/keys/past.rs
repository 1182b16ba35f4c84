//! The flags that name a past state.

use crate::cli::{Context, times};
use agent_runtime::{commands::keys::past::PastPoint, report::units::seconds};
use clap::Args;

/// A point in time, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Time {
    /// Before now.
    Ago(u64),
    /// Since 1970.
    At(u64),
}

impl Time {
    /// In seconds since 1970.
    pub(in crate::cli) fn unix(self, context: &Context<'_>) -> u64 {
        match self {
            Self::Ago(age) => context.factory.clock().unix().saturating_sub(age),
            Self::At(at) => at,
        }
    }
}

pub(in crate::cli) fn time(text: &str) -> Result<Time, String> {
    seconds(text).map_or_else(|| times::past(text).map(Time::At), |age| Ok(Time::Ago(age)))
}

/// Which past state is meant.
#[derive(Debug, Default, Args)]
pub(crate) struct PastFlags {
    /// The state at this revision
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..1 << 63))]
    pub(in crate::cli) revision: Option<u64>,
    /// The last revision known to be at or before this time, such as 2h or 2026-01-31T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with_all = ["revision", "from"])]
    pub(in crate::cli) at: Option<Time>,
    /// Read this snapshot, at its last revision unless --revision names another
    #[arg(long, value_name = "SNAPSHOT")]
    pub(in crate::cli) from: Option<String>,
}

impl PastFlags {
    pub(in crate::cli) fn point(&self, context: &Context<'_>) -> PastPoint {
        let at = self.at.map(|time| time.unix(context));
        PastPoint { revision: self.revision, at, from: self.from.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_an_age_or_has_a_zone() {
        assert_eq!(time("1h30m"), Ok(Time::Ago(5400)));
        assert_eq!(time("2026-01-31 12:00:00 UTC"), Ok(Time::At(1_769_860_800)));
        assert!(time("12:00").is_err());
    }
}
