//! The released path of these types.

pub use crate::registry::{AddedFields, Diverged, FieldChange, OtherDataDir};
