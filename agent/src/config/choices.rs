//! Settings whose value is one of a few words, or a number.

use crate::config::variables::{Environment, wrong};
use agent_runtime::{exit::Problem, report::units::seconds};
use protocol::{limits::Timers, lock::LockKind, time::Span};

/// A week in seconds, the upper bound for the failure limits.
const WEEK: u64 = 7 * 24 * 3600;

/// The name of a setting, and its keywords with their values. The first keyword is the default.
pub(super) struct Choice<T: 'static>(
    pub(super) &'static str,
    pub(super) &'static [(&'static str, T)],
);

impl<T: Clone + PartialEq> Choice<T> {
    pub(super) fn read(&self, env: &Environment) -> Result<T, Problem> {
        let Self(name, words) = *self;
        let text = env.get(name).map_or(words[0].0, String::as_str);
        if let Some((_, value)) = words.iter().find(|(word, _)| *word == text) {
            return Ok(value.clone());
        }
        let mut quoted: Vec<_> = words.iter().map(|(word, _)| format!("`{word}`")).collect();
        let last = quoted.pop().unwrap_or_default();
        Err(wrong(name, text, &format!("{} or {last}", quoted.join(", "))))
    }

    pub(super) fn word(&self, value: T) -> String {
        self.1.iter().find(|(_, known)| *known == value).map_or("", |(word, _)| word).into()
    }
}

/// The names of the time for which the quorum must be lost before a restore.
pub(super) const CLUSTER_LIMIT: [&str; 2] =
    ["ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT", "ETCD_CLUSTER_FAILURE_PERIOD_LIMIT"];

/// The names of the time for which a member must have failed before it is replaced.
pub(super) const MEMBER_LIMIT: [&str; 2] =
    ["ETCDADM_MEMBER_FAILURE_PERIOD_LIMIT", "ETCD_MEMBER_FAILURE_PERIOD_LIMIT"];

/// Applies kube-aws's two failure limits: how long the cluster must be down before a restore, and a member
/// before its replacement. Each has two names. A limit below the time needed to detect quorum is raised to
/// that time; kube-aws's default is only 10 s.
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
    let confirm = limit(CLUSTER_LIMIT, timers.lin, timers.confirm)?;
    Ok(Timers { confirm, replace: limit(MEMBER_LIMIT, timers.lin, timers.replace)?, ..timers })
}

pub(super) fn lock(env: &Environment, is_azure: bool) -> Result<Option<LockKind>, Problem> {
    let Some(text) = env.get("REQUORUM_LOCK") else { return Ok(None) };
    let kind = LockKind::parse(&text.to_ascii_lowercase());
    if is_azure && kind != Some(LockKind::S3) {
        return Err(wrong(
            "REQUORUM_LOCK",
            text,
            "unset, because the container holds the lock table",
        ));
    }
    kind.map(Some).ok_or_else(|| wrong("REQUORUM_LOCK", text, "`dynamodb` or `s3`"))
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
