//! The plans of `repair-table` and `move-lock`.

pub mod moving;
pub mod repair;
