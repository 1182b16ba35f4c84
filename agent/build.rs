//! Sets `REQUORUM_COMMIT`, which `--version` prints: the short id of the commit, or `unknown` outside git.
//! Also links `requorum-gate` statically.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
};

/// Linker scripts with the names of the shared libraries, which lead to the static ones.
const SCRIPTS: [(&str, &str); 3] = [
    ("libc.so", "GROUP(-l:libc.a -lgcc -lgcc_eh)"),
    ("libm.so", "GROUP(-l:libm.a)"),
    ("libgcc_s.so", "GROUP(-lgcc -lgcc_eh)"),
];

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

/// `crt-static` would apply to the whole build, and the agent needs the host's resolver.
fn link_gate() -> io::Result<()> {
    if env::var("CARGO_CFG_TARGET_ENV").as_deref() != Ok("gnu") {
        return Ok(());
    }
    let linker = env::var("RUSTC_LINKER").unwrap_or_else(|_| "cc".into());
    let found = Command::new(linker).arg("-print-file-name=libc.a").output()?;
    if !found.stdout.starts_with(b"/") {
        println!("cargo::warning=libc.a is missing, so `requorum setup` will refuse static pods");
        return Ok(());
    }
    let dir = PathBuf::from(env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?);
    for (name, script) in SCRIPTS {
        fs::write(dir.join(name), script)?;
    }
    for argument in [&format!("-L{}", dir.display()), "-static-pie"] {
        println!("cargo::rustc-link-arg-bin=requorum-gate={argument}");
    }
    Ok(())
}

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=REQUORUM_COMMIT={}", commit().as_deref().unwrap_or("unknown"));
    link_gate()
}
