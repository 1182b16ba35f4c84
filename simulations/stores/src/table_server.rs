//! A DynamoDB server in this process, behind a relay that can be cut.
//!
//! In: an address, and a directory if the tables are to be kept. Out: a running server. It uses the crate
//! `dynoxide` (with SQLite), whose conditional writes and transactions were correct in races of 32 writers.
//! It accepts any credentials; [`table_access`] checks what a caller may do.

use super::{policy::Roles, relay::Relay, table_access, trouble::Trouble};
use std::{
    fmt, io,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
};
use tokio::{
    net::TcpListener,
    sync::oneshot,
    task::{JoinHandle, JoinSet},
};

/// A running server. It ends when this is dropped.
#[derive(Debug)]
pub struct TableServer {
    relay: Relay,
    /// The tasks that check callers, if there are roles.
    proxy: JoinSet<()>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), String>>,
    database: Database,
}

/// All tables of the server.
struct Database(dynoxide::Database);

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Database")
    }
}

impl TableServer {
    /// Starts a server at `listen` (port 0: any free port). It keeps the tables in `dir`, or in memory.
    pub async fn start(listen: SocketAddr, dir: Option<&Path>) -> io::Result<Self> {
        Self::guarded(listen, dir, None).await
    }

    /// As [`Self::start`]; callers may only do what their roles allow.
    pub async fn guarded(
        listen: SocketAddr,
        dir: Option<&Path>,
        roles: Option<Roles>,
    ) -> io::Result<Self> {
        let opened = match dir {
            Some(dir) => {
                let file = dir.join("tables.sqlite");
                dynoxide::Database::new(&file.to_string_lossy())
            }
            None => dynoxide::Database::memory(),
        };
        let database = opened.map_err(|error| io::Error::other(error.to_string()))?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (mut at, mut proxy) = (listener.local_addr()?, JoinSet::new());
        if let Some(roles) = roles {
            let before = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            let server = std::mem::replace(&mut at, before.local_addr()?);
            proxy.spawn(table_access::serve(before, server, roles));
        }
        let relay = Relay::start(listen, at).await?;
        let (stop, stopped) = oneshot::channel();
        let shutdown = async {
            let _ = stopped.await; // it also stops if the handle is dropped
        };
        let own = Database(database.clone());
        let serving = dynoxide::server::serve_with_shutdown(listener, database, shutdown);
        Ok(Self { relay, proxy, stop, task: tokio::spawn(serving), database: own })
    }

    /// Writes a backup of all tables.
    ///
    /// # Errors
    /// If the file can't be written.
    pub fn copy_to(&self, file: &Path) -> Result<(), Trouble> {
        let copied = self.database.0.vacuum_into(&file.to_string_lossy());
        copied.map_err(|error| Trouble::of(file.display(), error))
    }

    /// Restores all tables from a backup.
    ///
    /// # Errors
    /// If the file can't be read.
    pub fn put_back(&self, file: &Path) -> Result<(), Trouble> {
        let restored = self.database.0.restore_from(&file.to_string_lossy());
        restored.map_err(|error| Trouble::of(file.display(), error))
    }

    /// The endpoint for `AWS_ENDPOINT_URL_DYNAMODB`.
    pub fn url(&self) -> String {
        format!("http://{}", self.relay.address())
    }

    /// `true`: the server can't be reached; `false`: it can again, and all tables are still there.
    pub fn cut(&self, cut: bool) {
        self.relay.cut(cut);
    }

    /// The relay in front of the server.
    pub const fn relay(&self) -> &Relay {
        &self.relay
    }

    /// Stops the server. Returns when the last request has ended and the tables are on disk.
    pub async fn stop(self) -> io::Result<()> {
        drop((self.relay, self.proxy)); // closes the connections, for which the server would wait
        let _ = self.stop.send(()); // it fails if the server has ended by itself
        self.task.await.map_err(io::Error::other)?.map_err(io::Error::other)
    }
}
