//! Writes numbered keys to etcd and records which writes were acknowledged.
//!
//! In: client URLs. Out: a [`WriteHistory`]. Each key is written once at most, whatever became of the
//! write, so it is always clear which write a key comes from. A write without an answer is recorded as
//! unknown: its key may exist or not.

use super::client_url::ClientUrl;
use etcd_client::{Client, ConnectOptions};
use sim_stores::trouble::Trouble;
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tokio::{sync::watch, task::JoinSet, time::timeout};

/// The prefix of all keys.
pub const PREFIX: &str = "drill/";
/// Writers at the same time, so that several writes are under way at any failure.
const LANES: usize = 4;
/// How long a write may take. A longer time would hide an election.
pub const TIMEOUT: Duration = Duration::from_millis(1_000);
/// The pause between two writes of a lane. All lanes together write about 200 keys a second on an idle
/// machine.
const PAUSE: Duration = Duration::from_millis(20);
/// The pause after a write without an answer.
const AFTER_FAILURE: Duration = Duration::from_millis(100);

/// A write that etcd acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// Its number.
    pub number: u64,
    /// The revision that etcd returned.
    pub revision: u64,
    /// The cluster id in the answer. Each incarnation has its own.
    pub cluster: u64,
    /// When it was sent.
    pub sent: Instant,
    /// When its answer arrived.
    pub acked: Instant,
}

/// All writes so far.
#[derive(Clone, Debug, Default)]
pub struct WriteHistory {
    /// Acknowledged writes in the order of their answers.
    pub acks: Vec<Ack>,
    /// The numbers of writes without an answer.
    pub unknown: BTreeSet<u64>,
    /// The last number that was used.
    pub last: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    Write,
    Rest,
    Stop,
}

/// A load that runs in the background. It ends when this is dropped.
#[derive(Debug)]
pub struct Writer {
    history: Arc<Mutex<WriteHistory>>,
    order: watch::Sender<Order>,
    resting: watch::Receiver<usize>,
    lanes: JoinSet<()>,
    pause: Duration,
}

impl std::fmt::Debug for Order {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Write => "write",
            Self::Rest => "rest",
            Self::Stop => "stop",
        })
    }
}

/// One writer of the load.
struct Lane {
    urls: Vec<ClientUrl>,
    at: usize,
    pause: Duration,
    client: Option<Client>,
    history: Arc<Mutex<WriteHistory>>,
    order: watch::Receiver<Order>,
    resting: watch::Sender<usize>,
}

impl Writer {
    /// Starts to write through those URLs that answer.
    pub fn start(urls: &[ClientUrl]) -> Self {
        Self::paced(urls, PAUSE)
    }

    /// As [`Self::start`], with this pause between two writes of a lane.
    pub fn paced(urls: &[ClientUrl], pause: Duration) -> Self {
        Self::continuing(urls, Arc::default(), pause)
    }

    /// Goes on through other URLs.
    ///
    /// # Errors
    /// If the load has ended.
    pub(crate) async fn move_to(&mut self, urls: &[ClientUrl]) -> Result<(), Trouble> {
        self.rest().await?;
        *self = Self::continuing(urls, Arc::clone(&self.history), self.pause);
        Ok(())
    }

    fn continuing(urls: &[ClientUrl], history: Arc<Mutex<WriteHistory>>, pause: Duration) -> Self {
        let (order, orders) = watch::channel(Order::Write);
        let (rest, resting) = watch::channel(0);
        let mut lanes = JoinSet::new();
        for at in 0..LANES {
            let lane = Lane {
                urls: urls.to_vec(),
                at,
                pause,
                client: None,
                history: Arc::clone(&history),
                order: orders.clone(),
                resting: rest.clone(),
            };
            lanes.spawn(lane.run());
        }
        Self { history, order, resting, lanes, pause }
    }

    /// The number of acknowledged writes.
    pub fn acknowledged(&self) -> usize {
        lock(&self.history).acks.len()
    }

    /// A copy of all writes so far.
    pub fn so_far(&self) -> WriteHistory {
        lock(&self.history).clone()
    }

    /// Takes acknowledged writes out of the history, for a caller that checks them itself. They remain as unknown.
    pub(super) fn take(&self, is_taken: impl Fn(&Ack) -> bool) -> Vec<Ack> {
        let mut history = lock(&self.history);
        let taken = Vec::from_iter(history.acks.extract_if(.., |ack| is_taken(ack)));
        history.unknown.extend(taken.iter().map(|ack| ack.number));
        taken
    }

    /// When the first write that was sent after `since` was acknowledged.
    pub fn first_after(&self, since: Instant) -> Option<Instant> {
        let history = lock(&self.history);
        history.acks.iter().filter(|ack| ack.sent >= since).map(|ack| ack.acked).min()
    }

    /// Pauses the load. Returns once no write waits for its answer. One that got none in time may still be applied.
    ///
    /// # Errors
    /// If the load has ended.
    pub async fn rest(&mut self) -> Result<(), Trouble> {
        self.order.send_replace(Order::Rest);
        let ended = |_| Trouble("the load ended by itself".into());
        self.resting.wait_for(|resting| *resting == LANES).await.map(drop).map_err(ended)
    }

    /// Resumes the load.
    pub fn go_on(&self) {
        self.order.send_replace(Order::Write);
    }

    /// Ends the load and returns its writes.
    pub async fn stop(mut self) -> WriteHistory {
        self.order.send_replace(Order::Stop);
        while self.lanes.join_next().await.is_some() {}
        lock(&self.history).clone()
    }
}

impl Lane {
    async fn run(mut self) {
        loop {
            let order = *self.order.borrow_and_update();
            match order {
                Order::Stop => return,
                Order::Rest => {
                    self.resting.send_modify(|resting| *resting += 1);
                    let changed = self.order.changed().await;
                    self.resting.send_modify(|resting| *resting -= 1);
                    if changed.is_err() {
                        return;
                    }
                }
                Order::Write => {
                    let pause =
                        if self.write().await { self.pause } else { AFTER_FAILURE.max(self.pause) };
                    tokio::time::sleep(pause).await;
                }
            }
        }
    }

    /// Writes the next number; `false`: it was not acknowledged.
    async fn write(&mut self) -> bool {
        let Some(mut client) = self.client().await else {
            // Nothing was sent, so no number is used up.
            self.at += 1;
            return false;
        };
        let number = {
            let mut history = lock(&self.history);
            history.last += 1;
            let number = history.last;
            history.unknown.insert(number); // it is removed when the write is acknowledged
            number
        };
        let sent = Instant::now();
        let put = client.put(key(number), number.to_string(), None);
        let Ok(Ok(answer)) = timeout(TIMEOUT, put).await else {
            self.client = None;
            self.at += 1;
            return false;
        };
        let acked = Instant::now();
        let Some(header) = answer.header() else { return false };
        let revision = u64::try_from(header.revision()).unwrap_or(0);
        let cluster = header.cluster_id();
        let mut history = lock(&self.history);
        history.unknown.remove(&number);
        history.acks.push(Ack { number, revision, cluster, sent, acked });
        true
    }

    async fn client(&mut self) -> Option<Client> {
        if self.client.is_none() {
            let url = self.urls.get(self.at % self.urls.len().max(1))?;
            self.client = connect(url).await.ok();
        }
        self.client.clone()
    }
}

/// The key for a number. Keys are in the order of their numbers.
pub fn key(number: u64) -> String {
    format!("{PREFIX}{number:012}")
}

/// A client with the time limit of the load.
///
/// # Errors
/// If the URL is invalid.
pub async fn connect(at: &ClientUrl) -> Result<Client, Trouble> {
    connect_with_limit(at, TIMEOUT).await
}

/// A client whose requests may take this long.
pub(super) async fn connect_with_limit(at: &ClientUrl, limit: Duration) -> Result<Client, Trouble> {
    let mut options = ConnectOptions::new().with_connect_timeout(TIMEOUT).with_timeout(limit);
    if let Some(tls) = &at.tls {
        options = options.with_tls(tls.clone());
    }
    Client::connect([&at.url], Some(options)).await.map_err(|e| Trouble::of(at, e))
}

/// If a lane panicked while it held this lock, what it recorded before is still valid.
fn lock(history: &Mutex<WriteHistory>) -> MutexGuard<'_, WriteHistory> {
    history.lock().unwrap_or_else(PoisonError::into_inner)
}
