//! Names, numbers and limits that all other modules use.

pub mod large_list;
pub mod limits;
pub mod time;
pub mod url;
pub mod cluster;
pub mod version;
pub mod named;
pub mod pace;
pub mod skew;
