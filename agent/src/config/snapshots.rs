//! Settings for snapshots: `REQUORUM_SNAPSHOT_*`.

use crate::config::variables::{Environment, incomplete, wrong};
use age::x25519::Recipient;
use agent_runtime::{exit::Problem, report::units::seconds};
use protocol::{limits::Timers, time::Span};
use std::path::PathBuf;

pub(crate) const BUNDLE_RECIPIENTS: &str = "REQUORUM_BUNDLE_RECIPIENTS";
pub(super) const REHEARSAL_INTERVAL: &str = "REQUORUM_REHEARSAL_INTERVAL";
const DAY: Span = Span::seconds(24 * 3600);
/// The maximum number of recipients. Each adds to the header of every encrypted object.
const RECIPIENTS_MAX: usize = 100;

/// The keys that encrypt snapshots, and the file with those that decrypt them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SnapshotKeySettings {
    /// The public keys to encrypt for. Without any, snapshots are not encrypted.
    pub(crate) recipients: Vec<Recipient>,
    /// The file with the private keys. It may be set without recipients, to read snapshots that were
    /// encrypted before.
    pub(crate) identity_file: Option<PathBuf>,
}

/// Applies the configured snapshot intervals to the timers.
pub(super) fn timed(env: &Environment, timers: Timers) -> Result<Timers, Problem> {
    let set = |key, default| Ok::<Span, Problem>(duration(env, key)?.unwrap_or(default));
    Ok(Timers {
        snapshot: set("REQUORUM_SNAPSHOT_INTERVAL", timers.snapshot)?,
        export: set("REQUORUM_SNAPSHOT_EXPORT_INTERVAL", timers.export)?,
        peer_check: set("REQUORUM_SNAPSHOT_PEER_CHECK", timers.peer_check)?,
        ..timers
    })
}

/// The time between two tests of a restore; zero if they are off.
pub(super) fn rehearsals(env: &Environment) -> Result<Span, Problem> {
    match env.get(REHEARSAL_INTERVAL) {
        Some(text) if text == "off" => Ok(Span(0)),
        Some(text) => duration(env, REHEARSAL_INTERVAL).map(|it| it.unwrap_or(DAY)).map_err(|_| {
            wrong(
                REHEARSAL_INTERVAL,
                text,
                "`off`, or a duration such as `30m` or `24h`, at most a week",
            )
        }),
        None => Ok(DAY),
    }
}

/// The keys for snapshots. Encryption without a file to decrypt is refused, because this node could not
/// restore its own snapshots.
pub(super) fn keys(env: &Environment) -> Result<SnapshotKeySettings, Problem> {
    let (to, with) = ("REQUORUM_SNAPSHOT_RECIPIENTS", "REQUORUM_SNAPSHOT_IDENTITY_FILE");
    let identity_file = env.get(with).map(PathBuf::from);
    if let Some(file) = identity_file.as_ref().filter(|file| !file.is_absolute()) {
        return Err(wrong(with, &file.display().to_string(), "an absolute path"));
    }
    let Some(text) = env.get(to) else {
        return Ok(SnapshotKeySettings { recipients: Vec::new(), identity_file });
    };
    let recipients: Vec<Recipient> = text
        .split(',')
        .map(|one| one.trim().parse().map_err(|_| wrong(to, text, "age1...,age1...")))
        .collect::<Result<_, _>>()?;
    if recipients.len() > RECIPIENTS_MAX {
        return Err(wrong(to, text, &format!("at most {RECIPIENTS_MAX} recipients")));
    }
    if identity_file.is_none() {
        let sentence = format!(
            "{to} is set, but {with} is not: this node could not decrypt its own snapshots"
        );
        return Err(incomplete(to, sentence).next(format!(
            "age-keygen -o FILE, add the public key that it prints to {to}, and set {with}=FILE"
        )));
    }
    Ok(SnapshotKeySettings { recipients, identity_file })
}

/// Whether the plain file `snapshot.db` is kept in the bucket.
pub(super) fn export(env: &Environment, keys: &SnapshotKeySettings) -> Result<bool, Problem> {
    let key = "REQUORUM_SNAPSHOT_EXPORT";
    match env.get(key).map(String::as_str) {
        None => Ok(keys.recipients.is_empty()),
        Some("plain") => Ok(true),
        Some("off") => Ok(false),
        Some(other) => Err(wrong(key, other, "`plain` or `off`")),
    }
}

/// A time of at most a week; a longer one is probably a mistake.
fn duration(env: &Environment, key: &str) -> Result<Option<Span>, Problem> {
    const WEEK: u64 = 7 * 24 * 3600;
    let Some(text) = env.get(key) else { return Ok(None) };
    let span = seconds(text).filter(|seconds| *seconds <= WEEK).map(Span::seconds);
    span.map(Some)
        .ok_or_else(|| wrong(key, text, "a duration such as `90s`, `15m` or `1h`, at most a week"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_runtime::exit::Code;

    fn set(pairs: &[(&str, &str)]) -> Environment {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn times_are_read_with_their_unit() {
        let env = set(&[
            ("REQUORUM_SNAPSHOT_INTERVAL", "90s"),
            ("REQUORUM_SNAPSHOT_EXPORT_INTERVAL", "1m"),
            ("REQUORUM_SNAPSHOT_PEER_CHECK", "0s"),
        ]);
        let timers = timed(&env, Timers::PRODUCTION).expect("they are sound");
        assert_eq!(timers.snapshot, Span::seconds(90));
        assert_eq!(timers.export, Span::seconds(60));
        assert_eq!(timers.peer_check, Span(0));
        assert_eq!(timed(&set(&[]), Timers::QUICK).expect("nothing is set"), Timers::QUICK);
    }

    #[test]
    fn invalid_times_are_refused_by_name() {
        for wrong in [
            "",
            "m",
            "15",
            "1.5m",
            "-1s",
            "8000h",
            "18446744073709551615h",
            "15 m",
            "5µ",
            "1m30",
            "5ms",
        ] {
            let env = set(&[("REQUORUM_SNAPSHOT_INTERVAL", wrong)]);
            let problem = timed(&env, Timers::PRODUCTION).expect_err(wrong);
            assert!(
                problem.sentence.contains("REQUORUM_SNAPSHOT_INTERVAL"),
                "{}",
                problem.sentence
            );
        }
    }

    #[test]
    fn encrypted_snapshots_need_a_private_key_and_are_not_exported_by_default() {
        let identity = age::x25519::Identity::generate();
        let one = identity.to_public().to_string();
        let (to, with) = ("REQUORUM_SNAPSHOT_RECIPIENTS", "REQUORUM_SNAPSHOT_IDENTITY_FILE");
        assert_eq!(keys(&set(&[])), Ok(SnapshotKeySettings::default()));
        let both = format!("{one}, {}", age::x25519::Identity::generate().to_public());
        let encrypted = keys(&set(&[(to, &both), (with, "/etc/key")])).expect("it is sound");
        assert_eq!(
            (encrypted.recipients.len(), &encrypted.recipients[0]),
            (2, &identity.to_public())
        );
        let before = keys(&set(&[(with, "/etc/key")])).expect("for what was encrypted before");
        assert!(before.recipients.is_empty());
        for (pairs, named) in [
            (vec![(to, one.as_str())], with),
            (vec![(to, "age1nobody"), (with, "/etc/key")], to),
            (vec![(to, ","), (with, "/etc/key")], to),
            (vec![(to, &one), (with, "key")], with),
        ] {
            let problem = keys(&set(&pairs)).expect_err("refused");
            assert!(problem.sentence.contains(named) && problem.code == Code::Usage, "{problem}");
        }
        let key = "REQUORUM_SNAPSHOT_EXPORT";
        assert_eq!(export(&set(&[]), &SnapshotKeySettings::default()), Ok(true));
        assert_eq!(export(&set(&[(key, "off")]), &SnapshotKeySettings::default()), Ok(false));
        assert_eq!(export(&set(&[]), &encrypted), Ok(false));
        assert_eq!(export(&set(&[(key, "plain")]), &encrypted), Ok(true));
        assert!(export(&set(&[(key, "yes")]), &encrypted).is_err());
    }
}
