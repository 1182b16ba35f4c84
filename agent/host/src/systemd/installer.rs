//! Plans and writes the drop-ins of etcd's unit.
//!
//! The plan is applied to a copy of what systemd says about the unit. So the agent's own checks can run on the
//! result before any file is written.

use super::{
    unit_bus::UnitBus,
    unit_command::{UnitCommand, UnitDefinition},
    unit_state::UnitState,
};
use crate::{
    disk::durable,
    env_file::OWN_FILE,
    etcd::{config::flags::flags, tools::installed::InstalledEtcd},
    process::{
        etcd_settings::variable,
        exec_config::ExecConfig,
        process_table::{self, EtcdProcess},
    },
    systemd::unit::EtcdUnit,
};
use agent_ports::service::{NotOwned, ServiceError};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, Permissions},
    io::{self, Write as _},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

const GATE: &str =
    include_str!("../../../../deploy/systemd/etcd-member.service.d/40-requorum.conf");
/// The program that the gate runs.
const PROGRAM: &str = "/opt/bin/requorum";
/// The first line of each drop-in. By it `deploy/debian/scripts/prerm` knows them.
pub(super) const MARK: &str = "# Written by `requorum setup`, and removed with the package. Put your own lines into another file.";
const GATE_FILE: &str = "40-requorum.conf";
const RESTART_FILE: &str = "41-requorum-restart.conf";
/// It comes after `override.conf`, where `systemctl edit` may have put the `ExecStart=` that it replaces.
const COMMAND_FILE: &str = "zz-requorum-config-file.conf";
const CONFIG_FILE: &str = "ETCD_CONFIG_FILE";

/// Lines for the end of a file.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct AddedLines {
    /// The file, which need not exist yet.
    pub path: PathBuf,
    /// The lines, without their ends.
    pub lines: Vec<String>,
}

/// What a unit lacks, and how it will start etcd once it has that.
pub struct UnitPlan {
    /// New files.
    pub drop_ins: Vec<AddedLines>,
    /// What the unit sets for etcd, by the names of the variables.
    pub settings: Vec<(String, String)>,
    /// Where each of them is set.
    pub places: BTreeMap<String, String>,
    /// The directory of the unit's etcd, if etcdutl is there too.
    pub etcd_dir: Option<PathBuf>,
}

/// The names of all units that run a member of etcd.
pub async fn etcd_units() -> Result<Vec<String>, ServiceError> {
    let mut found = BTreeSet::new();
    for name in UnitBus::new("*.service").matching("*etcd*.service").await? {
        let bus = UnitBus::new(&name);
        // a backup or a check may use etcd's image too
        if bus.command(Path::new("")).await?.runs_a_member()
            && bus.service_setting("Type").await? != "oneshot"
        {
            found.insert(bus.id().await?);
        }
    }
    Ok(found.into_iter().collect())
}

/// Plans the drop-ins. Fails if the gate would not work in this unit.
pub async fn plan(unit: &EtcdUnit) -> Result<UnitPlan, NotOwned> {
    let (drop_ins, command) = planned(unit).await?;
    let settings = command.settings();
    let place =
        |(name, _): &(String, String)| (name.clone(), command.place_of_setting(name, &unit.name));
    let etcd_dir = command
        .program()
        .0
        .parent()
        .filter(|dir| command.is_direct() && dir.join("etcdutl").is_file());
    let etcd_dir = etcd_dir.filter(|dir| dir.is_absolute()).map(Path::to_owned);
    Ok(UnitPlan { drop_ins, places: settings.iter().map(place).collect(), settings, etcd_dir })
}

/// Fails if no restore could use the unit, even with the planned drop-ins.
pub async fn check(unit: &EtcdUnit, config: &ExecConfig) -> Result<(), NotOwned> {
    let (_, command) = planned(unit).await?;
    command.conflict(&unit.name, config, &[]).map_or(Ok(()), unfit)?;
    let etcd = InstalledEtcd::new(&config.etcd_dir);
    command.refusal_of(&etcd, &unit.name).await.map_or(Ok(()), unfit)
}

/// Writes the files in their order, and lets systemd read them.
pub async fn write(unit: &EtcdUnit, files: &[AddedLines]) -> Result<(), ServiceError> {
    for file in files {
        write_file(file).map_err(|why| ServiceError(format!("{}: {why}", file.path.display())))?;
    }
    UnitBus::new(&unit.name).reload().await
}

fn unfit<T>(why: String) -> Result<T, NotOwned> {
    Err(NotOwned::Unfit(why))
}

/// The drop-ins that the unit lacks, and how it starts etcd with them.
async fn planned(unit: &EtcdUnit) -> Result<(Vec<AddedLines>, UnitCommand), NotOwned> {
    let bus = UnitBus::new(&unit.name);
    let mut definition = bus.definition().await?;
    let before = UnitCommand::new(&definition, &unit.member_file);
    check_unit(&bus, &unit.name, &definition, &before).await?;
    let dir = PathBuf::from(format!("/etc/systemd/system/{}.d", unit.name));
    let mut texts = Vec::new();
    let state = bus.state().await?;
    if !state.has_gate {
        add_gate(&mut definition)?;
    }
    // if the file is there, a later one of the user has decided otherwise
    if bus.service_setting("Restart").await? != "always" && !dir.join(RESTART_FILE).exists() {
        let pause = if definition.lines.of("RestartSec").is_empty() { "RestartSec=5" } else { "" };
        let why = "# asks the gate again if it could not tell whether etcd may start";
        texts.push((RESTART_FILE, format!("[Service]\n{why}\nRestart=always\n{pause}")));
    }
    let moved = move_config_file(&mut definition, &before).unwrap_or_default();
    let lines = moved + &unset_ignored(&mut definition, &unit.member_file);
    if !lines.is_empty() {
        let why = "# with a configuration file etcd ignores all other flags and variables";
        texts.push((COMMAND_FILE, format!("[Service]\n{why}\n{lines}")));
    }
    // last, because the gate may keep etcd down as long as one of the others is missing
    texts.extend((!state.has_gate).then(|| (GATE_FILE, GATE.to_owned())));
    let after = UnitCommand::new(&definition, &unit.member_file);
    check_same_member(&unit.name, &before, &after)?;
    if !after.is_direct() {
        check_flags_of_script(&unit.name, &state, &before, &after)?;
    }
    let mut drop_ins = Vec::new();
    for (name, text) in texts {
        let path = dir.join(name);
        if path.symlink_metadata().is_ok() {
            return unfit(format!(
                "{} exists, but the unit lacks the settings it should provide: move that file away, then run `systemctl daemon-reload`",
                path.display()
            ));
        }
        let lines = [MARK].into_iter().chain(text.lines()).map(ToOwned::to_owned).collect();
        drop_ins.push(AddedLines { path, lines });
    }
    Ok((drop_ins, after))
}

/// Refuses a unit that would not start etcd with the gate, or that could start it without.
async fn check_unit(
    bus: &UnitBus,
    name: &str,
    unit: &UnitDefinition,
    command: &UnitCommand,
) -> Result<(), NotOwned> {
    if unit.commands.is_empty() {
        return unfit(format!(
            "{name} does not exist, is masked or has no ExecStart=: name etcd's unit with --unit"
        ));
    }
    let id = bus.id().await?;
    if id != name {
        return unfit(format!(
            "{name} is an alias, and its drop-ins would be removed with it: use --unit {id}"
        ));
    }
    if bus.needs_reload().await? {
        return unfit(format!(
            "the files of {name} have changed since systemd read them: run `systemctl daemon-reload`"
        ));
    }
    if !Path::new(PROGRAM).is_file() {
        return unfit(format!(
            "the gate runs {PROGRAM}, which does not exist: install the package, or create a link at that path"
        ));
    }
    command.container().and_then(|found| found.conflict(&unit.lines)).map_or(Ok(()), unfit)?;
    for key in ["RootDirectory", "RootImage"] {
        if !bus.service_setting(key).await?.is_empty() {
            let place = unit.lines.place(key, key);
            return unfit(format!(
                "{name} has {key}= ({place}), which prevents the gate from running: remove it"
            ));
        }
    }
    let kind = bus.service_setting("Type").await?;
    if kind == "forking" || kind == "oneshot" {
        let place = unit.lines.place("Type", "Type");
        return unfit(format!(
            "{name} has Type={kind} ({place}), but the gate sets Type=exec: run etcd in the foreground"
        ));
    }
    Ok(())
}

/// Adds the gate's environment files where systemd will have them: before those of later drop-ins.
fn add_gate(unit: &mut UnitDefinition) -> Result<(), NotOwned> {
    let later = |key| unit.lines.of(key).into_iter().filter(|line| line.is_after(GATE_FILE));
    for key in ["ExecCondition", "EnvironmentFile"] {
        if let Some(line) = later(key).find(|line| line.value(key).as_deref() == Some("")) {
            return unfit(format!(
                "the empty {key}= ({}) would disable the gate: rename that file so that it sorts before {GATE_FILE}, \
                 then run `systemctl daemon-reload`",
                line.place(key)
            ));
        }
    }
    let at = unit.files.len().saturating_sub(later("EnvironmentFile").count());
    let files = GATE.lines().filter_map(|line| line.strip_prefix("EnvironmentFile=-"));
    unit.files.splice(at..at, files.map(PathBuf::from));
    Ok(())
}

/// Replaces the flag `--config-file` by its variable, which the gate can change. Returns the lines. `None`: there is
/// no such flag, or the line is too unusual to be written anew; then the flag is reported as a conflict.
fn move_config_file(unit: &mut UnitDefinition, command: &UnitCommand) -> Option<String> {
    let file = command.config_file_flag().filter(|_| command.is_direct())?;
    let program = command.program().0.to_str()?;
    let is_plain = |path: &str| {
        path.starts_with('/')
            && path.chars().all(|c| c.is_ascii_alphanumeric() || "/._-+@".contains(c))
    };
    let line = *unit.lines.of("ExecStart").first()?;
    let has_prefix = line.value("ExecStart")?.starts_with(['-', '+', '!', '@', ':']);
    if !is_plain(file) || !is_plain(program) || has_prefix || line.is_after(COMMAND_FILE) {
        return None;
    }
    unit.environment.push(format!("{CONFIG_FILE}={file}"));
    unit.commands.first_mut()?.1.truncate(1);
    Some(format!(
        "# instead of --config-file, so that the gate can name a changed copy in a restore\n\
         Environment={CONFIG_FILE}={file}\nExecStart=\nExecStart={program}\n"
    ))
}

/// Removes variables that etcd ignores because of its configuration file, and that the gate would prefer to it.
/// Debian's unit has such defaults. Returns the lines.
fn unset_ignored(unit: &mut UnitDefinition, member_file: &Path) -> String {
    let settings = UnitCommand::new(unit, member_file).settings();
    let is_set = |name: &&str| settings.iter().any(|(set, value)| set == name && !value.is_empty());
    let mut lines = String::new();
    for name in
        ["ETCD_NAME", "ETCD_DATA_DIR", "ETCD_ADVERTISE_CLIENT_URLS"].into_iter().filter(is_set)
    {
        if is_set(&CONFIG_FILE) && !unit.unset.iter().any(|unset| unset == name) {
            lines.push_str(&format!("UnsetEnvironment={name}\n"));
            unit.unset.push(name.to_owned());
        }
    }
    lines
}

/// With the gate, etcd reads the agent's settings too. They must change none of its own, nor send it to other data, where
/// it would found a new cluster.
fn check_same_member(
    unit: &str,
    before: &UnitCommand,
    after: &UnitCommand,
) -> Result<(), NotOwned> {
    // flags come first, and win
    let [old, new] = [before, after]
        .map(|command| command.shown_settings().into_iter().rev().collect::<BTreeMap<_, _>>());
    // a member with data does not use its initial cluster, which may be out of date in the unit
    let is_used =
        |name: &&String| name.starts_with("ETCD_") && !name.starts_with("ETCD_INITIAL_CLUSTER");
    for name in old.keys().filter(is_used) {
        if let Some((old, new)) = old.get(name).zip(new.get(name)).filter(|(old, new)| old != new) {
            return unfit(format!(
                "etcd has `{old}` from {}, and would get `{new}` from {}: remove the wrong one",
                before.place_of_setting(name, unit),
                after.place_of_setting(name, unit)
            ));
        }
    }
    let is_added = |name: &&str| {
        !old.contains_key(*name) && new.get(*name).is_some_and(|value| !value.is_empty())
    };
    let has_no_member =
        |name: &&str| new.get(*name).is_some_and(|dir| !Path::new(dir).join("member").exists());
    if let Some(name) = Some("ETCD_DATA_DIR").filter(is_added).filter(has_no_member) {
        return unfit(format!(
            "etcd would get {}, and that directory holds no member: name the one that etcd uses now",
            after.place_of_setting(name, unit)
        ));
    }
    match ["ETCD_WAL_DIR", CONFIG_FILE].into_iter().find(is_added) {
        Some(name) => unfit(format!(
            "etcd would get {}, which it does not have now: remove that line, or move it to the unit",
            after.place_of_setting(name, unit)
        )),
        None => Ok(()),
    }
}

/// etcd refuses to start with both a flag and its variable. Only the running etcd shows the flags of a script.
fn check_flags_of_script(
    unit: &str,
    state: &UnitState,
    before: &UnitCommand,
    after: &UnitCommand,
) -> Result<(), NotOwned> {
    let running = process_table::etcds().unwrap_or_default();
    let own = running.iter().filter(|etcd| state.holds(etcd.id.pid));
    let arguments: Vec<String> = own.filter_map(EtcdProcess::arguments).flatten().collect();
    let is_added = |name: &str| after.has_variable(name) && !before.has_variable(name);
    match flags(&arguments).iter().find(|flag| is_added(&variable(flag.name))) {
        Some(flag) => unfit(format!(
            "etcd runs with --{}, and would not restart with {} also set: replace the flag with the variable in \
             {unit}, and restart etcd first",
            flag.name,
            variable(flag.name)
        )),
        None => Ok(()),
    }
}

pub(crate) fn write_file(added: &AddedLines) -> io::Result<()> {
    let (path, text) = (&added.path, added.lines.join("\n") + "\n");
    let dir = path.parent().unwrap_or(path);
    fs::create_dir_all(dir)?;
    if path != Path::new(OWN_FILE) {
        durable::write(path, text.as_bytes())?;
        return fs::set_permissions(path, Permissions::from_mode(0o644));
    }
    // in place, so that the user's file keeps its owner, its mode and its links
    let mut file = File::options().append(true).create(true).mode(0o600).open(path)?;
    let old = fs::read(path)?;
    // an empty line ends a last line that has no end, or a backslash before it
    let gap = match old.last() {
        None => "",
        Some(b'\n') => "\n",
        Some(_) => "\n\n",
    };
    if let Err(why) = file.write_all(format!("{gap}{text}").as_bytes()) {
        file.set_len(old.len() as u64)?; // half a value would count as a setting
        return Err(why);
    }
    file.sync_all()?;
    durable::sync_dir(dir)
}
