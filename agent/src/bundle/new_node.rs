//! Decides what a bundle puts on a new machine, and whether that machine can take it.

use super::{
    format::{Bundle, INHERITED},
    saving::KUBEADM_FILE,
};
use crate::config::{SourcedValues, StaticPod};
use agent_host::pod::{
    api_server::ApiServer,
    control_plane::{
        authority,
        files::{COMPONENTS, ISSUED},
        placing,
    },
};
use agent_ports::limits;
use agent_runtime::exit::{Code, Problem};
use clap::Args;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, UdpSocket},
    path::{Path, PathBuf},
};

const KUBERNETES: &str = "/etc/kubernetes";
const MANIFESTS: &str = "/etc/kubernetes/manifests";
const PATCHES: &str = "/etc/kubernetes/patches";
/// It exists only while kubeadm writes the manifest of etcd. An upgrade must not keep the old image.
const ETCD_PATCH: &str = "/etc/kubernetes/patches/etcdzy-rebuild+json.json";
const IDENTITY: (&str, &str) = ("REQUORUM_SNAPSHOT_IDENTITY_FILE", "/etc/requorum/identity.age");
/// The kubelet starts no pod until this exists.
pub(crate) const KUBELET_FILE: &str = "/var/lib/kubelet/config.yaml";

const UNKNOWN_TAINTS: &str = "the snapshot does not show the old node's taints, so the new one runs no workloads. If it \
                              should: kubectl taint nodes --all node-role.kubernetes.io/control-plane-";

/// Its key, value and effect.
pub(crate) type Taint = [String; 3];

#[derive(Debug, Args)]
pub(crate) struct NodeFlags {
    /// This machine's address for the API server and etcd [default: that of the default route]
    #[arg(long, value_name = "IP")]
    pub(crate) address: Option<IpAddr>,
    /// This machine's name in Kubernetes [default: the host name]
    #[arg(long, value_name = "NAME")]
    pub(crate) node_name: Option<String>,
    /// As for `kubeadm init`
    #[arg(long, value_name = "URL")]
    cri_socket: Option<String>,
    /// As for `kubeadm init`
    #[arg(long, value_name = "CHECKS", value_delimiter = ',')]
    ignore_preflight_errors: Vec<String>,
    /// Also allow files below this directory, besides /etc/kubernetes
    #[arg(long, value_name = "DIR")]
    allow: Vec<PathBuf>,
}

impl NodeFlags {
    /// The name and address that kubeadm chooses without these flags, as far as they can be found.
    pub(crate) fn defaults() -> (Option<String>, Option<IpAddr>) {
        let name = fs::read_to_string("/proc/sys/kernel/hostname").ok();
        // This only looks up the route to an address that is reserved for documentation. Nothing is sent.
        let source = |(own, remote)| {
            let socket = UdpSocket::bind((own, 0)).ok()?;
            socket.connect((remote, 9)).and_then(|()| socket.local_addr()).ok().map(|it| it.ip())
        };
        let address =
            [("0.0.0.0", "198.51.100.1"), ("::", "2001:db8::1")].into_iter().find_map(source);
        (name.map(|it| it.trim().to_lowercase()), address)
    }
}

pub(crate) struct NewNode {
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// The files outside `/etc/kubernetes` that this machine has with the same content.
    present: Vec<PathBuf>,
    /// The inherited settings that this machine does not have yet.
    pub(crate) settings: BTreeMap<String, String>,
    pub(crate) warnings: Vec<String>,
    /// The `ClusterConfiguration`.
    cluster: Value,
    etcd_patch: Value,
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

/// Deletes a file that the rebuild has needed for a while.
pub(crate) fn remove(file: &Path) -> Result<(), Problem> {
    fs::remove_file(file).map_err(|why| unwritten(file, &why))
}

fn is_component(path: &Path) -> bool {
    COMPONENTS.iter().any(|it| path == Path::new(MANIFESTS).join(format!("{it}.yaml")))
}

fn check_path(path: &Path, allowed: &[PathBuf]) -> Result<(), Problem> {
    // Any other manifest could start an etcd without the gate.
    let is_outside = !path.starts_with(KUBERNETES)
        || (path.parent() == Some(MANIFESTS.as_ref()) && !is_component(path));
    if is_outside && !allowed.iter().any(|it| path.starts_with(it)) {
        return Err(refused(format!(
            "the bundle has the file {path:?}, outside the allowed paths"
        ))
        .next(format!("if you expect that file, add --allow {path:?}")));
    }
    Ok(())
}

/// Fails if this machine is part of a cluster. `is_begun`: an earlier run has found it unused.
pub(crate) fn check_unused(data_dir: Option<&str>, is_begun: bool) -> Result<(), Problem> {
    // Until etcd's manifest has the gate, a configured kubelet would found an empty etcd.
    let is_resumed = is_begun
        && fs::metadata(StaticPod::MANIFEST)
            .is_ok_and(|it| it.len() > 0 || !Path::new(KUBELET_FILE).exists());
    let member = Path::new(data_dir.unwrap_or("/var/lib/etcd")).join("member");
    let signs = [member, StaticPod::MANIFEST.into(), KUBELET_FILE.into()];
    match signs.iter().find(|it| it.exists() && !is_resumed) {
        None => Ok(()),
        Some(_) if is_begun => Err(refused(format!("{} is missing or empty", StaticPod::MANIFEST))
            .next("put it back, or begin anew: docs/reference/bundle.md#kube-rebuild")),
        Some(sign) => Err(refused(format!("{} exists", sign.display())).next(
            "if this machine was a node of the old control plane, it may have newer data: run `requorum status`; otherwise use a machine that is not part of a cluster",
        )),
    }
}

/// kubeadm's preflight checks miss these, and the pods would never start.
fn check_machine(bundle: &Bundle, flags: &NodeFlags) -> Result<(), Problem> {
    if let Some(address) = flags.address.filter(|it| UdpSocket::bind((*it, 0)).is_err()) {
        return Err(refused(format!("this machine does not have the address {address}"))
            .next("correct --address"));
    }
    match bundle.others.iter().find(|it| !it.starts_with(MANIFESTS) && !it.exists()) {
        Some(path) => {
            Err(refused(format!("a manifest mounts {path:?}, which is not in the bundle"))
                .next("create it"))
        }
        None => Ok(()),
    }
}

/// The `ClusterConfiguration`, and the whole configuration for this machine.
fn kubeadm_config(
    saved: &str,
    port: Option<u16>,
    flags: &NodeFlags,
    taints: Option<&[Taint]>,
) -> Option<(Value, String)> {
    let taint =
        |[key, value, effect]: &Taint| json!({ "key": key, "value": value, "effect": effect });
    let documents =
        saved.split("\n---").filter_map(|text| Some((text, ApiServer::parse_config(text).ok()?)));
    let (texts, parsed): (Vec<_>, Vec<_>) = documents
        .filter(|(_, it)| it["kind"].is_string() && it["kind"] != "InitConfiguration")
        .unzip();
    let cluster = parsed.into_iter().find(|it| it["kind"] == "ClusterConfiguration")?;
    let init = json!({
        "apiVersion": cluster["apiVersion"],
        "kind": "InitConfiguration",
        "localAPIEndpoint": { "advertiseAddress": flags.address, "bindPort": port },
        "nodeRegistration": {
            "name": flags.node_name,
            "taints": taints.map(|it| Vec::from_iter(it.iter().map(taint))),
            "criSocket": flags.cri_socket,
            "ignorePreflightErrors": flags.ignore_preflight_errors,
        },
        "patches": { "directory": PATCHES },
    });
    let init = init.as_object()?.iter().map(|(key, value)| format!("{key}: {value}\n"));
    Some((cluster, format!("{}\n---\n{}", texts.join("\n---"), String::from_iter(init))))
}

impl NewNode {
    /// `taints`: those of the old node, if they are known. `identities`: for the snapshots. `own`: this machine's settings.
    pub(crate) fn new(
        bundle: &Bundle,
        taints: Option<&[Taint]>,
        identities: Option<String>,
        flags: &NodeFlags,
        own: &SourcedValues,
    ) -> Result<Self, Problem> {
        check_machine(bundle, flags)?;
        // Such a file may belong to the system, as its trusted certificates do.
        let files = bundle.files.iter().map(|(path, it)| (path.clone(), it.0.clone()));
        let (of_host, mut files): (BTreeMap<_, _>, _) =
            files.partition(|(it, _)| !it.starts_with(KUBERNETES) && it.is_file());
        files.keys().try_for_each(|it| check_path(it, &flags.allow))?;
        let server = bundle.api_server().map_err(refused)?;
        let (cluster, config) = kubeadm_config(&bundle.kubeadm, server.port(), flags, taints)
            .ok_or_else(|| refused("the bundle has no ClusterConfiguration"))?;
        files.insert(KUBEADM_FILE.into(), config.into());
        let mut settings = bundle.settings.clone();
        settings.retain(|name, _| INHERITED.contains(&&**name) && !own.contains_key(name));
        let etcd_patch = bundle.etcd_patch.clone().into();
        let mut node = Self {
            files,
            present: Vec::new(),
            settings,
            warnings: Vec::new(),
            cluster,
            etcd_patch,
            server,
        };
        if !bundle.files.contains_key(&node.pki().join("ca.key")) {
            return Err(refused(format!("kubeadm would make a new authority in {:?}", node.pki())));
        }
        identities.map_or(Ok(()), |it| node.add_identities(it, own))?;
        node.warnings = node.what_else(bundle);
        node.warnings.extend(taints.is_none().then(|| UNKNOWN_TAINTS.into()));
        for (path, content) in of_host {
            if fs::read(&path).is_ok_and(|it| it == content) {
                node.present.push(path);
            } else if path.starts_with(node.pki())
                || node.server.encryption_file().as_ref() == Some(&path)
            {
                node.files.insert(path, content); // `check` refuses it
            } else {
                node.warnings.push(format!(
                    "this machine's {path:?} differs from the saved one, and is used instead"
                ));
            }
        }
        Ok(node)
    }

    fn add_identities(&mut self, identities: String, own: &SourcedValues) -> Result<(), Problem> {
        let (setting, file) = IDENTITY;
        match own.get(setting).map(|it| &*it.value) {
            None => drop(self.settings.insert(setting.into(), file.into())),
            Some(own) if own != file => {
                return Err(refused(format!("{setting} is {own}"))
                    .next("remove that setting: the bundle has the old cluster's"));
            }
            Some(_) => {}
        }
        self.files.insert(file.into(), identities.into());
        Ok(())
    }

    /// A text in the `ClusterConfiguration`, by its JSON pointer.
    pub(crate) fn configured(&self, pointer: &str) -> Option<&str> {
        self.cluster.pointer(pointer)?.as_str().filter(|it| !it.is_empty())
    }

    fn pki(&self) -> &Path {
        self.configured("/certificatesDir").unwrap_or("/etc/kubernetes/pki").as_ref()
    }

    /// What happens to each file. `is_begun`: an earlier run has found this machine unused.
    pub(crate) fn check(&self, is_begun: bool) -> Result<BTreeMap<PathBuf, &'static str>, Problem> {
        check_unused(self.configured("/etcd/local/dataDir"), is_begun)?;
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
        let present = self.present.iter().map(|it| Ok((it.clone(), "same")));
        self.files.iter().map(state).chain(present).collect()
    }

    /// Fails if the old control plane still serves. Its agents may only be stopped, and kubeadm would change it.
    pub(crate) async fn check_endpoint(&self, bundle: &Bundle) -> Result<(), Problem> {
        let host = self.configured("/controlPlaneEndpoint").or_else(|| self.server.address());
        let Some((host, certificate)) = host.zip(bundle.files.get(&self.pki().join("ca.crt")))
        else {
            return Ok(());
        };
        let has_port = host.contains(':') && host.parse::<IpAddr>().is_err();
        let address = if has_port {
            host.into()
        } else {
            format!("{host}:{}", self.server.port().unwrap_or(6443))
        };
        // An earlier run may have started this machine's API server.
        let own = self.server.certificate_file().filter(|_| Path::new(KUBELET_FILE).exists());
        if authority::is_served_at(&certificate.0, &address, own.as_deref()).await {
            return Err(Problem::new(Code::Held, format!("this run wrote nothing: another API server of this cluster answers at {address}"))
                .next("run `requorum status` on its machine, which may have newer data; if that must not be used, switch it off"));
        }
        Ok(())
    }

    /// The file for `kubeadm --config`, and its content.
    pub(crate) fn kubeadm(&self) -> (&'static str, &[u8]) {
        (KUBEADM_FILE, &self.files[Path::new(KUBEADM_FILE)])
    }

    /// Deletes what kubeadm was writing when an earlier run ended, because it would refuse to write that again.
    pub(crate) fn remove_unfinished(&self) {
        let is_empty = |it: &PathBuf| {
            fs::metadata(it)
                .map_or_else(|why| why.kind() == io::ErrorKind::NotFound, |it| it.len() == 0)
        };
        let pairs =
            ISSUED.map(|name| ["crt", "key"].map(|end| self.pki().join(format!("{name}.{end}"))));
        let single = ["admin", "super-admin", "kubelet", "scheduler", "controller-manager"];
        let single = single.map(|it| format!("{KUBERNETES}/{it}.conf").into()).into_iter();
        let single =
            single.chain([KUBELET_FILE.into(), StaticPod::MANIFEST.into()]).filter(is_empty);
        for file in pairs.into_iter().filter(|it| it.iter().any(is_empty)).flatten().chain(single) {
            drop(fs::remove_file(file)); // kubeadm names one that stays
        }
    }

    /// Writes all but the manifests, and appends `lines` to the settings.
    pub(crate) fn write(&self, lines: Vec<String>) -> Result<(), Problem> {
        self.files
            .iter()
            .filter(|(path, _)| !is_component(path))
            .try_for_each(|(path, content)| create(path, content))?;
        create(ETCD_PATCH.as_ref(), self.etcd_patch.to_string().as_bytes())?;
        placing::add_settings(lines)
            .map_err(|why| unwritten(crate::config::OWN_FILE.as_ref(), &why))
    }

    /// Writes the manifests, with the address that kubeadm has chosen for etcd.
    pub(crate) fn write_manifests(&self) -> Result<(), Problem> {
        for (path, content) in self.files.iter().filter(|(path, _)| is_component(path)) {
            let moved =
                self.server.moved_beside(&limits::decode(content), StaticPod::MANIFEST.as_ref());
            create(path, moved.map_err(|why| unwritten(path, &io::Error::other(why)))?.as_bytes())?;
        }
        remove(ETCD_PATCH.as_ref())
    }

    /// What the operator has to see to.
    fn what_else(&self, bundle: &Bundle) -> Vec<String> {
        let old = self.server.address().unwrap_or("the old address");
        let address = match self.configured("/controlPlaneEndpoint") {
            Some(endpoint) => format!("{endpoint} must lead to this machine"),
            None => format!(
                "the cluster has no controlPlaneEndpoint. Unless this machine has {old}, workers need the new address in \
                 /etc/kubernetes/kubelet.conf, and so do the ConfigMap kube-proxy and each kubeconfig"
            ),
        };
        let plugins = bundle.storage().map(|it| it.kms_endpoints()).unwrap_or_default().into_iter().map(|it| {
            format!("the API server needs the KMS plugin at {it}, its credentials and the same key in the KMS; none is in the bundle")
        });
        let others = bundle.others.iter().filter(|it| !it.exists());
        let others = others.map(|it| format!("the old node also had {it:?}, which is not in the bundle; create it first if it is needed"));
        let stale = self.files.iter().filter(|(path, it)| {
            !is_component(path) && self.server.is_named_in(&limits::decode(it))
        });
        let stale = stale.map(|(path, _)| format!("{path:?} keeps the old address {old}"));
        let is_off = self.settings.get("REQUORUM_MODE").is_some_and(|it| it == "off");
        let off =
            is_off.then(|| "REQUORUM_MODE stays off, so the new cluster is not protected".into());
        [address].into_iter().chain(plugins).chain(others).chain(stale).chain(off).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{super::format::Base64, *};

    fn plan(extra: &str, allow: &[&str]) -> Result<NewNode, Problem> {
        let pod = "spec: {containers: [{command: [kube-apiserver, --advertise-address=192.0.2.1, \
                   --encryption-provider-config=/etc/kubernetes/enc]}]}";
        let kms = "resources: [{resources: [secrets], providers: [{kms: {name: it, endpoint: 'unix:///kms.sock'}}]}]";
        let files = [
            ("/etc/kubernetes/manifests/kube-apiserver.yaml", pod),
            ("/etc/kubernetes/pki/ca.key", ""),
            ("/etc/kubernetes/enc", kms),
            (extra, ""),
        ];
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
            cri_socket: None,
            ignore_preflight_errors: Vec::new(),
            allow,
        };
        NewNode::new(&bundle, Some(&[]), None, &flags, &SourcedValues::new())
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
