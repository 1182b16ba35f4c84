//! A majority of the machines disappears with their agents. Silence proves nothing, so nothing is restored
//! until an operator attests that the machines are gone. After that the restore needs new machines, or the
//! permission to use only the survivors.

use super::Outcome;
use crate::{
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
    status::{RecoveryProgress, place},
    verdict,
};
use sim_pace::lasting;
use sim_stores::trouble::Trouble;

const BECAUSE: &str = "the drill removed the machine for good";

pub(super) async fn run(test: &mut TestCluster, after: Outcome) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    let (gone, survivors) = test.majority_and_rest().await;
    // No write is under way at the failure, because this drill is about evidence and not about lost writes.
    test.settle().await?;
    for index in &gone {
        test.cluster.hosts[*index].vanish()?;
    }
    test.cut();
    let names: Vec<String> = gone.iter().map(|i| test.cluster.hosts[*i].name.clone()).collect();
    test.print(format!("machines removed with their agents: {}", names.join(", ")));
    never_by_itself(test, &names).await?;
    // one of the variants gives the command without an agent, which must have the same effect
    attest(test, survivors[0], &names, after == Outcome::Replacements).await?;
    test.writer.go_on();
    let open = RecoveryProgress { inc: test.inc + 1, attempt: 0, place: place("open") };
    match after {
        Outcome::Replacements => {
            parked(test).await?;
            replace(test, &gone)?;
            test.reached("the new machines allow the restore", open).await?;
        }
        Outcome::MinMembersOne => {
            test.reached("the restore runs at once", open).await?;
            let changes = test.timeline.changes();
            let waited = changes.iter().filter_map(|change| change.parked.clone()).next();
            let seen = waited.clone().unwrap_or_else(|| "it did not wait".into());
            test.checks.note(
                "the restore begins right after the attestation",
                waited.is_none(),
                seen,
            );
            let url = test.cluster.hosts[survivors[0]].client_url.clone();
            let (voters, _) = test
                .cluster
                .until("the survivor serves", async |_| verdict::members(&url).await.ok())
                .await?;
            test.checks.equal("only the survivors are members", &voters, &survivors.len());
            replace(test, &gone)?;
        }
    }
    test.restored().await?;
    test.check_writes(Loss::Nothing).await
}

/// Checks that the missing evidence is named for each seat, and that time alone leads to no restore.
async fn never_by_itself(test: &mut TestCluster, names: &[String]) -> Result<(), Trouble> {
    let missing = test
        .cluster
        .until("the missing evidence is named for each seat", async |_| {
            let missing = test.timeline.latest()?.missing().join("; ");
            names.iter().all(|name| missing.contains(name.as_str())).then_some(missing)
        })
        .await?;
    test.checks.note("the missing evidence is named for each seat", true, missing);
    // Only time can show this: all windows after which silence could be taken for proof.
    let timers = test.cluster.pace.timers();
    tokio::time::sleep(lasting(timers.permanent + timers.fence + timers.gather)).await;
    let inc = test.highest_inc();
    test.checks.equal("silence alone leads to no restore", &inc, &test.inc);
    Ok(())
}

async fn attest(
    test: &mut TestCluster,
    from: usize,
    names: &[String],
    agent: bool,
) -> Result<(), Trouble> {
    for name in names {
        let host = &test.cluster.hosts[from];
        let elsewhere = test.cluster.dir().join("no-agent-here").display().to_string();
        let mut words = vec!["attest", name, "--because", BECAUSE];
        if !agent {
            words.extend(["--state-dir", &elsewhere]);
        }
        // `attest` is refused while the machine's last vote is fresh, so it is repeated
        test.cluster
            .until(&format!("`requorum attest {name}` succeeds"), async |_| {
                let output = host.run(&words).await.ok()?;
                output.status.success().then_some(())
            })
            .await?;
    }
    let how = if agent { "through the agent" } else { "without an agent" };
    test.checks.note(format!("the operator attests each machine, {how}"), true, names.join(", "));
    Ok(())
}

async fn parked(test: &mut TestCluster) -> Result<(), Trouble> {
    let why = test
        .cluster
        .until("the attempt waits and reports MIN_MEMBERS", async |_| {
            let status = test.timeline.latest()?;
            let printed = format!("{} {}", status.parked().unwrap_or_default(), status.waiting());
            printed
                .to_ascii_uppercase()
                .replace('-', "_")
                .contains("MIN_MEMBERS")
                .then_some(printed)
        })
        .await?;
    test.checks.note("after the attestation the attempt waits and reports MIN_MEMBERS", true, why);
    let inc = test.highest_inc();
    test.checks.equal("nothing is restored before new machines claim the seats", &inc, &test.inc);
    Ok(())
}

fn replace(test: &mut TestCluster, gone: &[usize]) -> Result<(), Trouble> {
    for index in gone {
        let host = &mut test.cluster.hosts[*index];
        host.fresh_machine()?;
        host.start_agent()?;
    }
    test.print("new machines with empty disks are started");
    Ok(())
}
