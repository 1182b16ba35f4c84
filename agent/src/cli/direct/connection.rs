//! The way from a command to etcd. It checks the cluster id, because an address in the settings may belong to another
//! etcd by now.
//!
//! The id comes from the cluster record or, if that can't be read, from the log of this node's member. Without a known
//! id every answer counts.

use crate::cli::{Context, agent::node_config};
use agent_ports::{
    etcd::MemberEndpoint,
    keys::{KeySelection, LiveKeys},
};
use agent_runtime::exit::{Code, Problem};
use futures_util::future::join_all;
use protocol::{
    cluster::{ClusterId, Seat},
    observation::{
        EtcdStatus, PersistentState, ProbeResult,
        probes::{self, SeenCluster},
    },
    registry::ClusterRecord,
};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// How long a command waits for the cluster record. These commands must also work while the stores are down.
const RECORD_TIMEOUT: Duration = Duration::from_secs(3);

/// What answered at a member's address.
#[derive(Clone)]
pub(in crate::cli) struct Probed {
    pub(in crate::cli) name: String,
    pub(in crate::cli) client_url: String,
    pub(in crate::cli) answer: ProbeResult,
    peer_url: String,
}

impl Probed {
    async fn ask(context: &Context<'_>, [name, peer_url, client_url]: [String; 3]) -> Self {
        let answer = match client_url.is_empty() {
            true => ProbeResult::NoAnswer,
            false => context.etcd.probe(&MemberEndpoint::Client(client_url.clone())).await,
        };
        Self { name, client_url, answer, peer_url }
    }

    /// Whether this is the entry of a member list. The settings may have another client URL than the advertised one.
    fn is(&self, [name, peer_url, client_url]: &[String; 3]) -> bool {
        self.peer_url == *peer_url || (self.name == *name && self.client_url == *client_url)
    }

    pub(in crate::cli) fn endpoint(&self) -> MemberEndpoint {
        MemberEndpoint::Client(self.client_url.clone())
    }

    pub(in crate::cli) const fn status(&self) -> Option<&EtcdStatus> {
        self.answer.status()
    }

    pub(in crate::cli) fn has_quorum(&self) -> bool {
        self.status().is_some_and(|status| status.linearizable)
    }

    fn is_foreign(&self, known: Option<ClusterId>) -> bool {
        self.status().is_some_and(|status| !probes::belongs(known, status.cluster_id))
    }
}

/// The keys of a member of this cluster.
#[derive(Clone)]
pub(in crate::cli) struct KeyConnection {
    pub(in crate::cli) keys: Arc<dyn LiveKeys>,
    member: Probed,
    cluster_id: Option<ClusterId>,
}

impl KeyConnection {
    async fn open(
        context: &Context<'_>,
        member: &Probed,
        selection: &KeySelection,
        known: Option<ClusterId>,
    ) -> Result<Self, Problem> {
        let keys = context.etcd.keys(&member.endpoint()).await;
        let keys = keys.map_err(|why| unreadable_keys(member, why))?.into();
        let opened = Self { keys, member: member.clone(), cluster_id: known };
        Ok(Self { cluster_id: Some(opened.check(selection).await?), ..opened })
    }

    /// Returns the id of the cluster that answers, and fails if it has changed. A client reconnects silently, for example
    /// after a restore.
    pub(in crate::cli) async fn check(
        &self,
        selection: &KeySelection,
    ) -> Result<ClusterId, Problem> {
        let Self { member, keys, .. } = self;
        let found = keys.cluster_id(selection).await.map_err(|why| unreadable_keys(member, why))?;
        if probes::belongs(self.cluster_id, found) {
            return Ok(found);
        }
        Err(foreign(&format!("{} answers for cluster {found}", member.name)))
    }
}

fn unreadable_keys(member: &Probed, why: impl std::fmt::Display) -> Problem {
    Problem::new(Code::Failed, format!("the keys can't be read on {}", member.name))
        .because(why.to_string())
        .next(
            "if etcd refuses access, check the certificate, ETCDCTL_USER and its permissions; otherwise run `requorum check`",
        )
}

fn addresses(seat: &Seat) -> [String; 3] {
    [&seat.name, &seat.peer_url, &seat.client_url].map(Clone::clone)
}

/// The members of the cluster: those that etcd lists, or else those in the settings and the cluster record.
pub(in crate::cli) struct Members {
    pub(in crate::cli) cluster_id: Option<ClusterId>,
    /// Includes the seats on which another cluster answers.
    pub(in crate::cli) all: Vec<Probed>,
}

impl Members {
    /// For health checks, which need no stores on a machine that belongs to no cluster.
    pub(in crate::cli) async fn check(context: &Context<'_>) -> Result<Self, Problem> {
        if stored_state(context).await.uid.is_some() {
            return Self::find(context).await;
        }
        Ok(Self::of(context, configured(context).await?, None).await)
    }

    /// For commands that read or write keys.
    pub(in crate::cli) async fn find(context: &Context<'_>) -> Result<Self, Problem> {
        let all = configured(context).await?;
        Ok(Self::of(context, all, cluster_record(context).await).await)
    }

    async fn of(context: &Context<'_>, all: Vec<Probed>, ctrl: Option<ClusterRecord>) -> Self {
        let cluster_id = cluster_id(context, ctrl.as_ref()).await;
        let seats = Vec::from_iter(ctrl.iter().flat_map(|ctrl| &ctrl.seats).map(addresses));
        Self { cluster_id, all }.complete(context, &seats).await
    }

    /// Adds the members that the settings lack, and drops former ones. `seats` is empty if the record is unknown.
    async fn complete(mut self, context: &Context<'_>, seats: &[[String; 3]]) -> Self {
        self.add(context, seats).await;
        let known = self.cluster_id;
        let is_seat = |member: &Probed| seats.iter().any(|seat| member.is(seat));
        let listed = match self.best(context) {
            Some(best) => context.etcd.addresses(&best.endpoint()).await.unwrap_or_default(),
            None => Vec::new(),
        };
        if listed.is_empty() {
            self.all.retain(|it| seats.is_empty() || is_seat(it) || !it.is_foreign(known));
            return self;
        }
        self.all.retain(|it| {
            listed.iter().any(|entry| it.is(entry)) || (is_seat(it) && it.is_foreign(known))
        });
        self.add(context, &listed).await;
        self.all.sort_by(|one, other| one.name.cmp(&other.name));
        self
    }

    async fn add(&mut self, context: &Context<'_>, entries: &[[String; 3]]) {
        let new = entries.iter().filter(|entry| !self.all.iter().any(|it| it.is(entry)));
        let new = join_all(new.map(|entry| Probed::ask(context, entry.clone()))).await;
        self.all.extend(new);
    }

    /// A member of this cluster that answers: if possible one with a quorum, and then this node's.
    fn best(&self, context: &Context<'_>) -> Option<&Probed> {
        let ours =
            self.all.iter().filter(|it| it.status().is_some() && !it.is_foreign(self.cluster_id));
        ours.max_by_key(|it| {
            (it.has_quorum(), context.settings().is_ok_and(|own| own.name == it.name))
        })
    }

    /// A member of this cluster that has a quorum. Fails if only another cluster has one.
    pub(in crate::cli) fn serving(
        &self,
        context: &Context<'_>,
    ) -> Result<Option<&Probed>, Problem> {
        let serving = self.best(context).filter(|it| it.has_quorum());
        if serving.is_none() && self.all.iter().any(Probed::has_quorum) {
            refuse_foreign(self.cluster_id, &self.clusters())?;
        }
        Ok(serving)
    }

    /// Connects to a member that has a quorum; `None` if there is none. etcd may refuse its status to a user who can
    /// read the selected keys, so members that refuse it are tried too.
    pub(in crate::cli) async fn connect(
        &self,
        context: &Context<'_>,
        selection: &KeySelection,
    ) -> Result<Option<KeyConnection>, Problem> {
        let mut refusing = Vec::from_iter(self.all.iter().filter(|it| {
            matches!(it.answer, ProbeResult::Refused { quorum: None | Some(true), .. })
        }));
        refusing.sort_by_key(|it| !context.settings().is_ok_and(|own| own.name == it.name));
        let serving = self.serving(context);
        let mut first_error = None;
        for member in serving.iter().flatten().chain(&refusing) {
            match KeyConnection::open(context, member, selection, self.cluster_id).await {
                Ok(connection) => return Ok(Some(connection)),
                Err(problem) => first_error = first_error.or(Some(problem)),
            }
        }
        serving.err().or(first_error).map_or(Ok(None), Err)
    }

    pub(in crate::cli) fn clusters(&self) -> Vec<SeenCluster> {
        probes::clusters(self.all.iter().filter_map(|it| Some((&it.name, it.status()?))))
    }
}

/// Asks every address in the settings. The caller must compare the cluster ids.
pub(in crate::cli) async fn configured(context: &Context<'_>) -> Result<Vec<Probed>, Problem> {
    let seats = context.settings()?.seats.iter();
    Ok(join_all(seats.map(|seat| Probed::ask(context, addresses(seat)))).await)
}

/// Asks this node's member. Fails if another cluster answers there.
pub(in crate::cli) async fn own(context: &Context<'_>) -> Result<Probed, Problem> {
    let seat = context.settings()?.own_seat();
    let seat =
        seat.ok_or_else(|| Problem::new(Code::Usage, "ETCD_NAME is not in ETCD_INITIAL_CLUSTER"))?;
    let own = Probed::ask(context, addresses(seat)).await;
    if let Some(status) = own.status()
        && stored_state(context).await.uid.is_some()
    {
        let known = cluster_id(context, cluster_record(context).await.as_ref()).await;
        refuse_foreign(known, &probes::clusters([(&own.name, status)]))?;
    }
    Ok(own)
}

/// Like [`own`], for commands that need an answer.
pub(in crate::cli) async fn own_running(
    context: &Context<'_>,
) -> Result<(MemberEndpoint, EtcdStatus), Problem> {
    let own = own(context).await?;
    Ok((own.endpoint(), expect_status(own.answer, &own.client_url)?))
}

pub(in crate::cli) fn refuse_foreign(
    known: Option<ClusterId>,
    seen: &[SeenCluster],
) -> Result<(), Problem> {
    probes::conflict(known, seen).map_or(Ok(()), |conflict| Err(foreign(&conflict)))
}

fn foreign(why: &str) -> Problem {
    Problem::new(Code::Foreign, "another etcd cluster answers at a member's address")
        .because(why)
        .next("requorum status; see docs/reference/reason-codes.md#two_clusters")
}

async fn stored_state(context: &Context<'_>) -> PersistentState {
    let Ok(settings) = context.settings() else { return PersistentState::default() };
    context.factory.machine(settings).memory().await.unwrap_or_default()
}

async fn cluster_id(context: &Context<'_>, ctrl: Option<&ClusterRecord>) -> Option<ClusterId> {
    if let Some(ctrl) = ctrl {
        return ctrl.cluster_id;
    }
    let state = stored_state(context).await;
    probes::own_member(&state)?;
    probes::own_cluster(&state, &context.factory.machine(context.settings().ok()?).data().await)
}

/// The cluster record; `None` if it can't be read in time, or is a backup from before the last restore.
pub(in crate::cli) async fn cluster_record(context: &Context<'_>) -> Option<ClusterRecord> {
    let state = stored_state(context).await;
    let read = async {
        let executor = context.executor(node_config(context.settings().ok()?)).await.ok()?;
        executor.cluster_record(state.uid.clone()).await.ok()?
    };
    let ctrl = timeout(RECORD_TIMEOUT, Box::pin(read)).await.ok()??;
    (ctrl.inc >= state.reached().inc).then_some(ctrl)
}

/// The status of this node's etcd, or why it gave none.
pub(in crate::cli) fn expect_status(answer: ProbeResult, url: &str) -> Result<EtcdStatus, Problem> {
    match answer {
        ProbeResult::Status(status) => Ok(status),
        ProbeResult::Refused { quorum: Some(false), .. } => {
            let text =
                format!("etcd at {url} accepts no login, because it has no quorum or is a learner");
            Err(Problem::new(Code::Failed, text).next("requorum status"))
        }
        ProbeResult::Refused { why, .. } => Err(not_allowed(url, &why)),
        ProbeResult::NoAnswer => {
            let text = format!("this node's etcd does not answer at {url}");
            Err(Problem::new(Code::Failed, text).next("requorum status"))
        }
    }
}

pub(in crate::cli) fn not_allowed(url: &str, why: &str) -> Problem {
    Problem::new(Code::Failed, format!("etcd at {url} refuses this node's requests"))
        .because(why)
        .next(
            "fix the cause; if etcd requires authentication, log in as root with a \
         certificate (ETCDCTL_CACERT, ETCDCTL_CERT, ETCDCTL_KEY) or a password (ETCDCTL_USER)",
        )
}
