//! `setup` on a node whose etcd is a static pod.
//!
//! The kubelet restarts etcd when its manifest changes. So that is done only while the other members are healthy, and
//! the command ends only when this one is back.

use super::{
    SetupFlags,
    choice::Choice,
    member::{PodMember, incomplete, running_version},
    missing_lines, removal, settings_of, wanted_by_flags,
};
use crate::{
    bundle::saving::BundleSaver,
    cli::{PortFactory, confirm::read_line},
    config::{
        self, EtcdOwner, OWN_FILE, Settings, SourcedValues, StaticPod, flags::Flags,
        snapshots::BUNDLE_RECIPIENTS,
    },
    installer::{AddedLines, PodInstaller, Sandbox},
    local::setup::SetupDocument,
    render::OutputFormat,
};
use agent_runtime::exit::{Code, Problem};
use std::{collections::BTreeMap, path::Path};

const MANIFEST: &str = "REQUORUM_POD_MANIFEST";

/// Whether this host's etcd is a static pod, unless the flags or the settings name a unit.
pub(super) fn applies(flags: &SetupFlags) -> Result<bool, Problem> {
    let stored = config::stored_values()?;
    if flags.unit.is_some() || super::stored_unit(&stored).is_some() {
        return Ok(false);
    }
    Ok(flags.manifest.is_some()
        || stored.contains_key(MANIFEST)
        || stored.get("REQUORUM_SERVICE").is_some_and(|set| set.value == "static-pod")
        || Path::new(StaticPod::MANIFEST).exists())
}

/// Runs `setup` for a static pod. It is refused if another member is not healthy.
pub(super) async fn run(
    flags: &SetupFlags,
    given: &Flags,
    output: OutputFormat,
    factory: &dyn PortFactory,
) -> Result<(), Problem> {
    let (installer, settings, _) = plan(flags, given)?;
    let member = PodMember { etcd: factory.etcd(&settings), installer, settings, output };
    if flags.remove {
        return removal::run(&member, flags).await;
    }
    let settings = &member.settings;
    let pod = if let EtcdOwner::StaticPod(pod) = &settings.owner { Some(pod) } else { None };
    if let Some(why) = pod.and_then(StaticPod::kubelet_distrust) {
        let next = "make the kubeconfigs anew, as in docs/guides/after-kubeadm-reset.md#after-kubeadm-init";
        return Err(unfit(why).next(next));
    }
    let changed = pod.and_then(|it| it.changed_keys(&settings.state_dir, &settings.data_dir));
    if let Some(why) = changed.filter(|_| !flags.rollback) {
        return Err(unfit(why));
    }
    let choice = Choice::find(flags, settings, factory, output).await?;
    add_gate(&member, choice.as_ref(), flags, given).await?;
    if let Some(pod) = pod.filter(|_| !flags.dry_run) {
        pod.record_authority(&settings.state_dir).map_err(incomplete)?;
    }
    Ok(())
}

async fn add_gate(
    member: &PodMember,
    choice: Option<&Choice>,
    flags: &SetupFlags,
    given: &Flags,
) -> Result<(), Problem> {
    let PodMember { installer, settings, .. } = member;
    let output = member.output;
    let dir = std::env::current_exe().map_err(incomplete)?.with_file_name("");
    let runs = installer.runs_etcd();
    let version = if runs { running_version(&*member.etcd, settings).await } else { None };
    installer.check(&dir, &settings.etcd_dir, version.as_deref()).map_err(unfit)?;
    let flags = &super::ask_about_pruning(flags, output).await?;
    let flags = &offer_bundle(flags, settings, output).await?;
    let (.., lines) = plan(flags, given)?;
    let own = (!lines.is_empty()).then(|| AddedLines { path: OWN_FILE.into(), lines });
    let sandbox = Sandbox::read(&settings.exec_config()).await;
    let document = SetupDocument {
        schema: "requorum.setup/1",
        unit: "kubelet.service".into(),
        member: settings.name.clone(),
        data_dir: settings.data_dir.display().to_string(),
        files: sandbox
            .drop_in()
            .into_iter()
            .chain(own.clone())
            .chain(installer.changes())
            .collect(),
        written: false,
        warnings: Vec::new(),
        requested: None,
    };
    PodInstaller::check_writable(&document.files).map_err(unfit)?;
    let restarts = runs && !installer.has_gate();
    // also if an earlier run has changed the manifest, and was interrupted
    let waits = restarts || (runs && installer.only_etcd(true).is_none());
    if waits && choice.is_none() && document.files.is_empty() && !flags.dry_run {
        member.await_restart(true).await?;
    }
    let question =
        if restarts { "write these lines, and restart etcd?" } else { "write these lines?" };
    let write = async |_: &SetupDocument| {
        // a choice stops all members anyway
        if restarts
            && choice.is_none()
            && let Some(why) = member.risk_of_restart().await
        {
            return Err(Problem::new(
                Code::Refused,
                "etcd is not restarted now, and nothing was written",
            )
            .because(why)
            .next("run this command again when all members are healthy"));
        }
        sandbox.open().await.map_err(incomplete)?;
        installer
            .install(own.as_ref(), &dir, config::named_instance(settings))
            .map_err(incomplete)?;
        if waits && choice.is_some() {
            member.await_container(true).await?; // only the restore may start this etcd
        } else if waits {
            member.await_restart(true).await?;
        }
        Ok(format!(
            "written; etcd's pod has the gate. From now on, run `kubeadm upgrade` with --patches {}, or with that \
             directory in its --config (docs/guides/protect-kubeadm.md#upgrade-kubernetes)\n  next: {}",
            installer.patches().display(),
            super::next_step(&sandbox, flags)
        ))
    };
    super::suggest_witness(settings, output);
    super::show_and_write(document, choice, question, flags, output, write).await
}

fn bundle_setting(flags: &SetupFlags) -> Option<(String, String)> {
    (!flags.bundle_recipient.is_empty())
        .then(|| (BUNDLE_RECIPIENTS.into(), flags.bundle_recipient.join(",")))
}

/// The flags, with the user's choice for a new node. A new recipient is refused unless a bundle can be made.
async fn offer_bundle(
    flags: &SetupFlags,
    settings: &Settings,
    output: OutputFormat,
) -> Result<SetupFlags, Problem> {
    let (mut flags, mut values) = (flags.clone(), config::stored_values()?);
    let is_new = !values.contains_key(super::SNAPSHOTS) && !values.contains_key(BUNDLE_RECIPIENTS);
    if is_new && flags.bundle_recipient.is_empty() && !flags.yes && !flags.dry_run {
        let mut question = "to save the control plane's keys too, enter a public key of age (age1...); otherwise press Enter";
        while let Some(key) = read_line(question, output).await.filter(|it| !it.is_empty()) {
            if key.split(',').all(|it| it.trim().parse::<age::x25519::Recipient>().is_ok()) {
                flags.bundle_recipient.push(key);
                break;
            }
            question = "that is no public key of age, which `age-keygen -y FILE` prints; enter one, or press Enter";
        }
    }
    values.extend(
        bundle_setting(&flags)
            .map(|(name, value)| (name, config::SourcedValue::new(value, "flag"))),
    );
    let text = match BundleSaver::new(settings, &values).map(|it| it.fingerprint()) {
        None => "--bundle-recipient also saves the control plane's keys: docs/guides/rebuild-a-control-plane.md".into(),
        Some(Ok(_)) if flags.rollback => return Ok(flags), // these keys may be about to be replaced
        Some(Ok(key)) => format!("keep this fingerprint with the bundle's identity: {key}"),
        Some(Err(why)) if flags.bundle_recipient.is_empty() => format!("warning: no bundle can be saved: {why}"),
        Some(Err(why)) => return Err(Problem::new(Code::Refused, "no bundle can be saved, and nothing was written").because(why)),
    };
    crate::render::notice(&text, output);
    Ok(flags)
}

fn unfit(why: String) -> Problem {
    Problem::new(Code::Refused, "etcd's pod can't be set up, and nothing was written")
        .because(why)
        .next("fix the cause and run this command again")
}

/// The pod, the settings as the agent will read them, and the lines that those lack.
fn plan(
    flags: &SetupFlags,
    given: &Flags,
) -> Result<(PodInstaller, Settings, Vec<String>), Problem> {
    let mut wanted = wanted_by_flags(flags, given)?;
    wanted.extend(flags.manifest.clone().map(|file| (MANIFEST.into(), file)));
    if !flags
        .bundle_recipient
        .iter()
        .flat_map(|it| it.split(','))
        .all(|it| it.trim().starts_with("age1"))
    {
        // Later messages quote the value, which may be an identity.
        return Err(Problem::new(Code::Usage, "--bundle-recipient takes a public key (age1...)")
            .next("age-keygen -y FILE"));
    }
    wanted.extend(bundle_setting(flags));
    let merged = |wanted: &[(String, String)]| -> Result<SourcedValues, Problem> {
        let variables = wanted.iter().map(|(name, value)| (name.into(), value.into()));
        config::merge_settings(&Flags::default(), variables, true)
    };
    let env = merged(&wanted)?.into_iter().map(|(name, set)| (name, set.value)).collect();
    let read = if flags.remove { PodInstaller::for_removal } else { PodInstaller::new };
    let installer = read(config::static_pod(&env)?, &config::state_dir(&env)).map_err(unfit)?;
    if let Some(why) = installer.unfit().filter(|_| !flags.remove) {
        return Err(unfit(why));
    }
    let mut stored = config::stored_values()?;
    // the package's file has this line, which is replaced
    stored.retain(|name, set| name != "REQUORUM_SERVICE" || set.value != "systemd");
    let mut own = installer.settings();
    own.retain(|(name, _)| !name.starts_with("ETCDCTL_") || !stored.contains_key(name));
    wanted.splice(..0, own);
    let settings = settings_of(merged(&wanted)?, "", &BTreeMap::new())?;
    let lines = if flags.remove { Vec::new() } else { missing_lines(&wanted, &stored)? };
    Ok((installer, settings, lines))
}
