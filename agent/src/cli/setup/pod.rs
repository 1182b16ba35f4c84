//! `setup` on a node whose etcd is a static pod.
//!
//! The kubelet restarts etcd when its manifest changes. So that is done only while the other members are healthy, and
//! the command ends only when this one is back.

use super::{SetupFlags, line, missing_lines, settings_of, wanted_by_flags};
use crate::{
    cli::{agent::lock_state_dir, confirm::confirm},
    config::{self, OWN_FILE, Settings, SourcedValues, StaticPod, flags::Flags},
    exit::{Code, Problem},
    local::setup::SetupDocument,
    ports::{
        etcd::{Etcd, MemberEndpoint},
        installer::{AddedLines, PodInstaller},
    },
    render::{self, OutputFormat},
};
use protocol::{boot::StartDecision, observation::ProbeResult};
use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

const MANIFEST: &str = "REQUORUM_POD_MANIFEST";
/// How long the kubelet may take to replace the pod. `kubeadm upgrade` waits as long.
const BACK_WITHIN: Duration = Duration::from_secs(300);

/// Makes a client for the etcd of these settings.
pub type EtcdOf = fn(&Settings) -> Arc<dyn Etcd>;

/// Whether this host's etcd is a static pod, unless the flags or the settings name a unit.
///
/// # Errors
/// The settings can't be read.
pub fn applies(flags: &SetupFlags) -> Result<bool, Problem> {
    let stored = config::stored_values()?;
    if flags.unit.is_some() || super::stored_unit(&stored).is_some() {
        return Ok(false);
    }
    Ok(flags.manifest.is_some()
        || stored.contains_key(MANIFEST)
        || Path::new(StaticPod::MANIFEST).exists())
}

/// Runs `setup` for a static pod.
///
/// # Errors
/// As [`super::run`]. [`Code::Refused`] also if another member is not healthy.
pub async fn run(
    flags: &SetupFlags,
    given: &Flags,
    output: OutputFormat,
    etcd_of: EtcdOf,
) -> Result<(), Problem> {
    plan(flags, given)?; // no question is asked of a host that can't be set up
    let flags = &super::ask_about_pruning(flags, output).await?;
    let (installer, settings, lines) = plan(flags, given)?;
    let node = Node { etcd: etcd_of(&settings), installer, settings, output };
    if flags.remove {
        return node.remove(flags).await;
    }
    let own = (!lines.is_empty()).then(|| AddedLines { path: OWN_FILE.into(), lines });
    let restarts = !node.installer.has_gate() && node.installer.runs_etcd();
    let document = SetupDocument {
        schema: "requorum.setup/1",
        unit: "kubelet.service".into(),
        member: node.settings.name.clone(),
        data_dir: node.settings.data_dir.display().to_string(),
        files: own.iter().cloned().chain(node.installer.changes()).collect(),
        written: false,
    };
    let question =
        if restarts { "write these lines, and restart etcd?" } else { "write these lines?" };
    let write = async |_: &SetupDocument| {
        if restarts {
            node.check_others().await?;
        }
        let dir = std::env::current_exe().map_err(incomplete)?.with_file_name("");
        let instance = config::named_instance(&node.settings);
        node.installer.install(own.as_ref(), &dir, instance).map_err(incomplete)?;
        if restarts {
            node.await_restart(true).await?;
        }
        let patches = node.installer.patches();
        Ok(format!(
            "written; etcd's pod has the gate. From now on, run `kubeadm upgrade` with --patches {}\n  next: requorum doctor",
            patches.display()
        ))
    };
    super::show_and_write(document, question, flags, output, write).await
}

/// The pod, the settings as the agent will read them, and the lines that those lack.
fn plan(
    flags: &SetupFlags,
    given: &Flags,
) -> Result<(PodInstaller, Settings, Vec<String>), Problem> {
    let mut wanted = wanted_by_flags(flags, given)?;
    wanted.extend(flags.manifest.clone().map(|file| (MANIFEST.into(), file)));
    let merged = |wanted: &[(String, String)]| -> Result<SourcedValues, Problem> {
        let variables = wanted.iter().map(|(name, value)| (name.into(), value.into()));
        config::merge_settings(&Flags::default(), variables, true)
    };
    let env = merged(&wanted)?.into_iter().map(|(name, set)| (name, set.value)).collect();
    let refused = |why: String| {
        Problem::new(Code::Refused, "etcd's pod can't be set up, and nothing was written")
            .because(why)
            .next("fix the cause and run this command again")
    };
    let installer =
        PodInstaller::new(config::static_pod(&env)?, &config::state_dir(&env)).map_err(refused)?;
    if let Some(why) = installer.unfit().filter(|_| !flags.remove) {
        return Err(refused(why));
    }
    let mut stored = config::stored_values()?;
    // the package's file has this line, and a later one wins
    stored.retain(|name, set| name != "REQUORUM_SERVICE" || set.value != "systemd");
    let mut own = installer.settings();
    own.retain(|(name, _)| !name.starts_with("ETCDCTL_") || !stored.contains_key(name));
    wanted.splice(..0, own);
    let settings = settings_of(merged(&wanted)?, "", &BTreeMap::new())?;
    let lines = if flags.remove { Vec::new() } else { missing_lines(&wanted, &stored)? };
    Ok((installer, settings, lines))
}

struct Node {
    installer: PodInstaller,
    settings: Settings,
    etcd: Arc<dyn Etcd>,
    output: OutputFormat,
}

impl Node {
    async fn remove(&self, flags: &SetupFlags) -> Result<(), Problem> {
        // held to the end, so that no agent fences this node meanwhile
        let _lock = lock_state_dir(&self.settings).map_err(|problem| {
            Problem::new(problem.code, "the agent is running, and nothing was removed")
                .next("systemctl disable --now requorum.service")
        })?;
        if let StartDecision::Pending(why)
        | StartDecision::Fenced(why)
        | StartDecision::Unknown(why) = self.installer.decision(&self.settings.instance).await
            && self.installer.has_gate()
        {
            return Err(Problem::new(
                Code::Refused,
                "the gate stays, because etcd must not start on this node",
            )
            .because(why)
            .next("start the agent and let it repair the member, or run `kubeadm reset`"));
        }
        let what = "the gate, kubeadm's patch and the settings that came from the manifest";
        if flags.dry_run {
            render::message(&format!("this would remove {what} (--dry-run)"), self.output);
            return Ok(());
        }
        if !flags.yes {
            confirm(
                &format!("remove {what}, and restart etcd?"),
                "nothing was removed",
                self.output,
            )
            .await?;
        }
        let restarts = self.installer.has_gate() && self.installer.runs_etcd();
        if restarts {
            self.check_others().await?;
        }
        self.installer.remove_gate().map_err(incomplete)?;
        if restarts {
            self.await_restart(false).await?;
        }
        let lines = self.installer.settings();
        let lines = Vec::from_iter(lines.iter().filter_map(|(name, value)| line(name, value).ok()));
        self.installer.remove_files(&lines).map_err(incomplete)?;
        render::message(
            &format!("removed {what}; etcd's data and the snapshots are kept"),
            self.output,
        );
        Ok(())
    }

    fn own(&self) -> MemberEndpoint {
        MemberEndpoint::Client(
            self.settings.own_seat().map(|seat| seat.client_url.clone()).unwrap_or_default(),
        )
    }

    async fn serves(&self, endpoint: &MemberEndpoint) -> bool {
        matches!(self.etcd.probe(endpoint).await, ProbeResult::Status(status) if status.linearizable)
    }

    async fn check_others(&self) -> Result<(), Problem> {
        let refused = |why: String| {
            Problem::new(Code::Refused, "etcd is not restarted now, and nothing was written")
                .because(why)
                .next("run this command again when all members are healthy")
        };
        let members = self.etcd.addresses(&self.own()).await;
        let members =
            members.map_err(|why| refused(format!("this member does not answer: {why}")))?;
        for [name, _, url] in members.into_iter().filter(|[name, ..]| *name != self.settings.name) {
            if !self.serves(&MemberEndpoint::Client(url)).await {
                return Err(refused(format!("the member {name} is not healthy")));
            }
        }
        Ok(())
    }

    /// Waits until etcd serves again, with a gate or without one.
    async fn await_restart(&self, with_gate: bool) -> Result<(), Problem> {
        render::notice(
            "waiting for the kubelet to restart etcd, which takes about a minute",
            self.output,
        );
        let files = &self.installer.files;
        let back = async {
            while files.has_gate() != with_gate || !self.serves(&self.own()).await {
                if let Some(why) = files.refusal().filter(|_| with_gate) {
                    return Err(format!("the gate holds it back: {why}"));
                }
                sleep(Duration::from_millis(500)).await;
            }
            Ok(())
        };
        let late = format!("it does not serve after {} s", BACK_WITHIN.as_secs());
        timeout(BACK_WITHIN, back).await.unwrap_or(Err(late)).map_err(|why| {
            Problem::new(Code::Failed, "the manifest was changed, but etcd is not back")
                .because(why)
                .next("requorum doctor; journalctl -u kubelet. Change no other node before this one is healthy")
        })
    }
}

fn incomplete(why: std::io::Error) -> Problem {
    Problem::new(Code::Failed, "the setup of etcd's pod did not complete")
        .because(why)
        .next("fix the cause and run this command again as root; it does what is left")
}
