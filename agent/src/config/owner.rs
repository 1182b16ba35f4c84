//! What starts and stops etcd on this node: a systemd unit, the kubelet, or the agent itself.
//!
//! The default is systemd if the settings name a unit. The names are those of kube-aws.

use crate::config::{
    choices::Choice,
    variables::{Environment, wrong},
};
use agent_host::{
    pod::static_pod::StaticPod, process::exec::ExecKind, service_kind::ServiceKind,
    systemd::unit::EtcdUnit,
};
use agent_runtime::exit::Problem;
use std::path::PathBuf;

/// kube-aws's name for etcd's unit, which is the default.
const UNIT: &str = "etcd-member.service";
/// The setting for the path of the file that etcd's unit reads last, and its default.
pub(super) const MEMBER_FILE: (&str, &str) =
    ("ETCDADM_MEMBER_ENV_FILE", "/var/run/coreos/etcdadm/etcd-member.env");

const RUNTIME_DIR: (&str, &str) = ("REQUORUM_RUNTIME_DIR", "/run/requorum");
const RESTART_KUBELET: Choice<bool> =
    Choice("REQUORUM_RESTART_KUBELET", &[("on", true), ("off", false)]);

/// What starts and stops etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EtcdOwner {
    /// The agent, as a child process that keeps running when the agent ends, or through the gate in `REQUORUM_POD_DIR`.
    Exec,
    /// systemd, as this unit.
    Systemd(EtcdUnit),
    /// The kubelet, as this pod.
    StaticPod(StaticPod),
}

impl EtcdOwner {
    /// The adapter of this kind of service.
    pub(crate) fn kind(&self) -> &dyn ServiceKind {
        match self {
            Self::Exec => &ExecKind,
            Self::Systemd(unit) => unit,
            Self::StaticPod(pod) => pod,
        }
    }
}

pub(super) fn owner(env: &Environment) -> Result<EtcdOwner, Problem> {
    let set = |name: &str| env.get(name).filter(|value| !value.is_empty()).cloned();
    let service = set("ETCDADM_MEMBER_SYSTEMD_SERVICE_NAME").map(|name| format!("{name}.service"));
    let unit = set("ETCDADM_MEMBER_SYSTEMD_UNIT_NAME").or(service);
    let by_unit = match set("REQUORUM_SERVICE").as_deref() {
        None => unit.is_some(),
        Some("systemd") => true,
        Some("exec") => false,
        Some("static-pod") => return static_pod(env).map(EtcdOwner::StaticPod),
        Some(other) => {
            return Err(wrong("REQUORUM_SERVICE", other, "`systemd`, `static-pod` or `exec`"));
        }
    };
    if !by_unit {
        return Ok(EtcdOwner::Exec);
    }
    let name = unit.unwrap_or_else(|| UNIT.to_owned());
    let plain = |c: char| c.is_ascii_alphanumeric() || ":-_.\\@".contains(c); // systemd.unit(5)
    if !name.ends_with(".service") || !name.chars().all(plain) {
        return Err(wrong("ETCDADM_MEMBER_SYSTEMD_UNIT_NAME", &name, "the name of a service unit"));
    }
    Ok(EtcdOwner::Systemd(EtcdUnit {
        name,
        member_file: path(env, MEMBER_FILE)?,
        runtime_dir: path(env, RUNTIME_DIR)?,
    }))
}

/// The pod that the settings name, whatever `REQUORUM_SERVICE` is.
pub(crate) fn static_pod(env: &Environment) -> Result<StaticPod, Problem> {
    let key = "REQUORUM_RESTART_MEANS";
    if env.get(key).is_some_and(|means| means == "restore") {
        return Err(wrong(key, "restore", "`resume` if etcd is a static pod"));
    }
    Ok(StaticPod {
        manifest: path(env, ("REQUORUM_POD_MANIFEST", StaticPod::MANIFEST))?,
        runtime_dir: path(env, RUNTIME_DIR)?,
        restarts_kubelet: RESTART_KUBELET.read(env)?,
    })
}

fn path(env: &Environment, (key, default): (&str, &str)) -> Result<PathBuf, Problem> {
    let text = env.get(key).filter(|value| !value.is_empty()).map_or(default, String::as_str);
    Some(PathBuf::from(text))
        .filter(|path| path.is_absolute())
        .ok_or_else(|| wrong(key, text, "an absolute path"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owned(set: &[(&str, &str)]) -> Result<EtcdOwner, Problem> {
        owner(&set.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn a_named_unit_is_the_default() {
        let unit = |name: &str, file: &str| {
            let (name, runtime_dir) = (name.to_owned(), "/run/requorum".into());
            Ok(EtcdOwner::Systemd(EtcdUnit { name, member_file: file.into(), runtime_dir }))
        };
        let service = ("ETCDADM_MEMBER_SYSTEMD_SERVICE_NAME", "etcd");
        assert_eq!(owned(&[]), Ok(EtcdOwner::Exec));
        assert_eq!(owned(&[("REQUORUM_SERVICE", "systemd")]), unit(UNIT, MEMBER_FILE.1));
        assert_eq!(owned(&[service]), unit("etcd.service", MEMBER_FILE.1));
        assert_eq!(owned(&[service, ("REQUORUM_SERVICE", "exec")]), Ok(EtcdOwner::Exec));
        let named = ("ETCDADM_MEMBER_SYSTEMD_UNIT_NAME", "etcd-main.service");
        let file = ("ETCDADM_MEMBER_ENV_FILE", "/run/a.env");
        assert_eq!(owned(&[service, named, file]), unit("etcd-main.service", "/run/a.env"));
    }

    #[test]
    fn invalid_units_are_refused_by_name() {
        assert!(owned(&[("REQUORUM_SERVICE", "upstart")]).is_err());
        for (key, value) in [
            ("ETCDADM_MEMBER_SYSTEMD_UNIT_NAME", "etcd.timer"),
            ("ETCDADM_MEMBER_SYSTEMD_UNIT_NAME", "../etcd.service"),
            ("ETCDADM_MEMBER_ENV_FILE", "member.env"),
            ("REQUORUM_RUNTIME_DIR", "run"),
        ] {
            let problem = owned(&[("REQUORUM_SERVICE", "systemd"), (key, value)]).expect_err(key);
            assert!(problem.sentence.contains(key), "{problem}");
        }
    }
}
