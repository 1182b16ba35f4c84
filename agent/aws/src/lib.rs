//! The ports that are reached over HTTP: S3, DynamoDB, EC2, Azure, Kubernetes and the webhook. The clock is here
//! because it is corrected by the dates of the stores' responses.

pub mod clock;
pub mod aws;
pub mod azure;
pub mod dynamodb;
pub mod kubernetes;
pub mod s3;
pub mod webhook;
