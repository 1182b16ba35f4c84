//! `kube rebuild`: reads the flags and the bundle, shows the plan, and asks.

use super::old_cluster::{self, KeyFlags};
use crate::{
    bundle::{
        format::INHERITED,
        kubeadm::{Begun, Kubeadm},
        new_node::{self, NewNode, NodeFlags, Taint},
        versions::Versions,
    },
    cli::{Context, agent::node_config, confirm::confirm, setup, waking::wake_agents},
    config::{self, Settings},
    render::{self, kube::RebuildDocument},
};
use agent_ports::store_url::StoreUrl;
use agent_runtime::{
    commands::{rebuild::Successor, stores::discover},
    exit::{Code, Problem},
};
use clap::Args;

const TWO_CLUSTERS: &str = "silent agents do not prove that their machines are gone: if one returns, there are two clusters";

#[derive(Debug, Args)]
pub(crate) struct RebuildFlags {
    /// The old cluster, as s3://BUCKET/PREFIX or az://CONTAINER/PREFIX; --snapshots names the new one
    #[arg(long, value_name = "URI", value_parser = place)]
    from: StoreUrl,
    #[command(flatten)]
    keys: KeyFlags,
    /// The snapshot to restore, such as 2h [default: latest]
    #[arg(long, value_name = "NAME")]
    snapshot: Option<String>,
    /// The bundle to use [default: that of the snapshot's time]
    #[arg(long, value_name = "NAME")]
    bundle: Option<String>,
    /// Region of the bucket and the table, written as AWS_REGION
    #[arg(long)]
    pub(in crate::cli) region: Option<String>,
    #[command(flatten)]
    node: NodeFlags,
    /// Go on although the old cluster was rebuilt before
    #[arg(long)]
    again: bool,
    /// Do not ask
    #[arg(long)]
    yes: bool,
    /// Only show what would be written
    #[arg(long)]
    dry_run: bool,
}

fn place(text: &str) -> Result<StoreUrl, &'static str> {
    StoreUrl::parse(text).ok_or("expected s3://BUCKET/PREFIX or az://CONTAINER/PREFIX")
}

impl RebuildFlags {
    fn source(&self) -> String {
        self.from.to_string()
    }

    /// The flags that can't be changed once files are written.
    fn fixed(&self) -> String {
        let address = self.node.address.map(|it| it.to_string());
        let all = [
            ("snapshot", &self.snapshot),
            ("bundle", &self.bundle),
            ("address", &address),
            ("node-name", &self.node.node_name),
        ];
        let given =
            all.iter().filter_map(|(name, value)| Some(format!(" --{name} {}", value.as_ref()?)));
        format!("--from {}{}", self.source(), String::from_iter(given))
    }

    fn begun(&self, plan: &RebuildDocument) -> Begun {
        let arguments = std::env::args_os().skip(1).map(|it| it.to_string_lossy().into()).collect();
        let (snapshot, bundle) = (plan.snapshot.clone(), plan.bundle.clone());
        Begun { flags: self.fixed(), snapshot, bundle, arguments }
    }
}

fn taint_text([key, value, effect]: &Taint) -> String {
    if value.is_empty() { format!("{key}:{effect}") } else { format!("{key}={value}:{effect}") }
}

/// The lines that this machine's settings lack: those of the command line, and the inherited ones.
fn setting_lines(
    context: &Context<'_>,
    flags: &RebuildFlags,
    node: &NewNode,
) -> Result<Vec<String>, Problem> {
    let stored = config::stored_values()?;
    let mut wanted = Vec::from_iter(node.settings.clone());
    wanted.extend(flags.region.clone().map(|it| ("AWS_REGION".into(), it)));
    let given = context.values.iter().filter(|(_, set)| set.origin == "flag");
    wanted.extend(given.map(|(name, set)| (name.clone(), set.value.clone())));
    let of_stores = [
        "AWS_ACCESS",
        "AWS_ENDPOINT",
        "AWS_REGION",
        "AWS_PROFILE",
        "AWS_CA_BUNDLE",
        "AZURE_STORAGE",
        "AZURE_CLIENT",
        "REQUORUM_HTTPS_PROXY",
        "REQUORUM_S3",
        "ETCDADM_CLUSTER_SNAP",
    ];
    let is_missing = |name: &String| {
        let is_needed =
            of_stores.iter().any(|it| name.starts_with(it)) || INHERITED.contains(&&**name);
        is_needed && !stored.contains_key(name) && wanted.iter().all(|it| it.0 != *name)
    };
    if let Some(name) =
        std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()).find(is_missing)
    {
        return Err(Problem::new(
            Code::Usage,
            format!("nothing was written: the agent would not have this shell's {name}"),
        )
        .next(format!("set it in {}, or unset it here", config::OWN_FILE)));
    }
    setup::missing_lines(&wanted, &stored).map_err(|why| {
        why.next("correct that line or the flag; on a machine that was used before, begin anew: docs/reference/bundle.md#kube-rebuild")
    })
}

/// What an unfinished run has chosen. Without one the new prefix must be free.
async fn earlier_run(
    context: &Context<'_>,
    flags: &RebuildFlags,
) -> Result<Option<Begun>, Problem> {
    let begun = Begun::read();
    if let Some(other) = begun.as_ref().filter(|it| it.flags != flags.fixed()) {
        return Err(Problem::new(
            Code::Refused,
            format!("a rebuild with `{}` has begun on this machine", other.flags),
        )
        .because(format!("this one has `{}`", flags.fixed()))
        .next("repeat those flags, or begin anew: docs/reference/bundle.md#kube-rebuild"));
    }
    if !context.values.contains_key(setup::SNAPSHOTS) {
        return Err(Problem::new(Code::Usage, "the new cluster needs a prefix of its own")
            .next("add --snapshots s3://BUCKET/NEW-PREFIX"));
    }
    let settings = context.settings()?;
    if begun.is_none() && discover(&context.executor(node_config(settings)).await?).await?.is_some()
    {
        let text = format!("nothing was written: {} already has a cluster", settings.store_url());
        return Err(
            Problem::new(Code::Foreign, text).next("if this machine is rebuilt already, see `requorum status`; otherwise give --snapshots a new prefix")
        );
    }
    // This comes before any advice to change the settings of a surviving node.
    new_node::check_unused(None, begun.is_some()).map(|()| begun)
}

pub(super) async fn run(context: &Context<'_>, flags: &RebuildFlags) -> Result<(), Problem> {
    let output = context.output;
    let credentials = flags.keys.read()?;
    config::check_source(&flags.source())?;
    let earlier = earlier_run(context, flags).await?;
    let open = |known| old_cluster::open(context, &flags.from, known);
    let versions = Versions::read(&open(None).await?, &credentials).await?;
    let old = open(Some(&versions)).await?;
    let Settings { bucket, prefix, timers, .. } = context.settings()?;
    let successor = Successor::new(&old, &format!("{bucket}/{prefix}"), flags.again);
    let silent = successor.await_silence(timers, wake_agents(context, &old.executor)).await;
    let rebuild = silent.map_err(|why| match earlier.is_some() && why.code == Code::Held {
        true => why.because("an earlier run may have started a second cluster on this machine"),
        false => why,
    })?;
    let (snapshot, bundle) = earlier.as_ref().map(|it| (&*it.snapshot, &*it.bundle)).unzip();
    let (manifest, _, of_snapshot) =
        old.find_for_new_cluster(snapshot.or(flags.snapshot.as_deref())).await?;
    let identities = versions.snapshot_identities();
    let (version, samples, mut warnings) =
        versions.choose(&old, &manifest, bundle.or(flags.bundle.as_deref())).await?;
    let taints = samples.taints(version.node());
    let node =
        NewNode::new(&version.bundle, taints.as_deref(), identities, &flags.node, &context.values)?;
    let lines = setting_lines(context, flags, &node)?;
    warnings.extend(rebuild.votes().later_writes(manifest.revision).await);
    warnings
        .extend(of_snapshot.into_iter().chain(node.warnings.clone()).chain([TWO_CLUSTERS.into()]));
    let plan = RebuildDocument {
        schema: "requorum.kube-rebuild/1",
        dry_run: flags.dry_run,
        snapshot: manifest.key(),
        snapshot_saved: manifest.taken,
        bundle: version.name.clone(),
        bundle_saved: version.saved,
        kubernetes: node.configured("/kubernetesVersion").map(Into::into),
        node_name: flags.node.node_name.clone(),
        address: flags.node.address,
        defaults: NodeFlags::defaults(),
        taints: taints.map(|all| all.iter().map(taint_text).collect()),
        files: node.check(earlier.is_some())?,
        settings: lines.iter().filter_map(|it| Some(it.split_once('=')?.0.into())).collect(),
        warnings,
    };
    node.check_endpoint(&version.bundle).await?;
    render::rebuild_plan(&plan, output);
    if !flags.dry_run {
        let question = "write these files, and start the control plane?";
        if !flags.yes {
            confirm(question, "nothing was written", output).await?;
        }
        let machine = Kubeadm {
            node: &node,
            bundle: &version.bundle,
            settings: lines,
            from: flags.source(),
            begun: flags.begun(&plan),
            is_resumed: earlier.is_some(),
            temporary_dir: &context.state_dir,
            output,
        };
        rebuild.run(&machine).await?;
    }
    render::rebuilt(&plan, output);
    Ok(())
}
