//! Tests of the agent's clients for S3, DynamoDB and EC2 against local servers.

mod access;
mod cloud_contract;
mod object_store_contract;
mod registry_contract;
