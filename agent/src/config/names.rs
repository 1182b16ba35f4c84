//! Rejects unknown `REQUORUM_*` and `ETCDADM_*` names, and suggests the closest known one.

use super::{
    table::{self, SETTINGS},
    variables::{Environment, invalid},
};
use agent_runtime::exit::Problem;

pub(super) fn refuse_unknown(env: &Environment) -> Result<(), Problem> {
    let is_strict = |key: &str| key.starts_with("REQUORUM_") || key.starts_with("ETCDADM_");
    let unknown = env.keys().find(|key| is_strict(key) && table::find(key).is_none());
    let Some(unknown) = unknown else { return Ok(()) };
    let near = nearest(SETTINGS.iter().map(|setting| setting.name), unknown);
    Err(invalid(unknown, format!("unknown setting {unknown}; did you mean {near}?"))
        .next("correct the name where it is set"))
}

/// Whether the gate of etcd's unit needs this setting.
pub(super) fn is_needed_by_gate(name: &str) -> bool {
    let is_etcds = name.starts_with("ETCD_") && !name.ends_with("_FAILURE_PERIOD_LIMIT");
    is_etcds || table::find(name).is_some_and(|setting| setting.gate)
}

/// The known name that is most similar to an unknown one.
pub(super) fn nearest<'a>(known: impl Iterator<Item = &'a str>, unknown: &str) -> &'a str {
    let similarity = |name: &str| strsim::normalized_damerau_levenshtein(name, unknown);
    known.max_by(|a, b| similarity(a).total_cmp(&similarity(b))).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_name_is_offered_for_a_misspelt_one() {
        for (misspelt, meant) in [
            ("REQUORUM_TABEL", "REQUORUM_TABLE"),
            ("REQUORUM_MIN_MEMBER", "REQUORUM_MIN_MEMBERS"),
            ("ETCDADM_MEMBER__COUNT", "ETCDADM_MEMBER_COUNT"),
            ("ETCDADM_CLUSTER_SNAPSHOT_S3_URI", "ETCDADM_CLUSTER_SNAPSHOTS_S3_URI"),
        ] {
            let env = [(misspelt.to_owned(), "2".to_owned())].into();
            let problem = refuse_unknown(&env).expect_err("unknown");
            assert!(problem.sentence.contains(&format!("did you mean {meant}?")), "{problem}");
        }
    }
}
