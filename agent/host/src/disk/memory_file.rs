//! Stores what this machine must remember, in two files: `<state dir>/memory.json` on the root disk contains
//! everything, `<data dir>/.requorum/memory.json` on the data volume only the fence marker and the retired
//! incarnation.
//!
//! So a volume that moves to another machine keeps its marker, and so does a machine whose volume is mounted
//! again (A2). If the two files differ, the higher value applies. A file that can't be read or
//! parsed is an error; nothing is remembered only if the file system reports that there is no such file.

use super::durable;
use agent_ports::machine::MachineError;
use protocol::{
    cluster::{Instance, MemberId, SeatId},
    observation::{AttemptId, MemberHost, PersistentState, TableState},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    io,
    path::{Path, PathBuf},
};

/// The format's version; others are refused.
const VERSION: u32 = 1;

/// What is stored in both files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Markers {
    /// Fence marker (incarnation, attempt): this machine starts neither this incarnation nor an older one.
    marker: Option<(u64, u64)>,
    /// The highest retired incarnation: neither it nor an older one may run again.
    retired: u64,
}

/// The file on the root disk.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Root {
    version: u32,
    promises: Markers,
    uid: Option<String>,
    slot: Option<u8>,
    opened: u64,
    ran: Option<RanFile>,
    /// The latest state of the lock table that this agent acted on. Earlier versions neither read nor keep
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    acted_on: Option<TableStateFile>,
}

/// [`TableState`] as it is written.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct TableStateFile {
    inc: u64,
    opened: u64,
    attempt: u64,
    version: u64,
    /// Missing in files of earlier versions.
    #[serde(default)]
    epoch: u64,
}

impl From<TableState> for TableStateFile {
    fn from(TableState { inc, opened, attempt, version, epoch }: TableState) -> Self {
        Self { inc, opened, attempt, version, epoch }
    }
}

impl Root {
    /// The latest state of the table that the agent acted on, as far as this disk shows. If an earlier
    /// version wrote the file, the markers show it. Those on the volume do not count: they may be another
    /// cluster's.
    fn acted_on(&self) -> Option<TableState> {
        let (marked, attempt) = self.promises.marker.unwrap_or_default();
        let from_markers =
            TableState { inc: marked.max(self.promises.retired), attempt, ..TableState::default() };
        let written =
            self.acted_on.map(|TableStateFile { inc, opened, attempt, version, epoch }| {
                TableState { inc, opened, attempt, version, epoch }
            });
        Some(written.unwrap_or_default().furthest(from_markers))
            .filter(|at| *at != TableState::default())
    }
}

/// The file on the data volume.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Volume {
    version: u32,
    promises: Markers,
}

/// [`MemberHost`] as it is written; the id in hexadecimal, as etcd shows it.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct RanFile {
    inc: u64,
    instance: String,
    member_id: String,
    plan: String,
    fs: String,
}

/// The two files.
#[derive(Clone, Debug)]
pub(crate) struct MemoryFiles {
    root: PathBuf,
    data_dir: PathBuf,
}

impl MemoryFiles {
    pub(crate) fn new(state_dir: &Path, data_dir: &Path) -> Self {
        Self { root: state_dir.join("memory.json"), data_dir: data_dir.to_owned() }
    }

    /// Reads both files. Of each marker, the higher value applies.
    pub(crate) fn read(&self) -> Result<PersistentState, MachineError> {
        let root = self.root()?;
        let volume = self.volume()?.promises;
        let marker = root.promises.marker.max(volume.marker);
        let acted_on = root.acted_on();
        Ok(PersistentState {
            acted_on,
            uid: root.uid,
            seat_id: root.slot.map(SeatId),
            fence_marker: marker.map(|(inc, attempt)| AttemptId { inc, attempt }),
            retired: root.promises.retired.max(volume.retired),
            opened: root.opened,
            ran: root.ran.map(|ran| self.ran(ran)).transpose()?,
        })
    }

    /// Stores a fence marker. If there is a higher one already, that stays.
    pub(crate) fn mark(&self, marker: AttemptId) -> Result<(), MachineError> {
        let marker = (marker.inc, marker.attempt);
        self.change_markers(|promises| promises.marker = promises.marker.max(Some(marker)), true)
    }

    /// Stores how far the table of this machine's cluster has come, if that is further than before. The
    /// numbers of other clusters are ignored.
    pub(crate) fn remember_table(&self, uid: &str, state: TableState) -> Result<(), MachineError> {
        let root = self.root()?;
        let known = root.acted_on().unwrap_or_default();
        if root.uid.as_deref() != Some(uid) || !known.is_behind(state) {
            return Ok(());
        }
        let acted_on = Some(known.furthest(state).into());
        write(&self.root, &Root { acted_on, ..root })
    }

    /// Removes exactly this marker from both files.
    pub(crate) fn unmark(&self, marker: AttemptId) -> Result<(), MachineError> {
        let marker = (marker.inc, marker.attempt);
        let remove = |promises: &mut Markers| {
            promises.marker = promises.marker.filter(|kept| *kept != marker);
        };
        self.change_markers(remove, false)
    }

    /// Retires `inc` and all older incarnations.
    pub(crate) fn retire(&self, inc: u64) -> Result<(), MachineError> {
        self.change_markers(|promises| promises.retired = promises.retired.max(inc), true)
    }

    pub(crate) fn remember_opened(&self, inc: u64) -> Result<(), MachineError> {
        self.change_root(|root| root.opened = root.opened.max(inc))
    }

    pub(crate) fn remember_seat(&self, uid: &str, slot: SeatId) -> Result<(), MachineError> {
        self.change_root(|root| {
            root.uid = Some(uid.to_owned());
            root.slot = Some(slot.0);
        })
    }

    pub(crate) fn remember_ran(&self, ran: &MemberHost) -> Result<(), MachineError> {
        self.change_root(|root| {
            root.ran = Some(RanFile {
                inc: ran.inc,
                instance: ran.instance.0.clone(),
                member_id: ran.member_id.to_string(),
                plan: ran.plan.clone(),
                fs: ran.fs.clone(),
            });
        })
    }

    /// Changes the markers in both files, first in the one on the root disk. Without a data dir there is no
    /// etcd data that the second file would have to protect.
    ///
    /// `adds`: the change forbids more than before. Then a volume that takes no writes does not make it fail:
    /// the root disk alone suffices, as it does while the volume is not mounted. Otherwise such a member could
    /// never be fenced, and a restore would go on without its data.
    fn change_markers(
        &self,
        change: impl Fn(&mut Markers),
        adds: bool,
    ) -> Result<(), MachineError> {
        self.change_root(|root| {
            // the attempt of a marker that is removed was acted on nevertheless
            root.acted_on = root.acted_on().map(TableStateFile::from);
            change(&mut root.promises);
        })?;
        let exists = durable::exists(&self.data_dir).map_err(|why| failed(&self.data_dir, &why))?;
        if !exists {
            return Ok(());
        }
        let mut volume = self.volume()?;
        change(&mut volume.promises);
        let path = self.volume_path();
        let written = durable::write(&path, &encode(&path, &volume)?);
        match written {
            Err(why) if adds && durable::takes_no_writes(&why) => {
                tracing::warn!(
                    %why, path = %path.display(),
                    "the fence marker is on the root disk only: the volume is not writable"
                );
                Ok(())
            }
            written => written.map_err(|why| failed(&path, &why)),
        }
    }

    fn change_root(&self, change: impl Fn(&mut Root)) -> Result<(), MachineError> {
        let mut root = self.root()?;
        change(&mut root);
        write(&self.root, &root)
    }

    fn root(&self) -> Result<Root, MachineError> {
        let nothing = Root {
            version: VERSION,
            promises: Markers::default(),
            uid: None,
            slot: None,
            opened: 0,
            ran: None,
            acted_on: None,
        };
        Ok(read(&self.root, |root: &Root| root.version)?.unwrap_or(nothing))
    }

    fn volume(&self) -> Result<Volume, MachineError> {
        let nothing = Volume { version: VERSION, promises: Markers::default() };
        Ok(read(&self.volume_path(), |volume: &Volume| volume.version)?.unwrap_or(nothing))
    }

    fn volume_path(&self) -> PathBuf {
        self.data_dir.join(".requorum").join("memory.json")
    }

    fn ran(&self, ran: RanFile) -> Result<MemberHost, MachineError> {
        let id = u64::from_str_radix(&ran.member_id, 16)
            .map_err(|_| corrupt(&self.root, "its member id is not a hexadecimal number"))?;
        let (instance, member_id) = (Instance(ran.instance), MemberId(id));
        Ok(MemberHost { inc: ran.inc, instance, member_id, plan: ran.plan, fs: ran.fs })
    }
}

/// Reads a versioned document; `None` if it does not exist.
pub(crate) fn read<T: DeserializeOwned>(
    path: &Path,
    version: impl Fn(&T) -> u32,
) -> Result<Option<T>, MachineError> {
    let Some(bytes) = durable::read(path).map_err(|why| failed(path, &why))? else {
        return Ok(None);
    };
    let document = serde_json::from_slice(&bytes).map_err(|why| corrupt(path, &why.to_string()))?;
    if version(&document) != VERSION {
        return Err(corrupt(path, "it was written by another version of requorum"));
    }
    Ok(Some(document))
}

/// Writes a document durably.
pub(crate) fn write<T: Serialize>(path: &Path, document: &T) -> Result<(), MachineError> {
    durable::write(path, &encode(path, document)?).map_err(|why| failed(path, &why))
}

pub(super) fn encode<T: Serialize>(path: &Path, document: &T) -> Result<Vec<u8>, MachineError> {
    let mut text =
        serde_json::to_vec_pretty(document).map_err(|why| corrupt(path, &why.to_string()))?;
    text.push(b'\n');
    Ok(text)
}

/// Translates an error of the disk.
pub(crate) fn failed(path: &Path, why: &io::Error) -> MachineError {
    let text = format!("{}: {why}", path.display());
    if durable::is_full(why) { MachineError::NoSpace(text) } else { MachineError::Failed(text) }
}

fn corrupt(path: &Path, why: &str) -> MachineError {
    MachineError::Failed(format!(
        "{} can't be parsed ({why}); etcd will not start until the file is repaired or this machine is attested as gone",
        path.display()
    ))
}
