//! A TCP relay on loopback with the rate and the delay of a link between sites.
//!
//! All connections share one queue in each direction, as in a router without fair queueing. So a small request waits
//! behind the windows of all transfers. No packet is lost, and there is no slow start.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::{Mutex, mpsc},
    task::JoinSet,
    time::{Instant, sleep_until},
};

/// Half of the round trip.
const DELAY: Duration = Duration::from_millis(15);
/// The link carries so many chunks a second.
const CHUNKS: u64 = 200;
/// The chunks that one connection may have under way.
const WINDOW: usize = 20;

/// A running link. It ends when this is dropped.
#[derive(Debug)]
pub struct Link {
    address: SocketAddr,
    /// To the server, and back.
    ways: Arc<[Way; 2]>,
    _task: JoinSet<()>,
}

#[derive(Debug, Default)]
struct Way {
    bytes_a_second: AtomicU64,
    carried: AtomicU64,
    /// When all that is queued will have been sent.
    free_at: Mutex<Option<Instant>>,
}

impl Link {
    /// The Mbit/s of a new link.
    pub const FAST: u64 = 2000;

    /// Relays to the server at `http://HOST:PORT`.
    pub async fn to(url: &str) -> io::Result<Self> {
        let to: SocketAddr = url.trim_start_matches("http://").parse().map_err(io::Error::other)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let mut link =
            Self { address: listener.local_addr()?, ways: Arc::default(), _task: JoinSet::new() };
        link.set_megabits(Self::FAST);
        let ways = Arc::clone(&link.ways);
        link._task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                connections.spawn(connect(client, to, Arc::clone(&ways)));
            }
        });
        Ok(link)
    }

    /// Where it listens.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The bytes that have reached the server.
    pub fn uploaded(&self) -> u64 {
        self.ways[0].carried.load(Relaxed)
    }

    /// The bytes that have reached the clients.
    pub fn downloaded(&self) -> u64 {
        self.ways[1].carried.load(Relaxed)
    }

    /// Sets the rate of each direction.
    pub fn set_megabits(&self, rate: u64) {
        self.ways.iter().for_each(|it| it.bytes_a_second.store(rate.max(1) * 125_000, Relaxed));
    }
}

async fn connect(mut client: TcpStream, to: SocketAddr, ways: Arc<[Way; 2]>) -> io::Result<()> {
    let mut server = TcpStream::connect(to).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    tokio::try_join!(ways[0].carry(from_client, to_server), ways[1].carry(from_server, to_client))
        .map(drop)
}

impl Way {
    async fn carry(&self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
        let (queue, mut queued) = mpsc::channel::<(Instant, Vec<u8>)>(WINDOW);
        let send = async move {
            while let Ok(place) = queue.reserve().await {
                from.readable().await?;
                let rate = self.bytes_a_second.load(Relaxed);
                let mut chunk = Vec::with_capacity((rate / CHUNKS) as usize);
                let size = from.read_buf(&mut chunk).await? as u64;
                if size == 0 {
                    break;
                }
                let (mut free_at, now) = (self.free_at.lock().await, Instant::now());
                let sent = free_at.map_or(now, |it| it.max(now))
                    + Duration::from_micros(size * 1_000_000 / rate);
                place.send((*free_at.insert(sent) + DELAY, chunk));
            }
            Ok(())
        };
        let deliver = async {
            while let Some((at, chunk)) = queued.recv().await {
                sleep_until(at).await;
                to.write_all(&chunk).await?;
                self.carried.fetch_add(chunk.len() as u64, Relaxed);
            }
            to.shutdown().await
        };
        tokio::try_join!(send, deliver).map(drop)
    }
}
