//! `setup`: finds etcd's unit, shows the settings and drop-ins that this host lacks, and writes them. [`pod`] does
//! the same for a static pod.
//!
//! A gate without its settings keeps etcd down. So nothing is written unless an agent would accept the result.
//! Variables of the caller's shell don't count for that, because no unit has them.

mod choice;
mod flags;
mod member;
mod pod;
mod removal;
pub(super) mod stores;

use super::{
    PortFactory,
    confirm::{ask, confirm},
};
use crate::{
    config::{self, EtcdUnit, OWN_FILE, Settings, SourcedValues, flags::Flags},
    installer::{self, AddedLines, Sandbox},
    local::setup::SetupDocument,
    render::{self, OutputFormat},
};
use agent_ports::{service::NotOwned, snapshots::supports_quarantine};
use agent_runtime::exit::{Code, Problem, SettingError};
use choice::Choice;
pub(crate) use flags::SetupFlags;
use std::{collections::BTreeMap, path::Path};

const UNIT: &str = "ETCDADM_MEMBER_SYSTEMD_UNIT_NAME";
pub(super) const SNAPSHOTS: &str = "ETCDADM_CLUSTER_SNAPSHOTS_S3_URI";
const PRUNE: &str = "REQUORUM_PRUNE";
const ETCD_DIR: &str = "REQUORUM_ETCD_DIR";

/// Runs `setup`. `given`: the settings on the command line, which are written too.
///
/// # Errors
/// [`Code::Usage`]: a flag or a setting is missing or wrong. [`Code::Refused`]: an existing line conflicts, the user
/// declined, or etcd was rebuilt and no flag says what to keep.
/// [`Code::Failed`]: systemd does not answer, or a file can't be written.
pub(crate) async fn run(
    flags: &SetupFlags,
    given: &Flags,
    output: OutputFormat,
    factory: &dyn PortFactory,
) -> Result<(), Problem> {
    if pod::applies(flags)? {
        return pod::run(flags, given, output, factory).await;
    }
    if flags.remove {
        return Err(Problem::new(
            Code::Usage,
            "--remove is for a static pod, and this host has none",
        )
        .next("for a unit, remove the package: docs/guides/uninstall.md"));
    }
    if !flags.bundle_recipient.is_empty() {
        return Err(Problem::new(
            Code::Usage,
            "--bundle-recipient is for a static pod, and this host has none",
        ));
    }
    // no question is asked of a host that can't be set up
    let (unit, settings, _) = plan(flags, given).await?;
    // only etcd itself can tell which version a script or a container runs
    if let Some(version) = member::running_version(&*factory.etcd(&settings), &settings).await
        && !supports_quarantine(&version)
    {
        let why =
            format!("etcd is {version}, and a restore needs 3.5.13 or newer: upgrade etcd first");
        return Err(refusal(&unit.name, NotOwned::Unfit(why)));
    }
    let choice = Choice::find(flags, &settings, factory, output).await?;
    let flags = &ask_about_pruning(flags, output).await?;
    let (unit, settings, mut document) = plan(flags, given).await?;
    let sandbox = Sandbox::read(&settings.exec_config()).await;
    document.files.extend(sandbox.drop_in());
    let write = async |document: &SetupDocument| {
        installer::write(&unit, &document.files).await.map_err(|why| {
            Problem::new(Code::Failed, format!("the setup of {} did not complete", unit.name))
                .because(why)
                .next("as root: systemctl daemon-reload, then rerun this command; it adds what is missing")
        })?;
        Ok(format!(
            "written; etcd was not restarted, and its next start passes the gate\n  next: {}",
            next_step(&sandbox, flags)
        ))
    };
    suggest_witness(&settings, output);
    show_and_write(document, choice.as_ref(), "write these lines?", flags, output, write).await
}

fn suggest_witness(settings: &Settings, output: OutputFormat) {
    let members = settings.seats.len();
    if members > 0 && members.is_multiple_of(2) {
        let text = format!(
            "if the cluster has {members} members, witness mode lets either half go on alone: docs/guides/two-sites.md"
        );
        render::notice(&text, output);
    }
}

/// A running agent keeps the sandbox and the settings that it was started with.
fn next_step(sandbox: &Sandbox, flags: &SetupFlags) -> &'static str {
    if sandbox.closed().is_some() || !flags.bundle_recipient.is_empty() {
        "systemctl try-restart requorum; requorum doctor"
    } else {
        "requorum doctor"
    }
}

/// The flags, with the user's choice for a new node.
async fn ask_about_pruning(
    flags: &SetupFlags,
    output: OutputFormat,
) -> Result<SetupFlags, Problem> {
    let stored = config::stored_values()?;
    let is_new = !stored.contains_key(SNAPSHOTS) && !stored.contains_key(PRUNE);
    let question = "let the agents delete old snapshots? They keep all of the last day, and one a day for 30 days.";
    let asks = is_new && flags.prune.is_none() && !flags.yes && !flags.dry_run;
    if asks && ask(question, output).await == Some(true) {
        return Ok(SetupFlags { prune: Some("automatic".into()), ..flags.clone() });
    }
    Ok(flags.clone())
}

/// Shows the plan, and carries it out if the user agrees. `write` returns the last message.
async fn show_and_write(
    mut document: SetupDocument,
    choice: Option<&Choice>,
    question: &str,
    flags: &SetupFlags,
    output: OutputFormat,
    write: impl AsyncFnOnce(&SetupDocument) -> Result<String, Problem>,
) -> Result<(), Problem> {
    let is_text = output == OutputFormat::Table;
    if is_text {
        render::setup(&document, output);
    }
    if let Some(choice) = choice {
        document.warnings.extend(choice.warning.clone());
        document.warnings.push(choice.describe());
    }
    render::warnings(&document.warnings, output);
    let has_work = !document.files.is_empty() || choice.is_some();
    let mut result = "nothing is missing\n  next: requorum doctor".to_owned();
    if has_work && flags.dry_run {
        result = "nothing was written (--dry-run)".into();
    } else if has_work {
        if !flags.yes {
            confirm(
                if choice.is_some() { "continue?" } else { question },
                "nothing was written",
                output,
            )
            .await?;
        }
        if !document.files.is_empty() {
            result = write(&document).await?;
            document.written = true;
        }
        if let Some(choice) = choice {
            let answer = document.requested.insert(choice.request(output).await?);
            result = format!("this node is set up; {answer}\n  next: requorum status");
        }
    }
    if is_text {
        render::message(&result, output);
    } else {
        render::setup(&document, output);
    }
    Ok(())
}

/// The settings on the command line.
fn wanted_by_flags(flags: &SetupFlags, given: &Flags) -> Result<Vec<(String, String)>, Problem> {
    let mut wanted: Vec<(String, String)> = given.variables().collect();
    if given.env_file.is_some() || wanted.iter().any(|(name, _)| name.starts_with("ETCD_")) {
        let sentence = format!(
            "`setup` reads etcd's own settings from its unit or manifest and from {OWN_FILE} only"
        );
        let next = "omit --env-file, --etcd-name, --initial-cluster, --data-dir and --client-url";
        return Err(Problem::new(Code::Usage, sentence).next(next));
    }
    wanted.extend(flags.region.clone().map(|region| ("AWS_REGION".into(), region)));
    wanted.extend(flags.prune.clone().map(|mode| (PRUNE.into(), mode)));
    Ok(wanted)
}

fn stored_unit(stored: &SourcedValues) -> Option<&String> {
    let set = stored.get(UNIT).or_else(|| stored.get("ETCDADM_MEMBER_SYSTEMD_SERVICE_NAME"));
    set.map(|set| &set.value)
}

fn refusal(unit: &str, why: NotOwned) -> Problem {
    let code = if matches!(why, NotOwned::Unfit(_)) { Code::Refused } else { Code::Failed };
    Problem::new(code, format!("{unit} can't be set up, and nothing was written"))
        .because(why)
        .next("fix the cause and run this command again")
}

async fn plan(
    flags: &SetupFlags,
    given: &Flags,
) -> Result<(EtcdUnit, Settings, SetupDocument), Problem> {
    let mut wanted = wanted_by_flags(flags, given)?;
    let stored = config::stored_values()?;
    let name = unit_name(flags, &stored).await?;
    wanted
        .splice(..0, [("REQUORUM_SERVICE".into(), "systemd".into()), (UNIT.into(), name.clone())]);
    let mut lines = missing_lines(&wanted, &stored)?;
    let variables = wanted.iter().map(|(name, value)| (name.into(), value.into()));
    let mut values = config::merge_settings(&Flags::default(), variables, true)?;
    let unit = config::unit_of(&values)?;
    let refused = |why| refusal(&name, why);
    let plan = installer::plan(&unit).await.map_err(refused)?;
    let etcd_dir = plan.etcd_dir.filter(|_| !values.contains_key(ETCD_DIR));
    if let Some(dir) = &etcd_dir {
        lines.push(line(ETCD_DIR, &dir.display().to_string())?);
    }
    if config::unit_to_ask(&values).is_some() {
        config::add_unit_settings(&mut values, &name, plan.settings.clone())?;
    }
    let mut settings = settings_of(values, &name, &plan.places)?;
    settings.etcd_dir = etcd_dir.unwrap_or(settings.etcd_dir);
    installer::check(&unit, &settings.exec_config()).await.map_err(refused)?;
    // the settings come first, because the gate needs them
    let own = (!lines.is_empty()).then(|| AddedLines { path: OWN_FILE.into(), lines });
    let document = SetupDocument {
        schema: "requorum.setup/1",
        unit: name,
        member: settings.name.clone(),
        data_dir: settings.data_dir.display().to_string(),
        files: own.into_iter().chain(plan.drop_ins).collect(),
        written: false,
        warnings: Vec::new(),
        requested: None,
    };
    Ok((unit, settings, document))
}

/// The unit that the flag names, else the settings, else the only one that runs etcd.
async fn unit_name(flags: &SetupFlags, stored: &SourcedValues) -> Result<String, Problem> {
    if let Some(name) = flags.unit.as_ref().or_else(|| stored_unit(stored)) {
        return Ok(format!("{}.service", name.trim_end_matches(".service")));
    }
    let found = installer::etcd_units().await;
    let embeds = [("k3s", "/var/lib/rancher/k3s"), ("RKE2", "/var/lib/rancher/rke2")];
    let embeds = embeds.iter().find(|(_, dir)| Path::new(dir).exists());
    if let Some((name, _)) = embeds.filter(|_| found.as_ref().map_or(true, Vec::is_empty)) {
        return Err(Problem::new(
            Code::Refused,
            format!("this host runs {name}, which manages its own etcd"),
        )
        .because("k3s, RKE2, Talos and managed control planes are not supported")
        .next(format!("use the snapshots of {name}")));
    }
    let found = found.map_err(|why| {
        Problem::new(Code::Failed, "systemd's units can't be listed")
            .because(why)
            .next("systemctl is-system-running")
    })?;
    let sentence = match found.as_slice() {
        [only] => return Ok(only.clone()),
        [] => "found no unit that runs etcd".to_owned(),
        several => format!("several units run etcd: {}", several.join(", ")),
    };
    Err(Problem::new(Code::Usage, sentence).next("specify etcd's unit with --unit NAME"))
}

/// The lines for those of the settings that no file has yet.
pub(super) fn missing_lines(
    wanted: &[(String, String)],
    stored: &SourcedValues,
) -> Result<Vec<String>, Problem> {
    let mut lines = Vec::new();
    for (name, value) in wanted {
        match stored.get(name) {
            None => lines.push(line(name, value)?),
            Some(set) if set.value == *value => {}
            Some(set) => {
                let place = set.place();
                let sentence = format!(
                    "{place} sets {name} to `{}`, not `{value}`; nothing was written",
                    set.value
                );
                return Err(Problem::new(Code::Refused, sentence)
                    .next("if that line is wrong, edit it manually"));
            }
        }
    }
    Ok(lines)
}

fn line(name: &str, value: &str) -> Result<String, Problem> {
    if value.trim().is_empty() || value.contains(|c: char| c.is_control() || c == '\'') {
        let sentence = format!("{name} can't be {value:?}");
        return Err(
            Problem::new(Code::Usage, sentence).next("use a single-line value without quotes")
        );
    }
    let is_plain = value.chars().all(|c| c.is_ascii_alphanumeric() || "/:.,=@_-".contains(c));
    Ok(if is_plain { format!("{name}={value}") } else { format!("{name}='{value}'") })
}

/// The settings as the agent will read them. `places`: where the unit sets its own.
fn settings_of(
    values: SourcedValues,
    unit: &str,
    places: &BTreeMap<String, String>,
) -> Result<Settings, Problem> {
    if !values.contains_key(SNAPSHOTS) {
        let problem = Problem::new(Code::Usage, "no bucket is set for this cluster's snapshots");
        return Err(problem.next("add --snapshots s3://BUCKET/PREFIX"));
    }
    config::refuse_flaws(&values)?;
    let env = values.iter().map(|(name, set)| (name.clone(), set.value.clone())).collect();
    config::parse_settings(&env).map_err(|problem| {
        let Some(SettingError::Invalid(name) | SettingError::Incomplete(name)) = &problem.setting
        else {
            return problem;
        };
        let place = match values.get(name) {
            Some(set) if set.origin == unit => places.get(name).cloned(),
            Some(set) if set.origin.starts_with('/') => Some(set.place()),
            Some(_) => Some("a command-line flag".to_owned()),
            None => None,
        };
        let Some(place) = place else { return problem };
        problem
            .because(format!("it comes from {place}"))
            .next("correct it there, and run this command again")
    })
}
