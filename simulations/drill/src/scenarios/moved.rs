//! Members get other addresses or names, or were added after the cluster began. Each drill ends with a restore, after
//! which etcd has to list them as they are now.

use crate::{
    client_url::ClientUrl,
    cluster::free_ips,
    host::{Host, Wipe},
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
    verdict,
    writer::connect,
};
use sim_stores::trouble::Trouble;
use std::collections::BTreeSet;

/// What is different from the day on which the cluster began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembersChange {
    /// All machines have other addresses.
    Moved,
    /// One member has another peer URL, by `etcdctl member update`.
    Updated,
    /// One machine has another name, and advertises a second client URL.
    Renamed,
    /// All members but one were added later.
    Grown,
}

impl MembersChange {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Moved => "members:moved",
            Self::Updated => "members:updated",
            Self::Renamed => "members:renamed",
            Self::Grown => "members:grown",
        }
    }

    pub(super) const fn shows(self) -> &'static str {
        match self {
            Self::Moved => {
                "all machines lose power under load and come back at other addresses; no write is lost"
            }
            Self::Updated => {
                "etcd gives a member another peer URL; a replacement and a restore keep it"
            }
            Self::Renamed => {
                "a machine gets another name and a second client URL; a restore keeps both"
            }
            Self::Grown => {
                "each node's settings name only the members of its day; all take part in a restore"
            }
        }
    }
}

pub(super) async fn run(test: &mut TestCluster, change: MembersChange) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    match change {
        MembersChange::Moved => move_all(test).await?,
        MembersChange::Updated => update_one(test).await?,
        MembersChange::Renamed => rename_one(test).await?,
        MembersChange::Grown => {
            doctor_says(test, "the cluster record has this node").await?;
            replace(test, 1).await?;
        }
    }
    let mut loss = Loss::Nothing;
    if change != MembersChange::Moved {
        let (victims, _) = test.majority_and_rest().await;
        test.lose_disks(&victims, Wipe::Data)?;
        loss = Loss::LastRoundTrip { known: None };
    }
    test.restored().await?;
    compare_member_list(test).await?;
    test.check_writes(loss).await
}

async fn move_all(test: &mut TestCluster) -> Result<(), Trouble> {
    let ips = free_ips(test.cluster.hosts.len())?; // while the old ones are in use
    test.cluster.hosts.iter_mut().try_for_each(Host::power_off)?;
    test.cut();
    for (index, ip) in ips.iter().enumerate() {
        let host = &mut test.cluster.hosts[index];
        let old = format!("//{}:", protocol::cluster::host(&host.peer_url));
        host.peer_url = format!("http://{ip}:2380");
        host.client_url = ClientUrl::plain(format!("http://{ip}:2379"));
        for host in &mut test.cluster.hosts {
            edit_settings(host, &old, &format!("//{ip}:"));
        }
    }
    test.print(format!("the machines come back at {ips:?}"));
    doctor_says(test, "but the cluster record has etcd1=").await?;
    test.writer.move_to(&test.cluster.urls()).await?;
    test.cluster.hosts.iter_mut().try_for_each(Host::start_agent)
}

/// Only the address at which etcd listens is changed on the node, because etcd needs no more.
async fn update_one(test: &mut TestCluster) -> Result<(), Trouble> {
    let host = &mut test.cluster.hosts[0];
    let url = host.peer_url.replace(":2380", ":2381");
    let (_, _, id) = verdict::own_view(&host.client_url).await?;
    let updated = connect(&host.client_url).await?.member_update(id, [url.clone()]).await;
    updated.map_err(|error| Trouble::of("member update", error))?;
    host.power_off()?;
    host.set("ETCD_LISTEN_PEER_URLS", &url);
    host.peer_url.clone_from(&url);
    host.start_agent()?;
    test.explains("ADDRESS_CHANGED", &format!("the agents use {url}")).await?;
    test.healed_without_restore().await?;
    doctor_says(test, "but etcd's member list has").await?;
    replace(test, 0).await
}

/// The new name sorts last, so the node's own settings give each seat another number than the record does.
async fn rename_one(test: &mut TestCluster) -> Result<(), Trouble> {
    let host = &mut test.cluster.hosts[0];
    host.power_off()?;
    "zeta".clone_into(&mut host.name);
    host.set("ETCD_NAME", "zeta");
    edit_settings(host, "etcd1=", "zeta=");
    let url = &host.client_url.url;
    let urls = format!("{url},{}", url.replace(":2379", ":4001"));
    host.set("ETCD_ADVERTISE_CLIENT_URLS", &urls);
    host.start_agent()?;
    test.explains("NO_SEAT", "requorum rename etcd1 zeta").await?;
    doctor_says(test, "requorum rename etcd1 zeta").await?;
    let output = test.cluster.hosts[0].run(&["rename", "etcd1", "zeta"]).await?;
    let printed = [output.stdout, output.stderr].concat();
    test.checks.note(
        "`rename` is accepted",
        output.status.success(),
        String::from_utf8_lossy(&printed).trim(),
    );
    test.healed_without_restore().await?;
    replace(test, 1).await
}

/// An operator on the first machine has this member replaced.
async fn replace(test: &mut TestCluster, index: usize) -> Result<(), Trouble> {
    let host = &test.cluster.hosts[index];
    let (_, _, old) = verdict::own_view(&host.client_url).await?;
    // it is refused until the other members' votes are fresh
    let accepted = test.cluster.until("`replace` is accepted", async |cluster| {
        cluster.hosts[0].run(&["replace", &host.name]).await.ok()?.status.success().then_some(())
    });
    accepted.await?;
    let replaced = test.cluster.until("the member that was named has another id", async |_| {
        verdict::own_view(&host.client_url).await.ok().filter(|(_, _, id)| *id != old)
    });
    replaced.await?;
    test.healed_without_restore().await?;
    test.load(LOAD).await
}

async fn doctor_says(test: &mut TestCluster, words: &str) -> Result<(), Trouble> {
    let output = test.cluster.hosts[0].run(&["doctor"]).await?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let line = printed.lines().find(|line| line.contains(words));
    test.checks.note(
        format!("`doctor` says \"{words}\""),
        line.is_some(),
        line.unwrap_or(&printed).trim(),
    );
    Ok(())
}

async fn compare_member_list(test: &mut TestCluster) -> Result<(), Trouble> {
    let hosts = &test.cluster.hosts;
    let list = connect(&hosts[0].client_url).await?.member_list().await;
    let list = list.map_err(|error| Trouble::of("member list", error))?;
    let listed = list.members().iter().map(|member| {
        format!(
            "{} {} {}",
            member.name(),
            member.peer_urls().join(","),
            member.client_urls().join(",")
        )
    });
    let wanted = hosts.iter().map(|host| {
        format!("{} {} {}", host.name, host.peer_url, host.env()["ETCD_ADVERTISE_CLIENT_URLS"])
    });
    let (listed, wanted): (BTreeSet<String>, _) = (listed.collect(), wanted.collect());
    test.checks.equal("etcd lists the present names and URLs", &listed, &wanted);
    Ok(())
}

fn edit_settings(host: &mut Host, old: &str, new: &str) {
    for (key, value) in host.env().clone() {
        host.set(&key, &value.replace(old, new));
    }
}
