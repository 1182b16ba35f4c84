//! Writes the systemd units of `deploy/systemd`, for machines that have only the program.

use std::{fs, io, path::Path};

macro_rules! shipped {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../../../deploy/systemd/", $name)))),*]
    };
}

/// Path below /etc/systemd/system, and content of each unit.
const UNITS: &[(&str, &str)] = shipped![
    "requorum.service",
    "etcd-member.service.d/40-requorum.conf",
    "etcdadm-reconfigure.service",
    "etcdadm-reconfigure.service.d/40-requorum.conf",
    "etcdadm-update-status.service",
    "etcdadm-update-status.service.d/40-requorum.conf",
    "etcdadm-save.service",
    "etcdadm-save.service.d/40-requorum.conf",
    "etcdadm-save.timer",
    "etcdadm-check.service",
    "etcdadm-check.timer",
    "requorum-rehearse.service",
    "requorum-rehearse.timer",
    "requorum-prune.service",
    "requorum-prune.timer",
];

/// All units in one text.
pub(super) fn text() -> String {
    let unit = |(name, text): &(&str, &str)| format!("# /etc/systemd/system/{name}\n{text}");
    UNITS.iter().map(unit).collect::<Vec<_>>().join("\n")
}

/// Writes all units to their paths below `dir`, and replaces files that are there.
pub(super) fn write(dir: &Path) -> io::Result<()> {
    for (name, text) in UNITS {
        let file = dir.join(name);
        fs::create_dir_all(file.parent().unwrap_or(dir))?;
        fs::write(file, text)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unit_of_deploy_is_included() {
        let shipped = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/systemd");
        let listed = fs::read_dir(shipped).expect("deploy/systemd");
        for entry in listed.map(|entry| entry.expect("one of them")) {
            let name = entry.file_name().into_string().expect("a plain name");
            // the files for systemd-sysusers and systemd-tmpfiles are not units
            let known = UNITS.iter().any(|(unit, _)| unit.starts_with(&name));
            assert!(known || name.ends_with(".conf"), "{name} is not in UNITS");
        }
    }

    /// systemd passes the files to the program as variables, which win over its own order of the files.
    #[test]
    fn every_unit_reads_the_same_settings() {
        let files = |text: &str| -> Vec<String> {
            let lines = text.lines().filter(|line| line.starts_with("EnvironmentFile="));
            lines.map(ToOwned::to_owned).collect()
        };
        let agent = files(UNITS[0].1);
        assert_eq!(agent.len(), 3, "{agent:?}");
        for (name, text) in UNITS {
            let (found, is_drop_in) = (files(text), name.ends_with(".conf"));
            let runs = |verb: &str| text.lines().any(|l| l.starts_with("Exec") && l.contains(verb));
            match ["save", "check", "reconfigure", "rehearse", "prune"].into_iter().any(runs) {
                // the unit of kube-aws that it belongs to has the other two
                true if is_drop_in => assert!(found.contains(&agent[2]), "{name}: {found:?}"),
                true => assert_eq!(found, agent, "{name}"),
                false => {}
            }
        }
    }
}
