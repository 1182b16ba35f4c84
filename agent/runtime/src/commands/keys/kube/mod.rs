//! Lists the deleted objects of Kubernetes, and brings them back (`docs/reference/kube.md`).

pub(super) mod object;
pub mod names;
pub mod encryption;
pub mod storage;
pub mod samples;
mod deletions;
mod causes;
mod listing;
mod rules;
pub mod undelete;
