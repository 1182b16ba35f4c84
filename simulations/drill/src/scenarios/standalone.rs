//! A table of drills, each with its name, its options and its steps.

use super::{patroni, test_cluster::TestCluster};
use crate::{cluster::DrillOptions, report::Report, timeline::Tell};
use sim_stores::trouble::Trouble;
use std::pin::Pin;

type Steps = fn(&mut TestCluster) -> Pin<Box<dyn Future<Output = Result<(), Trouble>> + '_>>;

/// A drill with a name of its own.
#[derive(Clone, Copy)]
pub struct Standalone {
    /// As on the command line.
    pub name: &'static str,
    /// A description.
    pub shows: &'static str,
    /// Whether `--all` runs it.
    pub is_in_all: bool,
    prepare: fn(&mut DrillOptions),
    steps: Steps,
}

pub(crate) const PATRONI_SITES: Standalone = Standalone {
    name: "patroni-sites",
    shows: "each of two sites loses power and returns; Patroni ends with one primary",
    is_in_all: false,
    prepare: |options| options.members = 4,
    steps: |test| Box::pin(patroni::lose_sites(test)),
};

/// All of them.
pub const ALL: &[Standalone] = &[PATRONI_SITES];

impl Standalone {
    /// The drill with this name.
    pub fn named(name: &str) -> Option<Self> {
        ALL.iter().copied().find(|it| it.name == name)
    }

    /// Runs it on a cluster of its own.
    pub async fn run(self, options: &DrillOptions, tell: Tell) -> Report {
        let mut options = options.clone();
        (self.prepare)(&mut options);
        let report = Report::empty(self.name.into(), self.shows, &options);
        let mut test = match TestCluster::open(&options, tell).await {
            Ok(test) => test,
            Err(trouble) => return report.not_started(&trouble),
        };
        let ended = (self.steps)(&mut test).await;
        test.report(&ended, report, options.keep)
    }
}
