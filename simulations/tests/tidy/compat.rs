//! Only `compat` uses the released items that no longer fit. Clippy sees them as deprecated, and so reports every use.
//! These tests check that nothing escapes it.

use super::{all_hold, imports, rust_files};

fn is_compat(file: &str) -> bool {
    file.ends_with("/compat.rs") || file.contains("/compat/")
}

#[test]
fn clippy_sees_each_compat_module_as_deprecated() {
    let is_root =
        |name: &str| name.ends_with("src/compat.rs") || name.ends_with("src/compat/mod.rs");
    let roots = Vec::from_iter(rust_files().into_iter().filter(|(name, _)| is_root(name)));
    assert!(!roots.is_empty());
    let unmarked =
        roots.into_iter().filter(|(_, text)| !text.contains("#![cfg_attr(clippy, deprecated"));
    all_hold(
        "mark it as protocol/src/compat/mod.rs is",
        &Vec::from_iter(unmarked.map(|(name, _)| name)),
    );
}

#[test]
fn other_code_only_exports_compat() {
    let mut offenders = Vec::new();
    for (name, text) in rust_files().into_iter().filter(|(name, _)| !is_compat(name)) {
        let lines = Vec::from_iter(text.lines());
        let allows =
            |line: &str| line.trim_start().starts_with('#') && line.contains("allow(deprecated");
        let exports = |line: &str| line.starts_with("pub use ") && line.contains("compat::");
        let is_released = |path: &String| {
            ["effect", "event", "extension", "registry::added"]
                .iter()
                .any(|it| path.starts_with(&format!("protocol::{it}::")))
        };
        if lines.windows(2).any(|two| allows(two[0]) && !exports(two[1]))
            || imports::used(&text).iter().any(is_released)
        {
            offenders.push(name);
        }
    }
    all_hold("use the item that the released one converts to", &offenders);
}
