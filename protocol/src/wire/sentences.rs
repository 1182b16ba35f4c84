//! Writes and reads the sentences whose meaning agents take from their words: `drift` in the cluster
//! record, and the reasons with a [`Detail`] in the reports. The words must never change.

use crate::{
    cluster::MemberId,
    detail::{Detail, Drift},
    reason::{Reason, ReasonCode},
};
use alloc::{format, string::String, vec::Vec};

/// Each detail with its name in JSON, its code, and the words with which its sentence begins.
const DETAILS: [(Detail, &str, ReasonCode, &str); 7] = [
    (
        Detail::UnsavedBundle,
        "unsaved-bundle",
        ReasonCode::SaveFailed,
        "the control plane's bundle can't be saved: ",
    ),
    (
        Detail::AttestedState,
        "attested-state",
        ReasonCode::SettingsConflict,
        "this node still has the state of a machine that was attested to be gone: stop its agent, move the contents \
         of its state and data directories aside, and start the agent again",
    ),
    (Detail::Disarming, "disarming", ReasonCode::EtcdAlarm, "disarms "),
    (
        Detail::ChoiceNeeded,
        "choice-needed",
        ReasonCode::Foreign,
        "data has diverged from the cluster's history on ",
    ),
    (
        Detail::ManifestRemoved,
        "manifest-removed",
        ReasonCode::SettingsConflict,
        "etcd's manifest was removed from ",
    ),
    (
        Detail::CrashLoop,
        "crash-loop",
        ReasonCode::Retrying,
        "its etcd keeps ending after its start",
    ),
    (
        Detail::Held,
        "held",
        ReasonCode::Foreign,
        "etcd stays stopped, because an earlier check holds this member back: ",
    ),
];

const NOT_COMPARED: &str = "etcd's members could not be compared with the record: no quorum of the recorded voters \
                            answered when the lock table was repaired";

impl Detail {
    /// Its name in JSON.
    pub const fn name(self) -> &'static str {
        DETAILS[self as usize].1
    }

    /// The reason with this detail, whose sentence goes on with `rest`.
    pub(crate) fn reason(self, rest: &str) -> Reason {
        let (_, _, code, words) = DETAILS[self as usize];
        Reason::new(code, format!("{words}{rest}"))
    }

    /// The detail of a stored reason, given the name of its code.
    pub fn parse(code: &str, text: &str) -> Option<Self> {
        let found =
            DETAILS.iter().find(|(_, _, its, words)| its.name() == code && text.starts_with(words));
        found.map(|(detail, ..)| *detail)
    }
}

impl Reason {
    /// Says that this node's etcd ends after each start. `exit`: how it last ended.
    pub fn crash_loop(exit: Option<&str>) -> Self {
        Detail::CrashLoop
            .reason(&exit.map(|exit| format!(", last with {exit}")).unwrap_or_default())
    }

    /// Which of the causes with its code this is, if that matters.
    pub fn detail(&self) -> Option<Detail> {
        Detail::parse(self.code.name(), &self.text)
    }
}

impl Drift {
    /// The value of `drift` for these differences.
    pub(crate) fn encode(all: impl IntoIterator<Item = Self>) -> Option<String> {
        let sentences = Vec::from_iter(all.into_iter().map(|it| match it {
            Self::Unrecorded { id, peer_url } => {
                format!("etcd lists voter {id} at {peer_url}, which is not on record")
            }
            Self::Unlisted { name, id } => format!("etcd no longer lists {name} as {id}"),
            Self::NotCompared => NOT_COMPARED.into(),
        }));
        (!sentences.is_empty()).then(|| sentences.join("; "))
    }

    /// The differences in a value of `drift`. Other sentences may stand between them.
    pub(crate) fn parse(drift: &str) -> impl Iterator<Item = Self> {
        let id = |hex| u64::from_str_radix(hex, 16).ok().map(MemberId);
        drift.split("; ").filter_map(move |sentence| {
            if sentence == NOT_COMPARED {
                return Some(Self::NotCompared);
            }
            if let Some(rest) = sentence.strip_prefix("etcd lists voter ") {
                let (hex, url) = rest.rsplit_once(", ")?.0.split_once(" at ")?;
                return Some(Self::Unrecorded { id: id(hex)?, peer_url: url.into() });
            }
            let (name, hex) =
                sentence.strip_prefix("etcd no longer lists ")?.rsplit_once(" as ")?;
            Some(Self::Unlisted { name: name.into(), id: id(hex)? })
        })
    }
}

/// The sentences here are those of the releases.
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drift_keeps_its_words() {
        let stored = "etcd lists voter 8e9e05c52164694d at https://10.0.0.4:2380, which is not on record; \
                      etcd no longer lists a as b as 1f; etcd's members could not be compared with the record: no \
                      quorum of the recorded voters answered when the lock table was repaired";
        let drift = [
            Drift::Unrecorded {
                id: MemberId(0x8e9e_05c5_2164_694d),
                peer_url: "https://10.0.0.4:2380".into(),
            },
            Drift::Unlisted { name: "a as b".into(), id: MemberId(0x1f) },
            Drift::NotCompared,
        ];
        assert_eq!(Vec::from_iter(Drift::parse(&format!("{stored}; something else"))), drift);
        assert_eq!(Drift::encode(drift).as_deref(), Some(stored));
        assert_eq!(Drift::encode([]), None);
    }

    #[test]
    fn details_keep_their_words() {
        let attested = "this node still has the state of a machine that was attested to be gone: stop its agent, move \
                        the contents of its state and data directories aside, and start the agent again";
        let stored = [
            (
                Detail::UnsavedBundle,
                "no key",
                "SAVE_FAILED",
                "the control plane's bundle can't be saved: no key",
            ),
            (Detail::AttestedState, "", "SETTINGS_CONFLICT", attested),
            (Detail::Disarming, "NOSPACE", "ETCD_ALARM", "disarms NOSPACE"),
            (
                Detail::ChoiceNeeded,
                "a",
                "FOREIGN",
                "data has diverged from the cluster's history on a",
            ),
            (
                Detail::ManifestRemoved,
                "/etc",
                "SETTINGS_CONFLICT",
                "etcd's manifest was removed from /etc",
            ),
            (Detail::CrashLoop, "", "RETRYING", "its etcd keeps ending after its start"),
            (
                Detail::Held,
                "a",
                "FOREIGN",
                "etcd stays stopped, because an earlier check holds this member back: a",
            ),
        ];
        assert_eq!(stored.len(), DETAILS.len());
        for (detail, rest, code, text) in stored {
            let reason = detail.reason(rest);
            assert_eq!((reason.code.name(), &*reason.text), (code, text));
            assert_eq!(reason.detail(), Some(detail));
            assert_eq!(Detail::parse("DEGRADED", text), None);
            assert_eq!(Detail::parse(code, "another cause"), None);
        }
    }
}
