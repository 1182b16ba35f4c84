//! Keeps the writes of a volume that ran the seat's member under another claim (docs/protocol/pods.md#taking-the-seat).
//!
//! Its id is new, so no fence waits for its log, and an operator may attest the machine that it was.

use crate::coordinator::cluster_view::{ClusterView, Step};

impl ClusterView<'_> {
    /// Whether the member on record ran on this volume, or on one that it was copied from, and nothing shows later data.
    /// If it was started without the stores after a sign-off, a new leader may have replaced the uncommitted end of that log.
    pub(super) fn may_have_last_data(&self) -> bool {
        let (own, recorded) = (&self.observation.persistent_state.ran, &self.mine.ran);
        let log = self.records.left_log(self.seat_id);
        own.as_ref().zip(recorded.as_ref()).is_some_and(|(own, it)| {
            (&own.instance, own.inc, own.member_id) == (&it.instance, self.ctrl.inc, it.member_id)
                && self.held() == Some(it.member_id)
        }) && self.core.known.votes.seat_read_at(self.seat_id).is_some()
            && log.is_none_or(|it| self.data().last_index >= Some(it.summary.commit))
            && !self.ran_here()
    }

    /// Whether only an operator can tell this volume from a copy of the one that has the seat's member.
    pub(crate) fn may_be_kept(&self) -> bool {
        let both = self.ctrl.seat(self.seat_id).zip(self.mine.owner.as_ref());
        let Some((seat, owner)) = both else { return false };
        let may_move = self.is_sign_off_current(owner)
            && self.is_claimed_in_this_cluster(seat)
            && self.has_signed_off_data();
        let is_given_up = self.mine.ran.as_ref().is_some_and(|it| self.mine.is_gone(&it.instance));
        self.may_have_last_data()
            && owner.instance != self.core.me.instance
            && !may_move
            && !is_given_up
    }

    /// Whether this volume may be the only one with the last writes, and has yet to save them. Only data that etcd
    /// refuses is given up: a bucket or a full disk may recover.
    pub(crate) fn owes_salvage(&self) -> bool {
        self.volume().is_some()
            && self.core.known.saves.copied.is_none()
            && !self.copies_are_refused()
            && (self.may_have_last_data() || self.has_unrecorded_member())
            && !self.has_signed_off_data()
            && self.ctrl.opened
            && !self.quorum_is_proven()
    }

    pub(super) fn save_what_may_be_last(&self) -> Option<Step> {
        let is_alone = self.records.has_signed_off(self.seat_id)
            || self.mine.is_vacant()
            || self.is_owner_silent(self.seat_id);
        let text = "saves the data of this volume, because it may have the last writes";
        self.salvage_volume(text).filter(|_| is_alone && self.owes_salvage())
    }
}
