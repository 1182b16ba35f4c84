//! Runs Azurite, Microsoft's emulator of Azure Storage. `.ci/tools-azurite` installs it.

use super::{
    front::{Front, Message},
    trouble::Trouble,
};
use agent_aws::azure::{Account, AzureStore};
use agent_ports::requests::RequestCounter;
use s3s::S3ErrorCode;
use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader},
    net::SocketAddr,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
};
use tempfile::TempDir;

const PROGRAM: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../target/tools/azurite/node_modules/.bin/azurite-blob"
);
/// The only account.
const ACCOUNT: &str = "drill";
/// Its key. That is no secret: the server listens on loopback, and ends with the test.
const KEY: &str = "ZHJpbGwtc2VjcmV0";

/// Its process, which ends when this is dropped.
#[derive(Debug)]
pub struct Azurite {
    /// Where it listens.
    pub address: SocketAddr,
    process: Child,
    _dir: TempDir,
}

impl Azurite {
    /// Its URL.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Starts it on a free port, with its data in memory.
    ///
    /// # Errors
    /// It is not installed, or ends at once.
    pub fn start() -> Result<Self, Trouble> {
        let dir = tempfile::tempdir().map_err(|why| Trouble::of("a directory", why))?;
        let mut process = Command::new(PROGRAM)
            .args(["--blobHost", "127.0.0.1", "--blobPort", "0", "--inMemoryPersistence"])
            .args(["--silent", "--disableTelemetry", "--disableProductStyleUrl"])
            .env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{KEY}"))
            .current_dir(dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|why| Trouble::of("Azurite, which `.ci/tools-azurite` installs", why))?;
        let lines = process.stdout.as_mut().into_iter().flat_map(|it| BufReader::new(it).lines());
        let address = lines
            .map_while(Result::ok)
            .find_map(|line| line.split_once("listens on http://")?.1.trim().parse().ok());
        let azurite = |address| Self { address, process, _dir: dir };
        address.map(azurite).ok_or_else(|| Trouble("Azurite did not start".into()))
    }
}

impl Drop for Azurite {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The variables for the account at this URL, which may be that of a relay.
pub fn env(url: &str) -> BTreeMap<String, String> {
    let pairs = [
        ("AZURE_STORAGE_ACCOUNT", ACCOUNT.into()),
        ("AZURE_STORAGE_KEY", KEY.into()),
        ("AZURE_STORAGE_SERVICE_ENDPOINT", format!("{url}/{ACCOUNT}")),
    ];
    pairs.map(|(name, value)| (name.into(), value)).into()
}

/// Makes `front` answer in rotation with what Azure has for these errors. `None` lets a call pass.
pub(super) fn fail_calls(front: &Front, pattern: Vec<Option<S3ErrorCode>>) {
    let calls = AtomicUsize::new(0);
    front.answer(move |_, pass| {
        let at = calls.fetch_add(1, Ordering::Relaxed).checked_rem(pattern.len());
        let (status, code) = match at.and_then(|at| pattern[at].as_ref()) {
            None => return pass(),
            Some(S3ErrorCode::AccessDenied) => (403, "AuthorizationPermissionMismatch"),
            Some(_) => (503, "ServerBusy"),
        };
        Message::answer(status, "").with("x-ms-error-code", code)
    });
}

/// A client with these variables.
///
/// # Errors
/// They are wrong.
pub fn client(env: BTreeMap<String, String>, container: &str) -> Result<AzureStore, Trouble> {
    let store = Account::read(env)
        .and_then(|it| AzureStore::new(it, container, None, RequestCounter::default()));
    store.map_err(Trouble)
}
