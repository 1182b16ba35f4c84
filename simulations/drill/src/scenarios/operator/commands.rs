//! Runs an operator's commands on the machines of a drill.

use crate::{host::Host, scenarios::test_cluster::TestCluster, status::says};
use serde_json::Value;
use sim_stores::trouble::Trouble;

/// What `requorum COMMAND` prints on stdout.
pub(super) async fn printed(host: &Host, command: &str) -> Result<String, Trouble> {
    let words: Vec<&str> = command.split(' ').collect();
    Ok(String::from_utf8_lossy(&host.run(&words).await?.stdout).into_owned())
}

/// The document that it prints with `-o json`; null if it prints none.
pub(super) async fn document(host: &Host, command: &str) -> Result<Value, Trouble> {
    Ok(serde_json::from_str(&printed(host, &format!("{command} -o json")).await?)
        .unwrap_or_default())
}

/// The items of a list in a document.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The IP address of a machine.
pub(super) fn address(host: &Host) -> &str {
    protocol::cluster::host(&host.peer_url)
}

impl TestCluster {
    /// Restarts each agent with more settings. `{}` in a value stands for the machine's address.
    pub(super) async fn restart_agents(
        &mut self,
        settings: &[(&str, &str)],
    ) -> Result<(), Trouble> {
        for host in &mut self.cluster.hosts {
            host.kill_agent();
            for (name, value) in settings {
                host.set(name, &value.replace("{}", address(host)));
            }
            host.start_agent()?;
        }
        self.all_show("status", &["HEALTHY"]).await
    }

    /// Waits until a command prints all these texts on every machine of the cluster, also where no agent runs.
    pub(super) async fn all_show(&mut self, command: &str, texts: &[&str]) -> Result<(), Trouble> {
        let what = format!("`{command}` shows {texts:?} on all nodes");
        let shown = self.cluster.until(&what, async |cluster| {
            let all =
                futures::future::join_all(cluster.hosts.iter().map(|host| printed(host, command)))
                    .await;
            let mut all: Vec<String> = all.into_iter().collect::<Result<_, _>>().ok()?;
            let has_texts = all.iter().all(|shown| texts.iter().all(|text| says(shown, text)));
            all.pop().filter(|_| has_texts)
        });
        let shown = shown.await?;
        self.checks.note(what, true, shown);
        Ok(())
    }
}
