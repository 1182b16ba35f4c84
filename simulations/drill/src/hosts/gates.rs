//! Drills about the gate of etcd's unit: it is missing, it decides alone, or it refuses the start.
//!
//! [`scenarios`](crate::hosts::scenarios) has their names. Results are recorded in the
//! [`HostCluster`].

use super::{
    Hosts,
    node::{AGENT, ETCD},
};
use crate::{
    hosts::test_cluster::{DWELL, HostCluster},
    verdict,
};
use sim_stores::trouble::Trouble;

/// The agent's stored state on the data volume. It exists once there is a fence marker.
const MEMORY: &str = "/var/lib/etcd/.requorum/memory.json";

/// Where etcd serves its metrics in the drills that check its quota.
const METRICS: &str = "http://127.0.0.1:2381";

/// Sets the node's settings and the path of etcd's tools.
const TOOLS: &str = "set -a; . /etc/etcd-environment; PATH=/opt/etcd/bin:$PATH";
/// The file that an operator restores from.
const SNAPSHOT: &str = "/root/by-hand.db";
/// Replaces the member with `$SNAPSHOT`, as etcd's documentation says.
/// The token is etcd's default one, as at the first start.
const RESTORE_BY_HAND: &str = "rm -r /var/lib/etcd/member && env -u ETCD_DATA_DIR etcdutl snapshot restore \
    $SNAPSHOT --name $ETCD_NAME --initial-cluster $ETCD_INITIAL_CLUSTER --initial-advertise-peer-urls \
    $ETCD_INITIAL_ADVERTISE_PEER_URLS --data-dir /var/lib/etcd/by-hand && mv /var/lib/etcd/by-hand/member \
    /var/lib/etcd/ && rmdir /var/lib/etcd/by-hand && chown -R etcd:etcd /var/lib/etcd/member";

impl HostCluster {
    pub(super) async fn no_gate(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        let file = "/etc/systemd/system/etcd-member.service.d/90-operator.conf";
        self.print(format!("{file} is written with an empty ExecCondition="));
        let node = &self.hosts.nodes[0];
        let before = node.pid(ETCD).await?;
        node.machine.put(file, "[Service]\nExecCondition=\n", 0o644)?;
        node.must(&["systemctl", "daemon-reload"]).await?;
        let restarted = node.run(&["systemctl", "restart", AGENT]).await?;
        let journal = node.journal().await;
        let printed = journal
            .lines()
            .find(|line| line.contains("40-requorum.conf") && line.contains("ExecCondition="))
            .unwrap_or_default();
        let refused = !restarted.status.success() && !printed.is_empty();
        self.checks.note("the agent refuses to run and names the missing gate", refused, printed);
        let node = &self.hosts.nodes[0];
        let after = node.pid(ETCD).await?;
        node.must(&["rm", file]).await?;
        node.must(&["systemctl", "daemon-reload"]).await?;
        node.must(&["systemctl", "restart", AGENT]).await?;
        self.checks.equal("etcd kept running", &after, &before);
        self.bound_as_kube_aws_has_it().await?;
        self.healed_without_restore().await?;
        self.check_nothing_lost().await
    }

    /// All of etcd's settings are flags in its unit, as most guides have it.
    pub(super) async fn flags(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        let file = "/etc/systemd/system/etcd-member.service.d/90-operator.conf";
        self.print(format!("on each host etcd's settings become flags, in {file}"));
        for node in &self.hosts.nodes {
            // ETCD_DATA_DIR=/var/lib/etcd becomes --data-dir=/var/lib/etcd
            let moves = format!(
                "{{ printf '[Service]\\nEnvironmentFile=\\nEnvironmentFile=-/var/run/coreos/etcdadm/etcd-member.env\\n\
                 ExecStart=\\nExecStart=/opt/etcd/bin/etcd --quota-backend-bytes 6442450944 \
                 --experimental-initial-corrupt-check=true --listen-metrics-urls={METRICS}'; \
                 sed 's/^ETCD_//; h; s/=.*//; y/ABCDEFGHIJKLMNOPQRSTUVWXYZ_/abcdefghijklmnopqrstuvwxyz-/; \
                 s/^/ --/; G; s/\\n[^=]*=/=/' /etc/etcd-environment | tr -d '\\n'; echo; }} > {file} && \
                 rm /etc/etcd-environment"
            );
            node.shell(&moves).await?;
            node.must(&["systemctl", "daemon-reload"]).await?;
        }
        self.hosts.one_by_one("restart", ETCD).await?;
        self.hosts.one_by_one("restart", AGENT).await?;
        self.healed_without_restore().await?;
        let checks = format!("journalctl -u {ETCD} | grep -c 'starting initial corruption check'");
        let before = self.hosts.nodes[0].shell(&checks).await?;
        let known = self.lose_a_majority().await?;
        self.restored().await?;
        let after = self.hosts.nodes[0].shell(&checks).await?;
        self.checks.equal("the restore skips etcd's initial corruption check", &after, &before);
        self.check_quotas("after").await?;
        self.check_writes(Some(known)).await
    }

    /// After a restore etcd first runs without clients. A script that sets its URLs would let them in too early.
    pub(super) async fn overridden(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        let file = "/etc/systemd/system/etcd-member.service.d/90-operator.conf";
        let line = "ExecStart=/bin/sh -c 'exec /opt/etcd/bin/etcd --listen-client-urls=http://0.0.0.0:2379'";
        self.print(format!("{file} is written with {line}"));
        for node in &self.hosts.nodes {
            // etcd does not start if a flag and its variable are both set
            let unset = "UnsetEnvironment=ETCD_LISTEN_CLIENT_URLS";
            node.machine.put(file, format!("[Service]\n{unset}\nExecStart=\n{line}\n"), 0o644)?;
            node.must(&["systemctl", "daemon-reload"]).await?;
        }
        self.hosts.one_by_one("restart", ETCD).await?;
        self.healed_without_restore().await?;
        let status = self.hosts.nodes[0].run(&["/opt/bin/requorum", "status"]).await?;
        let printed = String::from_utf8_lossy(&status.stdout).into_owned();
        let named = printed.contains("ExecStart=") && printed.contains("--listen-client-urls");
        self.checks.note(
            "etcd serves, and `status` names the setting and the flag",
            named,
            printed,
        );
        let known = self.lose_a_majority().await?;
        let lost = async |hosts: &Hosts| {
            let status = hosts.statuses().await?;
            status.iter().all(|status| status.verdict() == "quorum-lost").then_some(())
        };
        self.hosts.until("the agents report that the quorum is lost", lost).await?;
        // only time can show that no restore begins
        tokio::time::sleep(DWELL).await;
        let (_, inc) = self.hosts.furthest().await.unwrap_or_default();
        self.checks.equal("no restore begins", &inc, &self.inc);
        self.print(format!("rm {file}"));
        for node in &self.hosts.nodes {
            node.must(&["rm", file]).await?;
            node.must(&["systemctl", "daemon-reload"]).await?;
        }
        self.hosts.one_by_one("restart", AGENT).await?;
        self.restored().await?;
        self.check_writes(Some(known)).await
    }

    /// Asks each etcd for its quota.
    pub(super) async fn check_quotas(&mut self, when: &str) -> Result<(), Trouble> {
        let port = METRICS.rsplit(':').next().unwrap_or_default();
        let asks = format!(
            "exec 3<>/dev/tcp/127.0.0.1/{port}; printf 'GET /metrics HTTP/1.0\\r\\n\\r\\n' >&3; \
             grep '^etcd_server_quota_backend_bytes ' <&3"
        );
        for node in &self.hosts.nodes {
            let quota = node.must(&["bash", "-c", &asks]).await?;
            let what = format!("{when} the restore etcd on {} has a quota of 6 GiB", node.name);
            self.checks.note(what, quota.contains("6.442450944e+09"), quota.trim());
        }
        Ok(())
    }

    /// The new directory is not on the data volume, which is lost without it.
    pub(super) async fn log_apart(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        let log = "/var/lib/etcd-wal";
        self.print(format!(
            "on each host etcd's write-ahead log is moved to {log}, and ETCD_WAL_DIR is set"
        ));
        for node in &self.hosts.nodes {
            node.must(&["systemctl", "stop", AGENT, ETCD]).await?;
            let moves = format!(
                "mv /var/lib/etcd/member/wal {log} && echo ETCD_WAL_DIR={log} >> /etc/etcd-environment"
            );
            node.shell(&moves).await?;
            node.must(&["systemctl", "start", ETCD, AGENT]).await?;
        }
        self.healed_without_restore().await?;
        let known = self.lose_a_majority().await?;
        self.restored().await?;
        let files =
            self.hosts.nodes[1].shell(&format!("ls {log}; ls /var/lib/etcd/member")).await?;
        let there = files.contains(".wal") && !files.lines().any(|line| line == "wal");
        self.checks.note("the restored member's log is in the same directory", there, files.trim());
        self.check_writes(Some(known)).await
    }

    /// The units of kube-aws and of etcd have BindsTo= on one another.
    async fn bound_as_kube_aws_has_it(&mut self) -> Result<(), Trouble> {
        let node = &self.hosts.nodes[0];
        let file = "/etc/systemd/system/etcdadm-update-status.service.d/kube-aws.conf";
        node.machine.put(file, format!("[Unit]\nBindsTo={ETCD}\n"), 0o644)?;
        node.must(&["systemctl", "daemon-reload"]).await?;
        let printed = node.shell("/opt/bin/requorum doctor || true").await?;
        node.must(&["rm", file]).await?;
        node.must(&["systemctl", "daemon-reload"]).await?;
        let line = printed.lines().find(|line| line.contains("etcdadm-update-status.service"));
        self.checks.note(
            "`doctor` names the unit whose BindsTo= cancels starts",
            line.is_some(),
            line.unwrap_or(&printed),
        );
        Ok(())
    }

    /// The members keep their ids, and their logs begin anew. The lock table knows how far the old ones went.
    pub(super) async fn restored_by_hand(&mut self) -> Result<(), Trouble> {
        for _ in 0..3 {
            self.load().await?;
        }
        self.hosts
            .until("the agents have recorded how far the members are", async |hosts| {
                for node in &hosts.nodes {
                    node.shell(&format!("journalctl -u {AGENT} | grep 'has reached raft index'"))
                        .await
                        .ok()?;
                }
                Some(())
            })
            .await?;
        self.writer.rest().await?;
        verdict::hashes(&self.hosts.members()).await?; // all members have all acknowledged writes
        self.print("no agent runs; all members are restored with etcdutl, and started");
        self.copy_one_snapshot_to_all().await?;
        self.hosts.one_by_one("stop", AGENT).await?;
        for node in &self.hosts.nodes {
            node.must(&["systemctl", "stop", ETCD]).await?;
            node.shell(&format!("{TOOLS}; SNAPSHOT={SNAPSHOT}; {RESTORE_BY_HAND}")).await?;
        }
        for node in &self.hosts.nodes {
            node.must(&["systemctl", "start", "--no-block", ETCD]).await?;
        }
        self.writer.go_on();
        self.load().await?;
        self.print("all hosts lose power, and boot again with their agents");
        let all: Vec<usize> = (0..self.hosts.nodes.len()).collect();
        self.hosts.power_off(&all)?;
        self.hosts.boot(&all)?;
        self.healed_without_restore().await?;
        self.check_nothing_lost().await
    }

    /// Snapshots of different members may differ by a write whose answer came too late. etcd does not notice if members
    /// are restored from such files, and they differ for good.
    async fn copy_one_snapshot_to_all(&self) -> Result<(), Trouble> {
        let first = &self.hosts.nodes[0];
        first.shell(&format!("{TOOLS}; etcdctl snapshot save {SNAPSHOT}")).await?;
        let path = first.machine.path(SNAPSHOT)?;
        let file = std::fs::read(&path).map_err(|error| Trouble::of(path.display(), error))?;
        self.hosts.nodes[1..].iter().try_for_each(|node| node.machine.put(SNAPSHOT, &file, 0o600))
    }

    pub(super) async fn gate_alone(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        self.print(
            "no agent runs, neither store answers; systemctl restart on each, one after the other",
        );
        self.hosts.one_by_one("stop", AGENT).await?;
        self.hosts.cut_stores(true);
        self.hosts.one_by_one("restart", ETCD).await?;
        self.load().await?;
        for node in &self.hosts.nodes {
            let state = node.state_of(ETCD).await?;
            let what = format!("etcd on {} was started by the record on its disk", node.name);
            self.checks.equal(&what, &state.as_str(), &"active");
        }
        self.print("the agent is stopped while the gate waits for the stores, which do not answer");
        self.hosts.nodes[0].must(&["systemctl", "start", AGENT]).await?;
        self.hosts.nodes[0].must(&["systemctl", "stop", ETCD]).await?;
        self.hosts.nodes[0].must(&["systemctl", "start", "--no-block", ETCD]).await?;
        self.hosts.nodes[0].must(&["systemctl", "stop", AGENT]).await?;
        let started = async |hosts: &Hosts| {
            (hosts.nodes[0].state_of(ETCD).await.ok()? == "active").then_some(())
        };
        self.hosts.until("etcd is started without its agent", started).await?;
        self.check_fenced_start().await?;
        self.hosts.cut_stores(false);
        self.hosts.one_by_one("start", AGENT).await?;
        self.healed_without_restore().await?;
        self.check_nothing_lost().await
    }

    /// Writes a fence marker, as on a machine that was off during a restore, and checks that the gate
    /// refuses.
    async fn check_fenced_start(&mut self) -> Result<(), Trouble> {
        self.print("one host gets a fence marker; systemctl restart");
        let node = &self.hosts.nodes[0];
        node.machine.put(
            MEMORY,
            r#"{"version":1,"promises":{"marker":[1,9],"retired":0}}"#,
            0o600,
        )?;
        let restarted = node.run(&["systemctl", "restart", ETCD]).await?;
        let status = node.run(&["systemctl", "status", ETCD]).await?;
        let status = String::from_utf8_lossy(&status.stdout).into_owned();
        let gate = status.lines().find(|line| line.contains("--gate")).unwrap_or(&status);
        let fenced = !restarted.status.success() && gate.contains("status=255");
        self.checks.note("the gate refuses the start", fenced, gate.trim());
        let node = &self.hosts.nodes[0];
        node.must(&["rm", MEMORY]).await?;
        node.must(&["systemctl", "restart", ETCD]).await.map(drop)
    }
}
