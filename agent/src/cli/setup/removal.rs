//! `setup --remove`: takes the gate out of etcd's static pod, unless it holds a fence.

use super::{
    SetupFlags, line,
    member::{PodMember, incomplete},
};
use crate::{
    cli::{agent::lock_state_dir, confirm::confirm},
    config::stored_values,
    installer::Sandbox,
    render,
};
use agent_runtime::exit::{Code, Problem};

pub(super) async fn run(member: &PodMember, flags: &SetupFlags) -> Result<(), Problem> {
    let PodMember { installer, output, .. } = member;
    // held to the end, so that no agent fences this node meanwhile
    let _lock = lock_state_dir(&member.settings).map_err(|problem| {
        if problem.code != Code::Held {
            return problem;
        }
        Problem::new(problem.code, "the agent is running, and nothing was removed")
            .next("systemctl disable --now requorum.service")
    })?;
    if !installer.has_files()
        && !installer.files.has_gate()
        && stored_values()?.get("REQUORUM_SERVICE").is_none_or(|it| it.value != "static-pod")
    {
        render::message("there is no gate, so nothing was removed", *output);
        return Ok(());
    }
    let what = if installer.has_manifest() {
        "the gate, kubeadm's patch and the settings that came from the manifest"
    } else {
        "kubeadm's patch and the pod's settings, but not the gate's program, which the missing manifest needs if it is put back"
    };
    let risk = accepted_risk(member, flags)
        .await?
        .map(|risk| format!("\n  risk: {risk}"))
        .unwrap_or_default();
    if flags.dry_run {
        render::message(&format!("this would remove {what} (--dry-run){risk}"), *output);
        return Ok(());
    }
    if !flags.yes {
        let restart = if installer.names_a_gate() { ", and restart etcd" } else { "" };
        confirm(&format!("remove {what}{restart}?{risk}"), "nothing was removed", *output).await?;
        accepted_risk(member, flags).await?; // the answer may have taken long
    }
    let has_container = installer.files.has_gate();
    let served = has_container && installer.has_manifest() && member.serves().await;
    installer.remove_gate().map_err(incomplete)?;
    if served {
        member.await_restart(false).await?;
    } else if has_container {
        member.await_container(false).await?;
    }
    Sandbox::remove_drop_in().await.map_err(incomplete)?;
    let lines = Vec::from_iter(
        installer.settings().iter().filter_map(|(name, value)| line(name, value).ok()),
    );
    installer.remove_files(&lines).map_err(incomplete)?;
    render::message(
        &format!("removed {what}; etcd's data and the snapshots are kept{risk}"),
        *output,
    );
    Ok(())
}

/// What may go wrong without the gate. `--yes` alone accepts no risk, because scripts rely on the refusal.
async fn accepted_risk(member: &PodMember, flags: &SetupFlags) -> Result<Option<String>, Problem> {
    let installer = &member.installer;
    if !installer.names_a_gate() {
        return Ok(None);
    }
    let mut risk = installer.risk_without_gate(&member.settings.instance).await.map_err(|why| {
        Problem::new(Code::Refused, "the gate stays, because etcd must not start on this node")
            .because(why)
            .next("start the agent and let it repair the member, or run `kubeadm reset`")
    })?;
    risk = risk.or_else(|| {
        Some(format!(
            "etcd would start although the gate holds it back: {}",
            installer.files.refusal()?
        ))
    });
    if risk.is_none() && installer.runs_etcd() {
        risk = member
            .risk_of_restart()
            .await
            .map(|why| format!("etcd may have no quorum after its restart: {why}"));
    }
    match risk {
        Some(risk) if !flags.force => Err(Problem::new(Code::Refused, "removing the gate now is a risk, and nothing was removed")
            .because(risk)
            .next("start the agent and let it repair the cluster, or accept the risk: requorum setup --remove --force")),
        risk => Ok(risk),
    }
}
