//! The known `REQUORUM_*` and `ETCDADM_*` names. Any other name with these prefixes is refused, and the
//! nearest known one is offered.

use crate::{
    config::{
        access::{OF_PROXY, OF_S3},
        operating::OF_OPERATING,
        variables::Environment,
    },
    exit::{Code, Problem},
};

/// Requorum's own settings.
const OURS: [&str; 32] = [
    "REQUORUM_CLIENT_URLS",
    "REQUORUM_CLOUD",
    "REQUORUM_CLUSTER_YAML",
    "REQUORUM_ENV_FILE",
    "REQUORUM_ETCD_ARGS",
    "REQUORUM_ETCD_DIR",
    "REQUORUM_HOLD",
    "REQUORUM_INSTANCE",
    "REQUORUM_LOCK",
    "REQUORUM_LOCK_NOT_ATOMIC",
    "REQUORUM_LOG",
    "REQUORUM_MAX_LOSS",
    "REQUORUM_MIN_MEMBERS",
    "REQUORUM_MODE",
    "REQUORUM_PACE",
    "REQUORUM_PREPARE",
    "REQUORUM_RESTART_MEANS",
    "REQUORUM_RUNTIME_DIR",
    "REQUORUM_S3_SSE",
    "REQUORUM_S3_SSE_KMS_KEY_ID",
    "REQUORUM_SERVICE",
    "REQUORUM_SNAPSHOT_EXPORT",
    "REQUORUM_SNAPSHOT_EXPORT_INTERVAL",
    "REQUORUM_SNAPSHOT_FORMAT",
    "REQUORUM_SNAPSHOT_IDENTITY_FILE",
    "REQUORUM_SNAPSHOT_INTERVAL",
    "REQUORUM_SNAPSHOT_PEER_CHECK",
    "REQUORUM_SNAPSHOT_RECIPIENTS",
    "REQUORUM_STATE_DIR",
    "REQUORUM_TABLE",
    "REQUORUM_THRESHOLD",
    "REQUORUM_TIMERS",
];

/// Names that kube-aws writes into its files for its `etcdadm`. The docker image, the container runtime and
/// the directory of state files are accepted and ignored.
const KUBE_AWS: [&str; 11] = [
    "ETCDADM_AWSCLI_DOCKER_IMAGE",
    "ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT",
    "ETCDADM_CLUSTER_SNAPSHOTS_S3_URI",
    "ETCDADM_ETCDCTL_CONTAINER_RUNTIME",
    "ETCDADM_MEMBER_COUNT",
    "ETCDADM_MEMBER_ENV_FILE",
    "ETCDADM_MEMBER_FAILURE_PERIOD_LIMIT",
    "ETCDADM_MEMBER_INDEX",
    "ETCDADM_MEMBER_SYSTEMD_SERVICE_NAME",
    "ETCDADM_MEMBER_SYSTEMD_UNIT_NAME",
    "ETCDADM_STATE_FILES_DIR",
];

pub(super) fn refuse_unknown(env: &Environment) -> Result<(), Problem> {
    let known: Vec<&str> =
        OURS.into_iter().chain(OF_S3).chain(OF_PROXY).chain(OF_OPERATING).chain(KUBE_AWS).collect();
    let is_strict = |key: &str| key.starts_with("REQUORUM_") || key.starts_with("ETCDADM_");
    let unknown = env.keys().find(|key| is_strict(key) && !known.contains(&key.as_str()));
    let Some(unknown) = unknown else { return Ok(()) };
    let near = nearest(&known, unknown);
    Err(Problem::new(Code::Usage, format!("{unknown} is no setting; did you mean {near}?"))
        .next("correct the name where it is set"))
}

/// Whether the gate of etcd's unit needs this setting.
pub(super) fn is_needed_by_gate(name: &str) -> bool {
    const NEEDED: [&str; 11] = [
        "ETCDADM_CLUSTER_SNAPSHOTS_S3_URI",
        "ETCDADM_MEMBER_ENV_FILE",
        "ETCDADM_MEMBER_SYSTEMD_SERVICE_NAME",
        "ETCDADM_MEMBER_SYSTEMD_UNIT_NAME",
        "REQUORUM_CLIENT_URLS",
        "REQUORUM_ENV_FILE",
        "REQUORUM_INSTANCE",
        "REQUORUM_RUNTIME_DIR",
        "REQUORUM_SERVICE",
        "REQUORUM_STATE_DIR",
        "REQUORUM_TABLE",
    ];
    let is_etcds = name.starts_with("ETCD_") && !name.ends_with("_FAILURE_PERIOD_LIMIT");
    NEEDED.iter().chain(&OF_S3).chain(&OF_PROXY).any(|needed| *needed == name) || is_etcds
}

/// The known name that is most similar to an unknown one.
pub(crate) fn nearest<'a>(known: &[&'a str], unknown: &str) -> &'a str {
    known.iter().max_by_key(|known| similarity(known, unknown)).copied().unwrap_or_default()
}

/// How similar two names are: the number of equal letters at their beginnings and at their ends.
fn similarity(one: &str, other: &str) -> usize {
    let head = one.bytes().zip(other.bytes()).take_while(|(a, b)| a == b).count();
    let tail = one.bytes().rev().zip(other.bytes().rev()).take_while(|(a, b)| a == b).count();
    head + tail
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_name_is_offered_for_a_misspelt_one() {
        for (misspelt, meant) in [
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
