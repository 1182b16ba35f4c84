//! What operators ask of the coordinator, and its replies.

use crate::{
    cluster::{Digest, SeatId},
    manifest::Manifest,
    reason::Reason,
    registry::RestoreRequest,
};
use alloc::{boxed::Box, string::String, vec::Vec};

/// Connects a command and its reply. The agent numbers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// What an operator asks for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    /// Restore the cluster.
    Restore(RestoreRequest),
    /// The machine that ran this seat's member is gone for good.
    Attest {
        /// The seat.
        seat_id: SeatId,
        /// Who states it.
        by: String,
        /// How they know.
        because: String,
    },
    /// Like `Attest`, but by the seat's name, for a node that has no seat itself.
    AttestNamed {
        /// The seat's name.
        name: String,
        /// Who states it.
        by: String,
        /// How they know.
        because: String,
    },
    /// Attest that these members' machines are gone, and restore the cluster on the others.
    RestoreWithout {
        /// The members' names.
        names: Vec<String>,
        /// The restore.
        request: RestoreRequest,
    },
    /// Make this node a member.
    Join {
        /// The member whose place it takes.
        replaces: Option<String>,
        /// Why.
        because: String,
    },
    /// Take a member out of the cluster.
    Remove {
        /// Its name.
        name: String,
        /// Why.
        because: String,
    },
    /// Check a command and reply as usual, but record nothing.
    DryRun(Box<Self>),
    /// Let the attempt that waits for the operator go on.
    Approve {
        /// The attempt's number. It keeps an operator from approving another attempt than the one they read
        /// about.
        attempt: u64,
    },
    /// Like `Approve`, but only if the attempt still asks this question.
    ApproveQuestion {
        /// The attempt's number.
        attempt: u64,
        /// The [id](crate::registry::Question::id) of the question.
        question: String,
    },
    /// Abort the attempt.
    Abort,
    /// Replace one member at once, without the usual wait.
    Replace {
        /// The seat.
        seat_id: SeatId,
        /// Why.
        because: String,
    },
    /// Give a seat the new `ETCD_NAME` of its node.
    Rename {
        /// The name on record.
        old: String,
        /// The new one.
        new: String,
    },
    /// Save a snapshot now.
    Save,
    /// Allow a restore of a snapshot that is doubtful, or that is from another cluster.
    Adopt {
        /// The snapshot's digest.
        sha256: Digest,
        /// The incarnation in whose folder the snapshot is or will be.
        inc: u64,
        /// Who allows it.
        by: String,
        /// Why they trust it.
        because: String,
        /// When, in seconds since 1970 by the clock of the operator's machine. It is only shown.
        unix_time: Option<u64>,
    },
    /// Begin no restore and no replacement until `resume`.
    Pause {
        /// Why.
        because: String,
        /// When the pause ends by itself, in seconds since 1970. `because` must name that time, so that no other
        /// pause has the same text (`wire/ctrl_v1.rs`).
        until: Option<u64>,
    },
    /// End the pause.
    Resume,
    /// End the pause if it has expired. The agent sends this, because the coordinator has no wall clock.
    EndPause {
        /// The present time, in seconds since 1970 by the stores' clock.
        unix_time: u64,
    },
}

impl Command {
    /// Whether the command depends on which agents are silent, and so requires the fast pace. A node without a seat may
    /// give these commands too.
    pub(crate) const fn needs_silence(&self) -> bool {
        if let Self::DryRun(command) = self {
            return command.needs_silence();
        }
        matches!(
            self,
            Self::Attest { .. }
                | Self::AttestNamed { .. }
                | Self::RestoreWithout { .. }
                | Self::Join { .. }
                | Self::Remove { .. }
                | Self::Rename { .. }
        )
    }

    /// The verb of the command line.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Restore(_) | Self::RestoreWithout { .. } => "restore",
            Self::Attest { .. } | Self::AttestNamed { .. } => "attest",
            Self::Join { .. } => "join",
            Self::Remove { .. } => "remove",
            Self::DryRun(command) => command.name(),
            Self::Approve { .. } | Self::ApproveQuestion { .. } => "approve",
            Self::Abort => "abort",
            Self::Replace { .. } => "replace",
            Self::Rename { .. } => "rename",
            Self::Save => "save",
            Self::Adopt { .. } => "adopt",
            Self::Pause { .. } => "pause",
            Self::Resume | Self::EndPause { .. } => "resume",
        }
    }
}

/// The reply to an operator's command.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CommandReply {
    /// The request is recorded; `requorum status` shows its progress.
    Accepted(Reason),
    /// The requested snapshot is in the bucket.
    Saved(Box<Manifest>),
    /// The command is refused, with the reason and what to do.
    Refused(Reason),
}
