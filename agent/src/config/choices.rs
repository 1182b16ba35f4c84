//! Settings whose value is one of a few words, or a number.

use crate::{
    config::{
        snapshots::seconds,
        variables::{Environment, wrong},
    },
    exit::Problem,
};
use protocol::{
    coordinator::{Mode, Threshold},
    limits::Timers,
    lock::LockKind,
    restart::RestartMeans,
    time::Span,
};

/// A week in seconds, the upper bound for the failure limits.
const WEEK: u64 = 7 * 24 * 3600;

pub(super) fn timers(env: &Environment) -> Result<Timers, Problem> {
    match env.get("REQUORUM_TIMERS").map_or("production", String::as_str) {
        "production" => Ok(Timers::PRODUCTION),
        "quick" => Ok(Timers::QUICK),
        other => Err(wrong("REQUORUM_TIMERS", other, "`production` or `quick`")),
    }
}

/// Puts kube-aws's two failure limits into the timers: for how many seconds the cluster must have failed
/// before it is restored, and a member before it is replaced. Each has two names. A shorter time than it
/// takes to find out that there is a quorum is raised to that; kube-aws's default is only 10 s.
pub(super) fn limited(env: &Environment, timers: Timers) -> Result<Timers, Problem> {
    let limit = |names: [&'static str; 2], least: Span, default: Span| {
        let set = names.into_iter().find(|name| env.contains_key(*name));
        let (first, second) = (env.get(names[0]), env.get(names[1]));
        if let (Some(value), Some(other)) = (first, second)
            && value != other
        {
            return Err(wrong(
                names[0],
                value,
                &format!("{other}, which is the value of {}", names[1]),
            ));
        }
        let Some(name) = set else { return Ok(default) };
        let with_unit = env.get(name).and_then(|text| seconds(text)).filter(|time| *time <= WEEK);
        let seconds = with_unit
            .map_or_else(|| number(env, name, 0..=WEEK), |time| Ok(Some(time)))?
            .unwrap_or_default();
        Ok::<Span, Problem>(Span::seconds(seconds).max(least))
    };
    let cluster = ["ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT", "ETCD_CLUSTER_FAILURE_PERIOD_LIMIT"];
    let member = ["ETCDADM_MEMBER_FAILURE_PERIOD_LIMIT", "ETCD_MEMBER_FAILURE_PERIOD_LIMIT"];
    let confirm = limit(cluster, timers.lin, timers.confirm)?;
    Ok(Timers { confirm, replace: limit(member, timers.lin, timers.replace)?, ..timers })
}

pub(super) fn mode(env: &Environment) -> Result<Mode, Problem> {
    match env.get("REQUORUM_MODE").map_or("automatic", String::as_str) {
        "automatic" => Ok(Mode::Automatic),
        "ask" => Ok(Mode::Ask),
        "off" => Ok(Mode::Off),
        other => Err(wrong("REQUORUM_MODE", other, "`automatic`, `ask` or `off`")),
    }
}

pub(super) fn lock(env: &Environment) -> Result<Option<LockKind>, Problem> {
    let Some(text) = env.get("REQUORUM_LOCK") else { return Ok(None) };
    let kind = LockKind::parse(&text.to_ascii_lowercase());
    kind.map(Some).ok_or_else(|| wrong("REQUORUM_LOCK", text, "`dynamodb` or `s3`"))
}

pub(super) fn allows_not_atomic(env: &Environment) -> Result<bool, Problem> {
    match env.get("REQUORUM_LOCK_NOT_ATOMIC").map_or("refuse", String::as_str) {
        "refuse" => Ok(false),
        "allow" => Ok(true),
        other => Err(wrong("REQUORUM_LOCK_NOT_ATOMIC", other, "`refuse` or `allow`")),
    }
}

pub(super) fn threshold(env: &Environment) -> Result<Threshold, Problem> {
    match env.get("REQUORUM_THRESHOLD").map_or("quorum", String::as_str) {
        "quorum" => Ok(Threshold::Quorum),
        "1/N" => Ok(Threshold::OneNth),
        other => Err(wrong("REQUORUM_THRESHOLD", other, "`quorum` or `1/N`")),
    }
}

pub(super) fn restart_means(env: &Environment) -> Result<RestartMeans, Problem> {
    match env.get("REQUORUM_RESTART_MEANS").map_or("resume", String::as_str) {
        "resume" => Ok(RestartMeans::Resume),
        "restore" => Ok(RestartMeans::Restore),
        other => Err(wrong("REQUORUM_RESTART_MEANS", other, "`resume` or `restore`")),
    }
}

pub(super) fn prepares(env: &Environment) -> Result<bool, Problem> {
    match env.get("REQUORUM_PREPARE").map_or("on", String::as_str) {
        "on" => Ok(true),
        "off" => Ok(false),
        other => Err(wrong("REQUORUM_PREPARE", other, "`on` or `off`")),
    }
}

pub(super) fn slows(env: &Environment) -> Result<bool, Problem> {
    match env.get("REQUORUM_PACE").map_or("automatic", String::as_str) {
        "automatic" => Ok(true),
        "fast" => Ok(false),
        other => Err(wrong("REQUORUM_PACE", other, "`automatic` or `fast`")),
    }
}

pub(super) fn number(
    env: &Environment,
    key: &str,
    range: std::ops::RangeInclusive<u64>,
) -> Result<Option<u64>, Problem> {
    let Some(text) = env.get(key) else { return Ok(None) };
    let parsed = text.parse().ok().filter(|number| range.contains(number));
    let bounds = format!("a number from {} to {}", range.start(), range.end());
    parsed.map(Some).ok_or_else(|| wrong(key, text, &bounds))
}
