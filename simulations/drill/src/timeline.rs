//! Records when the cluster reached which phase, from the status of all agents.
//!
//! In: the agents' sockets, which are asked ten times a second. Out: lines for the terminal, the latest
//! status for scenarios, and figures for the report. A phase that lasts less than that pause may be missed,
//! so a figure is the time until that phase or a later one was seen.

use super::status::{self, Leader, RecoveryProgress, Status};
use std::{
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tokio::task::JoinHandle;

const POLL: Duration = Duration::from_millis(100);

/// A line about the progress.
#[derive(Clone, Debug)]
pub enum TimelineEntry {
    /// A change of the phase, or a step of the drill. It stays on the terminal.
    Line(String),
    /// The present state, for the last line of a terminal.
    Live(String),
}

/// Takes the lines. Only the binary prints them.
pub type Tell = Arc<dyn Fn(TimelineEntry) + Send + Sync>;

/// A change of the cluster's state.
#[derive(Clone, Debug)]
pub struct Change {
    /// When it was seen.
    pub at: Instant,
    /// The progress of the recovery.
    pub progress: RecoveryProgress,
    /// The leader.
    pub leader: Option<Leader>,
    /// What the attempt waits for (`parked`).
    pub parked: Option<String>,
}

/// Seconds from the last failure to each milestone; `None`: it was not reached.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Figures {
    /// An agent reports `quorum-lost`, a new leader was elected, or the phase is no longer idle.
    pub detect: Option<f64>,
    /// A leader with a higher epoch than at the failure was elected.
    pub elect: Option<f64>,
    /// Phase COMMITTED: the old incarnation is over.
    pub fence: Option<f64>,
    /// Phase OPEN: the restored members were compared, and clients are let in.
    pub restore: Option<f64>,
    /// The first write that was sent after the failure was acknowledged.
    pub first_write: Option<f64>,
}

#[derive(Debug)]
struct Track {
    begun: Instant,
    cut: Option<(Instant, RecoveryProgress, u64)>,
    latest: Option<Status>,
    leader: Option<Leader>,
    suspected: Option<Instant>,
    source: Option<u64>,
    changes: Vec<Change>,
    /// The lines about phases and epochs that a story leaves out; `None`: they are printed at once.
    withheld: Option<Vec<String>>,
}

/// Asks the agents until it is dropped.
#[derive(Debug)]
pub struct Timeline {
    track: Arc<Mutex<Track>>,
    task: JoinHandle<()>,
}

impl Timeline {
    /// Starts to ask the agents at these sockets.
    pub fn follow(sockets: Vec<PathBuf>, tell: Tell) -> Self {
        Self::start(sockets, tell, false)
    }

    /// The same; a `story` has plain words instead of phases and epochs.
    pub(super) fn start(sockets: Vec<PathBuf>, tell: Tell, story: bool) -> Self {
        let track = Arc::new(Mutex::new(Track {
            begun: Instant::now(),
            cut: None,
            latest: None,
            leader: None,
            suspected: None,
            source: None,
            changes: Vec::new(),
            withheld: story.then(Vec::new),
        }));
        let task = tokio::spawn(watch(sockets, Arc::clone(&track), tell));
        Self { track, task }
    }

    /// Marks the moment of a failure, from which the figures are counted. A later call replaces it.
    pub fn cut(&self) -> Instant {
        let mut track = lock(&self.track);
        let now = Instant::now();
        let progress = track.latest.as_ref().map(Status::progress).unwrap_or_default();
        let epoch = track.leader.as_ref().map_or(0, |leader| leader.epoch);
        track.cut = Some((now, progress, epoch));
        track.suspected = None;
        now
    }

    /// The latest status; `None`: no agent has answered yet.
    pub fn latest(&self) -> Option<Status> {
        lock(&self.track).latest.clone()
    }

    /// The leader with the highest epoch so far.
    pub fn leader(&self) -> Option<Leader> {
        lock(&self.track).leader.clone()
    }

    /// The revision of the snapshot that the last restore used, if an agent has reported it.
    pub fn source_revision(&self) -> Option<u64> {
        lock(&self.track).source
    }

    /// When an agent first reported a lost quorum after the last failure.
    pub fn suspected(&self) -> Option<Instant> {
        lock(&self.track).suspected
    }

    /// All changes so far.
    pub fn changes(&self) -> Vec<Change> {
        lock(&self.track).changes.clone()
    }

    /// The lines about phases and epochs that were not printed.
    pub(super) fn withheld(&self) -> Vec<String> {
        lock(&self.track).withheld.clone().unwrap_or_default()
    }

    /// The figures since the last failure.
    pub fn figures(&self, first_write: impl Fn(Instant) -> Option<Instant>) -> Figures {
        let track = lock(&self.track);
        let Some((cut, before, epoch)) = track.cut else { return Figures::default() };
        let first = |is: &dyn Fn(&Change) -> bool| {
            let found = track.changes.iter().find(|change| change.at >= cut && is(change))?;
            Some(found.at.duration_since(cut).as_secs_f64())
        };
        let elected = |c: &Change| c.leader.as_ref().is_some_and(|leader| leader.epoch > epoch);
        let open = status::place("open");
        Figures {
            detect: track
                .suspected
                .map(|at| at.duration_since(cut).as_secs_f64())
                .or_else(|| first(&|c| elected(c) || c.progress > before)),
            elect: first(&elected),
            fence: first(&|c| c.progress.inc > before.inc),
            restore: first(&|c| c.progress.inc > before.inc && c.progress.place >= open),
            first_write: first_write(cut).map(|at| at.duration_since(cut).as_secs_f64()),
        }
    }
}

impl Drop for Timeline {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn watch(sockets: Vec<PathBuf>, track: Arc<Mutex<Track>>, tell: Tell) {
    loop {
        for socket in &sockets {
            // an agent that has ended or is paused does not answer
            if let Ok(status) = status::ask(socket).await {
                take(&track, status, &tell);
            }
        }
        tell(TimelineEntry::Live(live(&track)));
        tokio::time::sleep(POLL).await;
    }
}

fn take(track: &Mutex<Track>, status: Status, tell: &Tell) {
    let mut track = lock(track);
    let progress = status.progress();
    suspect(&mut track, &status, tell);
    let before = track.changes.last().map(|c| (c.progress, c.leader.clone(), c.parked.clone()));
    if track.latest.as_ref().is_some_and(|latest| latest.progress() > progress) {
        return; // the agent has read older records
    }
    if let Some(leader) = status.leader()
        && track.leader.as_ref().is_none_or(|known| known.epoch < leader.epoch)
    {
        track.leader = Some(leader);
    }
    track.source = status.source_revision().or(track.source);
    let now = (progress, track.leader.clone(), status.parked());
    track.latest = Some(status);
    if before.as_ref() == Some(&now) {
        return;
    }
    let (progress, leader, parked) = now;
    let change = Change { at: Instant::now(), progress, leader, parked };
    let since = track.cut.map_or(track.begun, |(cut, _, _)| cut);
    let seconds = change.at.duration_since(since).as_secs_f64();
    let plain = track.changes.last().and_then(|before| narrate(before, &change));
    track.print(tell, seconds, &describe(&change), plain.as_deref());
    track.changes.push(change);
}

impl Track {
    fn print(&mut self, tell: &Tell, seconds: f64, exact: &str, plain: Option<&str>) {
        let line = |text: &str| format!("{seconds:7.1} s  {text}");
        let Some(withheld) = &mut self.withheld else {
            return tell(TimelineEntry::Line(line(exact)));
        };
        withheld.push(line(exact));
        if let Some(plain) = plain {
            tell(TimelineEntry::Line(line(plain)));
        }
    }
}

/// A change in plain words; `None`: it is only a detail.
fn narrate(before: &Change, change: &Change) -> Option<String> {
    if let Some(why) = change.parked.as_ref().filter(|_| before.parked != change.parked) {
        return Some(format!("The recovery is waiting ({why})."));
    }
    let step = |change: &Change| {
        let RecoveryProgress { attempt, place, .. } = change.progress;
        let text = match status::phase_at(place) {
            _ if attempt == 0 => return None,
            "fencing" => {
                "The agents stop etcd on every machine, so that the old cluster cannot come back."
            }
            "aborted" => "The agents cancel the restore.",
            "committed" | "restoring" | "starting" | "verifying" => {
                "The agents restore every member from the same snapshot and compare the results."
            }
            "open" | "healing" => "The agents open the restored cluster to clients.",
            _ => "The recovery has ended.",
        };
        Some((attempt, text))
    };
    step(change).filter(|now| Some(*now) != step(before)).map(|(_, text)| text.to_owned())
}

/// The first agent that reports it counts, because the others may report it later.
fn suspect(track: &mut Track, status: &Status, tell: &Tell) {
    let Some((cut, _, _)) = track.cut else { return };
    if track.suspected.is_none() && status.verdict() == "quorum-lost" {
        track.suspected = Some(Instant::now());
        let seconds = cut.elapsed().as_secs_f64();
        let plain = "The agents confirm that etcd has lost quorum and cannot accept writes.";
        track.print(tell, seconds, "QUORUM LOST, reported by an agent", Some(plain));
    }
}

fn describe(change: &Change) -> String {
    let RecoveryProgress { inc, attempt, place } = change.progress;
    let phase = status::phase_at(place).to_ascii_uppercase();
    let leader = change.leader.as_ref().map_or_else(
        || "no leader".to_owned(),
        |leader| format!("leader {} (epoch {})", leader.name, leader.epoch),
    );
    let parked = change.parked.as_ref().map(|why| format!(", parked: {why}")).unwrap_or_default();
    format!("{phase:<10}  inc {inc}  attempt {attempt}  {leader}{parked}")
}

fn live(track: &Mutex<Track>) -> String {
    let track = lock(track);
    let since = track.cut.map_or(track.begun, |(cut, _, _)| cut).elapsed().as_secs_f64();
    let (phase, waiting) = track
        .latest
        .as_ref()
        .filter(|_| track.withheld.is_none())
        .map_or_else(Default::default, |s| (s.phase().to_ascii_uppercase(), s.waiting()));
    format!("{since:7.1} s  {phase}  {waiting}")
}

/// If another thread panicked while it held this lock, what it recorded before is still valid.
fn lock(track: &Mutex<Track>) -> MutexGuard<'_, Track> {
    track.lock().unwrap_or_else(PoisonError::into_inner)
}
