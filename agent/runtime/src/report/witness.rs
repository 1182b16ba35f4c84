//! What a cluster in witness mode survives, as JSON and in words.

use super::units::listed;
use protocol::witness::WitnessSummary;
use serde::{Deserialize, Serialize};

/// The field `checks.witness` of the status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WitnessDocument {
    /// The preferred site and the other one.
    pub sites: [SiteDocument; 2],
    /// The members of which any one may fail.
    pub may_fail: Vec<String>,
    /// Why a site may not fail, or null.
    pub obstacle: Option<String>,
}

/// One site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SiteDocument {
    /// The names of its members.
    pub members: Vec<String>,
    /// The cluster would go on without it, and lose no acknowledged write.
    pub may_fail: bool,
}

impl From<WitnessSummary> for WitnessDocument {
    fn from(summary: WitnessSummary) -> Self {
        let sites = summary.sites.map(|(members, may_fail)| SiteDocument { members, may_fail });
        Self { sites, may_fail: summary.may_fail, obstacle: summary.obstacle }
    }
}

impl WitnessDocument {
    pub(super) fn sentence(&self) -> String {
        let [preferred, other] = self.sites.each_ref().map(|it| listed(&it.members));
        let Some(why) = &self.obstacle else {
            return format!(
                "the loss of either site, by a failover: {preferred} (preferred), or {other}"
            );
        };
        let sites = match self.sites.each_ref().map(|it| it.may_fail) {
            [true, _] => format!("the loss of {preferred}, but not of {other}"),
            [_, true] => format!("the loss of {other}, but not of {preferred}"),
            [false, false] => "the loss of neither site".into(),
        };
        let mut needed = self.sites.iter().filter(|it| !it.may_fail).flat_map(|it| &it.members);
        match needed.all(|it| !self.may_fail.contains(it)) {
            true => format!("{sites}: {why}"),
            false => format!(
                "{sites}: {why}; a single machine may fail if it is {}",
                self.may_fail.join(" or ")
            ),
        }
    }
}
