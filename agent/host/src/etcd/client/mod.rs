//! One member's API, through the `etcd-client` crate.
//!
//! Each call opens a new connection, so that a member which was restarted a moment ago is noticed at once.
//! Only a request with an expired token is repeated. Otherwise the coordinator decides when to try again. Every answer has a deadline, and a late one
//! is an error, never a zero.
//!
//! There are two deadlines: `call` if a healthy member answers from memory, [`SLOW`] if it reads its whole
//! database. A probe takes at most as long as connecting and two calls, and one more call if the agent has a
//! password.

pub(crate) mod snapshot;
pub(crate) mod user;
pub(crate) mod errors;
pub(crate) mod connection;
mod token_channel;
mod live_keys;
mod stored_users;

use crate::etcd::client::{
    errors::{CallError, SLOW, at, in_time, is_denied, late, without_address},
    snapshot::Stream,
    user::PROOF_KEY,
};
pub use crate::etcd::tls::certificates::Certificates;
use agent_ports::{
    etcd::{Etcd, EtcdError, MemberEndpoint, SnapshotStream},
    keys::LiveKeys,
};
use async_trait::async_trait;
pub use connection::EtcdClient;
use etcd_client::{
    AlarmAction, AlarmOptions, AlarmType, Client, CompactionOptions, Error, GetOptions,
    GetResponse, Member, MemberAddOptions, MemberListResponse, StatusResponse,
};
use protocol::{
    cluster::{ClusterId, MemberId},
    observation::{Alarm, AlarmKind, ContentCheck, EtcdStatus, ProbeResult, probes::MemberHeader},
    turn::ListedMember,
};
use std::path::Path;
use tokio::time::timeout;
use tonic::Code;
pub use user::User;

impl EtcdClient {
    /// Makes a linearizable read. It proves that there is a quorum, and its header contains the current
    /// revision.
    async fn prove(
        &self,
        address: &MemberEndpoint,
        client: &mut Client,
    ) -> Result<GetResponse, EtcdError> {
        let options = GetOptions::new().with_keys_only().with_limit(1);
        let reading = client.get(PROOF_KEY, Some(options));
        in_time(address, "linearizable read", self.call, reading).await
    }

    /// Whether there is a quorum. etcd refuses for lack of permission only after a quorum has confirmed the
    /// read index ([SRC] v3_server.go Range), so such a refusal proves as much as an answer.
    async fn is_linearizable(&self, client: &mut Client) -> bool {
        let options = GetOptions::new().with_keys_only().with_limit(1);
        match timeout(self.call, client.get(PROOF_KEY, Some(options))).await {
            Ok(Ok(_)) => true,
            Ok(Err(Error::GRpcStatus(status))) => is_denied(&status),
            Ok(Err(_)) | Err(_) => false,
        }
    }

    async fn status(
        &self,
        address: &MemberEndpoint,
        client: &mut Client,
    ) -> Result<StatusResponse, EtcdError> {
        in_time(address, "status", self.call, client.status()).await
    }

    async fn try_probe(&self, address: &MemberEndpoint) -> Result<ProbeResult, CallError> {
        let mut client = self.open(address).await?;
        let answer = match self.first_call(address, "status", client.status()).await {
            Err(CallError::Denied(error)) => {
                // etcd refuses the user of a read only after a quorum has confirmed the read
                let quorum = Some(self.is_linearizable(&mut client).await);
                let login_error =
                    self.session.as_ref().and_then(|session| session.refusal(address));
                let why = login_error.unwrap_or_else(|| without_address(address, &error));
                return Ok(ProbeResult::Refused { why, quorum });
            }
            answer => answer?,
        };
        let mut status = status_from(address, &answer).map_err(CallError::NoAnswer)?;
        status.linearizable = self.is_linearizable(&mut client).await;
        Ok(ProbeResult::Status(status))
    }

    async fn list(
        &self,
        address: &MemberEndpoint,
        client: &mut Client,
    ) -> Result<Vec<ListedMember>, EtcdError> {
        let answer = self.member_list(address, client).await?;
        Ok(answer.members().iter().map(listed).collect())
    }

    async fn member_list(
        &self,
        address: &MemberEndpoint,
        client: &mut Client,
    ) -> Result<MemberListResponse, EtcdError> {
        // etcd-client's list is what this member has applied. After a linearizable read it has applied all
        // committed entries, so its list is up to date.
        self.prove(address, client).await?;
        in_time(address, "member list", self.call, client.member_list()).await
    }

    /// Makes the member at `address` the leader, if `from` is. Only the leader accepts that request.
    async fn take_leadership(
        &self,
        address: &MemberEndpoint,
        client: &mut Client,
        from: &Member,
    ) -> Result<(), EtcdError> {
        let status = self.status(address, client).await?;
        let own = status.header().ok_or_else(|| empty(address, "status"))?.member_id();
        let Some(url) = from.client_urls().first().filter(|_| status.leader() == from.id()) else {
            return Ok(());
        };
        let leader = MemberEndpoint::Client(url.clone());
        let mut client = self.open(&leader).await?;
        in_time(&leader, "move leader", self.call, client.move_leader(own)).await.map(drop)
    }

    /// The client URLs of the leader, if that is another member.
    async fn urls_of_leader(
        &self,
        address: &MemberEndpoint,
        client: &mut Client,
        members: &[Member],
    ) -> Result<Vec<String>, EtcdError> {
        let status = self.status(address, client).await?;
        let own = status.header().map(etcd_client::ResponseHeader::member_id);
        let leader = members.iter().find(|member| member.id() == status.leader());
        let other = leader.filter(|leader| Some(leader.id()) != own);
        Ok(other.map(|leader| leader.client_urls().to_vec()).unwrap_or_default())
    }
}

#[async_trait]
impl Etcd for EtcdClient {
    async fn refusal_after_restore(&self, snapshot: &Path) -> Result<Option<String>, EtcdError> {
        let name = match &self.certificates {
            Some(certificates) => certificates.common_name().await.map_err(EtcdError)?,
            None => None,
        };
        let (file, user) = (snapshot.to_owned(), self.session.as_ref().map(|it| it.user.clone()));
        let read = super::tools::failures::blocking(move || {
            stored_users::refusal(&file, user.as_ref(), name.as_deref())
        });
        read.await.map_err(|why| EtcdError(why.to_string()))
    }

    async fn probe(&self, address: &MemberEndpoint) -> ProbeResult {
        match self.try_probe(address).await {
            Ok(answer) => answer,
            Err(CallError::Refused(error) | CallError::Denied(error)) => {
                ProbeResult::Refused { why: without_address(address, &error), quorum: None }
            }
            Err(CallError::NoAnswer(error)) => {
                tracing::debug!(%error, "etcd did not answer");
                ProbeResult::NoAnswer
            }
        }
    }

    /// etcd refuses a watch in a response that has a header, and any other request with an error, which has none
    /// ([SRC] v3rpc/watch.go recvLoop).
    async fn header(&self, address: &MemberEndpoint) -> Option<MemberHeader> {
        let mut client = self.clone().with_user(None).open(address).await.ok()?;
        let watching = async { client.watch(PROOF_KEY, None).await?.message().await };
        let answer = in_time(address, "watch", self.call, watching).await.ok()??;
        let header = answer.header()?;
        let (cluster, member) = (ClusterId(header.cluster_id()), MemberId(header.member_id()));
        Some(MemberHeader::new(cluster, member, header.revision().try_into().ok()?))
    }

    async fn check(
        &self,
        address: &MemberEndpoint,
        revision: u64,
    ) -> Result<ContentCheck, EtcdError> {
        check(address, &mut self.open(address).await?, revision).await
    }

    async fn snapshot(
        &self,
        address: &MemberEndpoint,
    ) -> Result<Box<dyn SnapshotStream>, EtcdError> {
        let mut client = self.open(address).await?;
        let status = self.status(address, &mut client).await?;
        let stream = in_time(address, "snapshot", SLOW, client.snapshot()).await?;
        Ok(Box::new(Stream::new(address.clone(), stream, &status)))
    }

    async fn hash_kv(
        &self,
        address: &MemberEndpoint,
        revision: u64,
    ) -> Result<(u64, u64, u32), EtcdError> {
        let mut client = self.open(address).await?;
        // etcd 3.5 does not return the revision up to which it hashed, so one is always given.
        let revision = match revision {
            0 => {
                let status = self.status(address, &mut client).await?;
                let header = status.header().ok_or_else(|| empty(address, "status"))?;
                to_unsigned(address, "status", header.revision())?
            }
            named => named,
        };
        hash_at(address, &mut client, revision).await
    }

    async fn live_keys(&self, address: &MemberEndpoint, revision: u64) -> Result<u64, EtcdError> {
        count_at(address, &mut self.open(address).await?, revision).await
    }

    async fn members(&self, address: &MemberEndpoint) -> Result<Vec<ListedMember>, EtcdError> {
        let mut client = self.open(address).await?;
        self.list(address, &mut client).await
    }

    async fn keys(&self, address: &MemberEndpoint) -> Result<Box<dyn LiveKeys>, EtcdError> {
        let mut client = self.open(address).await?;
        if let Some(session) = &self.session {
            session.require_login(address, &mut client, self.call).await.map_err(EtcdError)?;
        }
        Ok(Box::new(live_keys::MemberKeys::new(address.clone(), &client)))
    }

    async fn require_login(&self, address: &MemberEndpoint) -> Result<(), EtcdError> {
        let Some(session) = &self.session else { return Ok(()) };
        let mut client = self.open(address).await?;
        in_time(address, "auth enable", SLOW, session.enable(&mut client)).await
    }

    async fn addresses(&self, address: &MemberEndpoint) -> Result<Vec<[String; 3]>, EtcdError> {
        let mut client = self.open(address).await?;
        let answer = in_time(address, "member list", self.call, client.member_list()).await?;
        let first = |urls: &[String]| urls.first().cloned().unwrap_or_default();
        let of = |member: &Member| {
            let name = match member.name() {
                "" => MemberId(member.id()).to_string(),
                name => name.to_owned(),
            };
            [name, first(member.peer_urls()), first(member.client_urls())]
        };
        Ok(answer.members().iter().map(of).collect())
    }

    async fn add_learner(
        &self,
        address: &MemberEndpoint,
        peer_url: &str,
    ) -> Result<MemberId, EtcdError> {
        let mut client = self.open(address).await?;
        let listed = self.list(address, &mut client).await?;
        match listed.iter().find(|member| member.peer_url == peer_url) {
            Some(known) if known.learner => return Ok(known.id),
            Some(voter) => {
                let why = format!("{peer_url} is voter {}; remove it first", voter.id);
                return Err(at(address, "can't add a learner", &why));
            }
            None => {}
        }
        let options = MemberAddOptions::new().with_is_learner();
        let adding = client.member_add([peer_url], Some(options));
        let answer = in_time(address, "member add", self.call, adding).await?;
        let member = answer.member().ok_or_else(|| empty(address, "member add"))?;
        Ok(MemberId(member.id()))
    }

    /// Asks the leader, because only the leader knows how far a learner is. Any other member forwards the
    /// request, but not the certificate of the client. So if users are identified by certificates, the leader
    /// refuses it ([SRC] server/etcdserver PromoteMember, promoteMemberHTTP). No other request of an agent is
    /// forwarded in this way: the others are raft proposals, which name the user.
    async fn promote(&self, address: &MemberEndpoint, id: MemberId) -> Result<(), EtcdError> {
        let mut client = self.open(address).await?;
        let answer = self.member_list(address, &mut client).await?;
        let members = answer.members();
        if members.iter().any(|member| member.id() == id.0 && !member.is_learner()) {
            return Ok(()); // an earlier promotion whose answer was lost
        }
        let mut receiver = address.clone();
        for url in self.urls_of_leader(address, &mut client, members).await? {
            let leader = MemberEndpoint::Client(url);
            if let Ok(of_leader) = self.open(&leader).await {
                (receiver, client) = (leader, of_leader);
                break;
            }
        }
        in_time(&receiver, "member promote", self.call, client.member_promote(id.0)).await.map(drop)
    }

    /// etcd lists its alarms through raft, also while one is raised ([SRC] v3_server.go Alarm).
    async fn commit_empty_entry(&self, address: &MemberEndpoint) -> Result<(), EtcdError> {
        let mut client = self.open(address).await?;
        let listing = client.alarm(AlarmAction::Get, AlarmType::None, None);
        in_time(address, "alarm list", self.call, listing).await.map(drop)
    }

    /// The token must be new: a learner knows only those that it has applied from the log since its start.
    async fn log_in_for_learner(&self, learner: &MemberEndpoint, voter: &MemberEndpoint) -> bool {
        let login = async {
            let session = self.session.as_ref().filter(|it| it.is_at_learner(learner))?;
            let mut client = self.clone().with_user(None).open(voter).await.ok()?;
            session.new_token(learner, &mut client).await
        };
        matches!(timeout(self.call, login).await, Ok(Some(_)))
    }

    async fn repeat_own_urls(&self, address: &MemberEndpoint) -> Result<(), EtcdError> {
        let mut client = self.open(address).await?;
        let answer = self.member_list(address, &mut client).await?;
        let id = answer.header().map(etcd_client::ResponseHeader::member_id);
        let own = answer.members().iter().find(|it| Some(it.id()) == id);
        let own = own.ok_or_else(|| empty(address, "member list"))?;
        let updating = client.member_update(own.id(), own.peer_urls());
        in_time(address, "member update", self.call, updating).await.map(drop)
    }

    async fn remove(&self, address: &MemberEndpoint, id: MemberId) -> Result<(), EtcdError> {
        let mut client = self.open(address).await?;
        let answer = self.member_list(address, &mut client).await?;
        let Some(member) = answer.members().iter().find(|member| member.id() == id.0) else {
            return Ok(());
        };
        let taking = self.take_leadership(address, &mut client, member);
        if !matches!(timeout(self.call, taking).await, Ok(Ok(()))) {
            tracing::warn!(
                "could not transfer etcd's leadership, so the removal may cause an election"
            );
        }
        in_time(address, "member remove", self.call, client.member_remove(id.0)).await.map(drop)
    }

    async fn disarm(&self, address: &MemberEndpoint, alarm: &Alarm) -> Result<(), EtcdError> {
        let mut client = self.open(address).await?;
        let kind = match alarm.kind {
            AlarmKind::NoSpace => AlarmType::Nospace,
            AlarmKind::Corrupt => AlarmType::Corrupt,
        };
        let mut options = AlarmOptions::new();
        options.with_member(alarm.member.map_or(0, |id| id.0));
        let disarming = client.alarm(AlarmAction::Deactivate, kind, Some(options));
        in_time(address, "alarm disarm", self.call, disarming).await.map(drop)
    }

    /// Returns the revision that it compacted to; 0 if there are at most `keep` revisions.
    async fn compact(&self, address: &MemberEndpoint, keep: u64) -> Result<u64, EtcdError> {
        let mut client = self.open(address).await?;
        let proof = self.prove(address, &mut client).await?;
        let header = proof.header().ok_or_else(|| empty(address, "linearizable read"))?;
        let target =
            to_unsigned(address, "linearizable read", header.revision())?.saturating_sub(keep);
        if target == 0 {
            return Ok(0);
        }
        let compacting = client.compact(to_signed(target)?, Some(CompactionOptions::new()));
        match timeout(self.call, compacting).await {
            Ok(Ok(_)) => Ok(target),
            // etcd also returns OutOfRange for future revisions, but `target` is never later than the current
            // one.
            Ok(Err(Error::GRpcStatus(status))) if status.code() == Code::OutOfRange => Ok(target),
            Ok(Err(error)) => Err(at(address, "compaction failed", &error)),
            Err(_) => Err(at(address, "compaction", &late(self.call))),
        }
    }

    async fn defragment(&self, address: &MemberEndpoint) -> Result<(), EtcdError> {
        let mut client = self.open(address).await?;
        in_time(address, "defragmentation", SLOW, client.defragment()).await.map(drop)
    }
}

async fn check(
    address: &MemberEndpoint,
    client: &mut Client,
    revision: u64,
) -> Result<ContentCheck, EtcdError> {
    let (revision, _, hash_kv) = hash_at(address, client, revision).await?;
    Ok(ContentCheck { revision, hash_kv, live_keys: count_at(address, client, revision).await? })
}

async fn hash_at(
    address: &MemberEndpoint,
    client: &mut Client,
    revision: u64,
) -> Result<(u64, u64, u32), EtcdError> {
    let answer = in_time(address, "HashKV", SLOW, client.hash_kv(to_signed(revision)?)).await?;
    // etcd returns -1 for "never compacted" ([SRC] mvcc/kvstore.go NewStore).
    let compacted = u64::try_from(answer.compact_version()).unwrap_or(0);
    Ok((revision, compacted, answer.hash()))
}

async fn count_at(
    address: &MemberEndpoint,
    client: &mut Client,
    revision: u64,
) -> Result<u64, EtcdError> {
    // Serializable: this member's own content is counted, with or without a quorum.
    let options = GetOptions::new()
        .with_all_keys()
        .with_count_only()
        .with_serializable()
        .with_revision(to_signed(revision)?);
    let answer = in_time(address, "count", SLOW, client.get("", Some(options))).await?;
    to_unsigned(address, "count", answer.count())
}

/// Translates the answer to `Status`. It does not show whether there is a quorum.
fn status_from(address: &MemberEndpoint, answer: &StatusResponse) -> Result<EtcdStatus, EtcdError> {
    let header = answer.header().ok_or_else(|| empty(address, "status"))?;
    let mut alarms: Vec<Alarm> =
        answer.errors().iter().filter_map(|error| alarm_in(error)).collect();
    alarms.sort_unstable(); // etcd lists them in any order
    Ok(EtcdStatus {
        cluster_id: ClusterId(header.cluster_id()),
        member_id: MemberId(header.member_id()),
        leader: Some(answer.leader()).filter(|id| *id != 0).map(MemberId),
        term: answer.raft_term(),
        applied: answer.raft_applied_index(),
        revision: to_unsigned(address, "status", header.revision())?,
        linearizable: false,
        learner: answer.is_learner(),
        alarms,
        size: to_unsigned(address, "status", answer.db_size())?,
        // etcd 3.5 does not return it
        quota: Some(answer.db_size_quota())
            .filter(|quota| *quota != 0)
            .map(|quota| u64::try_from(quota).unwrap_or(u64::MAX)),
        version: answer.version().to_owned(),
        check: None,
    })
}

fn listed(member: &Member) -> ListedMember {
    ListedMember {
        id: MemberId(member.id()),
        peer_url: member.peer_urls().first().cloned().unwrap_or_default(),
        learner: member.is_learner(),
        // A member publishes its client URLs when it first starts. The members that a cluster began with have names
        // before that.
        started: !member.client_urls().is_empty(),
    }
}

/// `Status.errors` lists each alarm as `memberID:<id> alarm:<NAME> `, without an id if etcd knows none,
/// together with other errors ([SRC] v3rpc/maintenance.go).
fn alarm_in(error: &str) -> Option<Alarm> {
    let has_word = |name| error.split_ascii_whitespace().any(|word| word == name);
    let kind = if has_word("alarm:NOSPACE") {
        AlarmKind::NoSpace
    } else if has_word("alarm:CORRUPT") {
        AlarmKind::Corrupt
    } else {
        return None;
    };
    let mut words = error.split_ascii_whitespace();
    let id = words.find_map(|word| word.strip_prefix("memberID:")?.parse().ok());
    Some(Alarm { kind, member: id.map(MemberId) })
}

fn empty(address: &MemberEndpoint, what: &str) -> EtcdError {
    at(address, what, &"the response has no header or body")
}

/// etcd uses signed numbers; a negative one is an error.
fn to_unsigned(address: &MemberEndpoint, what: &str, number: i64) -> Result<u64, EtcdError> {
    u64::try_from(number).map_err(|_| at(address, what, &format!("{number} is not a valid number")))
}

fn to_signed(revision: u64) -> Result<i64, EtcdError> {
    i64::try_from(revision).map_err(|_| EtcdError(format!("{revision} is not a valid revision")))
}
