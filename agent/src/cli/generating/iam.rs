//! Fills this node's bucket, table and key into the IAM policies of `deploy/iam`.

use crate::config::Settings;
use agent_ports::store_url::{Scheme, StoreUrl};
use agent_runtime::exit::{Code, Problem};
use serde::{Deserialize, Serialize};

/// Who gets the policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Policy {
    /// Agents
    Agent,
    /// Agents, as a second policy if objects are encrypted with a KMS key, also by the bucket's default
    AgentKms,
    /// Operators: what `snapshot prune` and `create-table` need in addition
    Operator,
    /// Agents, as a second policy for REQUORUM_PRUNE=automatic; only if the bucket is versioned
    AgentPrune,
}

pub(super) fn in_s3(text: &str) -> Result<StoreUrl, &'static str> {
    StoreUrl::parse(text).filter(|it| it.scheme == Scheme::S3).ok_or("expected s3://BUCKET/PREFIX")
}

/// The policy `text` with the statements for the previous cluster, if there is one.
fn with_previous(text: String, previous: Option<&StoreUrl>) -> serde_json::Result<String> {
    let Some(StoreUrl { bucket, path: prefix, .. }) = previous else { return Ok(text) };
    let more = include_str!("../../../../deploy/iam/agent-previous.json")
        .replace("${PreviousPrefix}/", format!("{prefix}/").trim_start_matches('/'))
        .replace("${Bucket}", bucket);
    let mut policy: Document = serde_json::from_str(&text)?;
    policy.statement.extend(serde_json::from_str::<Document>(&more)?.statement);
    Ok(serde_json::to_string_pretty(&policy)? + "\n")
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    version: String,
    statement: Vec<serde_json::Value>,
}

/// The other partitions of AWS: how their regions begin, and their names. A policy's `amazonaws.com` is the same in all
/// of them (KMS developer guide, "kms:ViaService").
const PARTITIONS: [(&str, &str); 7] = [
    ("cn-", "aws-cn"),
    ("eu-isoe-", "aws-iso-e"),
    ("eusc-", "aws-eusc"),
    ("us-gov-", "aws-us-gov"),
    ("us-iso-", "aws-iso"),
    ("us-isob-", "aws-iso-b"),
    ("us-isof-", "aws-iso-f"),
];

/// The policy with all placeholders filled in.
///
/// # Errors
/// [`Code::Usage`]: the policy for a KMS key is asked for, and no key is set, or only its alias.
pub(super) fn policy(
    which: Policy,
    settings: &Settings,
    key: Option<&str>,
    previous: Option<&StoreUrl>,
    region: &str,
    account: &str,
) -> Result<String, Problem> {
    let text = match which {
        Policy::Agent => include_str!("../../../../deploy/iam/agent.json"),
        Policy::AgentKms => include_str!("../../../../deploy/iam/agent-kms.json"),
        Policy::AgentPrune => include_str!("../../../../deploy/iam/agent-prune.json"),
        Policy::Operator => include_str!("../../../../deploy/iam/operator.json"),
    };
    let s3_region = settings.s3.region.as_deref().unwrap_or(region);
    let key = match (which, key) {
        (Policy::AgentKms, None) => {
            let sentence = "REQUORUM_S3_SSE_KMS_KEY_ID is not set, but the agents also need this policy \
                 if the bucket has a default KMS key";
            let next = format!(
                "aws s3api get-bucket-encryption --bucket {}, and pass its KMSMasterKeyID with --kms-key",
                settings.bucket
            );
            return Err(Problem::new(Code::Usage, sentence).next(next));
        }
        (Policy::AgentKms, Some(key)) if key.contains("alias/") => {
            let sentence = format!("{key} is an alias, but a policy must name the key itself");
            let next = format!("aws kms describe-key --key-id {key}, and set its Arn instead");
            return Err(Problem::new(Code::Usage, sentence).next(next));
        }
        (_, Some(key)) if key.starts_with("arn:") => key.to_owned(),
        (_, key) => format!("arn:aws:kms:{s3_region}:{account}:key/{}", key.unwrap_or_default()),
    };
    // without a prefix there must be no slash either
    let below = format!("{}/", settings.prefix);
    let text = text
        .replace("${Prefix}/", below.trim_start_matches('/'))
        .replace("${Bucket}", &settings.bucket)
        .replace("${Table}", &settings.table)
        .replace("${KmsKeyArn}", &key)
        .replace("s3.${Region}", &format!("s3.{s3_region}"))
        .replace("${Region}", region)
        .replace("${Account}", account);
    let text = with_previous(text, previous).map_err(|why| {
        Problem::new(Code::Usage, "a bucket or a prefix can't be written into a policy")
            .because(why)
    })?;
    let other = PARTITIONS.iter().find(|(begin, _)| region.starts_with(begin));
    Ok(match other {
        None => text,
        Some((_, name)) => text.replace("arn:aws:", &format!("arn:{name}:")),
    })
}
