//! The JSON document of `setup -o json`. Fields may be added, but never changed or removed.

use crate::installer::AddedLines;
use serde::Serialize;

/// `requorum.setup/1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct SetupDocument {
    /// Always `requorum.setup/1`.
    pub(crate) schema: &'static str,
    /// etcd's unit.
    pub(crate) unit: String,
    /// The name of its member.
    pub(crate) member: String,
    /// The member's data directory.
    pub(crate) data_dir: String,
    /// What the host lacked.
    pub(crate) files: Vec<AddedLines>,
    /// Whether that was written.
    pub(crate) written: bool,
    /// What the choice between diverged histories does, and what speaks against it.
    pub(crate) warnings: Vec<String>,
    /// The agent's answer to it, or null.
    pub(crate) requested: Option<String>,
}
