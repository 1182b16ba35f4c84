//! Sets `REQUORUM_COMMIT`, which `--version` prints: the short id of the commit, or `unknown` outside git.

use std::{path::Path, process::Command};

/// The output of git, if it succeeds.
fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The commit that is checked out. Tells cargo to run this script again when that changes.
fn commit() -> Option<String> {
    // A copy of the sources may be inside another project's repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    let branch = git(&["rev-parse", "--symbolic-full-name", "HEAD"])?;
    // A packed branch has no file, but its next commit is written to the log of HEAD.
    for name in ["HEAD", "logs/HEAD", &branch] {
        let path = git(&["rev-parse", "--git-path", name])?;
        // A missing file would make cargo rebuild every time.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short", "HEAD"])
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=REQUORUM_COMMIT={}", commit().as_deref().unwrap_or("unknown"));
}
