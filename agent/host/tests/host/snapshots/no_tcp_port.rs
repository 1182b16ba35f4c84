//! Tests that no temporary etcd listens on a TCP port. It holds all data, and asks for no certificate.

use super::common::{Cluster, copy, dirs::Dirs, etcd_dir, passes_in_own_process, write_script};
use agent_host::etcd::tools::etcdutl::Etcdutl;
use agent_ports::snapshots::{RecordedContent, Snapshots as _};
use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

/// The agent may have the member's settings in its environment. With each of these, etcd opens another port.
const PORT_VARIABLES: [&str; 2] = ["ETCD_LISTEN_METRICS_URLS", "ETCD_LISTEN_CLIENT_HTTP_URLS"];

/// Puts etcd's programs into `dir`. Each etcd makes a directory below `started`. Whenever etcdctl has asked that etcd,
/// its open files, the kernel's tables of sockets and the mode of its working directory are written there.
fn observed_programs(dir: &Path, started: &Path) {
    let (real, started) = (etcd_dir(), started.display());
    symlink(real.join("etcdutl"), dir.join("etcdutl")).expect("linked");
    let real = real.display();
    let etcd = format!("mkdir {started}/$$; echo $$ >{started}.last; exec {real}/etcd \"$@\"");
    write_script(&dir.join("etcd"), &etcd);
    let etcdctl = format!(
        r#"{real}/etcdctl "$@" || exit
pid=$(cat {started}.last)
readlink /proc/$pid/fd/* >{started}/$pid/files
cat /proc/$pid/net/tcp* >{started}/$pid/tcp
cat /proc/$pid/net/unix >{started}/$pid/unix
stat -L -c %a /proc/$pid/cwd >{started}/$pid/mode"#
    );
    write_script(&dir.join("etcdctl"), &etcdctl);
}

/// Checks the sockets of all etcds that were started since the last call, which must be `count`.
fn assert_private(what: &str, started: &Path, count: usize) {
    let etcds: Vec<_> = fs::read_dir(started).expect("a directory").flatten().collect();
    assert_eq!(etcds.len(), count, "{what}");
    for etcd in etcds {
        let read = |name: &str| {
            let bytes = fs::read(etcd.path().join(name)).expect("etcd has answered");
            String::from_utf8_lossy(&bytes).into_owned()
        };
        let files = read("files");
        // the rows of a table whose inode is one of etcd's, as columns (proc_pid_net(5))
        let own = |table: &str, inode: usize| -> Vec<Vec<String>> {
            let is_own = |row: &Vec<String>| {
                row.get(inode).is_some_and(|it| files.contains(&format!("socket:[{it}]")))
            };
            let columns = |line: &str| line.split_whitespace().map(str::to_owned).collect();
            read(table).lines().map(columns).filter(is_own).collect()
        };
        let ports: Vec<_> = own("tcp", 9).into_iter().filter(|row| row[3] == "0A").collect();
        assert!(ports.is_empty(), "{what} listens on TCP: {ports:?}");
        let paths: Vec<_> = own("unix", 6).iter().filter_map(|row| row.get(7).cloned()).collect();
        let is_in_own_dir = |path: &String| !path.contains(['/', '@']);
        assert!(!paths.is_empty() && paths.iter().all(is_in_own_dir), "{what}: {paths:?}");
        assert_eq!(read("mode"), "700\n", "{what}");
        fs::remove_dir_all(etcd.path()).expect("removed");
    }
}

#[tokio::test]
async fn a_temporary_etcd_listens_only_in_its_private_directory() {
    if std::env::var_os(PORT_VARIABLES[0]).is_none() {
        let mut again = Command::new(std::env::current_exe().expect("this binary"));
        again.envs(PORT_VARIABLES.into_iter().zip(["http://127.0.0.1:0", "http://127.0.0.2:0"]));
        return passes_in_own_process(again);
    }
    let mut cluster = Cluster::start(1, &[]);
    let file = super::snapshot(&cluster);
    cluster.kill_all();

    let dirs = Dirs::new();
    let (root, started) = (dirs.root.path(), dirs.root.path().join("started"));
    let data = root.join("longer-than-the-path-of-a-socket-".repeat(4));
    for dir in [&data, &started] {
        fs::create_dir(dir).expect("a directory");
    }
    copy(&cluster.members[0].member_dir(), &data.join("member"));
    observed_programs(root, &started);
    let tools = Etcdutl::new(root, data);

    let expected = RecordedContent { revision: 3, check: None, compact: None, live_keys: Some(2) };
    tools.rehearse(&file, &expected).await.expect("rehearsed");
    assert_private("a rehearsal", &started, 2);
    tools.salvage(&tools.scratch().join("salvaged.db")).await.expect("salvaged");
    assert_private("a salvage", &started, 1);
    tools.open_copy().await.expect("it starts");
    assert_private("a test of the member's data", &started, 1);
}
