//! Lists the sockets on which a process listens, from its files in /proc and the tables of its network
//! namespace. Its command line is not enough: a configuration file or a script may have set other addresses.

use protocol::url::MemberUrl;
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, BufRead as _, BufReader, Read},
    net::{IpAddr, Ipv6Addr, SocketAddr},
    path::Path,
};

/// State of a listening TCP socket in /proc/net/tcp (proc_pid_net(5)).
const LISTENS: &str = "0A";
/// Flag of a listening unix socket in /proc/net/unix: `__SO_ACCEPTCON`.
const ACCEPTS: u32 = 1 << 16;

/// What a process listens on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Listeners {
    pub(crate) tcp: Vec<SocketAddr>,
    /// It listens on at least one unix socket.
    pub(crate) unix: bool,
}

/// The listening sockets of a process.
///
/// # Errors
/// It has ended, or this user may not read its files.
pub(crate) fn of(pid: i32) -> io::Result<Listeners> {
    let dir = format!("/proc/{pid}");
    let dir = Path::new(&dir);
    let own = sockets(&dir.join("fd"))?;
    let mut found = Listeners::default();
    for name in ["net/tcp", "net/tcp6"] {
        let all = match File::open(dir.join(name)) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => continue, // no IPv6 here
            table => listening(table?)?,
        };
        found.tcp.extend(all.iter().filter(|(inode, _)| own.contains(inode)).map(|(_, at)| at));
    }
    // Any user may give a socket a name that is not UTF-8.
    let table = fs::read(dir.join("net/unix"))?;
    let table = String::from_utf8_lossy(&table);
    found.unix = table.lines().skip(1).filter_map(unix).any(|inode| own.contains(&inode));
    Ok(found)
}

/// The listening sockets of a TCP table. They come first (Linux, `Documentation/networking/proc_net_tcp.rst`). The
/// connections of a busy machine would take so long to read that each observation is outdated at its end.
fn listening(table: impl Read) -> io::Result<Vec<(u64, SocketAddr)>> {
    let lines = BufReader::new(table).lines().skip(1);
    lines.map_while(|line| line.map(|line| tcp(&line)).transpose()).collect()
}

/// The inodes of all sockets that a process has open.
fn sockets(dir: &Path) -> io::Result<BTreeSet<u64>> {
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(dir)? {
        match fs::read_link(entry?.path()) {
            Ok(file) => {
                let inode = file.to_str().and_then(|file| file.strip_prefix("socket:["));
                found.extend(inode.and_then(|inode| inode.strip_suffix(']')?.parse::<u64>().ok()));
            }
            Err(why) if why.kind() == io::ErrorKind::NotFound => {} // closed meanwhile
            Err(why) => return Err(why),
        }
    }
    Ok(found)
}

/// Inode and address, if this line describes a listening socket.
fn tcp(line: &str) -> Option<(u64, SocketAddr)> {
    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
    let listens = *fields.get(3)? == LISTENS;
    let (ip, port) = fields.get(1)?.split_once(':')?;
    let address = SocketAddr::new(address(ip)?, u16::from_str_radix(port, 16).ok()?);
    listens.then_some((fields.get(9)?.parse().ok()?, address))
}

/// Each group of 32 bits is written as a number in this machine's byte order.
fn address(hex: &str) -> Option<IpAddr> {
    let word = |at: usize| Some(u32::from_str_radix(hex.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    if hex.len() == 8 {
        return Some(IpAddr::from(word(0)?));
    }
    let words = [word(0)?, word(8)?, word(16)?, word(24)?];
    let bytes: [u8; 16] = words.concat().try_into().ok()?;
    Some(Ipv6Addr::from(bytes).to_canonical())
}

fn unix(line: &str) -> Option<u64> {
    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
    let flags = u32::from_str_radix(fields.get(3)?, 16).ok()?;
    if flags & ACCEPTS == 0 {
        return None;
    }
    fields.get(6)?.parse().ok()
}

/// Whether an address is the one in a URL.
pub(crate) fn is_at(address: SocketAddr, url: &str) -> bool {
    let url = MemberUrl::new(url);
    let same_host = url.ip().is_none_or(|ip| {
        ip == address.ip() || ip.is_unspecified() && address.ip().is_unspecified()
    });
    same_host && url.port_number() == Some(address.port())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        ffi::OsStr,
        net::TcpListener,
        os::unix::{ffi::OsStrExt as _, net::UnixListener},
    };

    #[test]
    fn the_listening_sockets_of_a_process_are_found() {
        let dir = tempfile::tempdir().expect("a directory");
        let own = i32::try_from(std::process::id()).expect("a pid");
        let sockets = ["127.0.0.1:0", "0.0.0.0:0", "[::1]:0"].map(TcpListener::bind);
        let unix =
            UnixListener::bind(dir.path().join(OsStr::from_bytes(b"\xe4.sock"))).expect("a socket");
        let found = of(own).expect("our own files can be read");
        for socket in sockets.into_iter().flatten() {
            let address = socket.local_addr().expect("it is bound");
            assert!(found.tcp.contains(&address), "{address}: {found:?}");
            drop(socket);
            assert!(!of(own).expect("again").tcp.contains(&address), "{address} was closed");
        }
        assert!(found.unix);
        drop(unix);
    }

    #[test]
    fn connections_are_not_read() {
        let line = |state| format!("0: 00000000:094C 00000000:0000 {state} 0:0 0:0 0 0 0 7\n");
        let table = format!("sl\n{}{}", line(LISTENS), line("06").repeat(10_000));
        let mut rest = table.as_bytes();
        assert_eq!(listening(&mut rest).expect("read"), [(7, ([0; 4], 2380).into())]);
        assert!(rest.len() > table.len() * 9 / 10);
    }

    #[test]
    fn an_address_is_compared_with_a_url() {
        let address = |text: &str| text.parse::<SocketAddr>().expect("an address");
        assert!(is_at(address("10.0.0.1:2380"), "http://10.0.0.1:2380"));
        assert!(is_at(address("[::]:2380"), "https://0.0.0.0:2380/"), "Go listens on both");
        assert!(is_at(address("127.0.0.1:2380"), "http://localhost:2380"));
        assert!(!is_at(address("10.0.0.1:2379"), "http://10.0.0.1:2380"));
        assert!(!is_at(address("127.0.0.1:2380"), "http://10.0.0.1:2380"));
        assert!(!is_at(address("10.0.0.1:2380"), "unix:///run/etcd.sock"));
    }
}
