//! The state of a unit as systemd returned it, and what follows from it. etcd's unit counts as stopped only
//! if it is at rest, and nothing can start it past the gate (A3). [`protocol::unit_exit`] decides who stopped
//! it.

use protocol::unit_exit::{RequiredUnit, UnitExit, UnitJob, UnitResult};
use std::{
    fmt, fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

/// A command of a unit as systemd returns it (org.freedesktop.systemd1(5), ExecStart): path, arguments,
/// whether a failure is ignored, and seven figures of its last run.
pub(crate) type Command = (String, Vec<String>, bool, u64, u64, u64, u64, u32, i32, i32);

/// Where cgroups may be mounted: version 1 beside version 2, or one of them alone.
const CGROUPS: [&str; 3] = ["/sys/fs/cgroup", "/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified"];

/// The state of a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnitState {
    pub(crate) active: String,
    pub(crate) sub: String,
    /// The result of its last run.
    pub(crate) result: String,
    /// The job that is queued for it.
    pub(crate) job: UnitJob,
    /// Identifies one run of the unit, from its start to its end.
    pub(crate) invocation: String,
    /// Path below the root of cgroups; empty: the unit has none.
    pub(crate) cgroup: String,
    /// Each of its starts passes the gate.
    pub(crate) has_gate: bool,
    /// All its Condition...= and Assert...= lines were fulfilled at the last start.
    pub(crate) is_wanted: bool,
}

impl UnitState {
    /// No process of it runs, and it will not start unless somebody requests that.
    pub(crate) fn is_at_rest(&self) -> bool {
        matches!(self.active.as_str(), "inactive" | "failed")
            && self.job == UnitJob::None
            && !has_processes(&self.cgroup)
    }

    /// Somebody requested a start, and its gate has not decided yet.
    pub(crate) fn is_about_to_start(&self) -> bool {
        self.job == UnitJob::Other
    }

    /// Converts the state for the coordinator, and adds what the unit's own properties do not show.
    pub(crate) fn to_unit_exit(
        &self,
        by_agent: bool,
        company: Option<Vec<RequiredUnit>>,
    ) -> UnitExit {
        let result = match self.result.as_str() {
            "success" => UnitResult::Success,
            "timeout" => UnitResult::Timeout,
            "exec-condition" => UnitResult::ExecCondition,
            _ => UnitResult::Failure,
        };
        let is_inactive = self.active == "inactive";
        UnitExit {
            job: self.job,
            result,
            is_inactive,
            conditions_held: self.is_wanted,
            by_agent,
            required_units: company,
        }
    }

    /// Whether a process belongs to the unit; `false` if that can't be read.
    pub(crate) fn holds(&self, pid: i32) -> bool {
        let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        let own = |line: &str| {
            let path = line.splitn(3, ':').nth(2)?;
            let below = path.strip_prefix(&self.cgroup)?;
            (below.is_empty() || below.starts_with('/')).then_some(())
        };
        !self.cgroup.is_empty() && text.lines().any(|line| own(line).is_some())
    }
}

impl fmt::Display for UnitState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}, last result {})", self.active, self.sub, self.result)
    }
}

/// Whether the commands that a unit runs before each start include the gate, and its result is not ignored.
pub(crate) fn is_gate(commands: &[Command]) -> bool {
    commands.iter().any(|(_, arguments, ignored, ..)| {
        let has = |word: &str| arguments.iter().any(|argument| argument == word);
        !ignored && has("reconfigure") && has("--gate")
    })
}

/// Whether a cgroup has processes; `true` if that can't be read.
fn has_processes(cgroup: &str) -> bool {
    let Some(below) = cgroup.strip_prefix('/').filter(|below| !below.is_empty()) else {
        return false;
    };
    let mut dirs = CGROUPS.iter().map(|root| Path::new(root).join(below));
    dirs.any(|dir| dir.exists() && is_populated(&dir))
}

fn is_populated(dir: &PathBuf) -> bool {
    match fs::read_to_string(dir.join("cgroup.procs")) {
        Ok(pids) if pids.trim().is_empty() => {}
        Ok(_) => return true,
        Err(why) if why.kind() == ErrorKind::NotFound => return false,
        Err(_) => return true,
    }
    let Ok(below) = fs::read_dir(dir) else { return dir.exists() };
    below
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.is_dir())
        .any(|path| is_populated(&path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(active: &str, result: &str, job: UnitJob) -> UnitState {
        UnitState {
            active: active.into(),
            sub: "dead".into(),
            result: result.into(),
            job,
            invocation: String::new(),
            cgroup: String::new(),
            has_gate: true,
            is_wanted: true,
        }
    }

    #[test]
    fn a_unit_is_at_rest_only_without_a_job_or_a_pending_restart() {
        assert!(state("inactive", "success", UnitJob::None).is_at_rest());
        assert!(state("failed", "exit-code", UnitJob::None).is_at_rest());
        for active_unit in [
            state("inactive", "success", UnitJob::Other),
            state("activating", "exit-code", UnitJob::None), // an automatic restart
            state("deactivating", "success", UnitJob::Stop),
            state("active", "success", UnitJob::None),
        ] {
            assert!(!active_unit.is_at_rest(), "{active_unit:?}");
        }
    }

    #[test]
    fn a_gate_whose_result_is_ignored_is_none() {
        let command = |arguments: &[&str], ignored| {
            let arguments = arguments.iter().map(|word| (*word).to_owned()).collect();
            ("/opt/bin/requorum".to_owned(), arguments, ignored, 0, 0, 0, 0, 0, 0, 0)
        };
        let gate = ["/opt/bin/requorum", "reconfigure", "--gate"];
        assert!(is_gate(&[command(&["/bin/true"], false), command(&gate, false)]));
        assert!(!is_gate(&[command(&gate, true)]), "`-` ignores its result");
        assert!(!is_gate(&[command(&gate[..2], false)]));
        assert!(!is_gate(&[]));
    }

    #[test]
    fn a_process_belongs_to_its_cgroup_and_to_those_above() {
        let pid = i32::try_from(std::process::id()).expect("a pid");
        let text = fs::read_to_string("/proc/self/cgroup").expect("it is there");
        let own =
            text.lines().filter_map(|line| line.splitn(3, ':').nth(2)).max_by_key(|p| p.len());
        let own = own.expect("it is in one").to_owned();
        let of = |cgroup: &str| UnitState {
            cgroup: cgroup.to_owned(),
            ..state("active", "success", UnitJob::None)
        };
        assert!(!of("/no/such.service").holds(pid));
        assert!(!of("").holds(pid));
        if own.len() > 1 {
            assert!(of(&own).holds(pid), "{own}");
        }
    }
}
