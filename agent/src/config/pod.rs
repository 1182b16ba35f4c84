//! The settings of an agent in the pod of a StatefulSet. The chart and `requorum pod prepare` write them.

use super::{
    choices::Choice,
    variables::{Environment, MOVE_THE_TOKEN, invalid, wrong},
};
use agent_host::pod::sidecar::Sidecar;
use agent_ports::store_url::StoreUrl;
use agent_runtime::exit::Problem;
use protocol::coordinator::PodSettings;

pub(crate) const DIR: &str = "REQUORUM_POD_DIR";
pub(crate) const CLUSTER: &str = "REQUORUM_POD_CLUSTER";
pub(crate) const NAMESPACE: &str = "REQUORUM_POD_NAMESPACE";
const FOUNDING: &str = "REQUORUM_POD_FOUNDING";
const SIGN_OFF: Choice<bool> = Choice("REQUORUM_POD_SIGN_OFF", &[("on", true), ("off", false)]);

/// The pod of this agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pod {
    /// What starts etcd.
    pub(crate) sidecar: Sidecar,
    pub(crate) name: String,
    pub(crate) settings: PodSettings,
    pub(crate) founding: Founding,
}

/// What the pods do under a prefix that has nothing of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Founding {
    Empty,
    Never,
    /// A snapshot file or another cluster's prefix.
    From(String),
}

pub(super) fn read(env: &Environment) -> Result<Option<Pod>, Problem> {
    let Some(dir) = env.get(DIR) else { return Ok(None) };
    let set = |name: &str| env.get(name).cloned().unwrap_or_default();
    let settings = PodSettings {
        cluster: set(CLUSTER),
        namespace: set(NAMESPACE),
        signs_off: SIGN_OFF.read(env)?,
    };
    let founding = match &*set(FOUNDING) {
        "" | "empty" => Founding::Empty,
        "never" => Founding::Never,
        from if StoreUrl::has_token(from) => {
            return Err(invalid(FOUNDING, format!("{FOUNDING} has a `?`, as before a SAS token"))
                .next(MOVE_THE_TOKEN));
        }
        from if StoreUrl::parse(from).is_some() => Founding::From(from.into()),
        other => {
            return Err(wrong(
                FOUNDING,
                other,
                "`empty`, `never`, s3://BUCKET/KEY or az://CONTAINER/KEY",
            ));
        }
    };
    Ok(Some(Pod { sidecar: Sidecar::new(dir), name: set("ETCD_NAME"), settings, founding }))
}
