//! Runs the commands of docs/guides/protect-kubeadm.md#all-machines-are-gone. Each can be repeated.

use crate::{
    bundle::new_node::{KUBELET_FILE, NewNode},
    config::StaticPod,
    exit::{Code, Problem},
    render::{self, OutputFormat},
};
use serde_json::Value;
use std::{path::Path, process::Stdio, time::Duration};
use tokio::{
    process::Command,
    time::{Instant, sleep},
};

/// The kubelet's longest back-off.
const PATIENCE: Duration = Duration::from_mins(5);
/// `addon` would overwrite the restored kube-proxy and CoreDNS with kubeadm's defaults.
const SKIPPED: &str =
    "preflight,certs,kubeconfig,control-plane,etcd,kubelet-start,addon,show-join-command";
/// How many of the last lines of a failed command are shown.
const ERROR_LINES: usize = 12;

pub(super) struct Steps<'a> {
    pub(super) node: &'a NewNode,
    pub(super) output: OutputFormat,
}

/// Our own commands get the agent's settings alone, so that they fail where it would.
fn command(line: &str, more: &[&str]) -> std::io::Result<Command> {
    let (program, words) = line.split_once(' ').unwrap_or((line, ""));
    let mut command =
        Command::new(if program == "requorum" { std::env::current_exe()? } else { program.into() });
    if program == "requorum" {
        command.env_clear().envs(
            ["PATH", "HOME", "USER", "SUDO_USER"]
                .into_iter()
                .filter_map(|it| Some((it, std::env::var_os(it)?))),
        );
    }
    command.args(words.split(' ')).args(more).stdin(Stdio::null()).kill_on_drop(true);
    Ok(command)
}

fn stopped(sentence: String) -> Problem {
    Problem::new(Code::Failed, sentence)
        .next("fix the cause, and run this command again; it goes on where it stopped")
}

impl Steps<'_> {
    async fn run(&self, line: &str, more: &[&str]) -> Result<(), Problem> {
        render::notice(&format!("running `{}`", [&[line], more].concat().join(" ")), self.output);
        let failed = stopped(format!("`{}` failed", line.split(" --").next().unwrap_or(line)));
        let done = async { command(line, more)?.output().await }
            .await
            .map_err(|why| failed.clone().because(why))?;
        let errors = String::from_utf8_lossy(&done.stderr);
        let lines = Vec::from_iter(errors.lines().map(str::trim));
        done.status.success().then_some(()).ok_or_else(|| {
            failed.because(lines[lines.len().saturating_sub(ERROR_LINES)..].join(" "))
        })
    }

    /// Repeats one of our commands until its JSON shows `what`.
    async fn until(
        &self,
        what: &str,
        line: &str,
        holds: impl Fn(&Value) -> bool,
    ) -> Result<(), Problem> {
        render::notice(&format!("waiting until {what}"), self.output);
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            let done = async { command(line, &["-o", "json"])?.output().await }.await;
            if done.is_ok_and(|it| holds(&serde_json::from_slice(&it.stdout).unwrap_or_default())) {
                return Ok(());
            }
            sleep(Duration::from_secs(1)).await;
        }
        Err(stopped(format!(
            "gave up waiting until {what}; see `{line}` and `journalctl -u kubelet`"
        )))
    }

    /// Lets kubeadm check this machine and pull the images. `dir`: a temporary directory.
    pub(super) async fn preflight(&self, dir: &Path) -> Result<(), Problem> {
        let file = dir.join("kubeadm.yaml");
        std::fs::write(&file, self.node.kubeadm().1)
            .map_err(|why| stopped(format!("{}: {why}", file.display())))?;
        self.run("kubeadm init phase preflight --config", &[&file.to_string_lossy()]).await
    }

    /// The kubelet starts only once etcd's manifest has the gate, which holds etcd back until the snapshot is restored.
    pub(super) async fn start(&self, from: &str, snapshot: &str) -> Result<(), Problem> {
        let config = ["--config", self.node.kubeadm().0];
        let is_started = Path::new(KUBELET_FILE).exists();
        if !is_started {
            self.run("systemctl stop kubelet.service", &[]).await?;
            self.run("kubeadm init phase certs all", &config).await?;
            self.run("kubeadm init phase kubeconfig all", &config).await?;
        }
        if !Path::new(StaticPod::MANIFEST).exists() {
            self.run("kubeadm init phase etcd local", &config).await?;
        }
        self.node.write_manifests()?;
        self.run("sync --file-system /etc/kubernetes", &[]).await?;
        self.run("requorum setup --yes", &[]).await?;
        if !is_started {
            self.run("kubeadm init phase kubelet-start", &config).await?;
        }
        self.run("systemctl enable kubelet.service", &[]).await?;
        // A kubelet whose node is not registered may not start a pod whose manifest was corrected.
        self.run("systemctl restart kubelet.service", &[]).await?;
        // The nodes' role may not create a table. If one is missing, the restore says so.
        drop(self.run("requorum create-table", &[]).await);
        let has_tools = |it: &Value| it["what"] == "tools" && it["outcome"] == "ok";
        let has_tools =
            |it: &Value| it["findings"].as_array().is_some_and(|all| all.iter().any(has_tools));
        self.until("etcd's container runs", "requorum doctor", has_tools).await?;
        self.run("requorum restore --new-cluster --from", &[from, "--snapshot", snapshot]).await?;
        self.run("systemctl enable --now requorum.service", &[]).await?;
        self.until("etcd is restored", "requorum status", |it| {
            it["overview"]["state"] == "healthy"
        })
        .await?;
        let rest = self.run(&format!("kubeadm init --skip-phases {SKIPPED}"), &config).await;
        let endpoint =
            self.node.configured("/controlPlaneEndpoint").unwrap_or("the API server's address");
        rest.map_err(|problem| problem.next(format!(
            "if a log in /var/log/pods shows an error, correct that pod's file in /etc/kubernetes/manifests; check that \
             {endpoint} leads to this machine; then run this command again"
        )))?;
        // That reason stays with REQUORUM_MODE=off.
        let is_protected = |it: &Value| {
            let reasons = it["overview"]["protection"]["reasons"].as_array();
            reasons.is_some_and(|all| all.iter().all(|it| it["code"] == "APPROVAL_NEEDED"))
        };
        self.until("the cluster is protected", "requorum status", is_protected).await
    }
}
