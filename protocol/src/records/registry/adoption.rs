//! Records that an operator allows a restore of a doubtful or foreign snapshot (`requorum snapshot adopt`),
//! with their name and reason. It is kept in the cluster record, so that the decision can be understood
//! later.

use super::{ClusterRecord, RestoreSource};
use crate::{
    cluster::Digest,
    limits::{ADOPTED_MAX, BECAUSE_MAX, BUMP_MIN},
    plan,
};
use alloc::{string::String, vec::Vec};

/// An operator's permission to restore one snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Adoption {
    /// The SHA-256 of the snapshot's file.
    pub sha256: Digest,
    /// The cluster's incarnation at that time. The snapshot is of this one or an earlier one.
    pub inc: u64,
    /// Who allowed it.
    pub by: String,
    /// Why they trust it, in at most [`BECAUSE_MAX`] bytes.
    pub because: String,
    /// When, in seconds since 1970 by the clock of the operator's machine. It is only shown.
    pub unix_time: Option<u64>,
}

/// The adoption of the snapshot with this digest, if there is one.
pub fn find<'a>(adopted: &'a [Adoption], sha256: &Digest) -> Option<&'a Adoption> {
    adopted.iter().find(|adoption| adoption.sha256 == *sha256)
}

/// What a restore of `source` loses. The revisions of an adopted file may be those of another history, or from before a bump.
pub fn loss_text(adopted: &[Adoption], source: &RestoreSource, loss: u64) -> String {
    if !(1..BUMP_MIN).contains(&loss)
        && source.object.iter().any(|pin| find(adopted, &pin.sha256).is_some())
    {
        return "any writes that this snapshot lacks are no longer served".into();
    }
    plan::loss_text(loss)
}

/// Whether the snapshot with this manifest key was adopted. The key contains the first digits of the digest.
pub(crate) fn includes_key(adopted: &[Adoption], key: &str) -> bool {
    let of = |adoption: &Adoption| {
        let name = key.strip_suffix(".json").and_then(|name| name.rsplit_once('-'));
        name.is_some_and(|(_, digits)| digits == adoption.sha256.short())
    };
    adopted.iter().any(of)
}

/// The adoptions on record after `new` is added. It replaces an earlier one of the same snapshot. To keep the
/// record small, only the [`ADOPTED_MAX`] latest ones stay, and only those of incarnation `lineage`, from
/// which a restore chooses, and of the one before, whose newest snapshots are kept as well.
pub(crate) fn with_adoption(ctrl: &ClusterRecord, new: Adoption, lineage: u64) -> Vec<Adoption> {
    let stays = |other: &&Adoption| other.inc + 1 >= lineage && other.sha256 != new.sha256;
    let mut adopted: Vec<Adoption> = ctrl.adopted.iter().filter(stays).cloned().collect();
    adopted.push(new);
    let over = adopted.len().saturating_sub(ADOPTED_MAX);
    adopted.drain(..over);
    adopted
}

/// Whether a reason is short enough for the record.
pub const fn is_short(because: &str) -> bool {
    because.len() <= BECAUSE_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    fn adopted(of: &str, inc: u64, because: &str) -> Adoption {
        let (by, because) = ("ada".to_string(), because.to_string());
        Adoption { sha256: Digest::of(of.as_bytes()), inc, by, because, unix_time: Some(1) }
    }

    #[test]
    fn a_second_adoption_replaces_the_first() {
        let mut ctrl = ClusterRecord::new("u".to_string(), Vec::new());
        ctrl.adopted = with_adoption(&ctrl, adopted("a", 1, "first"), 1);
        ctrl.adopted = with_adoption(&ctrl, adopted("b", 1, "other"), 1);
        ctrl.adopted = with_adoption(&ctrl, adopted("a", 1, "second"), 1);
        assert_eq!(ctrl.adopted.len(), 2);
        let found = find(&ctrl.adopted, &Digest::of(b"a")).map(|adopted| adopted.because.as_str());
        assert_eq!(found, Some("second"));
        assert_eq!(find(&ctrl.adopted, &Digest::of(b"c")), None);
    }

    #[test]
    fn only_the_latest_adoptions_are_kept() {
        let mut ctrl = ClusterRecord::new("u".to_string(), Vec::new());
        ctrl.adopted = with_adoption(&ctrl, adopted("old", 1, "of an incarnation that is over"), 1);
        for number in 0..=ADOPTED_MAX {
            ctrl.adopted = with_adoption(&ctrl, adopted(&number.to_string(), 3, "b"), 3);
        }
        assert_eq!(ctrl.adopted.len(), ADOPTED_MAX);
        assert_eq!(find(&ctrl.adopted, &Digest::of(b"old")), None);
        assert_eq!(find(&ctrl.adopted, &Digest::of(b"0")), None, "the oldest is dropped");
        assert!(find(&ctrl.adopted, &Digest::of(b"1")).is_some());
        assert!(is_short("because") && !is_short(&"x".repeat(BECAUSE_MAX + 1)));
    }
}
