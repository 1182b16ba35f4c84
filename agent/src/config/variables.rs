//! The variables that settings are read from, and the errors for wrong ones.

use agent_host::env_file::OWN_FILE;
use agent_runtime::exit::{Code, Problem, SettingError};
use std::collections::BTreeMap;

/// Environment variables by their names.
pub(crate) type Environment = BTreeMap<String, String>;

/// Names a file that is read instead of the default ones.
pub(super) const FILE_VARIABLE: &str = "REQUORUM_ENV_FILE";

pub(super) fn invalid(key: &str, sentence: String) -> Problem {
    Problem {
        setting: Some(SettingError::Invalid(key.into())),
        ..Problem::new(Code::Usage, sentence)
    }
}

pub(super) fn incomplete(key: &str, sentence: String) -> Problem {
    Problem { setting: Some(SettingError::Incomplete(key.into())), ..invalid(key, sentence) }
}

pub(super) fn wrong(key: &str, value: &str, wanted: &str) -> Problem {
    invalid(key, format!("{key} is `{value}`; it must be {wanted}"))
        .next("correct it where it is set, then start the agent again")
}

pub(super) fn required(env: &Environment, key: &str, what: &str) -> Result<String, Problem> {
    env.get(key).filter(|value| !value.is_empty()).cloned().ok_or_else(|| {
        let file = env.get(FILE_VARIABLE).map_or(OWN_FILE, String::as_str);
        Problem::new(Code::Usage, format!("{key} is not set; expected {what}")).next(format!(
            "run `requorum setup`, or set it in {file}; docs/reference/configuration.md explains all settings"
        ))
    })
}

/// What to do about a URL with a SAS token in it.
pub(super) const MOVE_THE_TOKEN: &str =
    "write az://CONTAINER/PREFIX, and put the token into AZURE_STORAGE_SAS_TOKEN";
