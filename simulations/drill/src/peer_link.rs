//! A link between etcd's members that can be cut without root: a proxy at each peer URL.

use crate::{cluster::Cluster, host::Host};
use sim_stores::trouble::Trouble;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
};

/// The proxies. They accept connections until this is dropped.
#[derive(Debug)]
pub struct PeerLink {
    switch: watch::Sender<bool>,
    _proxies: JoinSet<()>,
}

impl PeerLink {
    /// Restarts all members on another port, behind the proxies.
    ///
    /// # Errors
    /// If a peer URL is in use, or the cluster does not come back.
    pub async fn between(cluster: &mut Cluster) -> Result<Self, Trouble> {
        let ((switch, is_up), mut proxies) = (watch::channel(true), JoinSet::new());
        for host in &mut cluster.hosts {
            host.power_off()?;
            let outer = host.peer_url.trim_start_matches("http://");
            let listener = TcpListener::bind(outer).await.map_err(|why| Trouble::of(outer, why))?;
            let inner = outer.replace(":2380", ":2381");
            host.set("ETCD_LISTEN_PEER_URLS", &format!("http://{inner}"));
            proxies.spawn(forward(listener, inner, is_up.clone()));
        }
        cluster.hosts.iter_mut().try_for_each(Host::start_agent)?;
        cluster.ready().await?;
        Ok(Self { switch, _proxies: proxies })
    }

    /// Restores the link, or cuts each member off from all others.
    pub fn set_up(&self, is_up: bool) {
        self.switch.send_replace(is_up);
    }
}

async fn forward(listener: TcpListener, to: String, is_up: watch::Receiver<bool>) {
    while let Ok((mut from, _)) = listener.accept().await {
        let (Ok(mut to), mut is_up) = (TcpStream::connect(&to).await, is_up.clone()) else {
            continue;
        };
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = is_up.wait_for(|it| !it) => {}
                _ = copy_bidirectional(&mut from, &mut to) => {}
            }
        });
    }
}
