//! The id of this machine, and how far agents rely on EC2 to find out that other machines are gone.
//!
//! No other machine may ever have had the same id (assumption A4 in `docs/protocol.md#assumptions`). So it
//! never comes from the data disk, which may be attached to another machine.

use crate::config::variables::{Environment, wrong};
use agent_aws::aws::ec2_answers::is_instance_id;
use agent_host::process::member_process;
use agent_ports::limits;
use agent_runtime::exit::{Code, Problem};
use protocol::{cluster::Instance, coordinator::CloudTrust};
use std::path::Path;

/// Where Linux shows what the firmware reports about this machine.
const DMI: &str = "/sys/devices/virtual/dmi/id";

/// The id of this machine: the value of `REQUORUM_INSTANCE`, else the id of the EC2 instance, else `/etc/machine-id`.
///
/// # Errors
/// [`Code::Usage`]: there is none of them.
pub fn instance_or_default(named: Option<String>) -> Result<Instance, Problem> {
    if let Some(instance) = named.filter(|value| !value.is_empty()) {
        return Ok(Instance(instance));
    }
    if let Some(instance) = of_ec2(Path::new(DMI)) {
        return Ok(instance);
    }
    let id = line(Path::new("/etc/machine-id"));
    if id.is_empty() {
        let problem = Problem::new(
            Code::Usage,
            "this machine has no id: /etc/machine-id is empty or does not exist",
        );
        return Err(
            problem.next("set REQUORUM_INSTANCE to a name that no other machine has ever used")
        );
    }
    Ok(Instance(id))
}

/// The id of the current boot. If it can't be read, a new random id is used, which equals no other boot's.
pub(crate) fn boot_id() -> String {
    member_process::boot_id().unwrap_or_else(|| uuid::Uuid::new_v4().to_string())
}

/// The id of an EC2 instance, read without a network. Instances on Nitro have it as their asset tag. Those on
/// Xen do not show it.
fn of_ec2(dmi: &Path) -> Option<Instance> {
    let tag = line(&dmi.join("board_asset_tag"));
    let ours = line(&dmi.join("sys_vendor")) == "Amazon EC2" && is_instance_id(&tag);
    ours.then_some(Instance(tag))
}

fn line(file: &Path) -> String {
    limits::read_text(file).map(|text| text.trim().to_owned()).unwrap_or_default()
}

/// The value of `REQUORUM_CLOUD` for this choice.
pub(super) const fn cloud_name(cloud: CloudTrust) -> &'static str {
    match cloud {
        CloudTrust::Off => "off",
        CloudTrust::Terminated => "ec2",
        CloudTrust::Unlisted => "ec2-unlisted",
    }
}

/// How far agents rely on EC2 about machines that do not vote. By default an EC2 instance believes that a
/// machine is terminated if EC2 says so.
///
/// # Errors
/// [`Code::Usage`]: this machine is not an EC2 instance, so EC2 can't be used.
pub(super) fn cloud(
    env: &Environment,
    instance: &Instance,
    is_azure: bool,
) -> Result<CloudTrust, Problem> {
    let key = "REQUORUM_CLOUD";
    let known = is_instance_id(&instance.0);
    match env.get(key).map(String::as_str) {
        None | Some("off") if is_azure => Ok(CloudTrust::Off),
        Some(other) if is_azure => Err(wrong(key, other, "`off`, because the store is in Azure")),
        None if known => Ok(CloudTrust::Terminated),
        None | Some("off") => Ok(CloudTrust::Off),
        Some("ec2") if known => Ok(CloudTrust::Terminated),
        Some("ec2-unlisted") if known => Ok(CloudTrust::Unlisted),
        Some(word @ ("ec2" | "ec2-unlisted")) => Err(wrong(
            key,
            word,
            "`off`, because REQUORUM_INSTANCE is not the id of an EC2 instance",
        )),
        Some(other) => Err(wrong(key, other, "`ec2`, `ec2-unlisted` or `off`")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_an_ec2_instance_is_found() {
        let id = "i-0123456789abcdef0";
        let found = |vendor: &str, tag: &str| {
            let dmi = tempfile::tempdir().expect("a scratch directory");
            std::fs::write(dmi.path().join("sys_vendor"), format!("{vendor}\n")).expect("written");
            std::fs::write(dmi.path().join("board_asset_tag"), format!("{tag}\n"))
                .expect("written");
            of_ec2(dmi.path())
        };
        assert_eq!(found("Amazon EC2", id), Some(Instance(id.to_owned())));
        // other hardware, whose tag may be anything; EC2 on Xen and on bare metal
        for (vendor, tag) in [("QEMU", id), ("Amazon EC2", ""), ("Amazon EC2", "Not Specified")] {
            assert_eq!(found(vendor, tag), None, "{vendor} {tag}");
        }
        assert_eq!(of_ec2(Path::new("/nowhere")), None);
    }

    #[test]
    fn only_ec2_instances_use_ec2() {
        let choice = |instance: &str, cloud: Option<&str>| {
            let env = cloud.map(|word| ("REQUORUM_CLOUD".to_owned(), word.to_owned()));
            super::cloud(&env.into_iter().collect(), &Instance(instance.to_owned()), false)
        };
        let (ours, other) = ("i-0123456789abcdef0", "4c4c4544003757108052b4c04f384833");
        assert_eq!(
            (choice(ours, None), choice(other, None)),
            (Ok(CloudTrust::Terminated), Ok(CloudTrust::Off))
        );
        let beside_azure = cloud(&Environment::new(), &Instance(ours.into()), true);
        assert_eq!(beside_azure, Ok(CloudTrust::Off));
        for cloud in [CloudTrust::Terminated, CloudTrust::Unlisted, CloudTrust::Off] {
            assert_eq!(choice(ours, Some(cloud_name(cloud))), Ok(cloud));
        }
        for (instance, word) in [(other, "ec2"), (ours, "aws"), (ours, "on")] {
            let problem = choice(instance, Some(word)).expect_err(word);
            assert!(problem.sentence.contains("REQUORUM_CLOUD"), "{problem}");
        }
    }
}
