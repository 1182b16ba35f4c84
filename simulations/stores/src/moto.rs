//! Runs moto, an independent implementation of AWS in Python. `.ci/tools-moto` installs it.

use std::{
    ffi::OsStr,
    net::{Ipv4Addr, TcpListener},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

/// moto's process. It ends when this is dropped.
pub struct Moto(Child);

impl Drop for Moto {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Moto {
    /// Starts moto on a free port and returns its endpoint. Panics if moto does not start, and says what to do.
    pub fn start() -> (Self, String) {
        Self::with(&[])
    }

    /// Starts moto with more arguments.
    pub fn with(words: &[&OsStr]) -> (Self, String) {
        let python = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/tools/moto/bin/python3");
        let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        let free = free.and_then(|it| it.local_addr()).expect("a port");
        let child = Command::new(python)
            .args([
                "-c",
                include_str!("moto.py"),
                "-H",
                "127.0.0.1",
                "-p",
                &free.port().to_string(),
            ])
            .args(words)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap_or_else(|e| panic!("{python}: {e}; `.ci/tools-moto` installs it"));
        let mut moto = Self(child);
        let began = Instant::now();
        while std::net::TcpStream::connect(free).is_err() {
            let ended = moto.0.try_wait().expect("our own child");
            assert!(ended.is_none(), "moto has ended: {ended:?}");
            assert!(began.elapsed() < Duration::from_secs(60), "moto does not listen on {free}");
            std::thread::sleep(Duration::from_millis(20));
        }
        (moto, format!("http://{free}"))
    }
}
