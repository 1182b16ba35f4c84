//! Groups the commands in `--help` by job, and adds examples.

use clap::Command;
use std::fmt::Write as _;

const GROUPS: [(&str, &str); 7] = [
    ("See what is going on", "status explain history check metrics"),
    ("Recover", "restore keys kube approve attest abort"),
    ("Back up", "save snapshot"),
    ("Change members", "replace join remove rename"),
    ("Maintain", "pause resume away compact defrag repair-table move-lock"),
    ("Set up", "setup doctor witness config create-table generate"),
    ("For units and scripts", "agent pod reconfigure cluster-is-healthy member-is-leader"),
];

/// Each example is a purpose and the arguments, of which the first names the command.
const EXAMPLES: [(&str, &str); 14] = [
    ("Show what a restore would do and lose", "restore --dry-run"),
    (
        "Go on without two machines that are permanently gone",
        "restore --without etcd2,etcd3 --because TEXT --wait",
    ),
    (
        "Replace all data with a snapshot file",
        "restore --rollback --from ./backup.db --because TEXT --wait",
    ),
    ("Take the last restore back", "restore --undo --because TEXT --wait"),
    ("Find the revision of a mistake", "keys log --prefix /app/ --since 2h"),
    (
        "Show what has changed since the revision before it",
        "keys diff --prefix /app/ --revision 8112",
    ),
    ("Write the deleted keys back", "keys restore --prefix /app/ --revision 8112 --because TEXT"),
    ("List what was deleted in a namespace", "kube deleted -n shop --since 2h"),
    ("Bring a namespace back with its content", "kube undelete namespace/shop --because TEXT"),
    ("Bring single objects back", "kube undelete deploy/web secret/db -n shop --because TEXT"),
    (
        "Rebuild a control plane on this machine",
        "kube rebuild --from s3://BUCKET/OLD --snapshots s3://BUCKET/NEW --identity bundle.key --kubeconfig old.conf",
    ),
    (
        "Show what would be written",
        "setup --snapshots s3://BUCKET/PREFIX --region REGION --dry-run",
    ),
    (
        "Write the gate, and add these settings to /etc/requorum/environment",
        "setup --snapshots s3://BUCKET/PREFIX --region REGION --yes",
    ),
    ("Take the gate out of etcd's static pod", "setup --remove"),
];

/// clap has headings only for flags, so the list of commands is part of the template.
pub(super) fn arrange(command: Command) -> Command {
    let width =
        GROUPS.iter().flat_map(|(_, names)| names.split(' ')).map(str::len).max().unwrap_or(0);
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{heading}:");
        for verb in names.split(' ').filter_map(|name| command.find_subcommand(name)) {
            let about = verb.get_about().unwrap_or_default();
            let _ = writeln!(template, "  {:width$}  {about}", verb.get_name());
        }
    }
    command
        .help_template(template + "\nOptions:\n{options}{after-help}")
        .mut_subcommands(with_examples)
}

fn with_examples(verb: Command) -> Command {
    let own = EXAMPLES.iter().filter(|(_, line)| line.split(' ').next() == Some(verb.get_name()));
    let lines =
        Vec::from_iter(own.map(|(purpose, line)| format!("  {purpose}:\n    requorum {line}")));
    if lines.is_empty() {
        verb
    } else {
        verb.after_help(format!("Examples:\n{}", lines.join("\n")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        let command = crate::cli::command();
        let shown = command.get_subcommands().filter(|it| !it.is_hide_set());
        let mut shown = Vec::from_iter(shown.map(Command::get_name));
        let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| names.split(' ')));
        shown.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(shown, grouped);
    }

    #[test]
    fn every_example_is_a_valid_command_line() {
        for (_, line) in EXAMPLES {
            let words = std::iter::once("requorum").chain(line.split(' '));
            crate::cli::command().try_get_matches_from(words).expect(line);
        }
    }
}
