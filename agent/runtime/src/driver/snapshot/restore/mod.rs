//! Downloads and checks snapshots and operators' files, and restores members from them.

pub(crate) mod download;
pub(crate) mod apply;
pub(crate) mod cache;
pub(crate) mod member;
pub(crate) mod rehearse;
pub(crate) mod import;
pub(crate) mod foreign_file;
pub(crate) mod unpack;
