//! The table of settings. To add one, add a row here and a field to [`Settings`].
//!
//! Variables of etcd and etcdctl need a row only if a column applies to them.

use super::{
    choices::Choice,
    flags::Flags,
    identity::cloud_name,
    settings::Settings,
    snapshots::{BUNDLE_RECIPIENTS, REHEARSAL_INTERVAL},
};
use protocol::{
    coordinator::{Mode, Threshold},
    limits::Timers,
    restart::RestartMeans,
    time::Span,
};

/// The sections of `cluster.yaml` that hold settings.
pub(super) const SNAPSHOT: &str = "etcd.snapshot";
pub(super) const RECOVERY: &str = "etcd.disasterRecovery";

pub(super) const FORMAT: Choice<bool> =
    Choice("REQUORUM_SNAPSHOT_FORMAT", &[("incremental", true), ("full", false)]);
pub(super) const JOIN: Choice<bool> =
    Choice("REQUORUM_JOIN", &[("off", false), ("automatic", true)]);
pub(super) const MODE: Choice<Mode> = Choice(
    "REQUORUM_MODE",
    &[("automatic", Mode::Automatic), ("ask", Mode::Ask), ("off", Mode::Off)],
);
pub(super) const NOT_ATOMIC: Choice<bool> =
    Choice("REQUORUM_LOCK_NOT_ATOMIC", &[("refuse", false), ("allow", true)]);
pub(super) const PACE: Choice<bool> =
    Choice("REQUORUM_PACE", &[("automatic", true), ("fast", false)]);
pub(super) const PREPARE: Choice<bool> =
    Choice("REQUORUM_PREPARE", &[("on", true), ("off", false)]);
pub(super) const RESTORE: Choice<bool> =
    Choice("REQUORUM_RESTORE", &[("together", false), ("survivor-first", true)]);
pub(super) const PRUNE: Choice<bool> =
    Choice("REQUORUM_PRUNE", &[("off", false), ("automatic", true)]);
pub(super) const RESTART_MEANS: Choice<RestartMeans> = Choice(
    "REQUORUM_RESTART_MEANS",
    &[("resume", RestartMeans::Resume), ("restore", RestartMeans::Restore)],
);
pub(super) const THRESHOLD: Choice<Threshold> =
    Choice("REQUORUM_THRESHOLD", &[("quorum", Threshold::Quorum), ("1/N", Threshold::OneNth)]);
pub(super) const TIMERS: Choice<Timers> =
    Choice("REQUORUM_TIMERS", &[("production", Timers::PRODUCTION), ("quick", Timers::QUICK)]);

/// All settings. `setup` writes those with flags in this order.
#[rustfmt::skip]
pub(crate) static SETTINGS: &[Setting] = &[
    // members
    text("ETCD_NAME").flag(|f| &f.etcd_name),
    list("ETCD_INITIAL_CLUSTER").flag(|f| &f.initial_cluster),
    text("ETCD_DATA_DIR").flag(|f| &f.data_dir),
    list("ETCD_ADVERTISE_CLIENT_URLS").flag(|f| &f.client_url),
    list("ETCD_ENDPOINTS"),
    list("ETCD_LISTEN_CLIENT_URLS").shown(|s| s.listen_client_urls.clone()),
    list("ETCD_LISTEN_PEER_URLS").shown(|s| s.listen_peer_urls.clone()),
    list("REQUORUM_CLIENT_URLS").gate().flag(|f| &f.client_urls).shown(client_urls),
    text("ETCDADM_MEMBER_COUNT"),
    text("ETCDADM_MEMBER_INDEX"),
    // stores
    url("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI").gate().flag(|f| &f.snapshots),
    word("REQUORUM_LOCK").flag(|f| &f.lock),
    word(NOT_ATOMIC.0),
    text("REQUORUM_TABLE").gate().flag(|f| &f.table).shown(|s| s.table.clone()),
    text("REQUORUM_S3_ACCESS_KEY_ID").gate(),
    text("REQUORUM_S3_ADDRESSING").gate(),
    text("REQUORUM_S3_REGION").gate(),
    text("REQUORUM_S3_SECRET_ACCESS_KEY").gate().secret(Secret::Value),
    word("REQUORUM_S3_SSE"),
    text("REQUORUM_S3_SSE_KMS_KEY_ID"),
    proxy("REQUORUM_HTTPS_PROXY"), proxy("HTTPS_PROXY"), proxy("https_proxy"),
    proxy("REQUORUM_NO_PROXY"), proxy("NO_PROXY"), proxy("no_proxy"),
    // this node
    text("REQUORUM_CLUSTER_YAML"),
    text("REQUORUM_ENV_FILE").gate(),
    text("REQUORUM_STATE_DIR").gate().flag(|f| &f.state_dir).shown(|s| s.state_dir.display().to_string()),
    text("REQUORUM_ETCD_ARGS"),
    text("REQUORUM_ETCD_DIR").flag(|f| &f.etcd_dir).shown(|s| s.etcd_dir.display().to_string()),
    text("REQUORUM_INSTANCE").gate().flag(|f| &f.instance).shown(|s| s.instance.0.clone()),
    text("REQUORUM_POD_CLUSTER"),
    text("REQUORUM_POD_DIR").gate(),
    text("REQUORUM_POD_FOUNDING"),
    text("REQUORUM_POD_MANIFEST").gate(),
    text("REQUORUM_POD_NAMESPACE"),
    word("REQUORUM_POD_SIGN_OFF"),
    word("REQUORUM_RESTART_KUBELET"),
    text("REQUORUM_RUNTIME_DIR").gate(),
    word("REQUORUM_SERVICE").gate(),
    text("ETCDADM_MEMBER_ENV_FILE").gate(),
    text("ETCDADM_MEMBER_SYSTEMD_SERVICE_NAME").gate(),
    text("ETCDADM_MEMBER_SYSTEMD_UNIT_NAME").gate(),
    // snapshots
    word(PRUNE.0).shown(|s| PRUNE.word(s.prunes)),
    word("REQUORUM_SNAPSHOT_EXPORT").yaml(SNAPSHOT, "export").shown(|s| if s.export { "plain" } else { "off" }.into()),
    text("REQUORUM_SNAPSHOT_EXPORT_INTERVAL").yaml(SNAPSHOT, "exportInterval").shown(|s| seconds(s.timers.export) + "s"),
    word(FORMAT.0).yaml(SNAPSHOT, "format").shown(|s| FORMAT.word(s.incremental)),
    text("REQUORUM_SNAPSHOT_IDENTITY_FILE").yaml(SNAPSHOT, "identityFile"),
    text("REQUORUM_SNAPSHOT_INTERVAL").yaml(SNAPSHOT, "interval").shown(|s| seconds(s.timers.snapshot) + "s"),
    text("REQUORUM_SNAPSHOT_PEER_CHECK").yaml(SNAPSHOT, "peerCheck").shown(|s| seconds(s.timers.peer_check) + "s"),
    list("REQUORUM_SNAPSHOT_RECIPIENTS").yaml(SNAPSHOT, "recipients"),
    word(REHEARSAL_INTERVAL).yaml(SNAPSHOT, "rehearsalInterval").shown(|s| seconds(s.rehearsal_interval) + "s"),
    list(BUNDLE_RECIPIENTS),
    // repairs
    word("REQUORUM_CLOUD").yaml(RECOVERY, "cloud").shown(|s| cloud_name(s.cloud).into()),
    word(JOIN.0).shown(|s| JOIN.word(s.joins)),
    text("REQUORUM_MAX_LOSS").yaml(RECOVERY, "maxLoss"),
    text("REQUORUM_MIN_MEMBERS").yaml(RECOVERY, "minMembers"),
    word(MODE.0).flag(|f| &f.mode).yaml(RECOVERY, "mode").shown(|s| MODE.word(s.mode)),
    word(PACE.0).shown(|s| PACE.word(s.slows)),
    word(PREPARE.0).shown(|s| PREPARE.word(s.prepares)),
    word(RESTART_MEANS.0).yaml(RECOVERY, "restartMeans").shown(|s| RESTART_MEANS.word(s.restart_means)),
    word(RESTORE.0).shown(|s| RESTORE.word(s.survivor_first)),
    word(THRESHOLD.0).yaml(RECOVERY, "threshold").shown(|s| THRESHOLD.word(s.threshold)),
    word(TIMERS.0),
    text("ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT").shown(|s| seconds(s.timers.confirm)),
    text("ETCDADM_MEMBER_FAILURE_PERIOD_LIMIT").shown(|s| seconds(s.timers.replace)),
    // operation
    text("REQUORUM_HOLD"),
    word("REQUORUM_KEEP_OLD").shown(|s| s.keep_old.map_or_else(|| "forever".into(), |keep| format!("{keep}s"))),
    text("REQUORUM_LISTEN"),
    text("REQUORUM_LOG"),
    text("REQUORUM_WEBHOOK_TEMPLATE"),
    url("REQUORUM_WEBHOOK_URL").secret(Secret::Value),
    // written by kube-aws; accepted and ignored
    text("ETCDADM_AWSCLI_DOCKER_IMAGE"),
    text("ETCDADM_ETCDCTL_CONTAINER_RUNTIME"),
    text("ETCDADM_STATE_FILES_DIR"),
];

/// A row of [`SETTINGS`].
pub(crate) struct Setting {
    pub(crate) name: &'static str,
    pub(super) syntax: Syntax,
    /// Whether the gate of etcd's unit needs it.
    pub(super) gate: bool,
    pub(super) secret: Option<Secret>,
    pub(super) flag: Option<fn(&Flags) -> &Option<String>>,
    /// Its section and key in `cluster.yaml`.
    pub(crate) yaml: Option<(&'static str, &'static str)>,
    /// The effective value for `config show`. Without this, the setting is shown only if it is set.
    pub(super) shown: Option<fn(&Settings) -> String>,
}

/// How a value is normalized before it is parsed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Text,
    Word,
    List,
    Url,
}

/// The part of a value that `config show` hides.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Secret {
    Value,
    /// Everything before the last `@`.
    UserInfo,
}

pub(super) fn find(name: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.name == name)
}

const fn text(name: &'static str) -> Setting {
    let syntax = Syntax::Text;
    Setting { name, syntax, gate: false, secret: None, flag: None, yaml: None, shown: None }
}

const fn word(name: &'static str) -> Setting {
    Setting { syntax: Syntax::Word, ..text(name) }
}

const fn list(name: &'static str) -> Setting {
    Setting { syntax: Syntax::List, ..text(name) }
}

const fn url(name: &'static str) -> Setting {
    Setting { syntax: Syntax::Url, ..text(name) }
}

const fn proxy(name: &'static str) -> Setting {
    text(name).gate().secret(Secret::UserInfo)
}

impl Setting {
    const fn gate(self) -> Self {
        Self { gate: true, ..self }
    }

    const fn secret(self, secret: Secret) -> Self {
        Self { secret: Some(secret), ..self }
    }

    const fn flag(self, flag: fn(&Flags) -> &Option<String>) -> Self {
        Self { flag: Some(flag), ..self }
    }

    const fn yaml(self, section: &'static str, key: &'static str) -> Self {
        Self { yaml: Some((section, key)), ..self }
    }

    const fn shown(self, shown: fn(&Settings) -> String) -> Self {
        Self { shown: Some(shown), ..self }
    }
}

fn client_urls(settings: &Settings) -> String {
    let urls = settings.seats.iter().map(|seat| format!("{}={}", seat.name, seat.client_url));
    urls.collect::<Vec<_>>().join(",")
}

fn seconds(span: Span) -> String {
    (span.0 / 1000).to_string()
}
