//! Turns etcd's initial corruption check off for one start.
//!
//! In that check each member asks the others for a hash before it answers them, so members that start together wait
//! for each other's timeouts. The agents compare the members of a restore themselves.

use super::flags::flags;
use crate::etcd_file;

const GATES: &str = "feature-gates";

/// The value that turns the check off, if this setting turns it on. `name`: that of the flag.
fn off(name: &str, value: Option<&str>) -> Option<String> {
    if name.ends_with("initial-corrupt-check") {
        return (value != Some("false")).then(|| "false".to_owned());
    }
    let gates = value.filter(|_| name == GATES)?.split(',');
    let is_check = |gate: &str| gate.trim().starts_with("InitialCorruptCheck=");
    let changed = gates.map(|gate| if is_check(gate) { "InitialCorruptCheck=false" } else { gate });
    Some(changed.collect::<Vec<_>>().join(",")).filter(|changed| Some(changed.as_str()) != value)
}

/// The command line without the check.
pub(crate) fn off_in_flags(words: &[String]) -> Vec<String> {
    let mut changed = words.to_vec();
    for flag in flags(words).iter().rev() {
        if let Some(value) = off(flag.name, flag.value) {
            changed.splice(flag.words.0..flag.words.1, [format!("--{}={value}", flag.name)]);
        }
    }
    changed
}

/// Those of the variables that turn the check on, with the values that turn it off.
pub(crate) fn off_in_variables(
    variables: impl Iterator<Item = (String, String)>,
) -> Vec<(String, String)> {
    let changed = variables.filter_map(|(name, value)| {
        let flag = name.strip_prefix("ETCD_")?.to_ascii_lowercase().replace('_', "-");
        Some((name, off(&flag, Some(&value))?))
    });
    changed.collect()
}

/// The configuration file without the check.
pub(crate) fn off_in_file(text: &str) -> Result<String, String> {
    let settings = etcd_file::settings(text)?;
    let gates = settings.iter().filter(|(name, _)| name == GATES);
    let gates = Vec::from_iter(gates.filter_map(|(_, on)| Some((GATES, off(GATES, Some(on))?))));
    // the check is off by default
    etcd_file::changed(text, &gates, |name| name.ends_with("initial-corrupt-check"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spelling_of_the_check_is_turned_off() {
        let words = |text: &str| Vec::from_iter(text.split(' ').map(ToOwned::to_owned));
        for (on, off) in [
            ("--experimental-initial-corrupt-check", "--experimental-initial-corrupt-check=false"),
            ("-initial-corrupt-check=true --name a", "--initial-corrupt-check=false --name a"),
            (
                "--feature-gates A=true,InitialCorruptCheck=true",
                "--feature-gates=A=true,InitialCorruptCheck=false",
            ),
            ("--feature-gates A=true", "--feature-gates A=true"),
        ] {
            assert_eq!(off_in_flags(&words(on)), words(off));
        }
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let check = "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK";
        let variables = [pair("ETCD_NAME", "a"), pair(check, "true")];
        assert_eq!(off_in_variables(variables.into_iter()), [pair(check, "false")]);
        let file = "name: a\nexperimental-initial-corrupt-check: yes\nfeature-gates: InitialCorruptCheck=true\n";
        let changed = off_in_file(file).expect("valid YAML");
        assert_eq!(changed, "---\nname: a\nfeature-gates: \"InitialCorruptCheck=false\"\n");
    }
}
