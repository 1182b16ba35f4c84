//! The released names of one drill. See `protocol/src/compat/mod.rs`.

#![cfg_attr(clippy, deprecated = "only for programs that were written against a release")]

use crate::{
    cluster::DrillOptions, report::Report, scenarios::standalone::PATRONI_SITES, timeline::Tell,
};

/// The name and description of the drill.
pub const PATRONI_ON_SITES: (&str, &str) = (PATRONI_SITES.name, PATRONI_SITES.shows);

/// Runs it.
pub async fn patroni_on_sites(options: &DrillOptions, tell: Tell) -> Report {
    PATRONI_SITES.run(options, tell).await
}
