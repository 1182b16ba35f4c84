//! A link between etcd's members that can be cut without root: a proxy at each peer URL.

use sim_drill::cluster::Cluster;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
};

pub(super) struct Link(watch::Sender<bool>);

impl Link {
    /// Restarts all members on another port, behind the proxies.
    pub(super) async fn between(cluster: &mut Cluster) -> Self {
        let (switch, is_up) = watch::channel(true);
        for host in &mut cluster.hosts {
            host.power_off().expect("it ends");
            let outer = host.peer_url.trim_start_matches("http://");
            let (listener, inner) =
                (TcpListener::bind(outer).await, outer.replace(":2380", ":2381"));
            host.set("ETCD_LISTEN_PEER_URLS", &format!("http://{inner}"));
            tokio::spawn(forward(listener.expect("the port is free"), inner, is_up.clone()));
            host.start_agent().expect("it starts");
        }
        cluster.ready().await.expect("it serves");
        Self(switch)
    }

    pub(super) fn set_up(&self, is_up: bool) {
        self.0.send_replace(is_up);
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
