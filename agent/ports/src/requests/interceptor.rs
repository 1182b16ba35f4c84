//! Counts each request that a client of S3 or DynamoDB sends. A repeated request counts again, as on the bill.

use super::{RequestCounter, RequestKind};
use aws_smithy_runtime_api::{
    box_error::BoxError,
    client::{
        interceptors::{Intercept, context::BeforeTransmitInterceptorContextRef},
        orchestrator::Metadata,
        runtime_components::RuntimeComponents,
    },
};
use aws_smithy_types::config_bag::ConfigBag;

impl Intercept for RequestCounter {
    fn name(&self) -> &'static str {
        "RequestCounter"
    }

    fn read_before_transmit(
        &self,
        _: &BeforeTransmitInterceptorContextRef<'_>,
        _: &RuntimeComponents,
        config: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        if let Some(kind) = config.load::<Metadata>().and_then(kind_of) {
            self.add(kind);
        }
        Ok(())
    }
}

/// `None` for requests that are free.
fn kind_of(operation: &Metadata) -> Option<RequestKind> {
    let is = |verbs: &[&str]| verbs.iter().any(|verb| operation.name().starts_with(verb));
    if operation.service().eq_ignore_ascii_case("dynamodb") {
        let write = is(&["PutItem", "UpdateItem", "DeleteItem", "TransactWriteItems"]);
        let read = is(&["GetItem", "Query"]).then_some(RequestKind::DynamodbReads);
        read.or_else(|| write.then_some(RequestKind::DynamodbWrites))
    } else if is(&["Delete", "Abort"]) {
        None
    } else if is(&["Get", "Head"]) {
        Some(RequestKind::S3Reads)
    } else if is(&["List"]) {
        Some(RequestKind::S3Listings)
    } else {
        Some(RequestKind::S3Writes)
    }
}
