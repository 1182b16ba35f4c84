//! The files by which the agent passes a start to the gate, and the gate to etcd's unit.
//!
//! - `permit.json` in the runtime directory, which is emptied at boot: the start that the coordinator decided
//!   on.
//! - The member file: the variables for etcd. systemd reads it again before each process of a unit
//!   ([SRC] systemd src/core/execute.c exec_context_load_environment), so etcd gets what the gate has just
//!   written.

use super::{stops::StopNotes, unit_bus::UnitBus, unit_command::UnitCommand};
use crate::{
    disk::durable,
    etcd::config::corruption_check,
    process::{
        etcd_command::{COPIED_FILE, is_decided},
        exec_config::ExecConfig,
        member_process::boot_id,
        stored_start::StoredStart,
    },
};
use agent_ports::{permits::StartPermits, service::ServiceError};
use async_trait::async_trait;
use protocol::turn::StartEtcd;
use rustix::fs::{AtFlags, CWD, Gid, Uid, chownat, stat};
use serde::{Deserialize, Serialize};
use std::{
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

/// `permit.json`.
#[derive(Serialize, Deserialize)]
struct Permit {
    version: u32,
    boot_id: String,
    #[serde(flatten)]
    start: StoredStart,
}

/// The permit and the member file.
#[derive(Clone)]
pub struct PermitFiles {
    unit: String,
    runtime_dir: PathBuf,
    member_file: PathBuf,
    config: ExecConfig,
}

impl PermitFiles {
    /// `runtime_dir`: the agent's own, emptied at boot. `member_file`: the last file that the unit reads.
    pub fn new(unit: &str, runtime_dir: &Path, member_file: &Path, config: ExecConfig) -> Self {
        let (runtime_dir, member_file) = (runtime_dir.to_owned(), member_file.to_owned());
        Self { unit: unit.to_owned(), runtime_dir, member_file, config }
    }

    fn stops(&self) -> StopNotes {
        StopNotes::new(&self.runtime_dir)
    }

    /// The last file that etcd's unit reads.
    pub(crate) fn member_file(&self) -> &Path {
        &self.member_file
    }

    fn permit(&self) -> PathBuf {
        self.runtime_dir.join("permit.json")
    }

    /// Called by the agent: permits this start.
    pub(crate) fn issue(&self, start: &StartEtcd) -> Result<(), ServiceError> {
        let boot_id = boot_id().ok_or_else(|| ServiceError("can't read the boot id".into()))?;
        let permit = Permit { version: 1, boot_id, start: StoredStart::new(start) };
        let bytes = serde_json::to_vec(&permit).map_err(io::Error::from);
        bytes
            .and_then(|bytes| durable::write(&self.permit(), &bytes))
            .map_err(|why| named(&self.permit(), &why))
    }

    /// Refuses a start in which etcd would not find its log: it would found a new cluster on the database.
    async fn refuse_other_log(&self) -> Result<(), ServiceError> {
        let Some(dir) = self.config.log_dir().elsewhere() else { return Ok(()) };
        let command = UnitBus::new(&self.unit).command(&self.member_file).await;
        if !command.is_ok_and(|command| !command.may_set("wal-dir")) {
            return Ok(());
        }
        let (unit, dir) = (&self.unit, dir.display());
        Err(ServiceError(format!(
            "etcd's log is in {dir}, but {unit} does not set that: put ETCD_WAL_DIR={dir} into an EnvironmentFile= of that unit"
        )))
    }

    /// The unit's flags as a configuration file, if they would override what the agent decided.
    async fn unit_as_file(
        &self,
        start: Option<&StartEtcd>,
    ) -> Result<Option<String>, ServiceError> {
        if !start.is_some_and(is_decided) {
            return Ok(None);
        }
        // without an answer, etcd refuses to start with both a flag and its variable
        let Ok(command) = UnitBus::new(&self.unit).command(&self.member_file).await else {
            return Ok(None);
        };
        command.as_file(&self.config).transpose().map_err(|why| {
            ServiceError(format!("the agent can't start {} because of {why}", self.unit))
        })
    }

    /// Removes the permit, if it was not taken.
    pub(crate) fn withdraw(&self) -> Result<(), ServiceError> {
        durable::remove(&self.permit()).map_err(|why| named(&self.permit(), &why))
    }
}

#[async_trait]
impl StartPermits for PermitFiles {
    fn take(&self) -> Result<Option<StartEtcd>, ServiceError> {
        let path = self.permit();
        let bytes = durable::read(&path).map_err(|why| named(&path, &why))?;
        let Some(bytes) = bytes else { return Ok(None) };
        self.withdraw()?; // first: a permit that can't be parsed must not block all later starts
        let permit: Permit = serde_json::from_slice(&bytes)
            .map_err(|why| ServiceError(format!("{}: {why}", path.display())))?;
        if permit.version != 1 || Some(&permit.boot_id) != boot_id().as_ref() {
            return Ok(None);
        }
        Ok(Some(permit.start.to_start()))
    }

    fn clear_operator_stop(&self) -> Result<(), ServiceError> {
        self.stops().forget()
    }

    async fn prepare(&self, start: Option<&StartEtcd>) -> Result<(), ServiceError> {
        self.refuse_other_log().await?;
        let skips_check = start.is_some_and(|start| self.config.is_in_restore(start));
        let unchecked = if skips_check {
            UnitBus::new(&self.unit).command(&self.member_file).await.ok()
        } else {
            None
        };
        let flags = self.unit_as_file(start).await?;
        let copy = match flags.or_else(|| unchecked.as_ref()?.checking_flags_as_file(&self.config))
        {
            Some(text) => self.config.changed_file(&text, start).map(Some),
            None => self.config.file_for(start),
        };
        let mut copy = copy.map_err(|why| ServiceError(why.to_string()))?;
        if skips_check {
            copy = copy
                .as_deref()
                .map(corruption_check::off_in_file)
                .transpose()
                .map_err(ServiceError)?;
            self.config.free_socket().map_err(|why| ServiceError(why.to_string()))?;
        }
        if start.is_some_and(|start| start.quarantined) {
            let dir = self.config.socket.parent().unwrap_or(&self.runtime_dir);
            allow_etcd(dir, &self.config.data_dir).map_err(|why| named(dir, &why))?;
        }
        let mut variables = self.config.variables(start);
        variables.extend(unchecked.iter().flat_map(UnitCommand::variables_without_check));
        if let Some(text) = copy {
            // not beside the socket: etcd's user could put a link there, through which root would write
            let file = self.runtime_dir.join(COPIED_FILE);
            let written = durable::write(&file, text.as_bytes());
            written
                .and_then(|()| give_to_etcd(&file, &self.config.data_dir))
                .map_err(|why| named(&file, &why))?;
            // with it, etcd ignores all others
            variables = vec![("ETCD_CONFIG_FILE".to_owned(), file.display().to_string())];
        }
        let lines: String =
            variables.iter().map(|(name, value)| format!("{name}={}\n", quoted(value))).collect();
        let text =
            format!("# Written by Requorum before each start of etcd; not to be edited.\n{lines}");
        if durable::read(&self.member_file).is_ok_and(|old| old.as_deref() == Some(text.as_bytes()))
        {
            return Ok(()); // if nothing changes, a full /run does not prevent the start
        }
        durable::write(&self.member_file, text.as_bytes())
            .map_err(|why| named(&self.member_file, &why))
    }

    async fn record_unit_stop(&self) -> Result<bool, ServiceError> {
        let (bus, stops) = (UnitBus::new(&self.unit), self.stops());
        let state = bus.state().await?;
        let exit =
            state.to_unit_exit(stops.is_own(&state.invocation), bus.required_units().await.ok());
        let by_operator = exit.is_operator_stop();
        if by_operator {
            stops.note_operators(&state.invocation)?;
        }
        Ok(by_operator)
    }
}

/// Opens the socket's directory to root and to the owner of the data, as whom etcd runs.
fn allow_etcd(dir: &Path, data_dir: &Path) -> io::Result<()> {
    fs::set_permissions(dir, fs::Permissions::from_mode(0o700))?;
    give_to_etcd(dir, data_dir)?;
    let above = dir.parent().unwrap_or(dir);
    fs::set_permissions(above, fs::Permissions::from_mode(0o711)) // etcd can enter it, but not list it
}

/// Makes the owner of the data, as whom etcd runs, the owner of a file or a directory.
fn give_to_etcd(path: &Path, data_dir: &Path) -> io::Result<()> {
    let owner = stat(data_dir)?;
    let (uid, gid) = (Uid::from_raw(owner.st_uid), Gid::from_raw(owner.st_gid));
    Ok(chownat(CWD, path, Some(uid), Some(gid), AtFlags::empty())?)
}

/// A value as systemd and shells read it: in double quotes, four characters escaped
/// (config/env_file.rs).
fn quoted(value: &str) -> String {
    let mut out = String::from("\"");
    for c in value.chars() {
        if matches!(c, '"' | '\\' | '`' | '$') {
            out.push('\\');
        }
        out.push(c);
    }
    out.push('"');
    out
}

fn named(path: &Path, why: &io::Error) -> ServiceError {
    ServiceError(format!("{}: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env_file;
    use protocol::{
        cluster::{ClusterId, MemberId},
        turn::{ExpectedMember, Join},
    };

    fn files(dir: &Path) -> PermitFiles {
        let config = ExecConfig {
            etcd_dir: "/usr/bin".into(),
            data_dir: dir.join("data"),
            state_dir: dir.join("state"),
            socket: dir.join("run/member/etcd.sock"),
            name: "a".into(),
            peer_url: "http://10.0.0.1:2380".into(),
            listen_peer_urls: Vec::new(),
            client_urls: Vec::new(),
            advertise_client_urls: Vec::new(),
            secure: true,
            environment: Vec::new(),
            etcd_file: None,
            extra_args: Vec::new(),
        };
        fs::create_dir_all(dir.join("data")).expect("a data dir");
        PermitFiles::new("etcd.service", &dir.join("run"), &dir.join("etc/member.env"), config)
    }

    fn start(join: Option<Join>) -> StartEtcd {
        let member = ExpectedMember { member_id: MemberId(7), cluster_id: Some(ClusterId(9)) };
        StartEtcd { quarantined: true, member, join }
    }

    fn join() -> Join {
        let initial_cluster = "a=http://10.0.0.1:2380,b=http://10.0.0.2:2380".into();
        Join { initial_cluster, token: "to\"ken$HOME".into(), existing: true }
    }

    #[test]
    fn a_permit_is_for_one_start() {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let files = files(dir.path());
        assert_eq!(files.take(), Ok(None));
        for start in [start(None), start(Some(join()))] {
            files.issue(&start).expect("left");
            assert_eq!(files.take(), Ok(Some(start)));
            assert_eq!(files.take(), Ok(None), "it was taken");
        }
        files.issue(&start(None)).expect("left");
        files.withdraw().expect("withdrawn");
        assert_eq!(files.take(), Ok(None));
        durable::write(&files.permit(), b"{").expect("written");
        assert!(files.take().is_err(), "half a permit is an error");
        assert_eq!(files.take(), Ok(None), "and does not stay");
    }

    #[test]
    fn a_permit_of_another_boot_is_ignored() {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let files = files(dir.path());
        files.issue(&start(None)).expect("left");
        let text = fs::read_to_string(files.permit()).expect("a permit");
        let other = text.replace(&boot_id().expect("a boot id"), "another boot");
        assert_ne!(text, other);
        fs::write(files.permit(), other).expect("written");
        assert_eq!(files.take(), Ok(None));
    }

    #[tokio::test]
    async fn etcd_gets_the_settings_of_this_start_and_none_of_an_earlier_one() {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let files = files(dir.path());
        let read = || {
            let text = fs::read_to_string(&files.member_file).expect("a member file");
            env_file::parse(&text).expect("a sound file")
        };
        files.prepare(Some(&start(Some(join())))).await.expect("written");
        let variables = read();
        assert!(variables["ETCD_LISTEN_CLIENT_URLS"].starts_with("unixs://"), "{variables:?}");
        assert_eq!(variables["ETCD_INITIAL_CLUSTER"], join().initial_cluster);
        assert_eq!(variables["ETCD_INITIAL_CLUSTER_TOKEN"], join().token);
        assert_eq!(variables["ETCD_INITIAL_CLUSTER_STATE"], "existing");
        assert_eq!(variables["ETCD_FORCE_NEW_CLUSTER"], "");
        let dir = fs::metadata(files.config.socket.parent().expect("a directory")).expect("made");
        assert_eq!(dir.permissions().mode() & 0o777, 0o700);
        let open = StartEtcd { quarantined: false, ..start(None) };
        files.prepare(Some(&open)).await.expect("written");
        assert!(!read().contains_key("ETCD_LISTEN_CLIENT_URLS"));
        assert_eq!(read()["ETCD_FORCE_NEW_CLUSTER"], "");
        assert!(!read().contains_key("ETCD_INITIAL_CLUSTER_STATE"), "the operator's own start");
        files.prepare(None).await.expect("written");
        assert!(read().is_empty());
    }
}
