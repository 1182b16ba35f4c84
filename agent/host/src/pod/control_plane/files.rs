//! Finds the files of a control plane that kubeadm could not make again.

use crate::{
    etcd::config::flags::flags,
    pod::{
        kubelet::entries,
        manifest::{Manifest, items, yaml_as_json},
        static_pod::StaticPod,
    },
};
use agent_ports::limits;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Component, Path, PathBuf},
};

/// The static pods besides etcd. Their manifests are saved, because operators edit them without telling kubeadm.
pub const COMPONENTS: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
const AUTHORITIES: [&str; 8] = [
    "ca.crt",
    "ca.key",
    "sa.pub",
    "sa.key",
    "front-proxy-ca.crt",
    "front-proxy-ca.key",
    "etcd/ca.crt",
    "etcd/ca.key",
];
/// The certificates that kubeadm issues for each node.
pub const ISSUED: [&str; 7] = [
    "apiserver",
    "apiserver-kubelet-client",
    "apiserver-etcd-client",
    "front-proxy-client",
    "etcd/server",
    "etcd/peer",
    "etcd/healthcheck-client",
];
/// The flags that name a file which is written.
const OUTPUTS: [&str; 2] = ["audit-log-path", "log-file"];
/// The most bytes of all files.
const BYTES_MAX: usize = 4 << 20;

/// What was found on this node.
#[derive(Default)]
pub struct ControlPlaneFiles {
    /// By their paths on the host.
    pub files: BTreeMap<PathBuf, Vec<u8>>,
    /// The content of `ca.key`.
    pub authority_key: Vec<u8>,
    /// What the control plane may need besides: other static pods, and volumes that the kubelet does not create.
    pub others: BTreeSet<PathBuf>,
    /// A JSON patch that gives a new manifest of etcd the image and the quota of this one.
    pub etcd_patch: Vec<Value>,
    skipped: BTreeSet<PathBuf>,
}

impl ControlPlaneFiles {
    /// # Errors
    /// A file, and why it can't be saved.
    pub fn collect(pod: &StaticPod) -> Result<Self, String> {
        let (mut found, mut manifests) = (Self::default(), Vec::new());
        for name in COMPONENTS {
            let file = pod.manifest.with_file_name(format!("{name}.yaml"));
            let parsed = Manifest::of_program(&limits::decode(found.read(&file)?), name);
            manifests.push(parsed.map_err(|why| format!("{}: {why}", file.display()))?);
        }
        let etcd_ca = manifests[0].setting("etcd-cafile").and_then(|it| manifests[0].on_host(it));
        let pki = etcd_ca
            .and_then(|it| Some(it.ancestors().nth(2)?.to_owned()))
            .unwrap_or_else(|| pod.of_kubeadm("pki"));
        AUTHORITIES.iter().try_for_each(|name| found.read(&pki.join(name)).map(drop))?;
        found.authority_key = found.files[&pki.join("ca.key")].clone();
        found.skipped.extend(
            ISSUED
                .iter()
                .flat_map(|name| ["crt", "key"].map(|end| pki.join(format!("{name}.{end}")))),
        );
        found.skipped.extend(
            ["controller-manager.conf", "scheduler.conf", "admin.conf"]
                .map(|it| pod.of_kubeadm(it)),
        );
        manifests.iter().try_for_each(|it| found.follow(it))?;
        let etcd =
            pod.read()?.ok_or_else(|| format!("{} does not exist", pod.manifest.display()))?;
        let quota =
            etcd.setting("quota-backend-bytes").map(|it| format!("--quota-backend-bytes={it}"));
        for (path, value) in [("image", etcd.image()), ("command/-", quota.as_deref())] {
            let path = format!("/spec/containers/0/{path}");
            found
                .etcd_patch
                .extend(value.map(|it| json!({ "op": "add", "path": path, "value": it })));
        }
        let patches = pod.patches();
        let mut own = entries(&patches.0)
            .filter(|it| it.is_file() && ![patches.own(), patches.former()].contains(it));
        own.try_for_each(|it| found.read(&it).map(drop))?;
        let is_visible = |it: &PathBuf| {
            it.file_name().is_some_and(|it| !it.as_encoded_bytes().starts_with(b"."))
        };
        found.others.extend(entries(&pod.manifest.with_file_name("")).filter(is_visible));
        found.others.retain(|it| {
            *it != pod.manifest && !found.files.keys().any(|file| file.starts_with(it))
        });
        Ok(found)
    }

    fn read(&mut self, file: &Path) -> Result<&[u8], String> {
        let bytes =
            limits::read(file, BYTES_MAX).map_err(|why| format!("{}: {why}", file.display()))?;
        self.files.insert(file.into(), bytes);
        if self.files.values().map(Vec::len).sum::<usize>() > BYTES_MAX {
            return Err(format!(
                "with {}, the files have more than {} MiB",
                file.display(),
                BYTES_MAX >> 20
            ));
        }
        Ok(&self.files[file])
    }

    /// Reads the files that a pod's flags name, and those that these files name in turn.
    fn follow(&mut self, manifest: &Manifest) -> Result<(), String> {
        let (outputs, inputs): (Vec<_>, Vec<_>) =
            flags(manifest.arguments()).into_iter().partition(|it| OUTPUTS.contains(&it.name));
        self.skipped.extend(outputs.iter().filter_map(|it| manifest.on_host(it.value?)));
        let named = inputs.iter().filter_map(|it| it.value).flat_map(|it| it.split([',', ':']));
        // A flag that ends like this names a file for certain. The agent's sandbox may hide it, as it does /root.
        let certain =
            inputs.iter().filter(|it| it.name.ends_with("file") || it.name.ends_with("config"));
        let certain = BTreeSet::from_iter(certain.filter_map(|it| manifest.on_host(it.value?)));
        let mut open = Vec::from_iter(named.map(PathBuf::from));
        while let Some(inside) = open.pop() {
            let Some(file) = manifest.on_host(&normal(&inside).to_string_lossy()) else { continue };
            if (file.is_file() || certain.contains(&file)) && self.skipped.insert(file.clone()) {
                let config = yaml_as_json(&limits::decode(self.read(&file)?)).unwrap_or_default();
                open.extend(
                    strings(&config).into_iter().map(|it| inside.with_file_name("").join(it)),
                );
            }
        }
        let volumes = items(&manifest.pod, "/spec/volumes").iter().map(|it| &it["hostPath"]);
        let required =
            volumes.filter(|it| it["type"].as_str().is_some_and(|it| !it.ends_with("OrCreate")));
        self.others.extend(required.filter_map(|it| it["path"].as_str()).map(PathBuf::from));
        Ok(())
    }
}

fn normal(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |mut all, part| {
        if part == Component::ParentDir {
            _ = all.pop()
        } else {
            all.push(part)
        }
        all
    })
}

fn strings(value: &Value) -> Vec<&str> {
    match value {
        Value::Object(all) => all.values().flat_map(strings).collect(),
        Value::Array(all) => all.iter().flat_map(strings).collect(),
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {
            value.as_str().into_iter().collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn what_the_manifests_need_is_found_and_nothing_else() {
        let dir = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| {
            let file = dir.path().join(name);
            fs::create_dir_all(file.with_file_name(""))
                .and_then(|()| fs::write(&file, text))
                .expect("written");
            file
        };
        let mut wanted = BTreeSet::from(AUTHORITIES.map(|it| write(&format!("pki/{it}"), "")));
        wanted.extend(COMPONENTS.map(|name| {
            let pod = format!(
                "spec:\n  volumes: [{{name: it, hostPath: {{path: {}}}}}]\n  containers:\n  \
                 - volumeMounts: [{{name: it, mountPath: /in}}]\n    command: [{name}, --audit-log-path=/in/audit.log, \
                 --tls-cert-file=/in/pki/apiserver.crt, --admission-control-config-file, /in/a/admission]",
                dir.path().display()
            );
            write(&format!("manifests/{name}.yaml"), &pod)
        }));
        let admission = write("a/admission", "plugins: [{path: ../b/hook}, {path: /etc/passwd}]");
        wanted.extend([
            admission.clone(),
            write("b/hook", "key: /in/key\nitself: hook"),
            write("key", ""),
        ]);
        wanted.insert(write("patches/etcd.yaml", ""));
        let [manifest, vip, ..] = [
            "manifests/etcd.yaml",
            "manifests/vip.yaml",
            "audit.log",
            "pki/apiserver.crt",
            "a/other",
        ]
        .map(|it| write(it, ""));
        write(
            "manifests/etcd.yaml",
            "spec: {containers: [{command: [etcd, --quota-backend-bytes=8]}]}",
        );
        let pod = StaticPod { manifest, runtime_dir: PathBuf::new(), restarts_kubelet: false };
        let found = ControlPlaneFiles::collect(&pod).expect("they are read");
        assert_eq!(found.etcd_patch[0]["value"], "--quota-backend-bytes=8");
        assert_eq!(
            (BTreeSet::from_iter(found.files.into_keys()), found.others),
            (wanted, BTreeSet::from([vip]))
        );
        fs::remove_file(admission).expect("removed");
        assert!(ControlPlaneFiles::collect(&pod).is_err_and(|why| why.contains("a/admission")));
    }
}
