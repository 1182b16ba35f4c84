//! Lists the deleted objects of Kubernetes, and brings them back (`docs/reference/kube.md`).

pub(super) mod object;
pub mod names;
pub mod encryption;
pub mod selector;
pub mod storage;
pub mod samples;
mod deletions;
mod request;
mod causes;
mod listing;
mod rules;
mod service;
mod collector;
mod warnings;
pub mod undelete;
mod writing;
