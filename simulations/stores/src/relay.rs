//! A TCP relay on loopback that can be cut, and that can lose answers.
//!
//! In: an address to listen on and one to relay to. Out: bytes, unless the relay is cut. If it is to lose
//! an answer, the request goes through, and the connection is closed at the first byte of the answer. With
//! it drills and contract tests simulate two failures for any server: the store is unreachable, and a write
//! is applied but its answer is lost.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::watch,
    task::{JoinHandle, JoinSet},
};

/// Bytes that are moved at a time.
const CHUNK: usize = 64 << 10;

/// A running relay. It ends when this is dropped.
#[derive(Debug)]
pub struct Relay {
    address: SocketAddr,
    cut: watch::Sender<bool>,
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

/// What all connections of a relay share.
#[derive(Debug)]
struct Shared {
    to: String,
    is_proxy: bool,
    to_lose: AtomicU32,
    answered: AtomicU64,
}

impl Relay {
    /// Listens on `listen` (port 0: any free port) and relays to `to`. Fails if the address is in use.
    pub async fn start(listen: SocketAddr, to: SocketAddr) -> io::Result<Self> {
        Self::to_name(listen, to.to_string(), false).await
    }

    /// Relays to `HOST:PORT`. If it `is_proxy`, each connection begins with HTTP's CONNECT, whose target is
    /// ignored.
    pub async fn to_name(listen: SocketAddr, to: String, is_proxy: bool) -> io::Result<Self> {
        let listener = TcpListener::bind(listen).await?;
        let address = listener.local_addr()?;
        let (cut, is_cut) = watch::channel(false);
        let (to_lose, answered) = Default::default();
        let shared = Arc::new(Shared { to, is_proxy, to_lose, answered });
        let task = tokio::spawn(accept(listener, is_cut, Arc::clone(&shared)));
        Ok(Self { address, cut, shared, task })
    }

    /// How many bytes of answers it has passed on.
    pub fn answered(&self) -> u64 {
        self.shared.answered.load(Ordering::Relaxed)
    }

    /// The address on which it listens.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// `true`: closes all connections and accepts no new ones; `false`: relays again.
    pub fn cut(&self, cut: bool) {
        self.cut.send_replace(cut);
    }

    /// Loses the next `count` answers, after their requests went through.
    pub fn lose_answers(&self, count: u32) {
        self.shared.to_lose.store(count, Ordering::SeqCst);
    }

    /// How many answers are still to be lost.
    pub fn answers_to_lose(&self) -> u32 {
        self.shared.to_lose.load(Ordering::SeqCst)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort(); // the task owns the connections, so they end too
    }
}

async fn accept(listener: TcpListener, is_cut: watch::Receiver<bool>, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((client, _)) if !*is_cut.borrow() => {
                connections.spawn(connect(client, is_cut.clone(), Arc::clone(&shared)));
            }
            Ok(_) => {} // cut: the connection is closed at once
            Err(_) => tokio::task::yield_now().await, // no descriptor is free; the next try may succeed
        }
    }
}

async fn connect(mut client: TcpStream, mut is_cut: watch::Receiver<bool>, shared: Arc<Shared>) {
    let Ok(server) = TcpStream::connect(&shared.to).await else { return };
    if shared.is_proxy && open_tunnel(&mut client).await.is_err() {
        return;
    }
    // Nagle's algorithm would delay each small answer by 40 ms.
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    tokio::select! {
        _ = is_cut.wait_for(|cut| *cut) => {}
        _ = requests(from_client, to_server) => {}
        _ = answers(from_server, to_client, &shared) => {}
    }
}

async fn open_tunnel(client: &mut TcpStream) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await?);
    }
    if !head.starts_with(b"CONNECT ") {
        return Err(io::ErrorKind::InvalidData.into());
    }
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await
}

async fn requests(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> io::Result<()> {
    tokio::io::copy(&mut from, &mut to).await.map(drop)
}

async fn answers(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    shared: &Shared,
) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK];
    loop {
        let size = from.read(&mut chunk).await?;
        // "100 Continue" only asks for the body. The request has not gone through yet.
        let answers = !chunk[..size].starts_with(b"HTTP/1.1 100");
        if size == 0 || (answers && take_one(&shared.to_lose)) {
            return Ok(());
        }
        shared.answered.fetch_add(size as u64, Ordering::Relaxed);
        to.write_all(&chunk[..size]).await?;
    }
}

/// Decrements the counter; `false`: it was zero.
fn take_one(counter: &AtomicU32) -> bool {
    counter.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok()
}
