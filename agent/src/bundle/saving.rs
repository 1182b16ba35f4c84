//! Saves this node's bundle whenever it changes. No recovery waits for that, and no version is replaced or deleted.

use super::format::{Base64, Bundle, FOLDER, INHERITED, identities};
use crate::config::{EtcdOwner, Settings, SourcedValues, StaticPod, snapshots::BUNDLE_RECIPIENTS};
use age::x25519::Recipient;
use agent_host::pod::control_plane::{authority, files::ControlPlaneFiles};
use agent_ports::{etcd::MemberEndpoint, limits, object_store::PutOutcome};
use agent_runtime::{driver::Executor, report::bundle::BundleDocument};
use protocol::cluster::Digest;
use std::{collections::BTreeMap, path::PathBuf, time::Duration};
use tokio::time::{Instant, sleep};

/// A new key of encryption should be in the bucket before the first snapshot that needs it.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// Operators move a manifest away for a moment to restart its pod.
const REPORT_AFTER: Duration = Duration::from_mins(1);
/// A lifecycle rule may have deleted an unchanged bundle.
const LIST_EVERY: Duration = Duration::from_hours(1);
/// kubeadm's configuration, in case its ConfigMaps can't be decrypted.
pub(super) const KUBEADM_FILE: &str = "/etc/kubernetes/kubeadm.yaml";

#[derive(Clone)]
pub(crate) struct BundleSaver {
    pod: Option<StaticPod>,
    identity_file: Option<PathBuf>,
    settings: BTreeMap<String, String>,
    /// kubeadm's configuration as etcd last had it. Files may change while etcd is down.
    kubeadm: Option<String>,
}

/// A bundle with what it takes to store it.
struct Collected {
    bundle: Bundle,
    key: Vec<u8>,
    recipients: Vec<Recipient>,
}

impl BundleSaver {
    /// `None` if bundles are off.
    pub(crate) fn new(settings: &Settings, values: &SourcedValues) -> Option<Self> {
        values.get(BUNDLE_RECIPIENTS).filter(|it| !it.value.is_empty())?;
        let inherited = INHERITED
            .iter()
            .filter_map(|name| Some(((*name).into(), values.get(*name)?.value.clone())));
        Some(Self {
            pod: if let EtcdOwner::StaticPod(pod) = &settings.owner {
                Some(pod.clone())
            } else {
                None
            },
            identity_file: settings.snapshot_keys.identity_file.clone(),
            settings: inherited.collect(),
            kubeadm: None,
        })
    }

    fn collect(&self) -> Result<Collected, String> {
        let pod =
            self.pod.as_ref().ok_or("a bundle needs a control plane on which kubeadm runs etcd")?;
        // The message does not quote the value, which may be an identity.
        let recipients =
            self.settings[BUNDLE_RECIPIENTS].split(',').map(|it| it.trim().parse().ok());
        let recipients: Vec<Recipient> = recipients.collect::<Option<_>>().ok_or_else(|| {
            format!("{BUNDLE_RECIPIENTS} must be public keys of age: age1...,age1...")
        })?;
        let read = |file: &PathBuf| {
            limits::read_text(file).map_err(|why| format!("{}: {why}", file.display()))
        };
        let snapshot_identity = self.identity_file.as_ref().map(read).transpose()?;
        if snapshot_identity
            .iter()
            .flat_map(|it| identities(it))
            .any(|own| recipients.contains(&own.to_public()))
        {
            return Err("a recipient is this node's snapshot key, which would be lost with the nodes: use a key that \
                        is kept elsewhere"
                .into());
        }
        let ControlPlaneFiles { files, authority_key, others, etcd_patch, .. } =
            ControlPlaneFiles::collect(pod)?;
        let files = files.into_iter().map(|(path, bytes)| (path, Base64(bytes))).collect();
        let bundle = Bundle {
            files,
            others,
            kubeadm: String::new(),
            etcd_patch,
            snapshot_identity,
            settings: self.settings.clone(),
        };
        Ok(Collected { bundle, key: authority_key, recipients })
    }

    /// Checks all that needs neither etcd nor the bucket. Returns the fingerprint of the key that signs.
    pub(crate) fn fingerprint(&self) -> Result<String, String> {
        let Collected { bundle, key, .. } = self.collect()?;
        bundle.storage()?;
        Ok(authority::fingerprint(&authority::sign(&key, b"")?.0))
    }

    /// The whole bundle, and how its name ends.
    async fn current(&mut self, executor: &Executor) -> Result<(Collected, String), String> {
        let saver = self.clone();
        let mut found = tokio::task::spawn_blocking(move || saver.collect())
            .await
            .map_err(|why| why.to_string())??;
        let read = kubeadm_configuration(executor, &found.bundle).await;
        found.bundle.kubeadm = read.or_else(|why| self.kubeadm.clone().ok_or(why))?;
        self.kubeadm = Some(found.bundle.kubeadm.clone());
        let ending = format!("-{}.age", Digest::of(found.bundle.json()?.as_bytes()).short());
        Ok((found, ending))
    }

    /// Whether the bucket has the present bundle; `None` if this node has not joined a cluster yet.
    pub(crate) async fn is_saved(&mut self, executor: &Executor) -> Result<Option<bool>, String> {
        let Some(uid) = executor.known_cluster().await else { return Ok(None) };
        let (_, ending) = self.current(executor).await?;
        Ok(Some(last_saved(executor, &uid).await?.is_some_and(|(_, key)| key.ends_with(&ending))))
    }

    /// `known`: the ending of this node's last name in the bucket, when that was seen, and the time in it.
    async fn save(
        &mut self,
        executor: &Executor,
        known: &mut Option<(String, Instant, u64)>,
    ) -> Result<(), String> {
        let Some(uid) = executor.known_cluster().await else { return Ok(()) };
        let (Collected { bundle, key, recipients }, ending) = self.current(executor).await?;
        known.take_if(|(saved, at, _)| *saved != ending || at.elapsed() >= LIST_EVERY);
        if known.is_some() {
            return Ok(());
        }
        let (mut time, last) = last_saved(executor, &uid).await?.unwrap_or_default();
        if !last.ends_with(&ending) {
            time = executor.ports.clock.unix().max(time.saturating_add(1));
            let name = format!("{}/{time}{ending}", executor.config.name);
            let encrypted = bundle.encrypt((&uid, &name), &key, &recipients)?;
            let put = executor
                .ports
                .store
                .put_if_absent(&(executor.keys(&uid).under(FOLDER) + &name), encrypted)
                .await;
            if put.map_err(|why| why.to_string())? == PutOutcome::Conflict {
                return Err(format!("the bundle {name} exists already"));
            }
            tracing::info!(name, files = bundle.files.len(), "saved the control plane's bundle");
        }
        *known = Some((ending, Instant::now(), time));
        Ok(())
    }

    /// Never returns.
    pub(crate) async fn run(mut self, executor: Executor) {
        let (mut known, mut reported, mut saved) = (None, None, Instant::now());
        let mut shown = BundleDocument { on: true, ..BundleDocument::default() };
        executor.show_bundle(shown.clone());
        loop {
            let failure = self.save(&executor, &mut known).await.err();
            if let Some(why) = failure.as_ref().filter(|_| failure != reported) {
                tracing::warn!(why, "cannot save the control plane's bundle; retrying");
            }
            if failure.is_none() {
                saved = Instant::now();
            }
            executor.report_bundle(failure.clone().filter(|_| saved.elapsed() >= REPORT_AFTER));
            shown.saved = known.as_ref().filter(|_| failure.is_none()).map(|it| it.2);
            executor.show_bundle(shown.clone());
            reported = failure;
            sleep(LOOK_EVERY).await;
        }
    }
}

/// The time in a bundle's name or key.
pub(super) fn time_of(name: &str) -> Option<u64> {
    name.rsplit('/').next()?.split('-').next()?.parse().ok()
}

/// The time and key of this node's last bundle.
async fn last_saved(executor: &Executor, uid: &str) -> Result<Option<(u64, String)>, String> {
    let folder = executor.keys(uid).under(&format!("{FOLDER}{}/", executor.config.name));
    let listed = executor.ports.store.list(&folder).await.map_err(|why| why.to_string())?;
    Ok(listed.into_iter().filter_map(|key| Some((time_of(&key)?, key))).max())
}

/// It is read from etcd, because kubeadm keeps no file of it, and updates the ConfigMaps in an upgrade.
async fn kubeadm_configuration(executor: &Executor, bundle: &Bundle) -> Result<String, String> {
    let etcd =
        executor.ports.etcd.keys(&MemberEndpoint::Client(executor.config.client_url.clone())).await;
    let (etcd, storage) = (etcd.map_err(|why| why.to_string())?, bundle.storage()?);
    let cluster =
        storage.config_map(&*etcd, "kube-system/kubeadm-config", "ClusterConfiguration").await?;
    match cluster.zip(storage.config_map(&*etcd, "kube-system/kubelet-config", "kubelet").await?) {
        Some((cluster, kubelet)) => Ok(format!("{cluster}\n---\n{kubelet}")),
        None => limits::read_text(KUBEADM_FILE.as_ref()).map_err(|_| {
            format!("kubeadm's ConfigMaps are missing or can't be decrypted: check the secrets of the encryption keys, or put its configuration into {KUBEADM_FILE}")
        }),
    }
}
