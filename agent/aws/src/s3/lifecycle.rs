//! Finds the lifecycle rules of a bucket that take a cluster's objects or their old versions away.

use crate::{
    aws::errors::{meaning, status_and_code},
    s3::S3Store,
};
use agent_ports::{object_store::StoreError, preflight::ExpiryRule};
use aws_sdk_s3::types::{ExpirationStatus, LifecycleRule, TransitionStorageClass};

impl S3Store {
    pub(super) async fn expiry_rules(&self, folder: &str) -> Result<Vec<ExpiryRule>, StoreError> {
        Ok(self.lifecycle_rules().await?.iter().filter_map(|it| expiry(it, folder)).collect())
    }

    /// If several rules apply, S3 uses the shortest time.
    pub(super) async fn noncurrent_days(&self, prefix: &str) -> Result<Option<u32>, StoreError> {
        let days = |rule: &LifecycleRule| {
            scope(rule).filter(|scope| prefix.starts_with(scope))?;
            u32::try_from(rule.noncurrent_version_expiration()?.noncurrent_days()?).ok()
        };
        Ok(self.lifecycle_rules().await?.iter().filter_map(days).min())
    }

    async fn lifecycle_rules(&self) -> Result<Vec<LifecycleRule>, StoreError> {
        let call = self.client.get_bucket_lifecycle_configuration().bucket(&self.bucket);
        match call.send().await {
            Ok(answer) => Ok(answer.rules.unwrap_or_default()),
            Err(error) if status_and_code(&error).1 == "NoSuchLifecycleConfiguration" => {
                Ok(Vec::new())
            }
            Err(error) => Err(meaning(&error, &self.doing("reading the lifecycle rules of", ""))),
        }
    }
}

/// The prefix of the keys that a rule applies to; `None`: it applies to no object of an agent.
fn scope(rule: &LifecycleRule) -> Option<&str> {
    let (filter, both) = (rule.filter(), rule.filter().and_then(|filter| filter.and()));
    #[expect(deprecated, reason = "older rules and other stores still have it")]
    let prefix = rule.prefix().or_else(|| filter?.prefix()).or_else(|| both?.prefix());
    // agents set no tags
    let needs_tag =
        filter.is_some_and(|it| it.tag().is_some()) || both.is_some_and(|it| !it.tags().is_empty());
    (*rule.status() == ExpirationStatus::Enabled && !needs_tag).then(|| prefix.unwrap_or_default())
}

/// What the rule does to current objects in `folder`; `None`: they can still be read afterwards.
fn expiry(rule: &LifecycleRule, folder: &str) -> Option<ExpiryRule> {
    scope(rule).filter(|scope| folder.starts_with(scope) || scope.starts_with(folder))?;
    let deletes = rule.expiration().filter(|it| it.days().is_some() || it.date().is_some());
    let archives = [TransitionStorageClass::Glacier, TransitionStorageClass::DeepArchive];
    let mut moves = rule.transitions().iter();
    let archives = moves.find(|it| it.storage_class().is_some_and(|to| archives.contains(to)));
    let days = deletes.map(|it| it.days()).or_else(|| Some(archives?.days()))?;
    let id = rule.id().unwrap_or("without an id").to_owned();
    Some(ExpiryRule { id, deletes: deletes.is_some(), days })
}
