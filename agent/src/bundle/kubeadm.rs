//! Builds a control plane with the commands of docs/guides/protect-kubeadm.md#all-machines-are-gone.
//! Each command can be repeated.

use crate::{
    bundle::{
        format::Bundle,
        new_node::{self, KUBELET_FILE, NewNode},
    },
    config::StaticPod,
    render::{self, OutputFormat},
};
use agent_runtime::{
    commands::rebuild::ControlPlane,
    exit::{Code, Problem},
    report::overview::OverviewDocument,
};
use async_trait::async_trait;
use protocol::reason::ReasonCode;
use serde::{Deserialize, Serialize};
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
/// Marks a rebuild as unfinished. The file is beside the keys, so that `kubeadm reset` deletes it with them.
const BEGUN: &str = "/etc/kubernetes/pki/requorum-rebuild.json";

/// The choices of the first run, which later ones keep. Their progress is never recorded, but looked up.
#[derive(Serialize, Deserialize)]
pub(crate) struct Begun {
    pub(crate) flags: String,
    pub(crate) snapshot: String,
    pub(crate) bundle: String,
    /// The arguments of the first run. Version 0.4.0 did not record them.
    #[serde(default)]
    pub(crate) arguments: Vec<String>,
}

impl Begun {
    pub(crate) fn read() -> Option<Self> {
        serde_json::from_slice(&std::fs::read(BEGUN).ok()?).ok()
    }

    /// Replaces the advice of `status`. The agents take a half-built cluster for one that is to be founded or repaired.
    pub(crate) fn advise(self, overview: &mut OverviewDocument) {
        let flags = self.flags.split(' ').map(String::from);
        let arguments = match self.arguments.is_empty() {
            true => ["kube".into(), "rebuild".into()].into_iter().chain(flags).collect(),
            false => self.arguments,
        };
        let text = "a rebuild on this machine is not complete; unless it still runs, repeat it";
        let argv = ["requorum".into()].into_iter().chain(arguments).collect();
        overview.ask_only(ReasonCode::NotFounded, text.into(), argv);
    }
}

pub(crate) struct Kubeadm<'a> {
    pub(crate) node: &'a NewNode,
    pub(crate) bundle: &'a Bundle,
    /// The lines to add to the agent's settings.
    pub(crate) settings: Vec<String>,
    /// The old cluster's URI.
    pub(crate) from: String,
    pub(crate) begun: Begun,
    pub(crate) is_resumed: bool,
    pub(crate) temporary_dir: &'a Path,
    pub(crate) output: OutputFormat,
}

#[async_trait]
impl ControlPlane for Kubeadm<'_> {
    async fn prepare(&self) -> Result<(), Problem> {
        if self.is_resumed {
            self.node.remove_unfinished();
            return Ok(());
        }
        let file = self.temporary_dir.join("kubeadm.yaml");
        std::fs::write(&file, self.node.kubeadm().1)
            .map_err(|why| stopped(format!("{}: {why}", file.display())))?;
        self.run("kubeadm init phase preflight --config", &[&file.to_string_lossy()]).await
    }

    async fn check_endpoint(&self) -> Result<(), Problem> {
        self.node.check_endpoint(self.bundle).await
    }

    async fn build(&self) -> Result<(), Problem> {
        new_node::create(Path::new(BEGUN), serde_json::json!(self.begun).to_string().as_bytes())?;
        self.node.write(self.settings.clone())?;
        self.start(&self.from, &self.begun.snapshot).await?;
        new_node::remove(Path::new(BEGUN))
    }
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

impl Kubeadm<'_> {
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

    /// The kubelet starts only once etcd's manifest has the gate, which holds etcd back until the snapshot is restored.
    async fn start(&self, from: &str, snapshot: &str) -> Result<(), Problem> {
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
