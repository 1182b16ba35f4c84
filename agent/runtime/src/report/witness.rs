//! What a cluster in witness mode survives, as JSON and in words.

use super::units::listed;
use protocol::witness::WitnessSummary;
use serde::{Deserialize, Serialize};

/// The field `checks.witness` of the status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessDocument {
    /// The preferred site and the other one, or each of three nodes.
    pub sites: Vec<SiteDocument>,
    /// The members of which any one may fail.
    pub may_fail: Vec<String>,
    /// Why a site may not fail, or null.
    pub obstacle: Option<String>,
    /// The nodes without a voter.
    #[serde(default)]
    pub away: Vec<String>,
    /// Whether a silent voter of three is taken out.
    #[serde(default)]
    pub shrink: bool,
}

/// One site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteDocument {
    /// The names of its members.
    pub members: Vec<String>,
    /// The cluster would go on without it, and lose no acknowledged write.
    pub may_fail: bool,
}

impl From<WitnessSummary> for WitnessDocument {
    fn from(summary: WitnessSummary) -> Self {
        let WitnessSummary { sites, may_fail, obstacle, away, shrinks, .. } = summary;
        let sites = sites.into_iter().map(|(members, may_fail)| SiteDocument { members, may_fail });
        Self { sites: sites.collect(), may_fail, obstacle, away, shrink: shrinks }
    }
}

impl WitnessDocument {
    pub(super) fn sentence(&self) -> String {
        match (&self.sites[..], &self.obstacle) {
            ([preferred, other], _) => self.of_two_sites([preferred, other]),
            (_, Some(why)) if self.may_fail.is_empty() => format!("the loss of no machine: {why}"),
            (_, Some(why)) => format!("only the loss of {}: {why}", self.may_fail.join(" or ")),
            (_, None) if self.away.is_empty() => {
                "the loss of any one machine; of three voters, a second may follow once the first is taken out".into()
            }
            (_, None) => format!("the loss of either voter, by a failover; {} has yet to rejoin", listed(&self.away)),
        }
    }

    fn of_two_sites(&self, sites: [&SiteDocument; 2]) -> String {
        let [preferred, other] = sites.map(|it| listed(&it.members));
        let Some(why) = &self.obstacle else {
            return format!(
                "the loss of either site, by a failover: {preferred} (preferred), or {other}"
            );
        };
        let sites = match sites.map(|it| it.may_fail) {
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
