//! Servers for S3, DynamoDB and EC2 that run in the process of a test or a drill, and can be made to fail.

pub mod trouble;
pub mod policy;
pub mod relay;
pub mod link;
pub mod object_files;
pub mod object_store;
mod object_access;
mod object_uploads;
pub mod object_server;
mod table_access;
pub mod table_server;
pub mod cloud_server;
pub mod outside;
pub mod stores;
pub mod front;
pub mod moto;
pub mod azurite;
