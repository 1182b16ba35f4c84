//! The drills in which machines come and go, all with TLS. They type the commands of the guides.
//!
//! [`scenarios`](crate::hosts::scenarios) has their names. Results are recorded in the [`HostCluster`].

use super::{
    Hosts,
    certificates::Validity,
    node::{AGENT, ETCD, Node},
    test_cluster::{DWELL, HostCluster},
};
use crate::{status::says, verdict};
use sim_stores::trouble::Trouble;
use std::time::{Duration, Instant};

const PREFIX_VARIABLE: &str = "ETCDADM_CLUSTER_SNAPSHOTS_S3_URI";
/// The longest time from `restore --without` to the first write.
const BACK_WITHIN: Duration = Duration::from_secs(30);

impl Hosts {
    /// Boots hosts with these names at new addresses. Their `ETCD_INITIAL_CLUSTER` names only them. Neither etcd nor
    /// the agents are started.
    pub(super) async fn launch(&mut self, names: &[&str]) -> Result<(), Trouble> {
        self.settings.stores.remove("ETCDADM_MEMBER_COUNT");
        let founders =
            Vec::from_iter(names.iter().map(|name| (*name).to_owned()).zip(self.launched..));
        for (name, index) in &founders {
            let mut node = Node::new(*index, (name, &founders), &self.settings)?;
            self.launched += 1;
            self.cloud.run(&node.instance);
            node.set_up(&self.settings.installed).await?;
            if let Some(authority) = &self.settings.authority {
                node.certify(authority, Validity::Runs).await?;
            }
            self.nodes.push(node);
        }
        Ok(())
    }

    /// Boots a host at a new address, and starts its units as a boot does.
    async fn add(&mut self, name: &str) -> Result<(), Trouble> {
        self.launch(&[name]).await?;
        self.start_units(name).await
    }

    async fn start_units(&self, name: &str) -> Result<(), Trouble> {
        self.named(name)?.must(&["systemctl", "start", "--no-block", ETCD]).await?;
        self.named(name)?.must(&["systemctl", "enable", "--now", AGENT]).await.map(drop)
    }

    /// Starts only the agent, as the guides say.
    async fn start_agent(&self, name: &str) -> Result<(), Trouble> {
        self.named(name)?.must(&["systemctl", "enable", ETCD]).await?;
        self.named(name)?.must(&["systemctl", "enable", "--now", AGENT]).await.map(drop)
    }

    pub(super) fn named(&self, name: &str) -> Result<&Node, Trouble> {
        let node = self.nodes.iter().find(|node| node.name == name);
        node.ok_or_else(|| Trouble(format!("no host is called {name}")))
    }

    /// Takes a host out of the list of members. It ends when it is dropped.
    fn take(&mut self, name: &str) -> Result<Node, Trouble> {
        self.named(name)?;
        let at = self.nodes.iter().take_while(|node| node.name != name).count();
        Ok(self.nodes.remove(at))
    }

    /// Cuts the power of a host for good. EC2 goes on listing it.
    pub(super) fn lose(&mut self, name: &str) -> Result<Node, Trouble> {
        let mut node = self.take(name)?;
        node.machine.power_off().map(|()| node)
    }

    /// Runs a command until the agent accepts it. It is refused while a vote is fresh, or another change is under way.
    async fn accepted(&self, on: &str, command: &str) -> Result<String, Trouble> {
        let (node, line, mut last) = (self.named(on)?, format!("/opt/bin/{command}"), None);
        let what = format!("`{command}` succeeds on {on}");
        let printed = self
            .until(&what, async |_| node.shell(&line).await.map_err(|why| last = Some(why)).ok());
        let printed = printed.await;
        printed
            .map_err(|why| Trouble(format!("{}\n{why}", last.map(|it| it.0).unwrap_or_default())))
    }

    /// Waits until the output of a command has this text, whatever its exit code.
    async fn shows(&self, node: &Node, command: &str, text: &str) -> Result<String, Trouble> {
        let (line, mut last) = (format!("/opt/bin/{command} 2>&1 || true"), String::new());
        let what = format!("`{command}` on {} says \"{text}\"", node.name);
        let shown = self.until(&what, async |_| {
            last = node.shell(&line).await.ok()?;
            says(&last, text).then(|| text.to_owned())
        });
        let shown = shown.await;
        shown.map_err(|why| Trouble(format!("{last}\n{why}")))
    }
}

impl HostCluster {
    pub(super) async fn successors(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        self.print("etcd3 is gone; a host with its name boots at another address");
        let mut old = self.hosts.lose("etcd3")?;
        self.hosts.add("etcd3").await?;
        self.check_shows("etcd3", "requorum explain", "requorum attest etcd3").await?;
        self.attest("etcd1", &["etcd3"]).await?;
        self.whole().await?;
        self.check_nothing_lost().await?;

        self.print("the old etcd3 returns with its disk");
        old.machine.boot()?;
        self.check_stays_out(&old).await?;
        drop(old);

        self.print("two hosts are gone; hosts with their names boot at other addresses");
        self.writer.go_on();
        let gone = [self.hosts.lose("etcd2")?, self.hosts.lose("etcd3")?];
        let known = verdict::own_view(&self.hosts.nodes[0].client_url).await?.0;
        self.attest("etcd1", &["etcd2", "etcd3"]).await?;
        self.hosts.add("etcd2").await?;
        self.hosts.add("etcd3").await?;
        self.inc += 1;
        self.whole().await?;
        self.check_writes(Some(known)).await?;
        let [mut old, _] = gone;
        old.machine.boot()?;
        self.check_stays_out(&old).await?;
        drop(old);

        self.print("all hosts are replaced at other addresses");
        let (names, known) = (["etcd1", "etcd2", "etcd3"], self.kept().await?);
        self.hosts.accepted("etcd1", "requorum save").await?;
        self.hosts.nodes.clear();
        self.hosts.launch(&names).await?;
        for name in names {
            self.hosts.start_units(name).await?;
        }
        self.attest("etcd1", &names).await?;
        self.inc += 1;
        self.whole().await?;
        self.check_kept(&known).await
    }

    pub(super) async fn auto_scaling(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        self.hosts.settings.stores.insert("REQUORUM_JOIN".into(), "automatic".into());
        self.print("two instances are terminated; two with other names and addresses boot");
        for name in ["etcd2", "etcd3"] {
            let gone = self.hosts.lose(name)?;
            self.hosts.cloud.terminate(&gone.instance);
        }
        let known = verdict::own_view(&self.hosts.nodes[0].client_url).await?.0;
        self.hosts.add("ip-14").await?;
        self.hosts.add("ip-15").await?;
        self.inc += 1;
        self.whole().await?;
        self.check_writes(Some(known)).await
    }

    pub(super) async fn without(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        self.check_shows(
            "etcd1",
            "requorum restore --without etcd2,etcd3 --dry-run",
            "has a quorum",
        )
        .await?;
        self.print("two hosts are gone, and there is no spare");
        self.hosts.lose("etcd2")?;
        self.hosts.lose("etcd3")?;
        let known = verdict::own_view(&self.hosts.nodes[0].client_url).await?.0;
        self.writer.move_to(&self.hosts.urls()).await?;
        self.check_shows("etcd1", "requorum status", "requorum restore --without").await?;
        let restore = "requorum restore --without etcd2,etcd3 --because 'the rack is gone'";
        self.check_shows("etcd1", &format!("{restore} --dry-run"), "there may be two clusters")
            .await?;
        self.check_shows("etcd1", restore, "add --yes").await?;
        self.hosts.accepted("etcd1", &format!("{restore} --yes")).await?;
        let accepted = Instant::now();
        let first =
            self.hosts.until("a write succeeds", async |_| self.writer.first_after(accepted));
        let took = first.await? - accepted;
        self.checks.note(
            "the first write comes within 30 s",
            took <= BACK_WITHIN,
            format!("{took:.1?}"),
        );
        self.restored().await?;
        self.check_shows("etcd1", &format!("{restore} --yes"), "already go on without").await?;
        self.check_shows("etcd1", "requorum status", "redundancy is missing").await?;
        self.check_shows("etcd1", "requorum status", "requorum join --replaces etcd2").await?;
        self.hosts.add("etcd4").await?;
        self.hosts.accepted("etcd4", "requorum join --replaces etcd2").await?;
        self.hosts.accepted("etcd1", "requorum remove etcd3").await?;
        self.whole().await?;
        self.check_writes(Some(known)).await
    }

    pub(super) async fn resized(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        self.print("etcd4 joins by `requorum join`, and etcd5 by `etcdctl member add`");
        self.join("etcd4", "").await?;
        self.add_by_hand("etcd5").await?;
        self.hosts.named("etcd5")?.must(&["systemctl", "stop", ETCD]).await?;
        self.check_shows("etcd1", "requorum check", "etcd5").await?;
        self.hosts.named("etcd5")?.must(&["systemctl", "start", ETCD]).await?;
        self.lose_quorum().await?;

        self.print("etcd5 leaves by `requorum remove`, and etcd4 by `etcdctl member remove`");
        let etcd5 = self.take_out("etcd5").await?;
        let id = self.member_id(3).await?;
        self.etcdctl(&format!("member remove {id:x}")).await?;
        let etcd4 = self.hosts.take("etcd4")?;
        self.whole().await?;
        self.check_stays_out(&etcd4).await?;
        self.lose_quorum().await?;
        drop([etcd4, etcd5]);

        self.print("one member remains, and loses its disk");
        let (etcd3, etcd2) = (self.take_out("etcd3").await?, self.take_out("etcd2").await?);
        self.check_shows("etcd1", "requorum remove etcd1", "would cost the quorum").await?;
        let known = self.kept().await?;
        self.hosts.accepted("etcd1", "requorum save").await?;
        self.hosts.power_off(&[0])?;
        self.hosts.nodes[0].empty_volume()?;
        self.hosts.boot(&[0])?;
        self.hosts.nodes[0].must(&["chown", "etcd:etcd", "/var/lib/etcd"]).await?;
        self.restored().await?;
        self.check_kept(&known).await?;

        self.print("the removed nodes join again");
        for node in [etcd2, etcd3] {
            let name = node.name.clone();
            let told = self.hosts.shows(&node, "requorum explain", "requorum join").await?;
            self.checks.note("a removed node says how to join again", true, told);
            self.hosts.nodes.push(node);
            self.hosts.accepted(&name, "requorum join").await?;
            self.whole().await?;
        }
        self.lose_quorum().await
    }

    pub(super) async fn turnover(&mut self) -> Result<(), Trouble> {
        for round in 0..12 {
            self.load().await?;
            let old = self.hosts.nodes[0].name.clone();
            self.print(format!("new{round} replaces {old}"));
            // every other one still runs when it is replaced
            let mut host = self.hosts.take(&old)?;
            if round % 2 == 0 {
                host.machine.power_off()?;
            }
            self.join(&format!("new{round}"), &format!("--replaces {old}")).await?;
        }
        self.check_nothing_lost().await?;
        self.lose_quorum().await
    }

    pub(super) async fn new_cluster(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        let source = self.hosts.settings.stores[PREFIX_VARIABLE].clone();
        let target = format!("{source}/second");
        let restore = format!("requorum restore --new-cluster --from {source}");
        let on_a_member = format!("{restore} --snapshots {target}");
        self.check_shows("etcd1", &on_a_member, "never overwritten").await?;
        let known = self.kept().await?;
        self.hosts.accepted("etcd1", "requorum save").await?;
        self.print("all hosts are gone; new ones begin under another prefix");
        self.hosts.nodes.clear();
        self.hosts.settings.stores.insert(PREFIX_VARIABLE.into(), target);
        let names = ["a", "b", "c"];
        self.hosts.launch(&names).await?;
        self.check_shows("a", &format!("{restore} --dry-run"), "nothing was changed").await?;
        self.check_shows("a", &restore, "does not stop the source").await?;
        self.check_shows("b", &restore, "already begun").await?;
        let other = format!("requorum restore --new-cluster --from {source}/none.db");
        self.check_shows("c", &other, "can't be used").await?;
        for name in names {
            self.hosts.start_agent(name).await?;
        }
        self.inc = 1;
        self.whole().await?;
        self.check_kept(&known).await?;
        self.lose_quorum().await
    }

    async fn attest(&self, on: &str, names: &[&str]) -> Result<(), Trouble> {
        for name in names {
            self.hosts
                .accepted(on, &format!("requorum attest {name} --because 'it is gone'"))
                .await?;
        }
        Ok(())
    }

    async fn join(&mut self, name: &str, flags: &str) -> Result<(), Trouble> {
        self.hosts.launch(&[name]).await?;
        self.hosts.start_agent(name).await?;
        // at once and only once, as an operator who follows the guide
        self.hosts.named(name)?.shell(&format!("/opt/bin/requorum join {flags}")).await?;
        self.whole().await
    }

    /// Returns the host, which still runs.
    async fn take_out(&mut self, name: &str) -> Result<Node, Trouble> {
        self.hosts.accepted("etcd1", &format!("requorum remove {name}")).await?;
        let node = self.hosts.take(name)?;
        self.whole().await.map(|()| node)
    }

    async fn etcdctl(&self, command: &str) -> Result<String, Trouble> {
        let url = &self.hosts.nodes[0].client_url.url;
        self.hosts
            .accepted("etcd1", &format!("../etcd/bin/etcdctl --endpoints {url} {command}"))
            .await
    }

    /// Adds a voter as etcd's manual says, starts its etcd before its agent, and then restarts both.
    async fn add_by_hand(&mut self, name: &str) -> Result<(), Trouble> {
        self.hosts.launch(&[name]).await?;
        let node = self.hosts.named(name)?;
        let added = self
            .etcdctl(&format!("member add {name} --peer-urls https://{}:2380", node.machine.ip))
            .await?;
        let settings = Vec::from_iter(added.lines().filter(|line| line.starts_with("ETCD_")));
        let append = "printf '%s\\n' \"$@\" >> /etc/etcd-environment";
        node.must(&[&["sh", "-c", append, "sh"], &settings[..]].concat()).await?;
        node.must(&["systemctl", "start", ETCD]).await?;
        node.must(&["systemctl", "enable", "--now", AGENT]).await?;
        node.must(&["systemctl", "restart", ETCD, AGENT]).await?;
        self.whole().await
    }

    /// Waits until the hosts are the voters, in the expected incarnation, and `status` asks for nothing.
    async fn whole(&mut self) -> Result<(), Trouble> {
        self.hosts.healed(self.inc).await?;
        let is_clean = async |hosts: &Hosts| {
            let status = &hosts.statuses().await?.swap_remove(0).0["overview"];
            let members = status["members"].as_array()?;
            let is_whole =
                members.len() == hosts.nodes.len() && status["actions"].as_array()?.is_empty();
            (is_whole && status["state"] == "healthy").then_some(())
        };
        self.hosts.until("`status` is healthy and asks for nothing", is_clean).await?;
        self.writer.move_to(&self.hosts.urls()).await
    }

    async fn lose_quorum(&mut self) -> Result<(), Trouble> {
        self.whole().await?;
        let before = self.kept().await?;
        self.writer.go_on();
        self.lose_a_majority().await?;
        self.restored().await?;
        self.check_kept(&before).await
    }

    /// Pauses the load, and returns its keys.
    async fn kept(&mut self) -> Result<Vec<String>, Trouble> {
        self.writer.rest().await?;
        verdict::hashes(&self.hosts.members()).await?; // every member has them
        Ok(verdict::read_all(&self.hosts.urls()).await?.keys.into_keys().collect())
    }

    async fn check_kept(&mut self, before: &[String]) -> Result<(), Trouble> {
        self.check_writes(None).await?;
        let now = verdict::read_all(&self.hosts.urls()).await?.keys;
        let gone = before.iter().filter(|key| !now.contains_key(*key)).count();
        let what = "all keys from before the failure are kept";
        self.checks.note(what, gone == 0, format!("{gone} of {} lost", before.len()));
        Ok(())
    }

    async fn check_shows(&mut self, on: &str, command: &str, text: &str) -> Result<(), Trouble> {
        let line = self.hosts.shows(self.hosts.named(on)?, command, text).await?;
        self.checks.note(format!("`{command}` on {on} says \"{text}\""), true, line);
        Ok(())
    }

    /// Checks that a former member does not run, even if its unit is started, and that the cluster stays as it is.
    async fn check_stays_out(&mut self, node: &Node) -> Result<(), Trouble> {
        let is_down = async |_: &Hosts| (node.pid(ETCD).await.ok()? == "0").then_some(());
        self.hosts.until("the former member is stopped", is_down).await?;
        node.run(&["systemctl", "start", "--no-block", ETCD]).await?;
        tokio::time::sleep(DWELL).await; // only time can show that nothing happens
        let what = format!("the former {} runs no etcd", node.name);
        self.checks.equal(&what, &node.pid(ETCD).await?.as_str(), &"0");
        self.whole().await
    }
}
