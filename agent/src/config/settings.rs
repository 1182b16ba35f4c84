//! The settings of one node, once they are read and checked.

use super::{
    operating::WebhookSettings, owner::EtcdOwner, pod::Pod, snapshots::SnapshotKeySettings,
};
use agent_aws::{
    aws::{S3Access, proxy::Proxy},
    s3::encryption::Encryption,
};
use agent_host::{
    etcd::client::{Certificates, User},
    process::exec_config::ExecConfig,
    service_kind::ServiceKind,
};
use agent_ports::store_url::StoreUrl;
use protocol::{
    cluster::{Instance, Seat},
    coordinator::{CloudTrust, Mode, Threshold},
    limits::Timers,
    lock::LockKind,
    restart::RestartMeans,
    time::Span,
    url::MemberUrl,
};
use std::path::PathBuf;

/// The settings of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    /// `ETCD_NAME`.
    pub(crate) name: String,
    /// All members, from `ETCD_INITIAL_CLUSTER` and `REQUORUM_CLIENT_URLS` or `ETCD_ENDPOINTS`. Once the
    /// cluster has records, those count.
    pub(crate) seats: Vec<Seat>,
    /// `ETCD_DATA_DIR`.
    pub(crate) data_dir: PathBuf,
    /// `ETCD_LISTEN_PEER_URLS`; by default this seat's peer URL.
    pub(crate) listen_peer_urls: String,
    /// `ETCD_LISTEN_CLIENT_URLS`; by default this seat's client URL.
    pub(crate) listen_client_urls: String,
    /// This node's client URL, and the others in `ETCD_ADVERTISE_CLIENT_URLS`.
    pub(crate) advertise_client_urls: String,
    /// The [bucket](StoreUrl::qualified_bucket) in `ETCDADM_CLUSTER_SNAPSHOTS_S3_URI`.
    pub(crate) bucket: String,
    /// The prefix in `ETCDADM_CLUSTER_SNAPSHOTS_S3_URI`, without slashes at its ends.
    pub(crate) prefix: String,
    /// `REQUORUM_S3_SSE` and `REQUORUM_S3_SSE_KMS_KEY_ID`; by default the bucket's own encryption.
    pub(crate) encryption: Encryption,
    /// `REQUORUM_S3_REGION`, `REQUORUM_S3_ADDRESSING`, and the keys for S3 alone.
    pub(crate) s3: S3Access,
    /// `REQUORUM_HTTPS_PROXY` and `REQUORUM_NO_PROXY`; by default `HTTPS_PROXY` and `NO_PROXY`.
    pub(crate) proxy: Option<Proxy>,
    /// `REQUORUM_TABLE`, default `requorum`.
    pub(crate) table: String,
    /// Whether `REQUORUM_TABLE` is set.
    pub(crate) names_table: bool,
    /// `REQUORUM_LOCK`: where a new cluster gets its lock table. The default depends on the endpoints.
    pub(crate) lock: Option<LockKind>,
    /// `REQUORUM_LOCK_NOT_ATOMIC`: `refuse` (default), or `allow` until the lock table is moved.
    pub(crate) allows_not_atomic: bool,
    /// `REQUORUM_STATE_DIR`, default `/var/lib/requorum`, on the root disk.
    pub(crate) state_dir: PathBuf,
    /// `REQUORUM_SERVICE`: `systemd` or `exec`; by default `systemd` if a unit is named.
    pub(crate) owner: EtcdOwner,
    /// `REQUORUM_POD_*`; `None` outside the pod of a StatefulSet.
    pub(crate) pod: Option<Pod>,
    /// `REQUORUM_ETCD_DIR`: the directory of etcd and etcdutl; by default the first on `PATH`, else that of
    /// this program.
    pub(crate) etcd_dir: PathBuf,
    /// `REQUORUM_ETCD_ARGS`, split at white space.
    pub(crate) etcd_args: Vec<String>,
    /// All `ETCD_*` variables from all sources, to be passed on to etcd.
    pub(crate) etcd_environment: Vec<(String, String)>,
    /// `ETCD_CONFIG_FILE`, or `--config-file` in `REQUORUM_ETCD_ARGS`. If set, etcd reads nothing else.
    pub(crate) etcd_file: Option<PathBuf>,
    /// `ETCDCTL_CACERT`, `ETCDCTL_CERT`, `ETCDCTL_KEY`; `None`: etcd's client port has no TLS.
    pub(crate) certificates: Option<Certificates>,
    /// `ETCDCTL_USER` and `ETCDCTL_PASSWORD`; `None`: the agent logs in by certificate or not at all.
    pub(crate) user: Option<User>,
    /// `REQUORUM_INSTANCE`, default the id of an EC2 instance, else `/etc/machine-id`.
    pub(crate) instance: Instance,
    /// `REQUORUM_CLOUD`: `ec2`, `ec2-unlisted` or `off`; by default `ec2` on an EC2 instance, else `off`.
    pub(crate) cloud: CloudTrust,
    /// `REQUORUM_TIMERS`: `production` (default) or `quick`. These settings replace some of the timers:
    /// `REQUORUM_SNAPSHOT_INTERVAL`, `REQUORUM_SNAPSHOT_EXPORT_INTERVAL`, `REQUORUM_SNAPSHOT_PEER_CHECK` and
    /// kube-aws's two failure limits.
    pub(crate) timers: Timers,
    /// `REQUORUM_REHEARSAL_INTERVAL`: the time between two tests of a restore, default a day; zero if they are off.
    pub(crate) rehearsal_interval: Span,
    /// `REQUORUM_SNAPSHOT_FORMAT`: `incremental` (default) or `full`.
    pub(crate) incremental: bool,
    /// `REQUORUM_SNAPSHOT_RECIPIENTS` and `REQUORUM_SNAPSHOT_IDENTITY_FILE`; by default snapshots are not
    /// encrypted.
    pub(crate) snapshot_keys: SnapshotKeySettings,
    /// `REQUORUM_SNAPSHOT_EXPORT`: `plain` or `off`; by default `plain`, but `off` if snapshots are
    /// encrypted.
    pub(crate) export: bool,
    /// `REQUORUM_MODE`: `automatic` (default), `ask`, `off`.
    pub(crate) mode: Mode,
    /// `REQUORUM_JOIN`: `off` (default), `automatic`.
    pub(crate) joins: bool,
    /// Whether the agent deletes snapshots that are no longer needed.
    pub(crate) prunes: bool,
    /// `REQUORUM_RESTART_MEANS`: `resume` (default), `restore`.
    pub(crate) restart_means: RestartMeans,
    /// `REQUORUM_PREPARE`: `on` (default), `off`.
    pub(crate) prepares: bool,
    /// `ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT` is not set, so an attempt may begin early.
    pub(crate) confirms_early: bool,
    /// Neither `ETCDADM_MEMBER_FAILURE_PERIOD_LIMIT` nor the timers of drills are set, so a replacement may begin early.
    pub(crate) replaces_early: bool,
    /// `REQUORUM_RESTORE`: `together` (default), `survivor-first`.
    pub(crate) survivor_first: bool,
    /// `REQUORUM_PACE`: `automatic` (default), `fast`.
    pub(crate) slows: bool,
    /// `REQUORUM_THRESHOLD`: `quorum` (default), `1/N`.
    pub(crate) threshold: Threshold,
    /// `REQUORUM_MIN_MEMBERS`, default a quorum of the seats.
    pub(crate) min_members: Option<usize>,
    /// `REQUORUM_MAX_LOSS` in revisions, default no bound.
    pub(crate) max_loss: Option<u64>,
    /// `REQUORUM_LISTEN`: where `/metrics` and `/healthz` are served; by default nowhere.
    pub(crate) listen: Option<String>,
    /// `REQUORUM_WEBHOOK_URL` and `REQUORUM_WEBHOOK_TEMPLATE`.
    pub(crate) webhook: Option<WebhookSettings>,
    /// `REQUORUM_KEEP_OLD` in seconds, default seven days; `None`: for ever.
    pub(crate) keep_old: Option<u64>,
    /// `REQUORUM_HOLD`, which halts the agent at a given point in drills.
    pub(crate) hold: Option<String>,
}

impl Settings {
    /// The cluster's bucket and prefix.
    pub(crate) fn store_url(&self) -> StoreUrl {
        StoreUrl::new(&self.bucket, &self.prefix)
    }

    /// The same settings for another bucket and prefix.
    pub(crate) fn at(&self, url: &StoreUrl) -> Self {
        Self { bucket: url.qualified_bucket(), prefix: url.path.clone(), ..self.clone() }
    }

    /// The unix socket by which the agent reaches etcd in quarantine.
    pub(crate) fn socket(&self) -> PathBuf {
        self.owner.kind().socket(&self.state_dir)
    }

    /// What starts and stops etcd.
    pub(crate) fn service_kind(&self) -> &dyn ServiceKind {
        match &self.pod {
            Some(pod) => &pod.sidecar,
            None => self.owner.kind(),
        }
    }

    /// How an agent with these settings runs etcd.
    pub(crate) fn exec_config(&self) -> ExecConfig {
        let seat = self.own_seat();
        ExecConfig {
            etcd_dir: self.etcd_dir.clone(),
            data_dir: self.data_dir.clone(),
            state_dir: self.state_dir.clone(),
            socket: self.socket(),
            name: self.name.clone(),
            peer_url: seat.map(|seat| seat.peer_url.clone()).unwrap_or_default(),
            listen_peer_urls: urls(&self.listen_peer_urls),
            client_urls: urls(&self.listen_client_urls),
            secure: seat.is_some_and(|seat| MemberUrl::new(&seat.client_url).is_secure()),
            environment: self.etcd_environment.clone(),
            advertise_client_urls: urls(&self.advertise_client_urls),
            etcd_file: self.etcd_file.clone(),
            extra_args: self.etcd_args.clone(),
        }
    }

    /// This node, as `ETCD_INITIAL_CLUSTER` describes it.
    pub(crate) fn own_seat(&self) -> Option<&Seat> {
        self.seats.iter().find(|seat| seat.name == self.name)
    }
}

fn urls(text: &str) -> Vec<String> {
    text.split(',').map(|url| url.trim().to_owned()).collect()
}
