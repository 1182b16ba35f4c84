//! Records what the settings files contained when the agent started, so that `doctor` notices a missing restart.
//!
//! The files are compared with their earlier content, and not with the environment of `doctor`, which is an operator's
//! shell. Only digests are stored, because values may be passwords.

use super::{
    flags::Flags,
    sources::{SourcedValues, merge_settings, missing_variables},
    variables::Environment,
};
use agent_runtime::exit::Problem;
use protocol::cluster::Digest;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

const FILE: &str = "settings.json";
const ENV_FILE: &str = "REQUORUM_ENV_FILE";
/// The variables that name settings files.
const LOCATIONS: [&str; 3] = [ENV_FILE, "REQUORUM_CLUSTER_YAML", "ETCD_CONFIG_FILE"];

/// The settings files as one agent process found them.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SettingsAtStart {
    pid: u32,
    locations: Environment,
    digests: BTreeMap<String, String>,
}

impl SettingsAtStart {
    /// Writes the record of this process to the state directory.
    ///
    /// # Errors
    /// A settings file cannot be read, or the record cannot be written.
    pub(crate) fn record(
        state_dir: &Path,
        flags: &Flags,
        values: &SourcedValues,
    ) -> io::Result<()> {
        let named = LOCATIONS
            .iter()
            .filter_map(|name| Some((*name, values.get(*name)?.value.clone().into())));
        let mut locations = Environment::new();
        for (name, path) in named.chain(flags.env_file.clone().map(|path| (ENV_FILE, path))) {
            // a pipe cannot be read again
            let path = if path.is_file() { std::path::absolute(path)? } else { "/dev/null".into() };
            locations.insert(name.into(), path.display().to_string());
        }
        let digests = digests(&locations).map_err(|problem| io::Error::other(problem.sentence))?;
        let mut options = fs::File::options();
        let file = options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(state_dir.join(FILE))?;
        Ok(serde_json::to_writer(file, &Self { pid: std::process::id(), locations, digests })?)
    }

    /// The record of the running agent. Agents of earlier releases write none.
    pub(crate) fn read(state_dir: &Path) -> Option<Self> {
        let record: Self = serde_json::from_slice(&fs::read(state_dir.join(FILE)).ok()?).ok()?;
        Path::new("/proc").join(record.pid.to_string()).exists().then_some(record)
    }

    /// The settings that were added to the files since then, changed or removed.
    pub(crate) fn changed(&self) -> Result<BTreeSet<String>, Problem> {
        let now = digests(&self.locations)?;
        let names = now.keys().chain(self.digests.keys());
        Ok(names.filter(|name| now.get(*name) != self.digests.get(*name)).cloned().collect())
    }
}

fn digests(locations: &Environment) -> Result<BTreeMap<String, String>, Problem> {
    let variables = || locations.iter().map(|(name, path)| (name.into(), path.into()));
    let settings = merge_settings(&Flags::default(), variables(), true)?;
    let mut of_sdk = missing_variables(&Flags::default(), variables())?;
    of_sdk.retain(|name, _| super::sources::is_for_cloud(name));
    let all = settings.into_iter().map(|(name, set)| (name, set.value)).chain(of_sdk);
    Ok(all.map(|(name, value)| (name, Digest::of(value.as_bytes()).to_string())).collect())
}
