//! Turns `REQUORUM_LOG` into a filter. Its targets are Rust paths, and those of version 0.1.0 keep working.

/// Paths that are re-exported from another crate, whose events have that crate's name as their target.
const MOVED: [(&str, &str); 4] = [
    ("agent::driver", "agent_runtime::driver"),
    ("agent::report", "agent_runtime::report"),
    ("agent::adapters", "agent_host"),
    ("agent::adapters", "agent_aws"),
];

/// The directives, and for each one that names a moved path the same directive for its new place.
pub fn directives(given: &str) -> String {
    let moved = given.split(',').flat_map(|directive| {
        let rest = move |old| directive.trim_start().strip_prefix(old);
        MOVED.iter().filter_map(move |(old, new)| Some(format!("{new}{}", rest(old)?)))
    });
    std::iter::once(given.to_owned()).chain(moved).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled, subscriber::with_default};
    use tracing_subscriber::EnvFilter;

    #[test]
    fn released_targets_select_the_same_events() {
        for (given, expected) in [
            ("agent=debug", [true, true, true]),
            ("warn,agent::driver=debug", [true, false, false]),
            ("agent::adapters=debug", [false, true, true]),
            ("agent=debug,agent::adapters::s3=warn", [true, true, false]),
            ("agent_host=debug", [false, true, false]),
        ] {
            let filter = EnvFilter::new(super::directives(given));
            let found =
                with_default(tracing_subscriber::fmt().with_env_filter(filter).finish(), || {
                    [
                        enabled!(target: "agent_runtime::driver::run", Level::DEBUG),
                        enabled!(target: "agent_host::etcd::client", Level::DEBUG),
                        enabled!(target: "agent_aws::s3", Level::DEBUG),
                    ]
                });
            assert_eq!(found, expected, "{given}");
        }
    }
}
