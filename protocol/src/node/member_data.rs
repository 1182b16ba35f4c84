//! Classifies a data directory relative to its expected member: for example intact, damaged, or an older copy.
//!
//! Votes, fences, replacements and starts all use this answer. `docs/reference/data-directory.md` has a table of all
//! cases.

use crate::{
    cluster::{ClusterId, MemberId},
    mutant::{self, Mutant},
    observation::{DataIncarnation, LogState, MemberData, MemberHost, MemberProgress},
};
use alloc::{format, string::String};

/// Whether etcd starts with this data, as far as this agent knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EtcdVerdict {
    /// Unknown: it was not tried, or it failed for a reason that says nothing about the data.
    #[default]
    NotKnown,
    /// etcd started with the data or with a copy of it.
    Started,
    /// etcd refuses the content of a copy.
    Refused,
}

/// What is known about the member whose data should be there.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExpectedData<'a> {
    /// What this machine ran last, as the lock table or its own files record it.
    pub ran: Option<&'a MemberHost>,
    /// The id of its etcd cluster, if known.
    pub cluster: Option<ClusterId>,
    /// The member that must be there. `None`: any member, because members are being replaced or were changed
    /// by hand.
    pub member: Option<MemberId>,
    /// The highest raft index that was recorded for this seat, and its member.
    pub reached: Option<MemberProgress>,
    /// Whether etcd starts with the data.
    pub verdict: EtcdVerdict,
    /// The directory has not changed for as long as an attempt waits for a missing member.
    pub unchanged_for_long: bool,
}

/// The state of a data directory relative to its expected member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DataCondition {
    /// There is no log, because a restored member is being put in place.
    Swapping,
    /// The directory's content can't be determined.
    Unreadable,
    /// There is no log, and the volume can't be written. This does not prove that the data is lost.
    ReadOnly,
    /// There is no log on the volume that the member ran on. The database may still be there.
    NoLog,
    /// The volume that the member ran on is not mounted here, and this one has no log that it could use.
    VolumeAway,
    /// There is no log, and another volume is mounted here. The one that the member ran on has not been
    /// attached to this machine for a long time.
    NewVolume,
    /// The log belongs to another member.
    OtherMember,
    /// An older copy of the disk: the log ends before the index that was recorded for the member. It may also
    /// be the log of an earlier member on the same volume.
    OlderCopy,
    /// The log is cut short or has a gap, so that it ends before the last entry that the database has applied.
    CutLog,
    /// The log belongs to the member, and etcd refuses this data.
    Damaged,
    /// The log belongs to the member, and it is unknown whether etcd starts with this data.
    Unproven,
    /// The log belongs to the member, and etcd started with this data.
    Intact,
}

impl DataCondition {
    /// Whether the member's data is lost, or useless. It is never started again: the member is replaced, or
    /// counts as lost in a restore.
    pub const fn is_lost(self) -> bool {
        match self {
            Self::NoLog | Self::NewVolume | Self::OlderCopy | Self::CutLog | Self::Damaged => true,
            Self::Swapping
            | Self::Unreadable
            | Self::ReadOnly
            | Self::VolumeAway
            | Self::OtherMember
            | Self::Unproven
            | Self::Intact => false,
        }
    }

    /// Whether etcd may start with this data, if nothing else forbids it.
    pub const fn may_start(self) -> bool {
        matches!(self, Self::Unproven | Self::Intact)
    }
}

/// Classifies `data` relative to its expected member.
pub fn examine(data: &MemberData, of: &ExpectedData<'_>) -> DataCondition {
    let recorded = of.ran.map(|ran| ran.fs.as_str());
    let on_its_volume = recorded.is_some_and(|fs| data.is_on(fs));
    let is_new_volume = is_replaced(data, recorded) && is_long(of);
    let is_only_copy = recorded.is_none() || on_its_volume || is_new_volume;
    match &data.log {
        LogState::Missing if data.swap.is_some() => DataCondition::Swapping,
        LogState::Missing if !data.writable => DataCondition::ReadOnly,
        LogState::Missing if on_its_volume => DataCondition::NoLog,
        LogState::Missing if is_new_volume => DataCondition::NewVolume,
        LogState::Missing => DataCondition::VolumeAway,
        LogState::Unreadable(_) if on_its_volume && of.verdict == EtcdVerdict::Refused => {
            DataCondition::Damaged
        }
        LogState::Unreadable(_) => DataCondition::Unreadable,
        LogState::Present { .. } if on_its_volume && is_of_earlier_incarnation(data, of.ran) => {
            DataCondition::OlderCopy
        }
        // A restore put the member on another volume. Never classify this data as lost: it may belong to another
        // cluster, and would then be moved aside.
        LogState::Present { cluster_id, .. }
            if is_of_earlier_incarnation(data, of.ran)
                && of.cluster.is_some_and(|present| present != *cluster_id) =>
        {
            DataCondition::VolumeAway
        }
        LogState::Present { cluster_id, member_id }
            if of.member.is_some_and(|id| id != *member_id) =>
        {
            // an earlier member of this seat; if it had come after the recorded one, its log would be longer
            let older = of.cluster == Some(*cluster_id)
                && on_its_volume
                && of.member.is_some_and(|id| ends_too_early(data, id, of.reached));
            if older { DataCondition::OlderCopy } else { DataCondition::OtherMember }
        }
        LogState::Present { member_id, .. } if ends_too_early(data, *member_id, of.reached) => {
            DataCondition::OlderCopy
        }
        LogState::Present { .. } if why_log_is_cut(data, of.ran).is_some() => DataCondition::CutLog,
        LogState::Present { .. } => match of.verdict {
            EtcdVerdict::Refused if mutant::is(Mutant::RefusedStarts) => DataCondition::Unproven,
            EtcdVerdict::Refused if is_only_copy => DataCondition::Damaged,
            // a copy of the member's volume is mounted, and the original may be intact
            EtcdVerdict::Refused => DataCondition::VolumeAway,
            EtcdVerdict::NotKnown => DataCondition::Unproven,
            EtcdVerdict::Started => DataCondition::Intact,
        },
    }
}

/// Whether a log without a database, or a database without a log, means data loss. Not if no agent ever saw both: the
/// missing part may be on a disk that no setting names.
pub const fn is_other_half_lost(
    ran: Option<&MemberHost>,
    belongs: Option<&DataIncarnation>,
    is_swapping: bool,
) -> bool {
    ran.is_some() || belongs.is_some() || is_swapping
}

/// Whether the data is from an earlier incarnation than the one that this machine ran.
fn is_of_earlier_incarnation(data: &MemberData, ran: Option<&MemberHost>) -> bool {
    data.incarnation.as_ref().zip(ran).is_some_and(|(belongs, ran)| belongs.inc < ran.inc)
}

fn is_long(of: &ExpectedData<'_>) -> bool {
    of.unchanged_for_long || mutant::is(Mutant::NewVolumeAtOnce)
}

/// Whether the log ends before the index that was recorded for this member. A restored member has a log of
/// its own and is not compared.
fn ends_too_early(data: &MemberData, member_id: MemberId, reached: Option<MemberProgress>) -> bool {
    let is_of_member = |reached: &MemberProgress| reached.member_id == member_id;
    let reached = reached.filter(is_of_member).filter(|_| !mutant::is(Mutant::OlderCopyStarts));
    reached.zip(data.last_index).is_some_and(|(reached, last)| last < reached.index)
}

/// Describes the log of the member that `ran` here, if it ends before the last entry that its database has applied.
/// etcd starts with such data, but may help to commit other entries at those indexes, and then does not apply them.
pub(crate) fn why_log_is_cut(data: &MemberData, ran: Option<&MemberHost>) -> Option<String> {
    let (last, applied) = (data.last_index?, data.database.as_ref()?.last.index);
    (last < applied && data.log.owner()?.1 == ran?.member_id).then(|| {
        format!("the log is cut short or has a gap: it ends at index {last}, but the database has applied index {applied}")
    })
}

/// Whether another volume is mounted in place of the recorded one, and that one is not attached to this
/// machine. If the directory has no volume of its own, it may lie beneath an empty mount point.
fn is_replaced(data: &MemberData, recorded: Option<&str>) -> bool {
    let attached = data.attached.as_ref();
    data.mounted && recorded.zip(attached).is_some_and(|(fs, all)| !all.iter().any(|id| id == fs))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Instance;

    /// Version 0.1.0 could not read UUIDs if its unit hid the devices.
    #[test]
    fn a_volume_is_found_by_the_id_that_an_earlier_version_recorded() {
        let ran = |fs: &str| MemberHost {
            inc: 1,
            instance: Instance("i".into()),
            member_id: MemberId(1),
            plan: "".into(),
            fs: fs.into(),
        };
        let data = MemberData {
            stated_fs: Some("fsid:07".into()),
            mounted: true,
            ..MemberData::empty(Some("uuid:1b2c".into()))
        };
        let state =
            |fs| examine(&data, &ExpectedData { ran: Some(&ran(fs)), ..ExpectedData::default() });
        assert_eq!([state("uuid:1b2c"), state("fsid:07")], [DataCondition::NoLog; 2]);
        assert_eq!([state("uuid:07"), state("fsid:08")], [DataCondition::VolumeAway; 2]);
    }

    /// The disk was restored from a copy that is older than the replacement of the member.
    #[test]
    fn an_earlier_member_on_the_members_own_volume_is_an_older_copy() {
        let ran = MemberHost {
            inc: 1,
            instance: Instance("i".into()),
            member_id: MemberId(2),
            plan: "".into(),
            fs: "fs".into(),
        };
        let log = LogState::Present { cluster_id: ClusterId(1), member_id: MemberId(1) };
        let state = |fs: &str, last| {
            let data = MemberData {
                log: log.clone(),
                occupied: true,
                last_index: Some(last),
                ..MemberData::empty(Some(fs.into()))
            };
            let reached = Some(MemberProgress { member_id: MemberId(2), index: 9 });
            let (member, cluster) = (Some(MemberId(2)), Some(ClusterId(1)));
            let of = ExpectedData {
                ran: Some(&ran),
                cluster,
                member,
                reached,
                ..ExpectedData::default()
            };
            examine(&data, &of)
        };
        assert_eq!(state("fs", 5), DataCondition::OlderCopy);
        assert_eq!(state("fs", 12), DataCondition::OtherMember, "it was put there by hand later");
        assert_eq!(state("another", 5), DataCondition::OtherMember, "the wrong volume is mounted");
    }

    /// A damaged copy of the member's volume is mounted. Nothing is known of its own volume.
    #[test]
    fn damage_on_another_volume_is_no_loss_until_the_members_own_is_gone_for_long() {
        let ran = MemberHost {
            inc: 1,
            instance: Instance("i".into()),
            member_id: MemberId(1),
            plan: "".into(),
            fs: "own".into(),
        };
        let state = |fs: &str, unchanged_for_long| {
            let data = MemberData {
                log: LogState::Present { cluster_id: ClusterId(1), member_id: MemberId(1) },
                occupied: true,
                mounted: true,
                attached: Some(alloc::vec![fs.into()]),
                ..MemberData::empty(Some(fs.into()))
            };
            let verdict = EtcdVerdict::Refused;
            let of = ExpectedData {
                ran: Some(&ran),
                verdict,
                unchanged_for_long,
                ..ExpectedData::default()
            };
            examine(&data, &of)
        };
        assert_eq!(state("own", false), DataCondition::Damaged);
        assert_eq!(state("copy", false), DataCondition::VolumeAway);
        assert_eq!(state("copy", true), DataCondition::Damaged);
    }

    /// A restore was interrupted right after it had put its member in place. The log of that member begins
    /// anew.
    #[test]
    fn the_index_of_the_old_member_does_not_count_for_a_restored_one() {
        let log_of = |id| LogState::Present { cluster_id: ClusterId(1), member_id: MemberId(id) };
        let data = |id| MemberData {
            log: log_of(id),
            occupied: true,
            last_index: Some(5),
            ..MemberData::empty(Some("fs".into()))
        };
        let reached = Some(MemberProgress { member_id: MemberId(1), index: 9 });
        let of = ExpectedData { reached, ..ExpectedData::default() };
        assert_eq!(examine(&data(1), &of), DataCondition::OlderCopy);
        assert_eq!(examine(&data(2), &of), DataCondition::Unproven);
    }
}
