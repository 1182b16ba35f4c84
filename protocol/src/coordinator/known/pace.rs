//! Remembers how long the cluster has been healthy, and when the recorded pace last changed.

use crate::{
    observation::EtcdStatus,
    pace::AgentPace,
    time::{Moment, Span},
    vote::Vote,
};
use alloc::boxed::Box;

/// What an agent's own pace depends on, beside the present view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct PaceHistory {
    /// The pace on record, and when it was first read.
    pub(crate) recorded: (AgentPace, Moment),
    /// When the end of a wake-up was read, if the pace has been fast since.
    pub(crate) woken: Option<Moment>,
    /// Since when nothing has required the fast pace; `None` while something does.
    pub(crate) calm_since: Option<Moment>,
    /// Why this agent last needed the fast pace.
    pub(crate) disturbance: Option<&'static str>,
    /// When an operator last gave a command.
    pub(crate) commanded: Option<Moment>,
    /// The last vote that this agent sent.
    pub(crate) sent: Option<Box<Vote>>,
    /// When the other members were last pinged at the slow pace, and how many answered.
    pub(crate) pinged: Option<(Moment, usize)>,
    /// Raft's term and the applied index, as this machine's member last reported them.
    seen: Option<(u64, u64)>,
    /// When the member's applied index first advanced after the saver's last claim.
    pub(crate) written_since: Option<Moment>,
    /// Treat the wake-up timeout as elapsed. Only the explorer sets this.
    pub(crate) is_woken: bool,
}

impl PaceHistory {
    pub(crate) const fn disturb(&mut self, why: &'static str) {
        if self.calm_since.is_some() || self.disturbance.is_none() {
            self.disturbance = Some(why);
        }
        (self.calm_since, self.pinged) = (None, None);
    }

    pub(crate) fn see(&mut self, at: Moment, status: &EtcdStatus) {
        if let Some((term, applied)) = self.seen.replace((status.term, status.applied)) {
            if term != status.term {
                self.disturb("etcd held a leader election");
            }
            if applied != status.applied {
                self.written_since.get_or_insert(at);
            }
        }
    }

    /// Records a ping. Only a drop in the number of answers counts, because a firewall may block some members for good.
    pub(crate) fn take_ping(&mut self, asked: Moment, answering: usize) {
        if self.pinged.replace((asked, answering)).is_some_and(|(_, before)| answering < before) {
            self.disturb("another member stopped responding");
        }
    }

    /// How long the recorded pace has been unchanged.
    pub(crate) fn stood(&self, now: Moment) -> Span {
        if self.is_woken { Span(u64::MAX) } else { now.since(self.recorded.1) }
    }

    /// Treats all timeouts of the pace as elapsed if `is_hasty`, otherwise none.
    #[cfg(debug_assertions)]
    pub(crate) const fn begin_turn(&mut self, is_hasty: bool) {
        self.is_woken = is_hasty;
    }
}
