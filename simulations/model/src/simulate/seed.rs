//! What a seed stands for: its number gives the random draws, and its profile gives the agents' mode.
//!
//! A seed without a profile takes the mode from the range in which its number lies. Such seeds are named in `seeds.txt`,
//! and must remain the same runs. So whatever is added to the simulator asks [`Seed::has_profile`].

use std::fmt;

/// Without a profile, the first seed that [is extended](Seed::is_extended).
const EXTENDED_FROM: u64 = 1_000_000_000;
/// The first in which the agents check their backups.
pub(super) const CHECKS_FROM: u64 = 1_000_840_000;
/// The first in witness mode.
const SITES_FROM: u64 = 2_000_000_000_000;
/// The first with `REQUORUM_RESTORE=survivor-first`: without witness mode, and with it.
const SURVIVOR_FIRST_FROM: [u64; 2] = [1_500_000_000_000, 3_000_000_000_000];
/// The first in which members may be away.
const ABSENCES_FROM: u64 = SITES_FROM + 5_000;

/// The mode in which the agents run. In each, they get all readings and check their backups, as the real agent does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Profile {
    /// None of the following.
    Default,
    /// `REQUORUM_RESTORE=survivor-first`.
    SurvivorFirst,
    /// Two sites in witness mode.
    Witness,
    /// Both.
    WitnessSurvivorFirst,
    /// The pods of a StatefulSet, whose machines are their volumes.
    Pods,
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(clap::ValueEnum::to_possible_value(self).ok_or(fmt::Error)?.get_name())
    }
}

/// Names a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seed {
    pub(super) number: u64,
    pub(super) profile: Option<Profile>,
}

impl Seed {
    /// The seed with this number in a profile, or in the mode that the number selects.
    pub const fn new(number: u64, profile: Option<Profile>) -> Self {
        Self { number, profile }
    }

    /// The number of seats: three, four or five; two to four in witness mode.
    pub fn seats(self) -> usize {
        if self.has_absences() && self.number % 3 == 1 {
            return 3;
        }
        if self.has_sites() {
            return if self.number % 4 < 2 { 2 } else { 4 };
        }
        3 + usize::try_from(self.number % 3).unwrap_or(0)
    }

    /// Whether the run has every fault and behavior that the simulator knows.
    pub(super) const fn has_profile(self) -> bool {
        self.profile.is_some()
    }

    /// Whether the agents read all attributes of the lock table, the history of their data, and the reports on backups.
    pub(super) const fn is_extended(self) -> bool {
        self.has_profile() || self.number >= EXTENDED_FROM
    }

    /// Whether the agents check their backups.
    pub(super) const fn has_checks(self) -> bool {
        self.has_profile() || self.number >= CHECKS_FROM
    }

    /// Whether the machines stand at two sites, and witness mode is turned on.
    pub(super) const fn has_sites(self) -> bool {
        match self.profile {
            Some(profile) => matches!(profile, Profile::Witness | Profile::WitnessSurvivorFirst),
            None => self.number >= SITES_FROM,
        }
    }

    /// Whether that is so, and members are taken out: on request, and by `--shrink`.
    pub(super) const fn has_absences(self) -> bool {
        self.has_sites()
            && (self.has_profile() || self.number >= ABSENCES_FROM)
            && !self.number.is_multiple_of(3)
    }

    pub(super) const fn has_survivor_first(self) -> bool {
        match self.profile {
            Some(it) => matches!(it, Profile::SurvivorFirst | Profile::WitnessSurvivorFirst),
            None => self.number >= SURVIVOR_FIRST_FROM[self.has_sites() as usize],
        }
    }

    pub(super) const fn has_pods(self) -> bool {
        matches!(self.profile, Some(Profile::Pods))
    }

    /// Whether it has sites, and no fault loses data or needs an operator.
    pub(super) const fn has_only_outages(self) -> bool {
        self.has_sites() && self.number % 2 == 1
    }
}

/// The arguments of `simulate` that select it.
impl fmt::Display for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--seed {}", self.number)?;
        self.profile.map_or(Ok(()), |profile| write!(f, " --profile {profile}"))
    }
}
