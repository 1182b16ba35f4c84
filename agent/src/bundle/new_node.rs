//! Decides what a bundle puts on a new machine, and whether that machine can take it.

use super::{
    format::{Bundle, INHERITED},
    saving::KUBEADM_FILE,
};
use crate::{
    config::{SourcedValues, StaticPod},
    exit::{Code, Problem},
};
use agent_host::pod::{
    api_server::ApiServer,
    control_plane::{files::COMPONENTS, placing},
};
use clap::Args;
use serde_json::json;
use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    path::{Path, PathBuf},
};

const KUBERNETES: &str = "/etc/kubernetes";
const MANIFESTS: &str = "/etc/kubernetes/manifests";
const PATCHES: &str = "/etc/kubernetes/patches";
const API_SERVER: &str = "/etc/kubernetes/manifests/kube-apiserver.yaml";
const IDENTITY: (&str, &str) = ("REQUORUM_SNAPSHOT_IDENTITY_FILE", "/etc/requorum/identity.age");
/// The kubelet starts no pod until this exists.
pub(crate) const KUBELET_FILE: &str = "/var/lib/kubelet/config.yaml";

#[derive(Debug, Args)]
pub(crate) struct NodeFlags {
    /// This machine's address for the API server and etcd [default: that of the default route]
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// This machine's name in Kubernetes [default: the host name]
    #[arg(long, value_name = "NAME")]
    node_name: Option<String>,
    /// As for `kubeadm init`
    #[arg(long, value_name = "CHECKS", value_delimiter = ',')]
    ignore_preflight_errors: Vec<String>,
    /// Also allow files below this directory, besides /etc/kubernetes
    #[arg(long, value_name = "DIR")]
    allow: Vec<PathBuf>,
}

pub(crate) struct NewNode {
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// The inherited settings that this machine does not have yet.
    pub(crate) settings: BTreeMap<String, String>,
    pub(crate) warnings: Vec<String>,
    /// The value of `controlPlaneEndpoint`.
    pub(crate) endpoint: Option<String>,
    data_dir: PathBuf,
    server: ApiServer,
}

fn refused(why: impl std::fmt::Display) -> Problem {
    Problem::new(Code::Refused, "nothing was written: the control plane can't be rebuilt here")
        .because(why)
}

fn unwritten(file: &Path, why: &io::Error) -> Problem {
    Problem::new(Code::Failed, format!("{} can't be written", file.display()))
        .because(why)
        .next("fix the cause, and run this command again")
}

/// Creates a file, unless it exists.
pub(crate) fn create(file: &Path, content: &[u8]) -> Result<(), Problem> {
    placing::create(file, content).map_err(|why| unwritten(file, &why))
}

fn check_path(path: &Path, allowed: &[PathBuf]) -> Result<(), Problem> {
    let is_component =
        COMPONENTS.iter().any(|it| path == Path::new(MANIFESTS).join(format!("{it}.yaml")));
    // Any other manifest could start an etcd without the gate.
    let is_outside = !path.starts_with(KUBERNETES)
        || (path.parent() == Some(MANIFESTS.as_ref()) && !is_component);
    if is_outside && !allowed.iter().any(|it| path.starts_with(it)) {
        return Err(refused(format!("the bundle has the file {path:?}"))
            .next(format!("if you expect that file, add --allow {path:?}")));
    }
    Ok(())
}

impl NewNode {
    /// `identities`: for the snapshots. `own`: this machine's settings.
    pub(crate) fn new(
        bundle: &Bundle,
        identities: Option<String>,
        flags: &NodeFlags,
        own: &SourcedValues,
    ) -> Result<Self, Problem> {
        bundle.files.keys().try_for_each(|it| check_path(it, &flags.allow))?;
        let mut files =
            BTreeMap::from_iter(bundle.files.iter().map(|(path, it)| (path.clone(), it.0.clone())));
        let server = bundle.api_server().map_err(refused)?;
        let documents = bundle
            .kubeadm
            .split("\n---")
            .filter_map(|text| Some((text, ApiServer::parse_config(text).ok()?)));
        let (texts, parsed): (Vec<_>, Vec<_>) = documents
            .filter(|(_, it)| it["kind"].is_string() && it["kind"] != "InitConfiguration")
            .unzip();
        let cluster = parsed.iter().find(|it| it["kind"] == "ClusterConfiguration");
        let cluster = cluster.ok_or_else(|| refused("the bundle has no ClusterConfiguration"))?;
        let init = json!({
            "apiVersion": cluster["apiVersion"],
            "kind": "InitConfiguration",
            "localAPIEndpoint": { "advertiseAddress": flags.address, "bindPort": server.port() },
            "nodeRegistration": { "name": flags.node_name, "ignorePreflightErrors": flags.ignore_preflight_errors },
            "patches": files.keys().any(|it| it.starts_with(PATCHES)).then(|| json!({ "directory": PATCHES })),
        });
        let init =
            init.as_object().into_iter().flatten().map(|(key, value)| format!("{key}: {value}\n"));
        files.insert(
            KUBEADM_FILE.into(),
            format!("{}\n---\n{}", texts.join("\n---"), String::from_iter(init)).into(),
        );
        let mut settings = bundle.settings.clone();
        settings.retain(|name, _| INHERITED.contains(&&**name) && !own.contains_key(name));
        if let Some(identities) =
            identities.filter(|_| own.get(IDENTITY.0).is_none_or(|it| it.value == IDENTITY.1))
        {
            files.insert(IDENTITY.1.into(), identities.into());
            settings.extend(
                (!own.contains_key(IDENTITY.0)).then(|| (IDENTITY.0.into(), IDENTITY.1.into())),
            );
        }
        let endpoint =
            cluster["controlPlaneEndpoint"].as_str().filter(|it| !it.is_empty()).map(String::from);
        let data_dir =
            cluster["etcd"]["local"]["dataDir"].as_str().unwrap_or("/var/lib/etcd").into();
        Ok(Self {
            warnings: warnings(bundle, &server, endpoint.as_deref()),
            files,
            settings,
            endpoint,
            data_dir,
            server,
        })
    }

    /// What happens to each file. `is_begun`: an earlier run has found this machine unused.
    pub(crate) fn check(&self, is_begun: bool) -> Result<BTreeMap<PathBuf, &'static str>, Problem> {
        // Until etcd's manifest has the gate, a configured kubelet would found an empty etcd.
        let is_resumed = is_begun && Path::new(StaticPod::MANIFEST).exists();
        let signs = [StaticPod::MANIFEST.into(), KUBELET_FILE.into(), self.data_dir.join("member")];
        if let Some(sign) = signs.iter().find(|it| it.exists() && !is_resumed) {
            return Err(refused(format!("{} exists", sign.display()))
                .next("use a machine that is not part of a cluster"));
        }
        let state = |(path, content): (&PathBuf, &Vec<u8>)| {
            let state = match placing::is_same(path, content)
                .map_err(|why| refused(format!("{path:?}: {why}")))?
            {
                None => "new",
                Some(true) => "same",
                // The operator may have corrected it after a failure. Another key means another cluster.
                Some(false) if is_begun && path.extension().is_none_or(|it| it != "key") => "kept",
                Some(false) => {
                    return Err(
                        refused(format!("{path:?} exists with other content")).next("move it away")
                    );
                }
            };
            Ok((path.clone(), state))
        };
        self.files.iter().map(state).collect()
    }

    /// The file for `kubeadm --config`, and its content.
    pub(crate) fn kubeadm(&self) -> (&'static str, &[u8]) {
        (KUBEADM_FILE, &self.files[Path::new(KUBEADM_FILE)])
    }

    /// Writes all but the API server's manifest, and appends `lines` to the settings.
    pub(crate) fn write(&self, lines: Vec<String>) -> Result<(), Problem> {
        self.files
            .iter()
            .filter(|(path, _)| *path != API_SERVER)
            .try_for_each(|(path, content)| create(path, content))?;
        placing::add_settings(lines)
            .map_err(|why| unwritten(crate::config::OWN_FILE.as_ref(), &why))
    }

    /// Writes that manifest, with the address that kubeadm has chosen for etcd.
    pub(crate) fn write_api_server(&self) -> Result<(), Problem> {
        let moved = self.server.moved_beside(StaticPod::MANIFEST.as_ref());
        create(
            API_SERVER.as_ref(),
            moved.map_err(|why| unwritten(API_SERVER.as_ref(), &io::Error::other(why)))?.as_bytes(),
        )
    }
}

fn warnings(bundle: &Bundle, server: &ApiServer, endpoint: Option<&str>) -> Vec<String> {
    let address = match endpoint {
        Some(endpoint) => format!("{endpoint} must lead to this machine"),
        None => format!(
            "the cluster has no controlPlaneEndpoint. Unless this machine has {}, workers need the new address in \
             /etc/kubernetes/kubelet.conf, and so do the ConfigMap kube-proxy and each kubeconfig",
            server.address().unwrap_or("the old address")
        ),
    };
    let plugins = bundle.storage().map(|it| it.kms_endpoints()).unwrap_or_default().into_iter().map(|it| {
        format!("the API server needs the KMS plugin at {it}, its credentials and the same key in the KMS; none is in the bundle")
    });
    let others = bundle.others.iter().filter(|it| !it.exists());
    let others = others.map(|it| format!("the old node also had {it:?}, which is not in the bundle; create it first if it is needed"));
    [address].into_iter().chain(plugins).chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::{super::format::Base64, *};

    fn plan(extra: &str, allow: &[&str]) -> Result<NewNode, Problem> {
        let pod = "spec: {containers: [{command: [kube-apiserver, --advertise-address=192.0.2.1, \
                   --encryption-provider-config=/etc/kubernetes/enc]}]}";
        let kms = "resources: [{resources: [secrets], providers: [{kms: {name: it, endpoint: 'unix:///kms.sock'}}]}]";
        let files = [(API_SERVER, pod), ("/etc/kubernetes/enc", kms), (extra, "")];
        let bundle = Bundle {
            files: files.map(|(path, text)| (path.into(), Base64(text.into()))).into(),
            kubeadm: "kind: ClusterConfiguration".into(),
            settings: ["REQUORUM_MODE", "LD_PRELOAD"].map(|it| (it.into(), "ask".into())).into(),
            ..Bundle::default()
        };
        let allow = allow.iter().map(PathBuf::from).collect();
        let flags = NodeFlags {
            address: None,
            node_name: None,
            ignore_preflight_errors: Vec::new(),
            allow,
        };
        NewNode::new(&bundle, None, &flags, &SourcedValues::new())
    }

    #[test]
    fn only_allowed_paths_and_known_settings_are_planned() {
        for path in [
            "/etc/cron.d/job",
            "/etc/kubernetes-2/file",
            StaticPod::MANIFEST,
            "/etc/kubernetes/../file",
            "file",
        ] {
            assert!(plan(path, &["/srv"]).and_then(|it| it.check(false)).is_err(), "{path}");
        }
        assert!(
            plan("/srv/oidc.pem", &["/srv"])
                .is_ok_and(|it| it.settings.keys().eq(["REQUORUM_MODE"]))
        );
    }

    #[test]
    fn the_plan_names_what_else_is_needed() {
        let warnings = plan("/etc/kubernetes/file", &[]).expect("a plan").warnings;
        assert!(
            warnings[0].contains("has 192.0.2.1, workers need the new address"),
            "{warnings:?}"
        );
        assert!(warnings[1].contains("KMS plugin at unix:///kms.sock"), "{warnings:?}");
    }
}
