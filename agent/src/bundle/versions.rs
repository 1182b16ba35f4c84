//! Reads the bundles of a cluster, and chooses the one for a snapshot.

use super::{
    format::{Bundle, FOLDER, Rejection, identities},
    saving::time_of,
};
use agent_host::pod::control_plane::authority;
use agent_ports::{limits, object_store::StoreError};
use agent_runtime::{
    commands::{catalog::SnapshotCatalog, keys::kube::samples::Samples, stores::store_problem},
    exit::{Code, Problem},
    report::units::moment,
};
use futures_util::{StreamExt as _, stream};
use protocol::manifest::Manifest;
use std::{cmp::Reverse, collections::BTreeSet, path::Path};

const BYTES_MAX: usize = 16 << 20;
const NAMES_SHOWN: usize = 9;
const READS_AT_ONCE: usize = 8;
/// A bundle that is so many seconds younger than a snapshot may still show the files of its time.
const DELAY: u64 = 30;

const OTHER_AUTHORITY: &str = "pass a kubeconfig or fingerprint that you kept of the snapshot's cluster, such as from after \
                               `setup --keep`; the one in this message comes from the bucket, and proves nothing. For the \
                               cluster of this bundle, choose a snapshot of its time with --snapshot AGE";

/// What the operator has kept off the cluster.
pub(crate) struct Credentials {
    identity: String,
    trusted: Vec<String>,
}

impl Credentials {
    pub(crate) fn read(
        identity: &Path,
        kubeconfig: Option<&Path>,
        fingerprint: Option<&str>,
    ) -> Result<Self, Problem> {
        let invalid = |file: &Path, why: String| {
            Problem::new(Code::Usage, format!("{} can't be used", file.display())).because(why)
        };
        let text = limits::read_text(identity).map_err(|why| invalid(identity, why.to_string()))?;
        if identities(&text).is_empty() {
            return Err(invalid(identity, "it contains no identity (AGE-SECRET-KEY-1...)".into()));
        }
        let trusted = match kubeconfig {
            Some(file) => authority::trusted_by(file).map_err(|why| invalid(file, why))?,
            None => fingerprint.into_iter().map(Into::into).collect(),
        };
        Ok(Self { identity: text, trusted })
    }
}

/// A bundle whose signature is verified.
pub(crate) struct Version {
    pub(crate) name: String,
    /// Seconds since 1970.
    pub(crate) saved: u64,
    pub(crate) bundle: Bundle,
}

impl Version {
    /// The node that saved it.
    pub(crate) fn node(&self) -> &str {
        self.name.split('/').next().unwrap_or_default()
    }

    /// `None` also if the snapshot's authority can't be read. After a rotation by hand `cluster-info` may be outdated.
    fn why_other_authority(&self, samples: &Samples) -> Option<String> {
        let [kubeconfig, certificates] = samples.authorities(&self.bundle.storage().ok()?);
        let mut published =
            kubeconfig.and_then(|it| authority::trusted_in(&it, None).ok()).unwrap_or_default();
        published.extend(certificates.iter().flat_map(|it| authority::fingerprints(it.as_bytes())));
        let own = self.bundle.authorities();
        let (snapshots, bundles) = (published.first()?, own.first()?);
        (!own.iter().any(|it| published.contains(it))).then(|| {
            format!(
                "the snapshot belongs to the CA {snapshots}, and the bundle {} to {bundles}",
                self.name
            )
        })
    }
}

pub(crate) struct Versions {
    /// At least one, the newest first.
    pub(crate) all: Vec<Version>,
    pub(crate) warnings: Vec<String>,
    /// An older one is signed by another authority.
    has_older_authority: bool,
}

const fn explain(why: Option<Rejection>) -> (Code, &'static str, &'static str) {
    match why {
        None => (
            Code::NoSnapshot,
            "there is none",
            "see docs/guides/protect-kubeadm.md#all-machines-are-gone",
        ),
        Some(Rejection::Damaged) => {
            (Code::NoSnapshot, "it is damaged", "look for an earlier version in the bucket")
        }
        Some(Rejection::OtherIdentity) => (
            Code::Refused,
            "this identity does not decrypt it",
            "pass the identity of REQUORUM_BUNDLE_RECIPIENTS",
        ),
        Some(Rejection::OtherSigner) => (
            Code::Refused,
            "it is not signed by that certificate authority",
            "check the kubeconfig's current context, or the fingerprint; if that is right, the bundle is forged",
        ),
    }
}

impl Versions {
    pub(crate) async fn read(
        catalog: &SnapshotCatalog,
        credentials: &Credentials,
    ) -> Result<Self, Problem> {
        let (store, folder) =
            (&catalog.executor.ports.store, catalog.executor.keys(&catalog.uid).under(FOLDER));
        let listed = store.list(&folder).await.map_err(|why| store_problem("the bucket", &why))?;
        let names = BTreeSet::from_iter(
            listed.iter().filter_map(|key| Some((time_of(key)?, key.strip_prefix(&folder)?))),
        );
        let read = async |(saved, name): (u64, &str)| {
            (saved, name.to_owned(), store.get(&format!("{folder}{name}"), BYTES_MAX).await)
        };
        let mut objects = stream::iter(names.into_iter().rev()).map(read).buffered(READS_AT_ONCE);
        let (identities, mut all, mut newer) =
            (identities(&credentials.identity), Vec::new(), None);
        let mut has_older_authority = false;
        while let Some((saved, name, object)) = objects.next().await {
            let encrypted = match object {
                Ok(Some(object)) => object.bytes,
                Ok(None) | Err(StoreError::Bad(_)) => Vec::new(),
                Err(why) => return Err(store_problem("the bucket", &why)),
            };
            match Bundle::open(&encrypted, (&catalog.uid, &name), &identities, &credentials.trusted)
            {
                Ok(bundle) => all.push(Version { name, saved, bundle }),
                Err(Rejection::OtherSigner) if !all.is_empty() => has_older_authority = true,
                Err(why) => newer = newer.max(all.is_empty().then_some(why)),
            }
        }
        let (code, why, next) = explain(newer);
        if all.is_empty() {
            return Err(Problem::new(
                code,
                "nothing was written: the old cluster has no usable bundle",
            )
            .because(why)
            .next(next));
        }
        Ok(Self {
            all,
            has_older_authority,
            warnings: newer
                .iter()
                .map(|_| format!("a newer bundle is ignored, because {why}"))
                .collect(),
        })
    }

    /// The content of an identity file with all keys that the nodes ever had.
    pub(crate) fn snapshot_identities(&self) -> Option<String> {
        let lines =
            self.all.iter().flat_map(|it| &it.bundle.snapshot_identity).flat_map(|it| it.lines());
        let keys =
            BTreeSet::from_iter(lines.map(str::trim).filter(|it| !identities(it).is_empty()));
        (!keys.is_empty()).then(|| Vec::from_iter(keys).join("\n") + "\n")
    }

    /// Names the other nodes' bundles of the same time that have other files, such as a manifest without a typo.
    fn alternatives(&self, chosen: &Version) -> Vec<String> {
        let mut nodes = BTreeSet::from([chosen.node()]);
        let others = self.all.iter().filter(|it| nodes.insert(it.node()));
        let warning = |it: &Version| {
            let files = Vec::from_iter(chosen.bundle.differences(&it.bundle));
            (!files.is_empty()).then(|| {
                format!(
                    "another node differed in {files:?}; --bundle {} uses its files of {}",
                    it.name,
                    moment(it.saved)
                )
            })
        };
        others.take(NAMES_SHOWN).filter_map(warning).collect()
    }

    /// The named bundle, or the last one of this node, or else the last of all.
    pub(crate) fn last(&self, node: &str, named: Option<&str>) -> Result<&Version, Problem> {
        let Some(name) = named else {
            return Ok(self.all.iter().find(|it| it.node() == node).unwrap_or(&self.all[0]));
        };
        self.all.iter().find(|it| it.name == name).ok_or_else(|| {
            let names = Vec::from_iter(self.all.iter().take(NAMES_SHOWN).map(|it| &*it.name));
            Problem::new(Code::NoSnapshot, "there is no such bundle")
                .next(format!("name one of these: {}", names.join(", ")))
        })
    }

    /// Warnings that other bundles have other keys than this one.
    pub(crate) fn other_keys(&self, chosen: &Version) -> Vec<String> {
        let differs = |it: &&Version| {
            it.bundle.differences(&chosen.bundle).iter().any(|it| it.ends_with("sa.pub"))
        };
        let tokens = self.all.iter().find(differs).map(|it| {
            format!(
                "the bundle of {} has another key for tokens; --bundle {} uses that",
                moment(it.saved),
                it.name
            )
        });
        let older = "older bundles are signed by another certificate authority; for those, pass a kubeconfig of their time";
        self.warnings
            .iter()
            .cloned()
            .chain(tokens)
            .chain(self.has_older_authority.then(|| older.into()))
            .collect()
    }

    /// The bundle whose keys read the snapshot's objects: the last one before it if possible, or else the first after.
    pub(crate) async fn choose(
        mut self,
        catalog: &SnapshotCatalog,
        manifest: &Manifest,
        named: Option<&str>,
    ) -> Result<(Version, Samples, Vec<String>), Problem> {
        let settings = self.all[0].bundle.settings.clone();
        let until = manifest.taken.map_or(u64::MAX, |it| it.saturating_add(DELAY));
        self.all.sort_by_key(|it| (it.saved.max(until), Reverse(it.saved)));
        let first = self.all[0].name.clone();
        let nearest =
            Vec::from_iter(self.all.iter().take(NAMES_SHOWN).map(|it| &*it.name)).join(", ");
        self.all.retain(|it| named.is_none_or(|name| it.name == name));
        let Some(storage) = self.all.iter().find_map(|it| it.bundle.storage().ok()) else {
            return Err(Problem::new(Code::NoSnapshot, "there is no such bundle")
                .next(format!("name one of those from the snapshot's time: {nearest}")));
        };
        let samples = Samples::of(catalog, manifest, &storage).await?;
        // `kubeadm init` makes a new authority, and the old one has signed only the bundles from before.
        let changed = self.all[0].why_other_authority(&samples);
        self.all.retain(|it| it.why_other_authority(&samples).is_none());
        if let Some(why) = changed.filter(|_| self.all.is_empty()) {
            let text = "nothing was written: the cluster's certificate authority (CA) has changed";
            return Err(Problem::new(Code::Refused, text).because(why).next(OTHER_AUTHORITY));
        }
        let flaw =
            |it: &Version| it.bundle.storage().map_or_else(Some, |it| samples.why_unreadable(&it));
        let mut chosen =
            self.all.remove(self.all.iter().position(|it| flaw(it).is_none()).unwrap_or(0));
        // Earlier data is no reason to go back to a retired recipient, or to plain snapshots.
        chosen.bundle.settings = settings;
        self.warnings.extend(self.alternatives(&chosen));
        match flaw(&chosen) {
            Some(why) if named.is_none() => Err(Problem::new(
                Code::Refused,
                "nothing was written: no bundle can read all objects of the snapshot",
            )
            .because(why)
            .next(format!(
                "choose an earlier one with --snapshot AGE, or accept that with --bundle {first}"
            ))),
            why => {
                self.warnings.extend(
                    why.map(|why| format!("the API server will fail to read some objects: {why}")),
                );
                Ok((chosen, samples, self.warnings))
            }
        }
    }
}
