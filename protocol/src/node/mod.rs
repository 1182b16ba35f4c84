//! One machine: what its agent observes, what its data is, and whether its etcd may start.

pub mod observation;
pub mod provenance;
pub mod member_data;
pub mod divergence;
pub mod boot;
pub mod start;
pub mod unit_exit;
pub mod pod;
pub mod restart;
