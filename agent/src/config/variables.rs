//! The variables that settings are read from, and the errors for wrong ones.

use crate::exit::{Code, Problem};
use agent_host::env_file::OWN_FILE;
use std::collections::BTreeMap;

/// Environment variables by their names.
pub type Environment = BTreeMap<String, String>;

/// Names a file that is read instead of the default ones.
pub(super) const FILE_VARIABLE: &str = "REQUORUM_ENV_FILE";
pub(super) fn wrong(key: &str, value: &str, wanted: &str) -> Problem {
    Problem::new(Code::Usage, format!("{key} is `{value}`; it must be {wanted}"))
        .next("correct it where it is set, then start the agent again")
}

pub(super) fn required(env: &Environment, key: &str, what: &str) -> Result<String, Problem> {
    env.get(key).filter(|value| !value.is_empty()).cloned().ok_or_else(|| {
        let file = env.get(FILE_VARIABLE).map_or(OWN_FILE, String::as_str);
        Problem::new(Code::Usage, format!("{key} is not set; expected {what}")).next(format!(
            "set it in {file}; docs/reference/configuration.md explains all settings"
        ))
    })
}
