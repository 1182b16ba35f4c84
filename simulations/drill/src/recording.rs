//! Records what each member and each agent did during a drill, for the timeline in `report.html`.
//!
//! In: the agents' sockets, which are asked five times a second. Out: a [`Recording`]. A member's state is the one
//! that `requorum status` showed, on its own node or else on another. So it changes a little after the member did.

use super::{
    status::{self, Status},
    writer::WriteHistory,
};
use futures::future::join_all;
use std::{
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use tokio::task::JoinHandle;

const POLL: Duration = Duration::from_millis(200);

/// One row of the timeline.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RecordedLane {
    /// What it shows, such as `etcd1 agent`.
    pub name: String,
    /// Each state, after the second at which it began.
    pub states: Vec<(f64, String)>,
}

/// A drill from the moment at which its cluster was ready. Times are seconds since then.
#[derive(Clone, Debug, Default)]
pub struct Recording {
    began: Option<Instant>,
    /// How long it lasted.
    pub seconds: f64,
    /// The cluster's phase, then each member and its agent.
    pub lanes: Vec<RecordedLane>,
    /// What the drill did to the cluster.
    pub notes: Vec<(f64, String)>,
    /// When each write was acknowledged, and its number.
    pub writes: Vec<(f64, u64)>,
}

impl Recording {
    fn now(&self) -> f64 {
        self.began.map_or(0.0, |began| began.elapsed().as_secs_f64())
    }

    fn set(&mut self, name: String, state: &str) {
        let now = self.now();
        let known = self.lanes.iter().position(|lane| lane.name == name);
        let at = known.unwrap_or_else(|| {
            self.lanes.push(RecordedLane { name, states: Vec::new() });
            self.lanes.len() - 1
        });
        let states = &mut self.lanes[at].states;
        if states.last().is_none_or(|(_, last)| last != state) {
            states.push((if states.is_empty() { 0.0 } else { now }, state.to_owned()));
        }
    }

    fn take(&mut self, agents: &[RecordedAgent], answers: &[Option<Status>]) {
        let latest = answers.iter().flatten().max_by_key(|status| status.progress());
        self.set("phase".into(), &latest.map_or_else(|| "unknown".into(), Status::phase));
        for ((name, _), own) in agents.iter().zip(answers) {
            let state = own.iter().chain(latest).find_map(|status| status.state_of(name));
            self.set(format!("{name} etcd"), state.as_deref().unwrap_or("unknown"));
            let leads =
                |status: &Status| status.leader().is_some_and(|leader| leader.name == *name);
            let role = own.as_ref().map_or("down", |own| if leads(own) { "leads" } else { "runs" });
            self.set(format!("{name} agent"), role);
        }
    }

    pub(super) fn add_writes(&mut self, history: &WriteHistory) {
        let Some(began) = self.began else { return };
        let at = |acked: Instant| acked.saturating_duration_since(began).as_secs_f64();
        self.writes = history.acks.iter().map(|ack| (at(ack.acked), ack.number)).collect();
    }
}

/// An agent's name and its socket; `None`: its host is off.
pub(super) type RecordedAgent = (String, Option<PathBuf>);

/// Records until it is dropped.
#[derive(Debug)]
pub(super) struct Recorder {
    recording: Arc<Mutex<Recording>>,
    agents: Arc<Mutex<Vec<RecordedAgent>>>,
    task: JoinHandle<()>,
}

impl Recorder {
    /// Starts to ask these agents.
    pub(super) fn start(agents: Vec<RecordedAgent>) -> Self {
        let recording =
            Arc::new(Mutex::new(Recording { began: Some(Instant::now()), ..Recording::default() }));
        let agents = Arc::new(Mutex::new(agents));
        let (shared, asked) = (Arc::clone(&recording), Arc::clone(&agents));
        let task = tokio::spawn(async move {
            loop {
                let agents = asked.lock().unwrap_or_else(PoisonError::into_inner).clone();
                let ask =
                    async |(_, socket): &RecordedAgent| status::ask(socket.as_ref()?).await.ok();
                let answers = join_all(agents.iter().map(ask)).await;
                shared.lock().unwrap_or_else(PoisonError::into_inner).take(&agents, &answers);
                tokio::time::sleep(POLL).await;
            }
        });
        Self { recording, agents, task }
    }

    /// Asks these agents from now on. The path of a host's socket changes with each boot.
    pub(super) fn follow(&self, agents: Vec<RecordedAgent>) {
        *self.agents.lock().unwrap_or_else(PoisonError::into_inner) = agents;
    }

    /// Notes what the drill does now.
    pub(super) fn note(&self, text: &str) {
        let mut recording = self.recording.lock().unwrap_or_else(PoisonError::into_inner);
        let now = recording.now();
        recording.notes.push((now, text.to_owned()));
    }

    /// All that was recorded.
    pub(super) fn finish(&self) -> Recording {
        let recording = self.recording.lock().unwrap_or_else(PoisonError::into_inner);
        Recording { seconds: recording.now(), ..recording.clone() }
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.task.abort();
    }
}
