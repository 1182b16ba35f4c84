//! Finds out from a seat's last vote that the lock table lacks a claim, because it was restored from a backup
//! (docs/protocol/pods.md#an-older-lock-table).

use crate::coordinator::cluster_view::ClusterView;

impl ClusterView<'_> {
    /// Whether this volume ran the seat's member last, whichever volume the lock table names. Had the member moved on from
    /// here, this volume would have a marker.
    pub(crate) fn has_run_last(&self) -> bool {
        let (me, own) = (&self.core.me.instance, &self.observation.persistent_state.ran);
        self.volume().is_some_and(|it| it.marker.is_none())
            && own
                .as_ref()
                .is_some_and(|it| it.instance == *me && self.held() == Some(it.member_id))
            && self.core.known.votes.last(self.seat_id).is_some_and(|it| it.instance == *me)
    }

    /// Whether this volume's member may have replaced the one on record, because etcd's voters may differ from the records.
    pub(crate) fn has_unrecorded_member(&self) -> bool {
        let own = self.observation.persistent_state.ran.as_ref();
        own.is_some_and(|own| {
            (own.inc, self.held()) == (self.ctrl.inc, Some(own.member_id))
                && self.mine.ran.as_ref().is_none_or(|it| it.member_id != own.member_id)
        }) && self.owner().is_none()
            && self.ctrl.drift.is_some()
    }

    /// Whether this volume has a marker, and it is unknown if another one has used that sign-off.
    pub(crate) fn is_sign_off_in_doubt(&self) -> bool {
        let marker =
            self.volume().and_then(|it| it.marker.as_ref()).filter(|_| self.owner().is_none());
        let vote = self.core.known.votes.last(self.seat_id);
        let (Some(marker), Some(vote), Some(owner)) = (marker, vote, &self.mine.owner) else {
            return false;
        };
        let me = &self.core.me.instance;
        if self.mine.is_gone(me) {
            return false;
        }
        if owner.instance == *me {
            // A volume that has just moved has not voted under its new id yet.
            return vote.instance != *me && vote.nonce != *marker;
        }
        vote.instance == *me || self.ran_here()
    }
}
