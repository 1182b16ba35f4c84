//! The files without which a snapshot of Kubernetes is useless (`docs/reference/bundle.md`).

pub mod authority;
pub mod files;
pub mod placing;
