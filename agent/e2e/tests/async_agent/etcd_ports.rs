//! The ports to etcd and its process, for the machines of the [simulation](super::world).
//!
//! Each call takes simulated time and has its effect in the middle of it. If the agent crashes during a call,
//! the effect may have happened, but the agent gets no answer.

use super::host::{Host, pause};
use agent_ports::{
    etcd::{Etcd, EtcdError, MemberEndpoint, SnapshotStream, StreamFacts},
    keys::LiveKeys,
    service::{Service, ServiceError},
};
use async_trait::async_trait;
use protocol::{
    cluster::MemberId,
    divergence::OtherDataDir,
    observation::{Alarm, ContentCheck, ProbeResult, Process, probes::MemberHeader},
    turn::{ListedMember, StartEtcd},
    version::InstalledVersions,
};
use sim_model::world::{etcd::Peer, instant_raft};
use std::path::Path;

/// How many milliseconds before its stop an agent must have seen a quorum for [S20](super::invariants) to
/// apply. It needs time to refuse.
const REACTION_TIME: u128 = 100;

fn not_simulated() -> EtcdError {
    EtcdError("this request is not simulated".to_owned())
}

fn no_answer() -> EtcdError {
    EtcdError("etcd does not answer".to_owned())
}

impl Host {
    /// etcd's answer at `endpoint`. In quarantine it answers only at its socket.
    fn answer(&self, endpoint: &MemberEndpoint, check_at: Option<u64>) -> ProbeResult {
        let world = self.shared.lock();
        let machine = &world.machines[self.at];
        let quarantined = machine.etcd.as_ref().map(|etcd| etcd.quarantined);
        let is_reachable = match endpoint {
            MemberEndpoint::Socket(_) => quarantined == Some(true),
            MemberEndpoint::Client(_) => quarantined == Some(false),
        };
        let status = instant_raft::status(machine, check_at).filter(|_| is_reachable);
        status.map_or(ProbeResult::NoAnswer, ProbeResult::Status)
    }

    fn check_at(
        &self,
        endpoint: &MemberEndpoint,
        revision: u64,
    ) -> Result<ContentCheck, EtcdError> {
        match self.answer(endpoint, Some(revision)) {
            ProbeResult::Status(status) => status.check.ok_or_else(no_answer),
            ProbeResult::Refused { .. } | ProbeResult::NoAnswer => Err(no_answer()),
        }
    }

    /// Changes etcd's member list. This machine's member must follow a leader.
    async fn change_peers<T>(
        &self,
        change: impl FnOnce(&mut Vec<Peer>, &mut dyn FnMut(&str) -> MemberId) -> T,
    ) -> Result<T, EtcdError> {
        pause(30).await;
        let changed = {
            let mut world = self.shared.lock();
            let (cluster, mut peers) = world.followed_cluster(self.at).ok_or_else(no_answer)?;
            let before = peers.clone();
            let answer = change(&mut peers, &mut |url| world.new_member(url));
            if peers != before {
                world.log(
                    &self.name,
                    format!("changes etcd's member list to {} members", peers.len()),
                );
                world.change_members(cluster, peers);
            }
            answer
        };
        pause(30).await;
        Ok(changed)
    }
}

#[async_trait]
impl Etcd for Host {
    async fn probe(&self, endpoint: &MemberEndpoint) -> ProbeResult {
        pause(5).await;
        let answer = self.answer(endpoint, None);
        pause(5).await;
        let linearizable = matches!(&answer, ProbeResult::Status(status) if status.linearizable);
        self.shared.lock().history.last_read.insert(self.at, (linearizable, self.millis()));
        answer
    }

    async fn check(
        &self,
        endpoint: &MemberEndpoint,
        revision: u64,
    ) -> Result<ContentCheck, EtcdError> {
        pause(40).await;
        self.check_at(endpoint, revision)
    }

    async fn snapshot(
        &self,
        endpoint: &MemberEndpoint,
    ) -> Result<Box<dyn SnapshotStream>, EtcdError> {
        pause(100).await;
        let ProbeResult::Status(status) = self.answer(endpoint, None) else {
            return Err(no_answer());
        };
        let (taken, revision) = self.take_snapshot().map_err(EtcdError)?;
        pause(100).await;
        let streamed = StreamFacts {
            revision,
            keys: None,
            applied: status.applied,
            term: status.term,
            min_etcd: None,
        };
        Ok(Box::new(taken.with_stream_facts(streamed)))
    }

    async fn hash_kv(
        &self,
        endpoint: &MemberEndpoint,
        revision: u64,
    ) -> Result<(u64, u64, u32), EtcdError> {
        pause(10).await;
        self.check_at(endpoint, revision).map(|check| (check.revision, 0, check.hash_kv))
    }

    async fn live_keys(&self, endpoint: &MemberEndpoint, revision: u64) -> Result<u64, EtcdError> {
        pause(10).await;
        self.check_at(endpoint, revision).map(|check| check.live_keys)
    }

    async fn members(&self, _: &MemberEndpoint) -> Result<Vec<ListedMember>, EtcdError> {
        let peers = self.change_peers(|peers, _| peers.clone()).await?;
        let raft = &self.shared.lock().raft;
        Ok(peers.iter().map(|peer| raft.listed(peer)).collect())
    }

    async fn add_learner(&self, _: &MemberEndpoint, peer_url: &str) -> Result<MemberId, EtcdError> {
        self.change_peers(|peers, new_id| {
            if let Some(peer) = peers.iter().find(|peer| peer.peer_url == peer_url) {
                return peer.id;
            }
            let id = new_id(peer_url);
            let peer_url = peer_url.to_owned();
            peers.push(Peer { id, peer_url, learner: true });
            id
        })
        .await
    }

    async fn promote(&self, _: &MemberEndpoint, id: MemberId) -> Result<(), EtcdError> {
        let in_sync = {
            let world = self.shared.lock();
            let holds = |at: usize| {
                let member = world.machines[at].dir().member.as_ref();
                world.followed_cluster(at).is_some() && member.is_some_and(|member| member.id == id)
            };
            (0..world.machines.len()).any(holds)
        };
        if !in_sync {
            return Err(EtcdError("the learner is not in sync".to_owned()));
        }
        self.change_peers(|peers, _| {
            peers.iter_mut().filter(|peer| peer.id == id).for_each(|peer| peer.learner = false);
        })
        .await
    }

    async fn commit_empty_entry(&self, _: &MemberEndpoint) -> Result<(), EtcdError> {
        pause(30).await;
        let mut world = self.shared.lock();
        let (cluster, peers) = world.followed_cluster(self.at).ok_or_else(no_answer)?;
        world.change_members(cluster, peers);
        Ok(())
    }

    async fn remove(&self, _: &MemberEndpoint, id: MemberId) -> Result<(), EtcdError> {
        self.change_peers(|peers, _| peers.retain(|peer| peer.id != id)).await
    }

    async fn disarm(&self, _: &MemberEndpoint, _: &Alarm) -> Result<(), EtcdError> {
        self.change_peers(|_, _| ()).await
    }

    async fn compact(&self, _: &MemberEndpoint, _: u64) -> Result<u64, EtcdError> {
        Err(EtcdError("no agent compacts by itself".to_owned()))
    }

    async fn defragment(&self, _: &MemberEndpoint) -> Result<(), EtcdError> {
        Err(EtcdError("no agent defragments by itself".to_owned()))
    }

    async fn header(&self, _: &MemberEndpoint) -> Option<MemberHeader> {
        None
    }

    async fn refusal_after_restore(&self, _: &Path) -> Result<Option<String>, EtcdError> {
        Ok(None)
    }

    async fn addresses(&self, _: &MemberEndpoint) -> Result<Vec<[String; 3]>, EtcdError> {
        Err(not_simulated())
    }

    async fn keys(&self, _: &MemberEndpoint) -> Result<Box<dyn LiveKeys>, EtcdError> {
        Err(not_simulated())
    }

    async fn log_in_for_learner(&self, _: &MemberEndpoint, _: &MemberEndpoint) -> bool {
        false
    }

    async fn repeat_own_urls(&self, _: &MemberEndpoint) -> Result<(), EtcdError> {
        Err(not_simulated())
    }

    async fn require_login(&self, _: &MemberEndpoint) -> Result<(), EtcdError> {
        Err(not_simulated())
    }
}

#[async_trait]
impl Service for Host {
    async fn state(&self) -> Process {
        match &self.shared.lock().machines[self.at].etcd {
            Some(etcd) => Process::Running { quarantined: etcd.quarantined },
            None => Process::Stopped,
        }
    }

    async fn start(&self, start: &StartEtcd) -> Result<(), ServiceError> {
        pause(50).await;
        {
            let mut world = self.shared.lock();
            if world.machines[self.at].etcd.is_some() {
                return Err(ServiceError("etcd already runs".to_owned()));
            }
            let url = &world.machines[self.at].peer_url;
            let joining = instant_raft::joining(&world.machines, url);
            let empty = world.machines[self.at].dir().member.is_none();
            if empty && start.join.is_none() {
                return Err(ServiceError("there is no data to start with".to_owned()));
            }
            let joins = start.join.as_ref().is_some_and(|join| join.existing);
            if empty && joins && joining.is_none() {
                return Err(ServiceError("no running member lists this machine".to_owned()));
            }
            let how = if start.quarantined { "starts etcd in quarantine" } else { "starts etcd" };
            world.log(&self.name, how);
            world.check_start(self.at, start.quarantined);
            world.machines[self.at].start(start, joining);
            world.update_etcds();
        }
        pause(50).await;
        Ok(())
    }

    async fn stop(&self) -> Result<(), ServiceError> {
        pause(20).await;
        {
            let mut world = self.shared.lock();
            let last_read = world.history.last_read.get(&self.at).copied();
            let healthy = last_read.is_some_and(|(linearizable, at)| {
                linearizable && at + REACTION_TIME < self.millis()
            });
            if world.machines[self.at].etcd.take().is_some() {
                world.history.stopped_healthy.insert(self.at, healthy);
                world.log(&self.name, "stops etcd");
                world.update_etcds();
            }
        }
        pause(20).await;
        Ok(())
    }

    async fn doubt(&self) -> Option<String> {
        None
    }

    async fn quota(&self) -> Option<u64> {
        None
    }

    async fn configured_quota(&self) -> Option<u64> {
        None
    }

    async fn conflict(&self) -> Option<String> {
        None
    }

    fn missing_gate(&self) -> Option<String> {
        None
    }

    fn rollback_warning(&self) -> Option<String> {
        None
    }

    fn other_data_dir(&self) -> Option<OtherDataDir> {
        None
    }

    fn peer_names(&self) -> Option<Vec<String>> {
        None
    }

    async fn versions(&self) -> InstalledVersions {
        InstalledVersions::default()
    }

    async fn last_error(&self) -> Option<String> {
        None
    }

    async fn last_exit(&self) -> Option<String> {
        None
    }

    fn has_container_ended(&self) -> bool {
        false
    }
}
