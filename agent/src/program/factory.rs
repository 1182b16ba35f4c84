//! Makes the ports that reach the real etcd, disks, systemd and stores.

use super::stores::{StoreFactory, Stores};
use crate::{
    cli::PortFactory,
    config::{EtcdOwner, Settings},
};
use agent_aws::{clock::BootClock, kubernetes};
use agent_host::{
    disk::{self, Disk, cluster_copy::ClusterCopyFile},
    etcd::{
        client::EtcdClient, tls::peer, tools::etcdutl::Etcdutl, tools::old_members::OldMemberDirs,
    },
};
use agent_ports::{
    clock::Clock,
    etcd::Etcd,
    machine::{Claim, Machine},
    old_members::OldMembers,
    permits::StartPermits,
    preflight::{BucketChecks, DiskFacts},
    registry::ClusterCopy as _,
    service::NotOwned,
    snapshots::Snapshots,
};
use agent_runtime::{driver::Ports, exit::Problem};
use async_trait::async_trait;
use protocol::{divergence::OtherDataDir, limits::Timers};
use std::{sync::Arc, time::Duration};

#[derive(Clone, Default)]
pub(super) struct RealPortFactory {
    /// The client that all ports share. `setup` has none, because it makes the settings first.
    pub(super) etcd: Option<Arc<EtcdClient>>,
    pub(super) stores: StoreFactory,
}

pub(super) fn etcd_client(settings: Option<&Settings>, is_agent: bool) -> EtcdClient {
    // An observation of etcd must end well before the agent counts it as missing. A command asks only once, so the
    // short timers of tests would make it fail whenever etcd waits for its disk.
    let timers = settings.filter(|_| is_agent).map(|settings| &settings.timers);
    let gap = timers.unwrap_or(&Timers::PRODUCTION).gap;
    let timeout = Duration::from_millis(gap.0 / 5);
    let certificates = settings.and_then(|settings| settings.certificates.clone());
    let user = settings.and_then(|settings| settings.user.clone());
    EtcdClient::new(timeout, timeout).with_certificates(certificates).with_user(user)
}

#[async_trait]
impl PortFactory for RealPortFactory {
    async fn ports(&self, settings: &Settings) -> Result<Ports, Problem> {
        let memory = self.machine(settings).memory().await.ok();
        let is_new = memory.as_ref().is_some_and(|memory| memory.uid.is_none());
        let copy = Arc::new(ClusterCopyFile::new(&settings.state_dir));
        // a machine that ran a member and has no copy of cluster.json comes from the first release
        let had_table = copy.read().is_none() && memory.is_some_and(|it| it.ran.is_some());
        let Stores { bucket, locks, time, cloud, .. } =
            self.stores.open(settings, had_table).await?;
        // a machine that belongs to no cluster may still have the copy of an earlier one
        let locks = if is_new { locks.with_unread_copy(copy) } else { locks.with_copy(copy) };
        Ok(Ports {
            clock: Arc::new(BootClock(time)),
            store: bucket,
            registry: Arc::new(locks.allowing_not_atomic(settings.allows_not_atomic)),
            etcd: self.etcd(settings),
            service: settings.service_kind().service(settings.exec_config()),
            machine: self.machine(settings),
            snapshots: self.snapshots(settings),
            cloud,
        })
    }

    fn etcd(&self, settings: &Settings) -> Arc<dyn Etcd> {
        self.etcd.clone().unwrap_or_else(|| Arc::new(etcd_client(Some(settings), false)))
    }

    fn peer_certificate(&self, settings: &Settings) -> Option<Result<(), String>> {
        let config = settings.exec_config();
        peer::verify(&config.environment, &config.peer_url)
    }

    fn peer_trust(&self, settings: &Settings) -> Result<protocol::checks::PeerTrust, String> {
        let config = settings.exec_config();
        peer::trust(&config.environment, &config.peer_url)
    }

    fn certificates(&self, settings: &Settings) -> Option<Result<(), String>> {
        peer::loads(&settings.etcd_environment)
    }

    async fn try_writes(&self, settings: &Settings) -> Result<(), String> {
        let (data, state) = (&settings.data_dir, &settings.state_dir);
        let (data, state) =
            tokio::join!(disk::trial::try_write(data), disk::trial::try_write(state));
        data.and(state)
    }

    fn temporary_bytes(&self, settings: &Settings) -> u64 {
        disk::trial::temporary_bytes(&settings.data_dir)
    }

    fn other_data_dir(&self, settings: &Settings) -> Option<OtherDataDir> {
        settings.service_kind().service(settings.exec_config()).other_data_dir()
    }

    fn machine(&self, settings: &Settings) -> Arc<dyn Machine> {
        let disk = Disk::new(&settings.name, &settings.data_dir, &settings.state_dir);
        Arc::new(disk.with_log_dir(settings.exec_config().log_dir()))
    }

    fn snapshots(&self, settings: &Settings) -> Arc<dyn Snapshots> {
        let tools = Etcdutl::new(settings.etcd_dir.clone(), settings.data_dir.clone());
        let tools = tools.with_log_dir(settings.exec_config().log_dir());
        Arc::new(match &settings.owner {
            EtcdOwner::StaticPod(pod) => tools.of_pod(&pod.manifest, &settings.state_dir),
            EtcdOwner::Systemd(_) | EtcdOwner::Exec => tools,
        })
    }

    fn old_members(&self, settings: &Settings) -> Arc<dyn OldMembers> {
        Arc::new(OldMemberDirs::new(&settings.etcd_dir, &settings.data_dir))
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::new(BootClock::default())
    }

    async fn unit(&self, settings: &Settings) -> Result<Vec<String>, NotOwned> {
        settings.service_kind().check(settings.exec_config()).await
    }

    async fn conflict(&self, settings: &Settings) -> Option<String> {
        let service = settings.service_kind().service(settings.exec_config());
        service.state().await; // reads the flags of a running etcd, which may come from a script
        service.conflict().await
    }

    fn disks(&self, settings: &Settings) -> std::io::Result<DiskFacts> {
        disk::disks(&settings.data_dir, &settings.state_dir)
    }

    async fn bucket(&self, settings: &Settings) -> Result<Arc<dyn BucketChecks>, Problem> {
        Ok(self.stores.open(settings, false).await?.checks)
    }

    fn permits(&self, settings: &Settings) -> Option<Arc<dyn StartPermits>> {
        settings.service_kind().permits(settings.exec_config())
    }

    async fn claim(&self, name: &str) -> Result<Claim, String> {
        kubernetes::claim(name).await
    }
}
