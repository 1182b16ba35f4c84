//! The lock table in DynamoDB. Writes a row by `UpdateItem` with a condition, or by `TransactWriteItems` if
//! other rows must meet conditions too. Reads by consistent `Query` calls.
//!
//! A refused write may have been applied by an earlier try of the same call whose answer was lost. Then the
//! row carries the write's `op_id`, and the write counts as applied (docs/protocol/records.md#conditional-writes).

pub(crate) mod attributes;
pub mod expressions;

use crate::{
    aws::{
        errors::meaning,
        retry::{TryResult, retry_concurrent},
    },
    dynamodb::{
        attributes::{Attributes, to_json},
        expressions::{Expressions, ROW, UID},
    },
};
use agent_ports::{
    object_store::StoreError,
    registry::{PROBE_ROW, Registry, RowWrite, TableRow},
};
use async_trait::async_trait;
use aws_sdk_dynamodb::{
    Client,
    error::SdkError,
    operation::{transact_write_items::TransactWriteItemsError, update_item::UpdateItemError},
    types::{
        AttributeDefinition, AttributeValue, BillingMode, CancellationReason, ConditionCheck,
        KeySchemaElement, KeyType, ReturnValuesOnConditionCheckFailure, ScalarAttributeType,
        TableDescription, TableStatus, TransactWriteItem, Update,
    },
};
use protocol::{
    registry::{Guard, WriteOutcome},
    wire::row_names,
};
use std::time::Duration;

/// How long a new table may take to become active.
const CREATION: Duration = Duration::from_secs(120);
/// How often its status is read meanwhile.
const CREATION_POLL: Duration = Duration::from_millis(250);
/// Longest client request token (DynamoDB TransactWriteItems).
const TOKEN_MAX: usize = 36;
/// The version of global tables whose description lists no replicas.
const FIRST_GLOBAL_TABLES: &str = "2017.11.29";
/// The attribute that identifies the last write of a row.
const OP_ID: &str = "op_id";

/// One DynamoDB table.
#[derive(Clone, Debug)]
pub struct DynamoTable {
    client: Client,
    table: String,
}

/// The result of one try of a write.
enum Outcome {
    /// This try applied it.
    Applied,
    /// A condition did not hold. With the row, if the answer shows it.
    Refused(Option<Attributes>),
    /// Another write was in progress.
    Concurrent(StoreError),
}

impl DynamoTable {
    /// The table `table`, which need not exist yet.
    pub fn new(client: Client, table: impl Into<String>) -> Self {
        Self { client, table: table.into() }
    }

    fn at(&self, doing: &str, what: &str) -> String {
        format!("{doing} {what} in DynamoDB table {}", self.table)
    }

    async fn update(&self, uid: &str, write: &RowWrite) -> Result<Outcome, StoreError> {
        let doing = self.at("writing", &write.row);
        let mut expressions = Expressions::default();
        let condition = expressions.condition(&write.guard);
        let update = expressions
            .update(&write.set, &write.remove)
            .map_err(|why| StoreError::Bad(format!("{doing}: {why}")))?;
        let answer = self
            .client
            .update_item()
            .table_name(&self.table)
            .set_key(Some(key(uid, &write.row)))
            .update_expression(update)
            .condition_expression(condition)
            .set_expression_attribute_names(Some(expressions.names()))
            .set_expression_attribute_values(expressions.values())
            .return_values_on_condition_check_failure(ReturnValuesOnConditionCheckFailure::AllOld)
            .send()
            .await;
        let Err(error) = answer else { return Ok(Outcome::Applied) };
        match error.as_service_error() {
            Some(UpdateItemError::ConditionalCheckFailedException(failed)) => {
                Ok(Outcome::Refused(failed.item.clone()))
            }
            Some(
                UpdateItemError::TransactionConflictException(_)
                | UpdateItemError::ReplicatedWriteConflictException(_),
            ) => Ok(Outcome::Concurrent(self.meaning(&error, &doing))),
            Some(_) | None => Err(self.meaning(&error, &doing)),
        }
    }

    async fn transact(
        &self,
        uid: &str,
        write: &RowWrite,
        tag: &str,
    ) -> Result<Outcome, StoreError> {
        let doing =
            self.at("writing", &format!("{} under {} checks", write.row, write.checks.len()));
        let bad = |why: String| StoreError::Bad(format!("{doing}: {why}"));
        let update = self.update_part(uid, write).map_err(bad)?;
        let mut parts = vec![TransactWriteItem::builder().update(update).build()];
        for (row, guard) in &write.checks {
            let check = self.check_part(uid, row, guard).map_err(bad)?;
            parts.push(TransactWriteItem::builder().condition_check(check).build());
        }
        let token = Some(tag).filter(|tag| (1..=TOKEN_MAX).contains(&tag.len()));
        let answer = self
            .client
            .transact_write_items()
            .set_transact_items(Some(parts))
            .set_client_request_token(token.map(str::to_owned))
            .send()
            .await;
        let Err(error) = answer else { return Ok(Outcome::Applied) };
        match error.as_service_error() {
            Some(TransactWriteItemsError::TransactionCanceledException(cancelled)) => {
                self.cancelled(cancelled.cancellation_reasons(), &doing)
            }
            Some(TransactWriteItemsError::TransactionInProgressException(_)) => {
                Ok(Outcome::Concurrent(self.meaning(&error, &doing)))
            }
            Some(_) | None => Err(self.meaning(&error, &doing)),
        }
    }

    /// What a cancelled transaction means. It has one reason for each part; the first is of the row to be
    /// written.
    fn cancelled(
        &self,
        reasons: &[CancellationReason],
        doing: &str,
    ) -> Result<Outcome, StoreError> {
        let codes: Vec<_> = reasons.iter().filter_map(CancellationReason::code).collect();
        if codes.contains(&"ConditionalCheckFailed") {
            return Ok(Outcome::Refused(reasons.first().and_then(|own| own.item.clone())));
        }
        let listed: Vec<_> = codes.iter().filter(|code| **code != "None").copied().collect();
        let listed = listed.join(", ");
        let temporary = ["TransactionConflict", "ThrottlingError", "ProvisionedThroughputExceeded"];
        if codes.iter().any(|code| temporary.contains(code)) {
            return Ok(Outcome::Concurrent(StoreError::Unavailable(format!(
                "{doing}: temporarily unavailable ({listed})"
            ))));
        }
        if codes.contains(&"AccessDenied") {
            return Err(StoreError::Forbidden(format!("{doing}: access denied ({listed})")));
        }
        let why =
            reasons.iter().filter_map(CancellationReason::message).collect::<Vec<_>>().join("; ");
        Err(StoreError::Bad(format!("{doing}: the transaction was refused ({listed}: {why})")))
    }

    fn update_part(&self, uid: &str, write: &RowWrite) -> Result<Update, String> {
        let mut expressions = Expressions::default();
        let condition = expressions.condition(&write.guard);
        let update = expressions.update(&write.set, &write.remove)?;
        Update::builder()
            .table_name(&self.table)
            .set_key(Some(key(uid, &write.row)))
            .update_expression(update)
            .condition_expression(condition)
            .set_expression_attribute_names(Some(expressions.names()))
            .set_expression_attribute_values(expressions.values())
            .return_values_on_condition_check_failure(ReturnValuesOnConditionCheckFailure::AllOld)
            .build()
            .map_err(|error| error.to_string())
    }

    fn check_part(&self, uid: &str, row: &str, guard: &Guard) -> Result<ConditionCheck, String> {
        let mut expressions = Expressions::default();
        ConditionCheck::builder()
            .table_name(&self.table)
            .set_key(Some(key(uid, row)))
            .condition_expression(expressions.condition(guard))
            .set_expression_attribute_names(Some(expressions.names()))
            .set_expression_attribute_values(expressions.values())
            .build()
            .map_err(|error| error.to_string())
    }

    async fn try_to_write(
        &self,
        uid: &str,
        write: &RowWrite,
        tag: &str,
    ) -> Result<TryResult<WriteOutcome>, StoreError> {
        let outcome = if write.checks.is_empty() {
            self.update(uid, write).await?
        } else {
            self.transact(uid, write, tag).await?
        };
        Ok(match outcome {
            Outcome::Applied => TryResult::Done(WriteOutcome::Applied),
            Outcome::Refused(shown) => {
                let is_applied = self.carries(uid, &write.row, shown, tag).await?;
                TryResult::Done(if is_applied {
                    WriteOutcome::Applied
                } else {
                    WriteOutcome::Refused
                })
            }
            Outcome::Concurrent(error) => TryResult::Again(error),
        })
    }

    /// Whether the row carries `tag`: as the refusal shows it, or else as another read does. A refusal shows
    /// no row if only the check of another row failed, and some stores never show it.
    async fn carries(
        &self,
        uid: &str,
        row: &str,
        shown: Option<Attributes>,
        tag: &str,
    ) -> Result<bool, StoreError> {
        let has_tag = |item: &Attributes| matches!(item.get(OP_ID), Some(AttributeValue::S(stored)) if stored == tag);
        if let Some(item) = shown.filter(|item| !item.is_empty()) {
            return Ok(has_tag(&item));
        }
        Ok(self.row(uid, row).await?.as_ref().is_some_and(has_tag))
    }

    /// Reads one row.
    async fn row(&self, uid: &str, row: &str) -> Result<Option<Attributes>, StoreError> {
        let call = self.client.get_item().table_name(&self.table).set_key(Some(key(uid, row)));
        let answer = call.consistent_read(true).send().await;
        Ok(answer.map_err(|error| self.meaning(&error, &self.at("reading", row)))?.item)
    }

    /// The table's description; `None`: there is no table.
    async fn describe(&self) -> Result<Option<TableDescription>, StoreError> {
        match self.client.describe_table().table_name(&self.table).send().await {
            Ok(answer) => Ok(answer.table),
            Err(error)
                if error
                    .as_service_error()
                    .is_some_and(|e| e.is_resource_not_found_exception()) =>
            {
                Ok(None)
            }
            Err(error) => {
                Err(meaning(&error, &format!("describing DynamoDB table {}", self.table)))
            }
        }
    }

    /// Creates the table. It is no error if somebody else creates it at the same time.
    async fn request_table(&self) -> Result<(), StoreError> {
        let doing = format!("creating DynamoDB table {}", self.table);
        let mut request = self
            .client
            .create_table()
            .table_name(&self.table)
            .billing_mode(BillingMode::PayPerRequest);
        for (name, kind) in [(UID, KeyType::Hash), (ROW, KeyType::Range)] {
            let element = KeySchemaElement::builder().attribute_name(name).key_type(kind).build();
            let attribute = AttributeDefinition::builder()
                .attribute_name(name)
                .attribute_type(ScalarAttributeType::S)
                .build();
            let built = |error: aws_sdk_dynamodb::error::BuildError| {
                StoreError::Bad(format!("{doing}: {error}"))
            };
            request = request
                .key_schema(element.map_err(built)?)
                .attribute_definitions(attribute.map_err(built)?);
        }
        match request.send().await {
            Ok(_) => Ok(()),
            Err(error)
                if error.as_service_error().is_some_and(|e| e.is_resource_in_use_exception()) =>
            {
                Ok(())
            }
            Err(error) => Err(meaning(&error, &doing)),
        }
    }

    /// What an error means. If the table does not exist, the text names the command that creates it.
    fn meaning<E>(&self, error: &SdkError<E>, doing: &str) -> StoreError
    where
        E: aws_sdk_dynamodb::error::ProvideErrorMetadata + std::error::Error + 'static,
    {
        let store_error = meaning(error, doing);
        if matches!(store_error, StoreError::Missing(_)) {
            return StoreError::Missing(format!(
                "DynamoDB table {} does not exist in this account and region: for a new cluster run `requorum create-table`; for an existing cluster restore the table from its backup",
                self.table
            ));
        }
        store_error
    }
}

#[async_trait]
impl Registry for DynamoTable {
    async fn read(&self, uid: &str) -> Result<Vec<TableRow>, StoreError> {
        let doing = self.at("reading", &format!("the rows of {uid}"));
        let answer = self
            .client
            .query()
            .table_name(&self.table)
            .consistent_read(true)
            .key_condition_expression("#u = :u")
            .expression_attribute_names("#u", UID)
            .expression_attribute_values(":u", AttributeValue::S(uid.to_owned()))
            .send()
            .await;
        let page = answer.map_err(|error| self.meaning(&error, &doing))?;
        if page.last_evaluated_key().is_none_or(Attributes::is_empty) {
            return Ok(page.items().iter().filter_map(to_item).collect());
        }
        // The agents' rows hardly ever fill a page. So this partition has other rows, maybe very many: read
        // only those of agents.
        let mut items = Vec::new();
        for row in known_rows() {
            items.extend(self.row(uid, &row).await?.as_ref().and_then(to_item));
        }
        Ok(items)
    }

    async fn write(&self, uid: &str, write: &RowWrite) -> Result<WriteOutcome, StoreError> {
        let tag = write.set.get(OP_ID).and_then(|tag| tag.as_str()).ok_or_else(|| {
            StoreError::Bad(format!("{}: the write has no op_id", self.at("writing", &write.row)))
        })?;
        retry_concurrent(|| self.try_to_write(uid, write, tag)).await
    }

    async fn replicas(&self) -> Result<Vec<String>, StoreError> {
        let Some(table) = self.describe().await? else { return Ok(Vec::new()) };
        if table.global_table_version() == Some(FIRST_GLOBAL_TABLES) {
            return Ok(vec!["regions that `aws dynamodb describe-global-table` names".into()]);
        }
        // a global table may be in this region alone
        let own = self.client.config().region().map(AsRef::as_ref);
        let regions = table.replicas().iter().filter_map(|replica| replica.region_name());
        Ok(regions.filter(|region| Some(*region) != own).map(ToOwned::to_owned).collect())
    }

    async fn create_table(&self) -> Result<(), StoreError> {
        let waited = async {
            loop {
                match self.describe().await? {
                    None => self.request_table().await?,
                    Some(table) => {
                        check_schema(&table).map_err(StoreError::Bad)?;
                        let usable = [TableStatus::Active, TableStatus::Updating];
                        if table.table_status().is_some_and(|status| usable.contains(status)) {
                            return Ok(());
                        }
                    }
                }
                tokio::time::sleep(CREATION_POLL).await;
            }
        };
        tokio::time::timeout(CREATION, waited).await.unwrap_or_else(|_| {
            Err(StoreError::Unavailable(format!(
                "DynamoDB table {} is not active after {} s; check its status in the console and try again",
                self.table,
                CREATION.as_secs()
            )))
        })
    }
}

/// The primary key of a row.
fn key(uid: &str, row: &str) -> Attributes {
    let pair = [(UID, uid), (ROW, row)];
    pair.map(|(name, value)| (name.to_owned(), AttributeValue::S(value.to_owned()))).into()
}

/// The rows that agents write.
fn known_rows() -> impl Iterator<Item = String> {
    row_names().chain([PROBE_ROW.to_owned()])
}

/// A stored row without its keys; `None`: no row that agents write. An attribute of a type that no record
/// uses becomes null, so that only the readers of this attribute fail.
fn to_item(stored: &Attributes) -> Option<TableRow> {
    let row =
        stored.get(ROW)?.as_s().ok().filter(|row| known_rows().any(|known| known == **row))?;
    let attributes = stored.iter().filter(|(name, _)| ![UID, ROW].contains(&name.as_str()));
    let attributes =
        attributes.map(|(name, value)| (name.clone(), to_json(value).unwrap_or_default()));
    Some(TableRow { row: row.clone(), attributes: attributes.collect() })
}

/// Whether a table has the keys of the lock table: [`UID`] and [`ROW`], both text.
fn check_schema(table: &TableDescription) -> Result<(), String> {
    let is_text = |name: &str| {
        table.attribute_definitions().iter().any(|attribute| {
            attribute.attribute_name() == name
                && *attribute.attribute_type() == ScalarAttributeType::S
        })
    };
    let found: Vec<_> =
        table.key_schema().iter().map(|key| (key.attribute_name(), key.key_type())).collect();
    let fits = found == [(UID, &KeyType::Hash), (ROW, &KeyType::Range)];
    if fits && is_text(UID) && is_text(ROW) {
        return Ok(());
    }
    let name = table.table_name().unwrap_or("?");
    Err(format!(
        "DynamoDB table {name} has the keys {found:?}, but the lock table needs {UID} (S, hash) and {ROW} (S, range): set REQUORUM_TABLE to another name and run `requorum create-table`"
    ))
}
