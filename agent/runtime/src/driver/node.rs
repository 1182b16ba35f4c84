//! Performs the effects on this machine (observe, stop, start, fence markers, data directory) and on etcd's
//! member list.

use crate::driver::{
    alarms::disarm,
    executor::{Executor, PendingCheck},
    failures::{EffectResult, unavailable},
    peers,
};
use agent_ports::etcd::MemberEndpoint;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use protocol::{
    boot::StartDecision,
    cluster::ClusterId,
    observation::{ContentCheck, NodeObservation, ProbeResult, Process},
    start::{self, StartFacts, Starter},
    turn::{DataHistory, EtcdEffect, Failure, FailureKind, MachineEffect, Outcome, StartEtcd},
};
use std::{sync::Arc, time::Duration};

/// How long an observation waits for the content check that runs beside it. Most checks take less.
const CHECK_WAIT: Duration = Duration::from_millis(500);

impl Executor {
    pub(super) async fn observe(&self, check_at: Option<u64>) -> EffectResult {
        let mut process = self.ports.service.state().await;
        let mut etcd = match process {
            Process::Stopped | Process::StoppedByOperator => ProbeResult::NoAnswer,
            Process::Running { .. } | Process::Unknown => {
                self.ports.etcd.probe(&self.endpoint().await).await
            }
        };
        if matches!(etcd, ProbeResult::Refused { .. }) {
            self.log_in_for_learner().await;
            // an etcd that is ending closes the connection, which looks like a refusal
            process = self.ports.service.state().await;
        }
        if let ProbeResult::Status(status) = &mut etcd
            && !status.alarms.is_empty()
            && status.quota.is_none()
        {
            status.quota = self.ports.service.quota().await;
        }
        if let (ProbeResult::Status(status), Some(revision)) = (&mut etcd, check_at) {
            status.check = self.content_check(status.cluster_id, revision).await;
        }
        // before the data, so that a member that is moved into the data directory meanwhile is seen in one of them
        let other_dir = self.ports.service.other_data_dir();
        let memory = self.ports.machine.memory().await?;
        let data = match process.is_stopped() {
            true => self.ports.machine.stopped_data().await,
            false => self.ports.machine.data().await,
        };
        let conflict = self.rebuild_conflict().or(self.ports.service.conflict().await);
        let etcd_error = match process {
            Process::Stopped | Process::Unknown => self.ports.service.last_error().await,
            Process::Running { .. } | Process::StoppedByOperator => None,
        };
        if matches!(process, Process::Stopped | Process::Unknown) {
            let exit = self.ports.service.last_exit().await;
            self.reports.lock().last_exit = exit;
        }
        let is_in_doubt = process == Process::Unknown && etcd.status().is_none();
        let doubt = if is_in_doubt { self.ports.service.doubt().await } else { None };
        self.reports.lock().doubt = doubt;
        let hold = self.ports.machine.read_hold().await;
        let missing_dir = other_dir.as_ref().and_then(|it| it.missing_path()).map(String::from);
        let history = match other_dir.filter(|_| missing_dir.is_none()) {
            Some(dir) => Some(DataHistory::OtherDir(dir)),
            None => self.provenance(&etcd).await.map(|mut found| {
                (found.missing_dir, found.hold) = (missing_dir, hold);
                DataHistory::Provenance(found.into())
            }),
        };
        let observation = NodeObservation {
            process,
            etcd,
            data: data.into(),
            persistent_state: memory.into(),
            conflict,
            versions: self.ports.service.versions().await,
            etcd_error,
            peer_names: self.ports.service.peer_names(),
        };
        Ok(Outcome::Observed(observation, history))
    }

    /// A learner accepts no login, but newer versions of etcd require one for the status, which its promotion needs.
    async fn log_in_for_learner(&self) {
        let (own, voters) = (&self.endpoint().await, self.other_voters.lock().await.clone());
        let mut logins = FuturesUnordered::from_iter(voters.into_iter().map(|url| async move {
            self.ports.etcd.log_in_for_learner(own, &MemberEndpoint::Client(url)).await
        }));
        while logins.next().await == Some(false) {}
    }

    /// The content of the own member at a revision, once it is known. HashKV reads the whole database and may
    /// take longer than an observation, so it runs in a task of its own, and a later observation gets the
    /// result.
    async fn content_check(&self, cluster: ClusterId, revision: u64) -> Option<ContentCheck> {
        let mut latest = self.check.lock().await;
        if latest
            .as_ref()
            .is_none_or(|latest| (latest.cluster, latest.revision) != (cluster, revision))
        {
            let (etcd, endpoint) = (Arc::clone(&self.ports.etcd), self.endpoint().await);
            let task = tokio::spawn(async move { etcd.check(&endpoint, revision).await.ok() });
            *latest = Some(PendingCheck { cluster, revision, task, found: None });
        }
        let pending = latest.as_mut()?;
        if pending.found.is_none()
            && let Ok(ended) = tokio::time::timeout(CHECK_WAIT, &mut pending.task).await
        {
            pending.found = ended.ok().flatten();
        }
        let found = pending.found;
        if found.is_none() && pending.task.is_finished() {
            *latest = None; // it failed, so the next observation starts another
        }
        found
    }

    /// Performs an effect of the machine lane.
    pub(super) async fn change_machine(&self, effect: &MachineEffect) -> EffectResult {
        let (machine, service) = (&self.ports.machine, &self.ports.service);
        match effect {
            MachineEffect::Stop => service.stop().await.map_err(unavailable)?,
            MachineEffect::Start(start, check) => {
                if let Some(check) = check
                    && let Some(refusal) = peers::check_start(&*self.ports.etcd, check).await
                {
                    super::gate::hold_starts(&**machine, &refusal).await;
                    return Err(unavailable(refusal));
                }
                self.snapshots.remove_cached_file().await; // etcd may need the space
                self.check_start_allowed(start).await?;
                service.start(start).await.map_err(unavailable)?;
            }
            MachineEffect::WriteFenceMarker(marker) => machine.write_fence_marker(*marker).await?,
            MachineEffect::RemoveFenceMarker(marker) => {
                machine.remove_fence_marker(*marker).await?
            }
            MachineEffect::Retire(inc) => machine.retire(*inc).await?,
            MachineEffect::StoreOpened(inc) => machine.remember_opened(*inc).await?,
            MachineEffect::StoreSeat(uid, seat_id) => machine.remember_seat(uid, *seat_id).await?,
            MachineEffect::StoreHold(why) => machine.hold(why.as_deref()).await?,
            MachineEffect::StoreSignOff(process) => machine.mark_sign_off(process.as_ref()).await?,
            MachineEffect::StoreRan(ran) => machine.remember_ran(ran).await?,
            MachineEffect::TakePrepared { draft, plan } => {
                machine.take_prepared(*draft, *plan).await?
            }
            MachineEffect::Swap { plan, digest, old_inc } => {
                machine.swap(*digest, plan.inc, *old_inc).await?
            }
            MachineEffect::MoveAside { inc } => machine.move_aside(*inc).await?,
            MachineEffect::ReadLog => return Ok(Outcome::Log(machine.read_log().await?)),
        }
        Ok(Outcome::Ok)
    }

    /// Checks what the coordinator can't know: the log may be damaged, and the volume of a new member may have been
    /// unmounted since it decided. Without systemd there is no gate that would.
    async fn check_start_allowed(&self, start: &StartEtcd) -> Result<(), Failure> {
        let machine = &self.ports.machine;
        let damage = machine.log_damage().await;
        if start.join.is_none() && damage.is_none() {
            return Ok(());
        }
        let (data, memory) = (machine.data().await, machine.memory().await?);
        let mut facts =
            StartFacts::new(Starter::Agent(start), &self.config.instance, &data, &memory);
        facts.log_damage = damage.as_deref();
        match start::decide(&facts).alone() {
            StartDecision::Start(_) => Ok(()),
            StartDecision::Pending(text)
            | StartDecision::Fenced(text)
            | StartDecision::Unknown(text) => {
                Err(Failure { kind: FailureKind::Bad, text }) // `Bad`: it is certain that etcd was not started
            }
        }
    }

    /// Performs an effect of the etcd lane through the own member.
    pub(super) async fn change_etcd(&self, effect: &EtcdEffect) -> EffectResult {
        let (etcd, endpoint) = (&self.ports.etcd, self.endpoint().await);
        match effect {
            EtcdEffect::ListMembers => {
                Ok(Outcome::Members(etcd.members(&endpoint).await.map_err(unavailable)?))
            }
            EtcdEffect::Ping(urls) => {
                Ok(Outcome::Answering(peers::of_same_cluster(&**etcd, &endpoint, urls).await.len()))
            }
            EtcdEffect::PingMember(url, member) => {
                Ok(Outcome::MemberAnswers(peers::answers_at(&**etcd, url, member).await))
            }
            EtcdEffect::ReadThroughPeers(urls, cluster) => {
                Ok(Outcome::PeerHasQuorum(peers::have_quorum(&**etcd, urls, *cluster).await))
            }
            EtcdEffect::RemoveMember(id) => {
                etcd.remove(&endpoint, *id).await.map_err(unavailable)?;
                // Only the next entry syncs the commit index. Without it, etcd would count the removed member again
                // after a crash. The call fails if that member is this node's.
                drop(etcd.commit_empty_entry(&endpoint).await);
                Ok(Outcome::Ok)
            }
            EtcdEffect::AddLearner { peer_url } => etcd
                .add_learner(&endpoint, peer_url)
                .await
                .map(Outcome::LearnerAdded)
                .map_err(unavailable),
            EtcdEffect::Promote(id) => {
                etcd.promote(&endpoint, *id).await.map(|()| Outcome::Ok).map_err(unavailable)
            }
            EtcdEffect::CommitEmptyEntry => {
                etcd.commit_empty_entry(&endpoint).await.map(|()| Outcome::Ok).map_err(unavailable)
            }
            EtcdEffect::Seal => {
                etcd.repeat_own_urls(&endpoint).await.map_err(unavailable)?;
                etcd.commit_empty_entry(&endpoint)
                    .await
                    .map(|()| Outcome::Sealed)
                    .map_err(unavailable)
            }
            EtcdEffect::Disarm { alarms, same_as } => {
                disarm(&**etcd, &endpoint, alarms, same_as).await.map(|()| Outcome::Ok)
            }
        }
    }
}
