//! What an operator has agreed to give up.

use super::question::Proposal;
use alloc::{string::String, vec::Vec};

/// What the operator was shown with the last command that may give up data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Confirmation {
    pub(crate) inc: u64,
    /// The revision and the loss that `restore --without` named.
    pub(crate) proposal: Option<Proposal>,
    /// The ids of the records of diverged data that may be set aside.
    pub(crate) diverged: Vec<String>,
    /// The node that `restore --keep` named.
    pub(crate) kept: Option<String>,
    /// The command was `replace`. Any other gives up no data unless its restore is committed.
    pub(crate) replaces: bool,
}
