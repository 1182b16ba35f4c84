//! The agent's unix socket, `<state dir>/agent.sock`: a client sends one JSON request in a line and gets one
//! JSON answer in a line. Only the user who runs the agent may open it.

pub(crate) mod awaited;
pub mod check;
pub mod documents;
pub(crate) mod doctor;
pub(crate) mod setup;
mod newest_snapshot;
pub(crate) mod preview;
pub(crate) mod server;
pub(crate) mod http;
pub mod client;

use agent_ports::limits::TEXT_MAX;
use protocol::manifest::Manifest;
use serde::{Deserialize, Serialize};

/// A request to the agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "kebab-case")]
pub enum AgentRequest {
    /// Asks for the status document.
    Status,
    /// Asks for a restore.
    Restore {
        /// Whether to restore although etcd has a quorum.
        #[serde(default)]
        rollback: bool,
        /// Key of the snapshot's manifest; by default the newest.
        #[serde(default)]
        source: Option<String>,
        /// The operator's name.
        by: String,
        /// The operator's reason.
        because: String,
    },
    /// States that the machine of a member is gone for good.
    Attest {
        /// The member's name.
        name: String,
        /// The operator's name.
        by: String,
        /// How the operator knows it.
        because: String,
    },
    /// Attests that these members' machines are gone, and asks for a restore on the others.
    RestoreWithout {
        /// The members' names.
        names: Vec<String>,
        /// Key of the snapshot's manifest; by default the newest.
        source: Option<String>,
        /// The operator's name.
        by: String,
        /// How the operator knows it.
        because: String,
        /// Only check it.
        dry_run: bool,
    },
    /// Makes the agent's node a member.
    Join {
        /// The member whose place it takes.
        replaces: Option<String>,
        /// The operator's reason.
        because: String,
        /// Only check it.
        dry_run: bool,
    },
    /// Takes a member out of the cluster.
    Remove {
        /// The member's name.
        name: String,
        /// The operator's reason.
        because: String,
        /// Only check it.
        dry_run: bool,
    },
    /// Approves the attempt that waits for an operator.
    Approve {
        /// The attempt's number.
        attempt: u64,
    },
    /// The same for one question. It has a name of its own, so that an earlier agent refuses it and approves nothing.
    ApproveQuestion {
        /// The attempt's number.
        attempt: u64,
        /// The question's id.
        question: String,
    },
    /// Aborts an attempt, a request for a restore, or the replacement of a member.
    Abort,
    /// Replaces a member.
    Replace {
        /// The member's name.
        name: String,
        /// The operator's reason.
        because: String,
    },
    /// Records a member's new name.
    Rename {
        /// The currently registered name.
        old: String,
        /// The new one.
        new: String,
    },
    /// Saves a snapshot now.
    Save,
    /// Permits restores to use a snapshot.
    Adopt {
        /// The snapshot's digest, 64 hexadecimal digits.
        sha256: String,
        /// The incarnation in whose folder the snapshot is or will be.
        inc: u64,
        /// The operator's name.
        by: String,
        /// How the operator knows that it is right.
        because: String,
        /// Seconds since 1970, by the operator's clock.
        #[serde(default)]
        said: Option<u64>,
    },
    /// Keeps the agents from beginning a restore or a replacement.
    Pause {
        /// The operator's reason.
        because: String,
    },
    /// The same for a time. It has a name of its own, so that an earlier agent refuses it and does not pause for ever.
    PauseFor {
        /// The operator's reason.
        because: String,
        /// For how long.
        seconds: u64,
    },
    /// Ends the pause.
    Resume,
    /// Previews a restore request.
    Preview {
        /// Whether to restore although etcd has a quorum.
        rollback: bool,
        /// Key of the snapshot's manifest, if the operator named one.
        source: Option<String>,
        /// The oldest etcd that can open the snapshot.
        min_etcd: Option<String>,
    },
}

/// A request with the name of the operator who sends it, for the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SignedRequest {
    #[serde(flatten)]
    pub(crate) request: AgentRequest,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) operator: Option<String>,
    /// The status must have the newest snapshot in the bucket, and not only the newest in the votes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) reads_bucket: bool,
}

impl SignedRequest {
    /// The request, attributed to the user who runs this process.
    pub(crate) fn new(request: &AgentRequest) -> Self {
        Self { request: request.clone(), operator: Some(operator_name()), reads_bucket: false }
    }
}

/// The name of the operator, which is stored with a command.
pub(crate) fn operator_name() -> String {
    let names = ["SUDO_USER", "USER", "LOGNAME"].into_iter();
    names.filter_map(|name| std::env::var(name).ok()).find(|name| !name.is_empty()).unwrap_or_else(
        || {
            let uid = rustix::process::getuid();
            if uid.is_root() { "root".into() } else { format!("uid {}", uid.as_raw()) }
        },
    )
}

impl AgentRequest {
    /// Whether it is a command that is only checked.
    pub(crate) const fn is_dry_run(&self) -> bool {
        matches!(
            self,
            Self::RestoreWithout { dry_run: true, .. }
                | Self::Join { dry_run: true, .. }
                | Self::Remove { dry_run: true, .. }
        )
    }

    /// The members that it names, if the coordinator looks them up.
    pub(crate) fn names(&self) -> &[String] {
        match self {
            Self::RestoreWithout { names, .. } => names,
            Self::Join { replaces, .. } => replaces.as_slice(),
            Self::Attest { name, .. }
            | Self::Remove { name, .. }
            | Self::Rename { old: name, .. } => std::slice::from_ref(name),
            Self::Status
            | Self::Restore { .. }
            | Self::Approve { .. }
            | Self::ApproveQuestion { .. }
            | Self::Abort
            | Self::Replace { .. }
            | Self::Save
            | Self::Adopt { .. }
            | Self::Pause { .. }
            | Self::PauseFor { .. }
            | Self::Resume
            | Self::Preview { .. } => &[],
        }
    }

    /// Refuses texts that are too long. They are stored in the lock table, which every agent reads all the
    /// time.
    ///
    /// # Errors
    /// One sentence with the length and the limit.
    pub(crate) fn check_texts(&self) -> Result<(), String> {
        let (member, reason) = ("the member's name", "the reason");
        let operator = "your name ($SUDO_USER or $USER)";
        let texts: [(&str, &str); 3] = match self {
            Self::Restore { source, by, because, .. }
            | Self::RestoreWithout { source, by, because, .. } => {
                let source = source.as_deref().unwrap_or_default();
                [("the manifest's key", source), (operator, by), (reason, because)]
            }
            Self::Attest { name, by, because } => {
                [(member, name), (operator, by), (reason, because)]
            }
            Self::Adopt { by, because, .. } => [(member, ""), (operator, by), (reason, because)],
            Self::Replace { name, because } | Self::Remove { name, because, .. } => {
                [(member, name), (operator, ""), (reason, because)]
            }
            Self::Rename { old, new } => [(member, old), (member, new), (reason, "")],
            Self::Pause { because }
            | Self::PauseFor { because, .. }
            | Self::Join { because, .. } => [(member, ""), (operator, ""), (reason, because)],
            Self::Status
            | Self::Preview { .. }
            | Self::Approve { .. }
            | Self::ApproveQuestion { .. }
            | Self::Abort
            | Self::Save
            | Self::Resume => {
                return Ok(());
            }
        };
        let long = texts.into_iter().find(|(_, text)| text.len() > TEXT_MAX);
        long.map_or(Ok(()), |(what, text)| {
            Err(format!("{what} is {} bytes long; the limit is {TEXT_MAX} bytes", text.len()))
        })
    }
}

/// `requorum.told/1`: the reply to an operator's command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplyDocument {
    /// Always `requorum.told/1`.
    #[serde(default)]
    pub(crate) schema: String,
    /// Whether the command was accepted.
    pub(crate) accepted: bool,
    /// A reason code.
    pub(crate) code: String,
    /// What happens now, or why the command was refused.
    pub(crate) sentence: String,
    /// The snapshot, after a request to save one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) saved: Option<SavedDocument>,
}

/// `requorum.saved/1`: a snapshot that was saved and verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedDocument {
    /// Always `requorum.saved/1`.
    pub(crate) schema: String,
    /// Key of its manifest, below the cluster's prefix.
    pub(crate) key: String,
    /// Its revision.
    pub(crate) revision: u64,
    /// Its size in bytes.
    pub(crate) size: u64,
    /// Its digest, 64 hexadecimal digits.
    pub(crate) sha256: String,
    /// Why it is doubtful: no restore uses it by itself then.
    #[serde(default)]
    pub(crate) doubt: Option<String>,
}

impl ReplyDocument {
    /// A reply without a snapshot.
    pub(crate) fn new(
        accepted: bool,
        code: impl Into<String>,
        sentence: impl Into<String>,
    ) -> Self {
        Self {
            schema: "requorum.told/1".into(),
            accepted,
            code: code.into(),
            sentence: sentence.into(),
            saved: None,
        }
    }
}

impl From<&Manifest> for SavedDocument {
    fn from(manifest: &Manifest) -> Self {
        Self {
            schema: "requorum.saved/1".into(),
            key: manifest.key(),
            revision: manifest.revision,
            size: manifest.size,
            sha256: manifest.sha256.to_string(),
            doubt: manifest.doubt.map(|doubt| doubt.name().to_owned()),
        }
    }
}
