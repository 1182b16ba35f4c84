//! The output of `kube` as text.

use super::tables::{Align, or_dash, table};
use agent_runtime::report::{
    keys::escaped,
    kube::{
        DeletedDocument, DeletionDocument, GapDocument, LeftOutDocument, ObjectDocument,
        UndeleteDocument,
    },
    units::moment,
};
use protocol::limits::BUMP_MIN;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
};

/// How many of the objects to write a plan names.
const PLANNED_MAX: usize = 50;

fn count(objects: usize) -> String {
    if objects == 1 { "1 object".into() } else { format!("{objects} objects") }
}

fn line(it: &ObjectDocument) -> String {
    let namespace = it.namespace.as_ref().map(|it| format!(" -n {it}")).unwrap_or_default();
    format!("  {}/{}{namespace}", it.kind, it.name)
}

fn row(it: &DeletionDocument) -> [String; 6] {
    let ObjectDocument { kind, namespace, name, .. } = &it.object;
    let mut kinds: BTreeMap<&str, usize> = BTreeMap::new();
    for dependent in &it.dependents {
        *kinds.entry(dependent.kind.split('.').next().unwrap_or_default()).or_default() += 1;
    }
    let kinds =
        Vec::from_iter(kinds.iter().map(|(kind, count)| format!("{kind} ({count})"))).join(", ");
    [
        it.revision.to_string(),
        or_dash(it.after.map(moment)),
        it.before.map_or_else(|| "now".into(), moment),
        it.state.into(),
        or_dash(namespace.as_ref()),
        if kinds.is_empty() {
            format!("{kind}/{name}")
        } else {
            format!("{kind}/{name}  with {kinds}")
        },
    ]
}

fn gap(it: &GapDocument) -> String {
    let before = it.before.map_or_else(|| "now".into(), moment);
    let when = it.after.map_or_else(
        || format!("before {before}"),
        |after| format!("between {} and {before}", moment(after)),
    );
    let cause = if it.last - it.first < BUMP_MIN / 2 { "" } else { ", which include a restore" };
    format!(
        "the history has a gap {when} (revisions {} to {}{cause}); objects that existed only then are not listed",
        it.first, it.last
    )
}

pub(super) fn deleted_text(listing: &DeletedDocument) -> String {
    let mut head =
        ["REVISION", "AFTER", "BEFORE", "STATE", "NAMESPACE", "OBJECT"].map(|it| (it, Align::Left));
    head[0].1 = Align::Right;
    let mut lines = vec![match listing.deletions.is_empty() {
        true => "no deletions found; to look further back, add --since, or after a rebuild --snapshots with the old prefix".into(),
        false => table(head, listing.deletions.iter().map(row).collect()),
    }];
    let hidden = Some(listing.hidden).filter(|it| *it > 0).map(count);
    lines.extend(hidden.map(|it| format!("--all also lists {it} that controllers manage")));
    lines.extend(listing.gaps.iter().map(gap));
    lines.extend(listing.warnings.iter().map(|it| format!("warning: {it}")));
    lines.join("\n")
}

fn remarks(left_out: &[LeftOutDocument], warnings: &[String]) -> Vec<String> {
    let mut groups: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for it in left_out {
        groups.entry(&it.why).or_default().push(line(&it.object));
    }
    let groups =
        groups.iter().map(|(why, lines)| format!("left out, because {why}:\n{}", lines.join("\n")));
    groups.chain(warnings.iter().map(|it| format!("warning: {it}"))).collect()
}

pub(super) fn plan_text(plan: &UndeleteDocument) -> String {
    let revisions = BTreeSet::from_iter(plan.objects.iter().map(|it| it.revision));
    let ends = BTreeSet::from_iter(revisions.first().into_iter().chain(revisions.last()));
    let revisions = Vec::from_iter(ends.into_iter().map(u64::to_string)).join(" to ");
    let mut lines = vec![match plan.objects.len() {
        0 => "nothing to write".into(),
        objects => format!("{} to write, as of revision {revisions}:", count(objects)),
    }];
    lines.extend(plan.objects.iter().take(PLANNED_MAX).map(|it| line(&it.object)));
    let more = plan.objects.len().saturating_sub(PLANNED_MAX);
    lines.extend((more > 0).then(|| format!("  and {more} more; `--dry-run -o json` lists all")));
    if plan.objects.iter().any(|it| it.object.kind == "namespace") {
        lines.push("left out, because they expire anyway: all Events and Leases".into());
    }
    lines.extend(remarks(&plan.left_out, &plan.warnings));
    lines.join("\n")
}

/// What is new since `plan` was shown.
pub(super) fn done_text(done: &UndeleteDocument, plan: &UndeleteDocument) -> String {
    let mut lines =
        remarks(&done.left_out[plan.left_out.len()..], &done.warnings[plan.warnings.len()..]);
    lines.push(if done.dry_run {
        "dry run, nothing was changed".into()
    } else {
        format!("wrote {}", count(done.written))
    });
    lines.join("\n")
}

/// `requorum.kube-rebuild/1`.
#[derive(serde::Serialize)]
pub(crate) struct RebuildDocument {
    pub(crate) schema: &'static str,
    pub(crate) dry_run: bool,
    pub(crate) snapshot: String,
    pub(crate) snapshot_saved: Option<u64>,
    pub(crate) bundle: String,
    pub(crate) bundle_saved: u64,
    pub(crate) kubernetes: Option<String>,
    pub(crate) node_name: Option<String>,
    pub(crate) address: Option<IpAddr>,
    /// What kubeadm chooses if those two are null.
    #[serde(skip)]
    pub(crate) defaults: (Option<String>, Option<IpAddr>),
    /// As `kubectl taint` takes them; null if kubeadm chooses.
    pub(crate) taints: Option<Vec<String>>,
    pub(crate) files: BTreeMap<PathBuf, &'static str>,
    /// Only their names, because a value may be secret.
    pub(crate) settings: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

pub(super) fn rebuild_text(plan: &RebuildDocument) -> String {
    let mut lines = vec![
        format!("Kubernetes {}", or_dash(plan.kubernetes.as_ref())),
        match &plan.node_name {
            Some(name) => format!("node name: {name}"),
            None => format!(
                "node name: {}, the host name; --node-name sets another",
                or_dash(plan.defaults.0.as_ref())
            ),
        },
        match plan.address {
            Some(address) => format!("address: {address}"),
            None => format!(
                "address: {}, that of the default route; --address sets another",
                or_dash(plan.defaults.1)
            ),
        },
        match plan.taints.as_deref() {
            Some([]) => "taints: none, as on the old node".into(),
            Some(all) => format!("taints: {}, as on the old node", all.join(", ")),
            None => "taints: node-role.kubernetes.io/control-plane:NoSchedule".into(),
        },
        format!(
            "snapshot {}, saved at {}",
            plan.snapshot,
            or_dash(plan.snapshot_saved.map(moment))
        ),
        format!(
            "bundle {}, saved at {}, with a valid signature:",
            plan.bundle,
            moment(plan.bundle_saved)
        ),
    ];
    lines.extend(plan.files.iter().map(|(path, state)| format!("  {state:4}  {}", path.display())));
    lines.extend(
        (!plan.settings.is_empty())
            .then(|| format!("settings to add: {}", plan.settings.join(", "))),
    );
    lines.extend(remarks(&[], &plan.warnings));
    Vec::from_iter(lines.iter().map(|it| escaped(it.as_bytes()))).join("\n")
}
