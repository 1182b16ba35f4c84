//! Drills about `requorum setup`, on hosts whose etcd somebody else installed ([`layouts`]).
//!
//! They begin with booted hosts that have the program or its package, but no unit of etcd.

use super::{
    Hosts, layouts,
    node::{AGENT, Node, OWN},
};
use crate::{hosts::test_cluster::HostCluster, status::says};
use sim_stores::{
    stores::{BUCKET, PREFIX},
    trouble::Trouble,
};

const UNIT: &str = "etcd.service";
/// Prints a digest of all that `setup` may write.
const DIGEST: &str =
    "find /etc/requorum /etc/systemd/system -type f | sort | xargs sha256sum | sha256sum";

/// Layouts that `setup` accepts, with the unit and the data directory that it has to find.
const ACCEPTED: [(&str, &str, &str); 6] = [
    (layouts::DEBIAN, UNIT, "/var/lib/etcd/default"),
    (layouts::RHEL, UNIT, "/var/lib/etcd/default.etcd"),
    (layouts::KUBESPRAY, UNIT, "/var/lib/etcd"),
    (layouts::AUTOBASE, UNIT, "/var/lib/etcd"),
    (layouts::PATRONI_FILE, UNIT, "/var/lib/etcd"),
    (layouts::PATRONI_FLAGS, "dcs.service", "/var/lib/etcd"),
];

/// Layouts that `setup` refuses once a text in them is replaced by another, with its exit code and its message.
const REFUSED: [(&str, &str, &str, i32, &str); 15] = [
    (
        layouts::KUBESPRAY,
        "{certificates}",
        "--- /etc/requorum/environment\nETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379",
        12,
        "from ETCD_LISTEN_CLIENT_URLS (/etc/requorum/environment:1)",
    ),
    (
        layouts::KUBESPRAY,
        "ETCD_DATA_DIR=/var/lib/etcd",
        "--- /etc/requorum/environment\nETCD_DATA_DIR=/srv",
        12,
        "holds no member",
    ),
    (
        layouts::KUBESPRAY,
        "{certificates}",
        "--- /etc/requorum/environment\nETCD_WAL_DIR=/srv",
        12,
        "would get ETCD_WAL_DIR (/etc/requorum/environment:1)",
    ),
    (layouts::KUBESPRAY_DOCKER, "", "", 12, "(/opt/bin/etcd:4) has --restart=on-failure:5"),
    (layouts::PODMAN, "--env 'ETCD_*'", "", 12, "etcd.service:2) does not get the gate's"),
    (layouts::PODMAN, "=disabled", "=enabled", 12, "etcd.service:3) leaves the unit's cgroup"),
    (
        layouts::DEBIAN,
        "--snapshot-count 5000",
        "--force-new-cluster",
        12,
        "/etc/default/etcd:1) has",
    ),
    (
        layouts::RHEL,
        "bin/etcd",
        "bin/etcd --name=${ETCD_NAME}",
        12,
        "ETCD_NAME (/etc/etcd/etcd.conf:3)",
    ),
    (layouts::AUTOBASE, "=notify", "=forking", 12, "(/etc/systemd/system/etcd.service:5)"),
    (layouts::KUBESPRAY, "NAME={name}", "NAME=other", 2, "ETCD_NAME (/etc/etcd.env:1)"),
    (layouts::PATRONI_FILE, "'{name}'", "other", 2, "/etc/etcd/etcd.conf.yml:1"),
    (
        layouts::PATRONI_FILE,
        "ExecStart=\n",
        "ExecStart=\nEnvironmentFile=\n",
        12,
        "override.conf:3)",
    ),
    (layouts::PATRONI_FLAGS, "/var/lib/etcd", "data", 2, "dcs.service:3)"),
    (
        layouts::KUBESPRAY,
        "{certificates}",
        "--- /etc/requorum/environment\nETCD_DATA_DIR=/srv",
        12,
        "would get `/srv` from ETCD_DATA_DIR (/etc/requorum/environment:1)",
    ),
    (
        layouts::KUBESPRAY,
        "{certificates}",
        "--- /etc/requorum/environment\n# mine\nAWS_REGION=us-east-1",
        12,
        "/etc/requorum/environment:2 sets AWS_REGION",
    ),
];

/// The command of docs/reference/systemd.md.
fn setup(more: &str) -> String {
    format!("requorum setup --snapshots s3://{BUCKET}/{PREFIX} --region eu-central-1 {more}")
}

async fn sh(node: &Node, line: &str) -> Result<String, Trouble> {
    node.must(&["sh", "-ec", line]).await
}

impl HostCluster {
    /// A cluster with this layout is set up as `docs/getting-started.md` says, loses its quorum, is restored, and goes on
    /// without Requorum.
    pub(super) async fn set_up_and_restored(&mut self, layout: &str) -> Result<(), Trouble> {
        for node in &self.hosts.nodes {
            node.lay_out(layout, self.hosts.nodes.len()).await?;
            node.must(&["systemctl", "start", "--no-block", UNIT]).await?;
        }
        self.all_serve().await?;
        let unit_before = sh(&self.hosts.nodes[0], "systemctl cat etcd").await?;
        self.follow_the_page(UNIT).await?;
        let known = self.lose_a_majority().await?;
        self.restored().await?;
        self.check_quotas("after").await?;
        self.print("on one host an operator stops etcd, and starts it");
        self.hosts.nodes[0].must(&["systemctl", "stop", UNIT]).await?;
        self.first_votes("stopped-by-operator").await?;
        if layout == layouts::PODMAN {
            self.unfit_containers().await?;
        }
        self.hosts.nodes[0].must(&["systemctl", "start", UNIT]).await?;
        self.healed_without_restore().await?;

        self.print("there the package is removed, and etcd is restarted");
        let node = &self.hosts.nodes[0];
        sh(node, "requorum pause --because removed; dpkg -r requorum").await?;
        if layout == layouts::PODMAN {
            // this host has got settings of etcd in the agent's file
            let kept = "/etc/systemd/system/etcd.service.d/39-etcd-settings.conf";
            self.check_answer(&format!("cat {kept} && rm {kept}"), 0, OWN).await?;
        }
        let node = &self.hosts.nodes[0];
        sh(node, &format!("rm -rf /run/requorum {OWN}")).await?;
        let unit =
            sh(node, "systemctl daemon-reload; systemctl restart etcd; systemctl cat etcd").await?;
        self.checks.note("etcd's unit is as it was before the setup", unit == unit_before, UNIT);
        self.all_serve().await?;
        self.check_writes(Some(known)).await
    }

    /// The unit of a stopped container is changed after the setup, and then changed back.
    async fn unfit_containers(&mut self) -> Result<(), Trouble> {
        let file = "/etc/systemd/system/etcd.service";
        sh(&self.hosts.nodes[0], &format!("cp {file} /root/unit")).await?;
        let edit = |how: &str| format!("sed '{how}' /root/unit > {file}; systemctl daemon-reload");
        self.print("the container gets a restart policy, so it is not proven stopped any more");
        sh(&self.hosts.nodes[0], &edit("s/--rm/--restart=always/")).await?;
        self.first_votes("unknown").await?;
        self.check_conflict("etcd.service:2) has --restart=always").await?;

        self.print("a program with another name starts the container");
        let hidden = edit("s,/usr/bin/podman,/opt/launcher,");
        sh(&self.hosts.nodes[0], &format!("ln -s /usr/bin/podman /opt/launcher; {hidden}")).await?;
        // such a unit shows no settings
        let starts = format!("cat /etc/etcd.env >> {OWN}; systemctl start {UNIT}");
        sh(&self.hosts.nodes[0], &starts).await?;
        self.check_conflict("etcd.service:2) should start etcd, but etcd was seen in a container")
            .await?;
        sh(&self.hosts.nodes[0], &format!("{}; systemctl restart {AGENT}", edit("")))
            .await
            .map(drop)
    }

    async fn check_conflict(&mut self, text: &str) -> Result<(), Trouble> {
        let named = async |hosts: &Hosts| {
            let said = sh(&hosts.nodes[1], "requorum explain").await.ok()?;
            (said.contains("SETTINGS_CONFLICT") && said.contains(text)).then_some(())
        };
        self.hosts.until("another host's agent reports the conflict", named).await?;
        self.check_answer("requorum doctor", 24, text).await
    }

    async fn all_serve(&self) -> Result<(), Trouble> {
        let serve = async |hosts: &Hosts| hosts.all_serve().await.then_some(());
        self.hosts.until("all members serve", serve).await
    }

    async fn first_votes(&mut self, vote: &str) -> Result<(), Trouble> {
        let what = format!("the agent there votes `{vote}`");
        self.hosts
            .until(&what, async |hosts| (hosts.votes().await?[0] == vote).then_some(()))
            .await?;
        self.checks.note(what, true, vote);
        Ok(())
    }

    /// Runs a line on the first host, and checks its exit code and a part of its output.
    async fn check_answer(&mut self, line: &str, code: i32, text: &str) -> Result<(), Trouble> {
        let output = self.hosts.nodes[0].run(&["sh", "-c", &format!("exec 2>&1; {line}")]).await?;
        let said = String::from_utf8_lossy(&output.stdout);
        let found = said.lines().find(|line| line.contains(text));
        let found = found.filter(|_| output.status.code() == Some(code));
        let what = format!("exit code {code}, and `{text}`");
        self.checks.note(what, found.is_some(), found.unwrap_or(&said).trim());
        Ok(())
    }

    /// The same for a line that must change no file.
    async fn check_unwritten(&mut self, line: &str, code: i32, text: &str) -> Result<(), Trouble> {
        let guarded = format!(
            "before=$({DIGEST}); {line}; code=$?; [ \"$before\" = \"$({DIGEST})\" ] && exit $code; echo files changed; exit 99"
        );
        self.check_answer(&guarded, code, text).await
    }

    /// One host gets each layout in turn.
    pub(super) async fn layouts(&mut self) -> Result<(), Trouble> {
        sh(
            &self.hosts.nodes[0],
            "mkdir /root/clean; cp -a --parents /etc/requorum /etc/systemd/system /root/clean",
        )
        .await?;
        self.questions().await?;
        for (layout, unit, dir) in ACCEPTED {
            self.print(layout.lines().next().unwrap_or_default());
            self.hosts.nodes[0].lay_out(layout, 1).await?;
            self.hosts.nodes[0].must(&["systemctl", "start", unit]).await?;
            let name = &self.hosts.nodes[0].name;
            let found = format!("{unit} runs the member {name}, with its data in {dir}");
            self.check_answer(&setup("--yes"), 0, &found).await?;
            self.check_unwritten("requorum setup", 0, "nothing is missing").await?;
            self.check_answer(&format!("grep -c REQUORUM_PRUNE {OWN}"), 1, "0").await?;
            let restarts = format!("systemctl restart {unit} && systemctl status --full {unit}");
            self.check_answer(&restarts, 0, "--gate (code=exited, status=0").await?;
            self.all_serve().await?;
            self.hosts.nodes[0].must(&["systemctl", "stop", unit]).await?;
            self.clean(layout).await?;
        }
        for (layout, old, new, code, text) in REFUSED {
            let layout = layout.replace(old, new);
            self.hosts.nodes[0].lay_out(&layout, 1).await?;
            self.check_unwritten(&setup("--yes"), code, text).await?;
            self.clean(&layout).await?;
        }
        self.print("another program starts etcd with a flag whose variable is in the agent's file");
        let wrapped = layouts::PATRONI_FLAGS.replace("ExecStart=", "ExecStart=/usr/bin/nice ");
        self.hosts.nodes[0]
            .lay_out(&format!("{wrapped}--- {OWN}\nETCD_NAME={{name}}\n"), 1)
            .await?;
        self.hosts.nodes[0].must(&["systemctl", "start", "dcs"]).await?;
        self.check_unwritten(&setup("--yes"), 12, "etcd runs with --name").await?;
        self.hosts.nodes[0].must(&["systemctl", "stop", "dcs"]).await?;
        self.clean(&wrapped).await?;
        self.too_old().await?;
        self.data_elsewhere().await?;
        self.rebuilt("--keep etcd1", "first", "first").await?;
        self.rebuilt("--rollback", "second", "first").await
    }

    /// The unit runs a copy of etcd whose version string is that of an older release.
    async fn too_old(&mut self) -> Result<(), Trouble> {
        if !sh(&self.hosts.nodes[0], "/usr/local/bin/etcd --version")
            .await?
            .contains("Version: 3.5.")
        {
            self.print("NOT RUN: only etcd 3.5 can stand in for one that is too old");
            return Ok(());
        }
        self.print("etcd is too old");
        let layout = layouts::KUBESPRAY.replace("/usr/local/bin/etcd", "/opt/old/etcd");
        let node = &self.hosts.nodes[0];
        node.lay_out(&layout, 1).await?;
        let copy = r"mkdir /opt/old; cd /opt/old; ln -s /usr/local/bin/etcdutl .
            LC_ALL=C sed 's/3\.5\.[1-9][0-9]/3.5.12/g' /usr/local/bin/etcd >etcd; chmod +x etcd";
        sh(node, copy).await?;
        self.check_unwritten(&setup("--yes"), 12, "/opt/old/etcd is 3.5.12").await?;
        // Without etcdutl beside it, `setup` does not run the program.
        sh(&self.hosts.nodes[0], "rm /opt/old/etcdutl; systemctl start etcd").await?;
        self.check_unwritten(&setup("--yes"), 12, "3.5.12, and a restore needs").await?;
        sh(&self.hosts.nodes[0], "systemctl stop etcd; rm -r /opt/old").await?;
        self.clean(&layout).await
    }

    /// etcd is installed anew and gets the value `written`. The first time it has the ids of the protected cluster.
    async fn rebuilt(&mut self, flag: &str, written: &str, kept: &str) -> Result<(), Trouble> {
        self.print("etcd is rebuilt, without the gate");
        let node = &self.hosts.nodes[0];
        let etcdctl = format!("etcdctl --endpoints {}", node.client_url.url);
        sh(node, &format!(
            "systemctl stop requorum dcs; rm -r /etc/systemd/system/dcs.service.d; find /data/etcd -mindepth 1 -delete
             systemctl daemon-reload; systemctl start dcs; {etcdctl} put build {written}"
        )).await?;
        self.check_unwritten("requorum setup --yes", 12, "add `--keep etcd1`").await?;
        let cut_off = "AWS_ENDPOINT_URL_DYNAMODB=http://127.0.0.1:1 requorum setup --yes";
        self.check_unwritten(cut_off, 15, "cannot determine whether this node's etcd was rebuilt")
            .await?;
        self.check_unwritten("requorum setup --keep other --yes", 2, "no member named other")
            .await?;
        let chosen = format!("requorum setup {flag} --yes");
        self.check_answer(
            &format!("systemctl start --no-block requorum; {chosen}"),
            0,
            "the restore is requested",
        )
        .await?;
        self.inc = self.inc.max(1) + 1;
        self.hosts.healed(self.inc).await?;
        self.check_answer(&format!("{etcdctl} get build"), 0, kept).await?;
        self.check_unwritten(&chosen, 0, "no restore is requested").await?;
        self.status_shows("protected  yes").await
    }

    async fn data_elsewhere(&mut self) -> Result<(), Trouble> {
        self.print("etcd has its data outside the agent's sandbox");
        let node = &self.hosts.nodes[0];
        node.lay_out(&layouts::PATRONI_FLAGS.replace("/var/lib/etcd", "/data/etcd"), 1).await?;
        sh(node, "install -d -o etcd /data/etcd; systemctl start dcs").await?;
        self.check_answer(&setup("--yes"), 0, r#"ReadWritePaths="-/data""#).await?;
        self.check_unwritten("requorum setup", 0, "nothing is missing").await?;
        let closed = format!("rm -r /etc/systemd/system/{AGENT}.d; systemctl daemon-reload");
        self.check_answer(&format!("{closed}; requorum doctor"), 24, "may not write to /data/etcd")
            .await?;
        sh(&self.hosts.nodes[0], "requorum setup --yes; systemctl start requorum").await?;
        self.status_shows("protected  yes").await?;
        sh(&self.hosts.nodes[0], &format!("{closed}; systemctl restart requorum")).await?;
        self.status_shows("can't write to /data/etcd").await?;
        sh(&self.hosts.nodes[0], "requorum setup --yes; systemctl try-restart requorum").await?;
        self.status_shows("protected  yes").await
    }

    async fn status_shows(&mut self, text: &str) -> Result<(), Trouble> {
        let what = format!("`status` shows `{text}`");
        let shows = async |hosts: &Hosts| {
            says(&sh(&hosts.nodes[0], "requorum status").await.ok()?, text).then_some(())
        };
        self.hosts.until(&what, shows).await?;
        self.checks.note(what, true, text);
        Ok(())
    }

    /// What `setup` needs to be told before it writes.
    async fn questions(&mut self) -> Result<(), Trouble> {
        self.check_unwritten(&setup("--yes"), 2, "found no unit").await?;
        for layout in [layouts::DEBIAN, layouts::PATRONI_FLAGS] {
            self.hosts.nodes[0].lay_out(layout, 1).await?;
        }
        sh(&self.hosts.nodes[0], &format!("printf 'MINE=without an end' >> {OWN}")).await?;
        let typed = |answer: &str| {
            format!("printf 'y\\n{answer}\\n' | script -qec '{}' /dev/null", setup("--unit dcs"))
        };
        for (line, code, text) in [
            (setup("--yes"), 2, "several units run etcd: dcs.service, etcd.service"),
            (setup("--unit none --yes"), 12, "none.service does not exist"),
            ("requorum setup --unit dcs --yes".to_owned(), 2, "add --snapshots"),
            (setup("--unit dcs"), 2, "add --yes"),
            (setup("--unit dcs --dry-run"), 0, "+ ETCDADM_MEMBER_SYSTEMD_UNIT_NAME=dcs.service"),
            (setup("--unit dcs --dry-run -o json"), 0, r#""written": false"#),
            (typed("n"), 12, "the answer was not"),
        ] {
            self.check_unwritten(&line, code, text).await?;
        }
        self.check_answer(&typed("y"), 0, "written; etcd was not restarted").await?;
        self.check_answer(&format!("grep -x 'MINE=without an end' {OWN}"), 0, "MINE").await?;
        self.check_answer(&format!("grep -x REQUORUM_PRUNE=automatic {OWN}"), 0, "PRUNE").await?;
        self.hosts.create_table().await?;
        self.clean(layouts::DEBIAN).await
    }

    /// Removes a layout from the first host, with its data and all that `setup` wrote.
    async fn clean(&self, layout: &str) -> Result<(), Trouble> {
        let files: Vec<&str> = layouts::files(layout).map(|(path, _)| path).collect();
        let line = format!(
            "rm -rf {} /etc/systemd/system /var/lib/etcd/*; cp -a /root/clean/etc /",
            files.join(" ")
        );
        sh(&self.hosts.nodes[0], &line).await.map(drop)
    }
}
