//! Checks of this machine: etcd's tools, its unit, its flags, its disks, and etcd itself.

use super::super::{
    Context, PortFactory,
    agent::{no_tools, not_owned},
    direct::connection::{self, Probed, expect_status},
};
use crate::{
    config::{EtcdOwner, Settings},
    installer::Sandbox,
    local::doctor::{CheckOutcome, Finding},
};
use agent_ports::{
    preflight::DiskFacts,
    service::NotOwned,
    snapshots::{keeps_promotions, supports_quarantine, supports_restore},
};
use agent_runtime::driver::snapshot::space;
use protocol::observation::{Alarm, AlarmKind, ProbeResult};
use std::path::Path;

/// Checks that etcd, etcdctl and etcdutl are there and new enough for a restore.
pub(super) async fn tools(factory: &dyn PortFactory, settings: &Settings) -> Finding {
    match factory.snapshots(settings).tools().await {
        Ok(()) => {
            let dir = settings.etcd_dir.display();
            let says = format!("etcd, etcdctl and etcdutl in {dir} are new enough for a restore");
            Finding::new("tools", CheckOutcome::Ok, says)
        }
        Err(error) => Finding::of("tools", CheckOutcome::Failure, no_tools(&error)),
    }
}

/// Checks that an agent can control etcd.
pub(super) async fn unit(context: &Context<'_>, settings: &Settings) -> Finding {
    let checked = context.factory.unit(settings).await;
    let (says, next) = settings.owner.kind().advice(&checked);
    let outcome = match checked {
        Ok(_) if next.is_none() => CheckOutcome::Ok,
        Ok(_) => CheckOutcome::Warning,
        Err(NotOwned::Unknown(_)) => CheckOutcome::Unknown,
        Err(error) => {
            return Finding::of("unit", CheckOutcome::Failure, not_owned(settings, &error));
        }
    };
    Finding { next, ..Finding::new("unit", outcome, says) }
}

/// Checks that etcd gets no flag that a restore has to set itself.
pub(super) async fn start(context: &Context<'_>, settings: &Settings) -> Finding {
    match context.factory.conflict(settings).await {
        None if context.factory.unit(settings).await.is_err() => {
            let says = "etcd's flags can only be checked once its unit is fixed";
            Finding::new("start", CheckOutcome::Unknown, says)
        }
        None => Finding::new("start", CheckOutcome::Ok, "no etcd flag prevents a restore"),
        Some(conflict) => {
            let says = format!("this node can't take part in a restore: {conflict}");
            Finding::new("start", CheckOutcome::Failure, says)
        }
    }
}

/// A running etcd has read these files already, so their loss would show only when a restore starts it again.
pub(super) fn certificates(factory: &dyn PortFactory, settings: &Settings) -> Option<Finding> {
    Some(match factory.certificates(settings)? {
        Ok(()) => Finding::new(
            "tls files",
            CheckOutcome::Ok,
            "etcd's certificates and keys can be loaded",
        ),
        Err(why) => Finding::new(
            "tls files",
            CheckOutcome::Failure,
            format!("etcd could not start again: {why}"),
        )
        .next("put that file back, or correct etcd's settings"),
    })
}

/// A flaw is only a warning, because the other members may trust other authorities than this one.
pub(super) fn peer_certificate(factory: &dyn PortFactory, settings: &Settings) -> Option<Finding> {
    Some(match factory.peer_certificate(settings)? {
        Ok(()) => {
            let says = "etcd's peer certificate is valid for its peer URL and its trusted CA";
            Finding::new("peer tls", CheckOutcome::Ok, says)
        }
        Err(why) => {
            let says = format!("the other members may refuse this one after its next start: {why}");
            Finding::new("peer tls", CheckOutcome::Warning, says)
                .next("correct etcd's --peer-cert-file, --peer-key-file or --peer-trusted-ca-file")
        }
    })
}

/// Checks the data directory, the free space for a restore, and the state directory.
pub(super) async fn disks(factory: &dyn PortFactory, settings: &Settings) -> Vec<Finding> {
    match factory.disks(settings) {
        Ok(mut disks) => {
            let (data, state) = (&settings.data_dir, &settings.state_dir);
            disks.free = disks.free.saturating_add(factory.temporary_bytes(settings));
            let has_old = factory.old_members(settings).list().is_ok_and(|it| !it.is_empty());
            let room = free_space(data, &disks, has_old);
            let mut findings = vec![data_dir(data, &disks), room, state_dir(state, &disks)];
            if disks.writable == Some(true) {
                findings.push(writes(factory.try_writes(settings).await));
            }
            findings
        }
        Err(error) => {
            let says = format!(
                "cannot check etcd's data directory and the agent's state directory: {error}"
            );
            vec![Finding::new("disks", CheckOutcome::Unknown, says).next("run it as root")]
        }
    }
}

fn writes(tried: Result<(), String>) -> Finding {
    match tried {
        Ok(()) => Finding::new("writes", CheckOutcome::Ok, "both directories take a synced write"),
        Err(why) => Finding::new("writes", CheckOutcome::Failure, why)
            .next("look for a full, frozen or failing disk: df, and journalctl --dmesg"),
    }
}

/// Reports a directory that this command can write, and the agent in its unit can't.
pub(super) async fn sandbox(settings: &Settings) -> Option<Finding> {
    if settings.owner == EtcdOwner::Exec {
        return None; // such an agent need not run in the unit, and reports this itself
    }
    let sandbox = Sandbox::read(&settings.exec_config()).await;
    let says = format!(
        "requorum.service may not write to {}, so no restore can use this node",
        sandbox.closed()?.display()
    );
    Some(Finding::new("sandbox", CheckOutcome::Failure, says).next("requorum setup"))
}

/// Checks the owner of the data directory. Restored data is given to this owner, so etcd must run as the same
/// user.
fn data_dir(dir: &Path, disks: &DiskFacts) -> Finding {
    let finding = |outcome, says: String| Finding::new("data dir", outcome, says);
    let dir = dir.display();
    let Some(owner) = disks.owner else {
        let says =
            format!("{dir} does not exist, which is expected only if this node has never run etcd");
        return finding(CheckOutcome::Warning, says).next("mount its volume, if it has one");
    };
    match (disks.member_owner, disks.writable) {
        (Some(member), _) if member != owner && member != 0 => {
            let says = format!(
                "{dir} is owned by uid {owner}, but etcd's data in it is owned by uid {member}, which would be unable \
                 to read restored data"
            );
            finding(CheckOutcome::Failure, says).next(format!("chown {member} {dir}"))
        }
        (_, Some(true)) => finding(CheckOutcome::Ok, format!("{dir} is owned by uid {owner}")),
        (_, Some(false)) => {
            let says =
                format!("{dir} or the agent's state directory is on a read-only file system");
            finding(CheckOutcome::Failure, says).next(format!("findmnt --target {dir}"))
        }
        (_, None) => {
            let says = format!("cannot check as this user whether {dir} is writable");
            let next = format!(
                "run it as root; if you did, look for an immutable flag with `lsattr -d {dir}`"
            );
            finding(CheckOutcome::Unknown, says).next(next)
        }
    }
}

/// Checks the free space. A restore keeps the old data and writes the new data beside it.
fn free_space(dir: &Path, disks: &DiskFacts, has_old_members: bool) -> Finding {
    let needed = space::needed_to_restore(disks.database);
    let says = format!(
        "a restore needs free space on etcd's data volume: {}",
        space::free_and_needed(disks.free, needed)
    );
    if disks.free >= needed {
        return Finding::new("room", CheckOutcome::Ok, says);
    }
    let dir = dir.display();
    let cure = match has_old_members {
        true => format!("du -sh {dir}/.requorum/old/*, and remove what you no longer need"),
        false => format!("enlarge the disk of {dir}, or delete files on it that are not etcd's"),
    };
    Finding::new("room", CheckOutcome::Failure, says).next(cure)
}

/// Checks that the state directory and etcd's data are on different file systems.
fn state_dir(dir: &Path, disks: &DiskFacts) -> Finding {
    let dir = dir.display();
    if disks.apart {
        let says = format!("{dir} and etcd's data are on different file systems");
        return Finding::new("memory", CheckOutcome::Ok, says);
    }
    let says = format!(
        "{dir} and etcd's data are on the same file system: if it is lost, the agent's stored state is lost too"
    );
    let cure = "put etcd's data on a dedicated volume, or REQUORUM_STATE_DIR on another disk";
    Finding::new("memory", CheckOutcome::Warning, says).next(cure)
}

/// Whether the data directory exists, and holds no member.
fn holds_no_member(context: &Context<'_>, settings: &Settings) -> bool {
    let disks = context.factory.disks(settings);
    disks.is_ok_and(|disks| disks.owner.is_some() && disks.member_owner.is_none())
}

/// Checks that etcd answers an agent's requests. If etcd does not run, there is no result.
pub(super) async fn etcd(context: &Context<'_>, settings: &Settings) -> Finding {
    let Probed { client_url: url, answer, .. } = match connection::own(context).await {
        Ok(own) => own,
        Err(problem) => return Finding::of("etcd", CheckOutcome::Failure, problem),
    };
    let is_down =
        matches!(answer, ProbeResult::NoAnswer | ProbeResult::Refused { quorum: Some(false), .. });
    let outcome = if is_down { CheckOutcome::Unknown } else { CheckOutcome::Failure };
    match expect_status(answer, &url) {
        Err(problem) => Finding::of("etcd", outcome, problem),
        Ok(_) if holds_no_member(context, settings) => {
            let dir = settings.data_dir.display();
            let says = format!("etcd answers at {url}, but {dir} contains no etcd data");
            Finding::new("etcd", CheckOutcome::Failure, says)
                .next(
                    "set ETCD_DATA_DIR to the directory that etcd uses (`ps -o args -C etcd`). If it is already correct, \
                     the data was deleted: run `requorum save` before you stop etcd",
                )
        }
        Ok(status) => running(&status.version, status.linearizable, &status.alarms, &url),
    }
}

/// The finding for an etcd that answers. Its version counts, because a script or a container may run another etcd than
/// the installed one.
fn running(version: &str, has_quorum: bool, alarms: &[Alarm], url: &str) -> Finding {
    let finding = |outcome, rest: &str| {
        Finding::new("etcd", outcome, format!("etcd {version} answers at {url}{rest}"))
    };
    let upgrade = "upgrade etcd, one member at a time";
    if !supports_restore(version) {
        let rest = ", but its data can't be restored safely: 3.5.13 or newer is required";
        finding(CheckOutcome::Failure, rest).next(upgrade)
    } else if !supports_quarantine(version) {
        let rest = ", but a restored member needs 3.5.13 or newer; snapshots are still taken";
        finding(CheckOutcome::Failure, rest).next(upgrade)
    } else if !has_quorum {
        finding(CheckOutcome::Warning, " but has no quorum").next("requorum check")
    } else if let Some(kind) = alarms.iter().map(|alarm| alarm.kind).max() {
        let rest = match kind {
            AlarmKind::NoSpace => " but refuses writes: a database is at its quota (alarm NOSPACE)",
            AlarmKind::Corrupt => " but refuses writes: its members' data differ (alarm CORRUPT)",
        };
        finding(CheckOutcome::Warning, rest).next(kind.cure())
    } else if !keeps_promotions(version) {
        let rest = "; before 3.5.26 an upgrade to 3.6 turns promoted members back into learners";
        finding(CheckOutcome::Warning, rest)
            .next("upgrade all members to 3.5.26 or newer before 3.6")
    } else {
        finding(CheckOutcome::Ok, " and has a quorum")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: DiskFacts = DiskFacts {
        owner: Some(100),
        member_owner: Some(100),
        database: 1_000_000_000,
        free: space::needed_to_restore(1_000_000_000),
        writable: Some(true),
        apart: true,
    };

    fn of_data(disks: &DiskFacts) -> CheckOutcome {
        data_dir(Path::new("/data"), disks).outcome
    }

    #[test]
    fn a_member_must_be_able_to_read_what_is_restored() {
        assert_eq!(of_data(&GOOD), CheckOutcome::Ok);
        let other = data_dir(Path::new("/data"), &DiskFacts { owner: Some(0), ..GOOD });
        assert_eq!(other.outcome, CheckOutcome::Failure);
        assert_eq!(other.next.as_deref(), Some("chown 100 /data"));
        assert_eq!(
            of_data(&DiskFacts { member_owner: Some(0), ..GOOD }),
            CheckOutcome::Ok,
            "root reads all"
        );
        assert_eq!(of_data(&DiskFacts { member_owner: None, ..GOOD }), CheckOutcome::Ok);
    }

    #[test]
    fn an_old_etcd_is_told_what_it_lacks() {
        for (version, outcome, named) in [
            ("3.5.9", CheckOutcome::Failure, "restored safely: 3.5.13"),
            ("3.5.12", CheckOutcome::Failure, "3.5.13"),
            ("3.5.25", CheckOutcome::Warning, "3.5.26"),
            ("3.5.26", CheckOutcome::Ok, "has a quorum"),
            ("3.7.0-rc.1", CheckOutcome::Ok, "has a quorum"),
        ] {
            let finding = running(version, true, &[], "http://a:2379");
            assert!(finding.outcome == outcome && finding.says.contains(named), "{finding:?}");
        }
        assert_eq!(running("3.7.4", false, &[], "http://a:2379").outcome, CheckOutcome::Warning);
    }

    #[test]
    fn an_alarm_does_not_hide_a_lost_quorum() {
        let alarms = [Alarm { kind: AlarmKind::NoSpace, member: None }];
        let says = |has_quorum| running("3.7.4", has_quorum, &alarms, "http://a:2379").says;
        assert!(says(true).contains("NOSPACE") && says(false).contains("no quorum"));
    }

    #[test]
    fn a_check_without_a_result_is_not_ok() {
        assert_eq!(of_data(&DiskFacts { writable: None, ..GOOD }), CheckOutcome::Unknown);
        assert_eq!(of_data(&DiskFacts { writable: Some(false), ..GOOD }), CheckOutcome::Failure);
        assert_eq!(of_data(&DiskFacts { owner: None, ..GOOD }), CheckOutcome::Warning);
    }

    #[test]
    fn a_restore_needs_free_space_beside_the_data() {
        let room = |free, old| free_space(Path::new("/data"), &DiskFacts { free, ..GOOD }, old);
        assert_eq!(room(GOOD.free, false).outcome, CheckOutcome::Ok);
        for has_old_members in [false, true] {
            let full = room(GOOD.free - 1, has_old_members);
            assert_eq!(full.outcome, CheckOutcome::Failure);
            assert_eq!(full.next.is_some_and(|it| it.contains("/old/")), has_old_members);
        }
    }
}
