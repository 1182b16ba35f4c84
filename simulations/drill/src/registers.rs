//! Clients of each member that read, write and compare-and-swap a few keys, and Porcupine's verdict on their history.
//!
//! Each value is written at most once, and a failed comparison reads the value. So a write without an answer took
//! effect if its value was read. Otherwise nothing depends on it, and it is left out, which keeps the search short.

use crate::{
    client_url::ClientUrl,
    writer::{TIMEOUT, connect},
};
use etcd_client::{Client, Compare, CompareOp, GetResponse, Txn, TxnOp, TxnOpResponse};
use serde::Serialize;
use sim_stores::trouble::Trouble;
use std::{
    collections::BTreeSet,
    path::Path,
    time::{Duration, Instant},
};
use tokio::{process::Command, sync::watch, task::JoinSet, time::timeout};

/// Enough that a lost write is read before all keys are overwritten.
const KEYS: usize = 16;
const PAUSE: Duration = Duration::from_millis(25);
const NEVER: u128 = i64::MAX as u128;

/// The input of `simulations/porcupine`. A missing key reads as 0, and times are in microseconds.
#[derive(Clone, Copy, Serialize)]
struct Operation {
    key: usize,
    read: Option<usize>,
    written: Option<usize>,
    sent: u128,
    answered: u128,
}

/// The clients, which end when this is dropped.
pub(super) struct Registers {
    history: watch::Receiver<Vec<Operation>>,
    _clients: JoinSet<()>,
}

impl Registers {
    /// Starts two clients for each URL. They stay with it, whatever happens to its member.
    pub(super) fn start(urls: &[ClientUrl]) -> Self {
        let ((recorder, history), began) = (watch::channel(Vec::new()), Instant::now());
        let clients = urls.iter().chain(urls).zip(0..);
        let clients =
            clients.map(|(url, seed)| run_client(url.clone(), seed, began, recorder.clone()));
        Self { history, _clients: clients.collect() }
    }

    pub(super) fn answered(&self) -> usize {
        self.history.borrow().iter().filter(|it| it.answered != NEVER).count()
    }

    /// Writes the history so far into `file`, and returns what `porcupine` prints about it.
    pub(super) async fn verdict(&self, porcupine: &Path, file: &Path) -> Result<String, Trouble> {
        let mut history = self.history.borrow().clone();
        let read = BTreeSet::from_iter(history.iter().filter_map(|it| it.read));
        history.retain(|it| it.answered != NEVER || it.written.is_some_and(|v| read.contains(&v)));
        std::fs::write(file, serde_json::json!(history).to_string())
            .map_err(|e| Trouble::of(file.display(), e))?;
        let output = Command::new(porcupine).arg(file).kill_on_drop(true).output().await;
        let output = output.map_err(|e| Trouble::of(porcupine.display(), e))?;
        Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }
}

async fn run_client(
    url: ClientUrl,
    seed: u64,
    began: Instant,
    history: watch::Sender<Vec<Operation>>,
) {
    let (mut random, mut seen, mut client) = (fastrand::Rng::with_seed(seed), [0; KEYS], None);
    loop {
        tokio::time::sleep(PAUSE).await;
        let Some(connected) = &mut client else {
            client = connect(&url).await.ok();
            continue;
        };
        let (key, writes, mut index) = (random.usize(..KEYS), random.u8(..3) > 0, 0);
        // etcd can't compare the value of a missing key.
        let read = (writes && random.bool() && seen[key] > 0).then_some(seen[key]);
        let sent = began.elapsed().as_micros();
        let mut asked = Operation { key, read, written: None, sent, answered: NEVER };
        history.send_modify(|all| {
            index = all.len();
            asked.written = writes.then_some(index + 1);
            all.push(asked);
        });
        if let Ok(Some(done)) = timeout(TIMEOUT, perform(connected, asked)).await {
            let answered = began.elapsed().as_micros();
            history.send_modify(|all| all[index] = Operation { answered, ..done });
            seen[key] = done.written.or(done.read).unwrap_or_default();
        } else {
            client = None;
        }
    }
}

/// Returns what the operation read and wrote, if etcd answered.
async fn perform(client: &mut Client, asked: Operation) -> Option<Operation> {
    let key = &*format!("register/{}", asked.key);
    let only_read = |answer: &GetResponse| {
        let value = answer.kvs().first().map_or(Some(0), |it| it.value_str().ok()?.parse().ok());
        // No operation writes the largest number, so a garbled value fails the check.
        Operation { read: value.or(Some(usize::MAX)), written: None, ..asked }
    };
    let Some(value) = asked.written.map(|it| it.to_string()) else {
        return Some(only_read(&client.get(key, None).await.ok()?));
    };
    let Some(expected) = asked.read else {
        return client.put(key, value, None).await.ok().map(|_| asked);
    };
    let swap = Txn::new()
        .when([Compare::value(key, CompareOp::Equal, expected.to_string())])
        .and_then([TxnOp::put(key, value, None)])
        .or_else([TxnOp::get(key, None)]);
    match &client.txn(swap).await.ok()?.op_responses()[..] {
        [TxnOpResponse::Get(answer)] => Some(only_read(answer)),
        _ => Some(asked),
    }
}
