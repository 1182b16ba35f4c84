//! `generate`: writes the manual, shell completions, systemd units and IAM policies.
//!
//! They are made from the definition of the command line and from the files in `deploy/`, so they always
//! match this program.

pub(crate) mod iam;
mod units;

use super::{Context, command};
use crate::render;
use agent_ports::store_url::StoreUrl;
use agent_runtime::exit::{Code, Problem};
use clap::Subcommand;
use clap_complete::Shell;
use std::path::PathBuf;

/// What to write.
#[derive(Debug, Subcommand)]
pub(crate) enum Generate {
    /// Write the manual page to stdout
    Man {
        /// Write a page for each verb into this directory instead
        #[arg(long, value_name = "DIR")]
        into: Option<PathBuf>,
    },
    /// Write completions for bash to stdout
    Bash,
    /// Write completions for zsh to stdout
    Zsh,
    /// Write completions for fish to stdout
    Fish,
    /// Write an IAM policy for this node's bucket and table to stdout
    Iam {
        /// Who gets the policy
        #[arg(value_enum, default_value = "agent")]
        policy: iam::Policy,
        /// Number of the AWS account that owns the table
        #[arg(long, value_name = "NUMBER", value_parser = account)]
        account: String,
        /// Region of the bucket and the table
        #[arg(long, env = "AWS_REGION", hide_env_values = true)]
        region: Option<String>,
        /// For agent-kms: id or ARN of the bucket's default KMS key [default: REQUORUM_S3_SSE_KMS_KEY_ID]
        #[arg(long, value_name = "KEY")]
        kms_key: Option<String>,
        /// Also allow beginning a new cluster from the one at s3://BUCKET/PREFIX
        #[arg(long, value_name = "URI", value_parser = iam::in_s3)]
        previous: Option<StoreUrl>,
    },
    /// Write the systemd units to stdout, as `systemctl cat` shows them
    Units {
        /// Write them as files into this directory instead, such as /etc/systemd/system
        #[arg(long, value_name = "DIR")]
        into: Option<PathBuf>,
    },
}

/// The number of an AWS account as ARNs have it. AWS's console shows it with dashes.
fn account(text: &str) -> Result<String, String> {
    let number = text.replace('-', "");
    let is_valid = number.len() == 12 && number.bytes().all(|digit| digit.is_ascii_digit());
    if is_valid { Ok(number) } else { Err("it must have 12 digits".into()) }
}

pub(super) fn run(context: &Context<'_>, what: &Generate) -> Result<(), Problem> {
    let failed =
        |why: std::io::Error| Problem::new(Code::Failed, "the files can't be written").because(why);
    let mut text = Vec::new();
    let shell = match what {
        Generate::Man { into: Some(dir) } => {
            std::fs::create_dir_all(dir).map_err(failed)?;
            return clap_mangen::generate_to(command(), dir).map_err(failed);
        }
        Generate::Man { into: None } => {
            clap_mangen::Man::new(command()).render(&mut text).map_err(failed)?;
            None
        }
        Generate::Bash => Some(Shell::Bash),
        Generate::Zsh => Some(Shell::Zsh),
        Generate::Fish => Some(Shell::Fish),
        Generate::Iam { policy, account, region, kms_key, previous } => {
            let settings = context.settings()?;
            if super::azure::is_used(settings) {
                let problem =
                    Problem::new(Code::Usage, "the store is in Azure, which has no IAM policies");
                return Err(problem.next("assign a role: docs/guides/set-up-azure.md#permissions"));
            }
            let region = region.as_ref().ok_or_else(|| {
                Problem::new(Code::Usage, "the region of the bucket and the table is not set")
                    .next("pass --region, or set AWS_REGION")
            })?;
            let configured =
                context.values.get("REQUORUM_S3_SSE_KMS_KEY_ID").map(|key| key.value.as_str());
            let key = kms_key.as_deref().or(configured);
            render::raw(&iam::policy(*policy, settings, key, previous.as_ref(), region, account)?);
            return Ok(());
        }
        Generate::Units { into: Some(dir) } => return units::write(dir).map_err(failed),
        Generate::Units { into: None } => {
            render::raw(&units::text());
            return Ok(());
        }
    };
    if let Some(shell) = shell {
        clap_complete::generate(shell, &mut command(), "requorum", &mut text);
    }
    render::raw(&String::from_utf8_lossy(&text));
    Ok(())
}
