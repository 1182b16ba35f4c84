//! Gives processes cores of their own, in place of machines of their own.

use super::super::Fallible;
use std::{fs, process::Command};

/// Some of the cores that this process may use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cores(Vec<u32>);

impl Cores {
    pub(super) fn allowed() -> Fallible<Self> {
        let status = fs::read_to_string("/proc/self/status")?;
        let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        Self::parse(list.ok_or("/proc/self/status names no cores")?)
    }

    fn parse(list: &str) -> Fallible<Self> {
        let mut cores = Vec::new();
        for range in list.trim().split(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            cores.extend(first.parse::<u32>()?..=last.parse()?);
        }
        Ok(Self(cores))
    }

    /// `None`: there is only one.
    pub(super) fn halves(&self) -> Option<[Self; 2]> {
        let (first, second) = self.0.split_at(self.0.len() / 2);
        (!first.is_empty()).then(|| [Self(first.to_vec()), Self(second.to_vec())])
    }

    /// Keeps all threads of a process on these cores, and those that they start.
    pub(super) fn confine(&self, pid: u32) -> Fallible<()> {
        let set = || self.taskset(&["--all-tasks"], &pid.to_string());
        set().or_else(|_| set()) // it fails if a thread ends meanwhile
    }

    pub(super) fn confine_this_thread(&self) -> Fallible<()> {
        let own = fs::read_link("/proc/thread-self")?;
        self.taskset(&[], &own.file_name().unwrap_or_default().to_string_lossy())
    }

    fn taskset(&self, flags: &[&str], id: &str) -> Fallible<()> {
        let list: Vec<String> = self.0.iter().map(u32::to_string).collect();
        let words = ["--pid", "--cpu-list", &list.join(","), id];
        let out = Command::new("taskset").args(flags).args(words).output()?;
        if out.status.success() {
            return Ok(());
        }
        Err(String::from_utf8_lossy(&out.stderr).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_list_is_split_in_two() {
        let halves = |list| Cores::parse(list).expect("a list").halves();
        assert_eq!(halves("\t0-1,4,6-7"), Some([Cores(vec![0, 1]), Cores(vec![4, 6, 7])]));
        assert_eq!(halves("3"), None);
    }
}
