//! The ways to specify a snapshot: `latest`, an age such as `2h`, the beginning of its digest such as
//! `a1b2`, or the key of its manifest.

use crate::{
    exit::{Code, Problem},
    report::{
        advice::quoted,
        units::{duration, seconds},
    },
};
use agent_ports::store_url::StoreUrl;

/// The fewest digits of an id.
const ID_MIN: usize = 4;

/// What an operator typed for a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotName {
    /// The one that a restore would choose.
    Latest,
    /// The newest one that is at least this many seconds old.
    Age(u64),
    /// The beginning of its digest.
    Id(String),
    /// The key of its manifest.
    Key(String),
}

impl SnapshotName {
    /// `123d` is an age. So [`short_id`] never ends there.
    pub(crate) fn parse(text: &str) -> Self {
        let lower = text.trim().to_ascii_lowercase();
        if lower == "latest" {
            Self::Latest
        } else if let Some(age) = seconds(text) {
            Self::Age(age)
        } else if lower.len() >= ID_MIN && lower.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            Self::Id(lower)
        } else {
            Self::Key(text.into())
        }
    }
}

/// Refuses a URL in place of a snapshot's key.
pub(crate) fn check_key(key: &str) -> Result<(), Problem> {
    let Some(_) = StoreUrl::parse(key) else { return Ok(()) };
    Err(Problem::new(Code::NoSnapshot, format!("there is no snapshot {key}"))
        .because("that is a URL, not the name of a snapshot")
        .next(format!("requorum snapshot adopt {} --because TEXT", quoted(key))))
}

/// What to do if no snapshot has this name. No key has a colon, but a time of day has.
pub(crate) fn hint(name: &str) -> String {
    if name.contains(':') {
        "requorum snapshot ls; for a time, use --at with `keys` or `restore --rollback`".into()
    } else {
        "requorum snapshot ls".into()
    }
}

/// The digits of the digest in a manifest's key.
pub(crate) fn id_in(key: &str) -> &str {
    key.trim_end_matches(".json").rsplit('-').next().unwrap_or_default()
}

/// The shortest id of a snapshot that no other has. `all`: the digits of all keys, sorted.
pub(crate) fn short_id<'a>(key: &'a str, all: &[&str]) -> &'a str {
    let id = id_in(key);
    let neighbours = [
        all[..all.partition_point(|other| *other < id)].last(),
        all.get(all.partition_point(|other| *other <= id)),
    ];
    let is_unique = |short: &&str| {
        seconds(short).is_none()
            && neighbours.iter().flatten().all(|other| !other.starts_with(short))
    };
    (ID_MIN..id.len()).filter_map(|length| id.get(..length)).find(is_unique).unwrap_or(id)
}

/// The key with this id. `listed`: keys and ages, the newest first. An undo stores the same file in a later
/// incarnation, and then that one is meant.
pub(crate) fn key_with_id<'a>(
    id: &str,
    listed: &'a [(String, Option<u64>)],
) -> Result<&'a str, Problem> {
    let has_id = |key: &&str| id_in(key).starts_with(id) || id.starts_with(id_in(key));
    let mut found = listed.iter().map(|(key, _)| key.as_str()).filter(has_id);
    let first = found.next().ok_or_else(|| {
        Problem::new(Code::NoSnapshot, format!("no snapshot has the id {id}"))
            .next("requorum snapshot ls --all")
    })?;
    match found.find(|other| id_in(other) != id_in(first)) {
        None => Ok(first),
        Some(other) => Err(Problem::new(
            Code::Usage,
            format!("several snapshots have an id that begins with {id}"),
        )
        .because(format!("{first}, {other}"))
        .next("give more digits, such as those before `.json`")),
    }
}

/// The error for an age that no snapshot has reached.
pub(crate) fn none_so_old(age: u64, listed: &[(String, Option<u64>)]) -> Problem {
    let text = format!("no restorable snapshot is at least {} old", duration(age));
    let problem = Problem::new(Code::NoSnapshot, text).next("requorum snapshot ls --all");
    match listed.iter().filter_map(|(_, age)| *age).max() {
        Some(oldest) => problem
            .because(format!("the oldest since the last restore is {} old", duration(oldest))),
        None => problem,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_id_that_is_shown_leads_to_its_snapshot() {
        let mut random = fastrand::Rng::with_seed(26);
        let key =
            |at: u64| (format!("inc/1/snap/{at:020}-{:012x}.json", random.u64(..1 << 48)), None);
        let mut listed: Vec<(String, Option<u64>)> = (0..600).map(key).collect();
        listed.extend(
            ["123d0", "a1b20", "a1b21"].map(|id| (format!("inc/1/snap/0-{id}0000000.json"), None)),
        );
        let mut all: Vec<&str> = listed.iter().map(|(key, _)| id_in(key)).collect();
        all.sort_unstable();
        for (key, _) in &listed {
            let SnapshotName::Id(id) = SnapshotName::parse(short_id(key, &all)) else {
                panic!("{key}")
            };
            assert!(id.len() <= 7, "{id}");
            assert_eq!(key_with_id(&id, &listed), Ok(key.as_str()));
        }
        assert_eq!(key_with_id("a1b2", &listed).map_err(|it| it.code), Err(Code::Usage));
        assert_eq!(key_with_id("a1b22", &listed).map_err(|it| it.code), Err(Code::NoSnapshot));
    }

    #[test]
    fn names_are_told_apart() {
        let key = "inc/1/snap/1-a1b2.json";
        let wanted = [
            SnapshotName::Latest,
            SnapshotName::Age(5400),
            SnapshotName::Id("a1b2".into()),
            SnapshotName::Key(key.into()),
        ];
        assert_eq!(["Latest", "1h30m", "A1B2", key].map(SnapshotName::parse), wanted);
    }
}
