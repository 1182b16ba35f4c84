//! The format of the cluster record, row `ctrl` of the lock table, layout 1. `v` counts the changes of the
//! record and is used in conditions. So the version of the format has another name, `layout`.
//!
//! Layout 3 is the same with `pace`. The first release refuses it, because it would take slow agents for dead.
//! Layout 4 is either with `witness`. Releases up to 0.3.0 refuse it.

use super::{
    WireError, attributes_v1,
    fields::{Fields, Node, parse_row_of},
    parts_v1, predecessor_v1, row,
};
use crate::{
    cluster::{Digest, Nonce, SeatId},
    pace::AgentPace,
    plan::Plan,
    registry::{
        Adoption, Approval, ClusterRecord, Lease, Operation, Phase, Proposal, Question,
        RestoreRequest, Stage, UnattendedMember, WaitingFor,
    },
    time::Span,
};
use alloc::{boxed::Box, format, string::String, vec::Vec};
use serde::Serialize;
use serde_json::{Map, Value};

const LAYOUT: u64 = 1;
const LAYOUT_WITH_PACE: u64 = 3;
pub(super) const LAYOUT_WITH_WITNESS: u64 = 4;

#[derive(Serialize)]
struct CtrlV1<'a> {
    layout: u64,
    v: u64,
    uid: &'a str,
    inc: u64,
    token: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    etcd_cluster_id: Option<String>,
    slots: Vec<parts_v1::SeatV1<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    outdated_urls: Vec<OutdatedUrlV1<'a>>,
    members: Vec<parts_v1::MemberV1>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unattended: Vec<UnattendedV1<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    members_intent: Option<Vec<parts_v1::MemberV1>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseV1<'a>>,
    phase: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    resume_phase: Option<&'static str>,
    opened: bool,
    attempt: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    aborted: Option<parts_v1::InAttemptV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    plan: Option<parts_v1::PinV1<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<parts_v1::SourceV1<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    predecessor: Option<predecessor_v1::PredecessorV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    draft: Option<DraftV1<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pace: Option<PaceV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    request: Option<RequestV1<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    op: Option<OperationV1<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    drift: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    paused: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pause_end: Option<PauseEndV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    members_seen: Option<u64>,
    aborts: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    parked: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    asked: Option<QuestionV1<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    approved: Vec<ApprovalV1>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    adopted: Vec<AdoptionV1<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    confirmed: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    witness: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    local: Option<Value>,
    op_id: &'a str,
}

/// Agents of the first release leave this attribute in place when they end a pause or begin another. So it names
/// the pause that it belongs to.
#[derive(Serialize)]
struct PauseEndV1 {
    at: u64,
    /// The short digest of `paused`.
    of: String,
}

#[derive(Serialize)]
struct DraftV1<'a> {
    inc: u64,
    token: &'a str,
    seats: Vec<parts_v1::SeatV1<'a>>,
    source: parts_v1::SourceV1<'a>,
}

#[derive(Serialize)]
struct PaceV1 {
    name: &'static str,
    poll_ms: u64,
}

#[derive(Serialize)]
struct OutdatedUrlV1<'a> {
    slot: u8,
    peer_url: &'a str,
}

#[derive(Serialize)]
struct UnattendedV1<'a> {
    member_id: String,
    peer_url: &'a str,
    learner: bool,
    started: bool,
}

#[derive(Serialize)]
struct ApprovalV1 {
    attempt: u64,
    parked: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    about: Option<u8>,
}

#[derive(Serialize)]
struct QuestionV1<'a> {
    approval: ApprovalV1,
    #[serde(skip_serializing_if = "Option::is_none")]
    proposal: Option<ProposalV1>,
    text: &'a str,
    epoch: u64,
}

#[derive(Serialize)]
struct ProposalV1 {
    revision: u64,
    loss: u64,
}

#[derive(Serialize)]
struct AdoptionV1<'a> {
    sha256: String,
    inc: u64,
    by: &'a str,
    because: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    said: Option<u64>,
}

#[derive(Serialize)]
struct LeaseV1<'a> {
    holder: u8,
    nonce: &'a str,
    epoch: u64,
    rvn: &'a str,
    released: bool,
}

#[derive(Serialize)]
struct RequestV1<'a> {
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<&'a str>,
    scope: Vec<u8>,
    by: &'a str,
    because: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    attempt: Option<u64>,
}

#[derive(Serialize)]
struct OperationV1<'a> {
    slot: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    removed: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    added: Option<String>,
    stage: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    elsewhere: Option<bool>,
    because: &'a str,
}

/// All attributes of `ctrl`.
pub fn encode_ctrl(ctrl: &ClusterRecord) -> Map<String, Value> {
    row(&CtrlV1 {
        layout: match (&ctrl.witness, ctrl.pace) {
            (Some(_), _) => LAYOUT_WITH_WITNESS,
            (None, AgentPace::Fast) => LAYOUT,
            (None, AgentPace::Slow(_) | AgentPace::Waking(_)) => LAYOUT_WITH_PACE,
        },
        v: ctrl.version,
        uid: &ctrl.uid,
        inc: ctrl.inc,
        token: &ctrl.token,
        etcd_cluster_id: ctrl.cluster_id.map(|id| format!("{id}")),
        slots: parts_v1::seats(&ctrl.seats),
        outdated_urls: ctrl
            .outdated_urls
            .iter()
            .map(|(seat_id, peer_url)| OutdatedUrlV1 { slot: seat_id.0, peer_url })
            .collect(),
        members: parts_v1::members(&ctrl.members),
        unattended: ctrl.unattended.iter().map(unattended).collect(),
        members_intent: ctrl.intent.as_deref().map(parts_v1::members),
        lease: ctrl.lease.as_ref().map(lease),
        phase: ctrl.phase.name(),
        resume_phase: ctrl.resume.map(Phase::name),
        opened: ctrl.opened,
        attempt: ctrl.attempt,
        aborted: ctrl.aborted.as_ref().map(parts_v1::in_attempt),
        plan: ctrl.plan.as_ref().map(parts_v1::pin),
        source: ctrl.source.as_ref().map(parts_v1::source),
        predecessor: ctrl.predecessor.as_deref().map(predecessor_v1::encode),
        draft: ctrl.draft.as_deref().map(draft),
        pace: pace(ctrl.pace),
        request: ctrl.request.as_ref().map(request),
        op: ctrl.op.as_ref().map(operation),
        drift: ctrl.drift.as_deref(),
        paused: ctrl.paused.as_deref(),
        pause_end: ctrl
            .paused_until
            .zip(ctrl.paused.as_deref())
            .map(|(at, paused)| PauseEndV1 { at, of: Digest::of(paused.as_bytes()).short() }),
        members_seen: Some(ctrl.members_seen).filter(|attempt| *attempt > 0),
        aborts: ctrl.aborts,
        parked: ctrl.parked.map(WaitingFor::name),
        asked: ctrl.asked.as_deref().map(question),
        approved: ctrl.approved.iter().map(approval).collect(),
        adopted: ctrl.adopted.iter().map(adoption).collect(),
        confirmed: ctrl.confirmed.as_deref().map(attributes_v1::confirmation),
        witness: ctrl.witness.as_deref().map(attributes_v1::witness),
        local: ctrl.local.as_deref().map(attributes_v1::local),
        op_id: &ctrl.op_id,
    })
}

/// Reads the attributes of `ctrl`.
///
/// # Errors
/// A sentence that names the attribute that is missing or wrong.
pub fn parse_ctrl(attributes: &Map<String, Value>) -> Result<ClusterRecord, WireError> {
    let layout = if attributes.contains_key("pace") { LAYOUT_WITH_PACE } else { LAYOUT };
    let is_raised =
        attributes.contains_key("witness") && attributes.get("layout") != Some(&layout.into());
    parse_row_of(
        "row `ctrl`",
        attributes,
        if is_raised { LAYOUT_WITH_WITNESS } else { layout },
        read,
    )
}

fn read(at: &Fields<'_>) -> Result<ClusterRecord, WireError> {
    let (inc, uid) = (at.get("inc").number()?, at.get("uid").text()?);
    let adoptions = |all: &Node<'_>| all.list(|adoption| read_adoption(adoption, inc));
    Ok(ClusterRecord {
        version: at.get("v").number()?,
        draft: at.get("draft").optional(|draft| read_draft(draft, &uid))?,
        pace: at.get("pace").optional(read_pace)?.unwrap_or_default(),
        uid,
        inc,
        token: at.get("token").text()?,
        cluster_id: at.get("etcd_cluster_id").optional(Node::cluster_id)?,
        seats: parts_v1::read_seats(&at.get("slots"))?,
        outdated_urls: at
            .get("outdated_urls")
            .optional(|all| all.list(read_outdated_url))?
            .unwrap_or_default(),
        members: parts_v1::read_members(&at.get("members"))?,
        unattended: at
            .get("unattended")
            .optional(|all| all.list(read_unattended))?
            .unwrap_or_default(),
        intent: at.get("members_intent").optional(parts_v1::read_members)?,
        lease: at.get("lease").optional(read_lease)?,
        phase: at.get("phase").named(Phase::parse)?,
        resume: at.get("resume_phase").optional(|phase| phase.named(Phase::parse))?,
        opened: at.get("opened").flag()?,
        attempt: at.get("attempt").number()?,
        aborted: at.get("aborted").optional(parts_v1::read_in_attempt)?,
        plan: at.get("plan").optional(parts_v1::read_pin)?,
        source: at.get("source").optional(parts_v1::read_source)?,
        predecessor: at.get("predecessor").optional(predecessor_v1::read)?,
        request: at.get("request").optional(read_request)?,
        op: at.get("op").optional(read_operation)?,
        drift: at.get("drift").optional(Node::text)?,
        paused: at.get("paused").optional(Node::text)?,
        paused_until: read_pause_end(at)?,
        members_seen: at.get("members_seen").optional(Node::number)?.unwrap_or_default(),
        aborts: at.get("aborts").number32()?,
        parked: at.get("parked").optional(|parked| parked.named(WaitingFor::parse))?,
        asked: at.get("asked").optional(read_question)?,
        adopted: at.get("adopted").optional(adoptions)?.unwrap_or_default(),
        approved: at.get("approved").optional(|all| all.list(read_approval))?.unwrap_or_default(),
        confirmed: at.get("confirmed").optional(attributes_v1::read_confirmation)?.map(Box::new),
        witness: at.get("witness").optional(attributes_v1::read_witness)?.map(Box::new),
        local: at.get("local").optional(attributes_v1::read_local)?.map(Box::new),
        op_id: at.get("op_id").text()?,
    })
}

fn draft(draft: &Plan) -> DraftV1<'_> {
    let (seats, source) = (parts_v1::seats(&draft.seats), parts_v1::source(&draft.source));
    DraftV1 { inc: draft.inc, token: &draft.token, seats, source }
}

fn read_draft(node: &Node<'_>, uid: &str) -> Result<Box<Plan>, WireError> {
    let at = node.map()?;
    Ok(Box::new(Plan::draft(
        uid.into(),
        at.get("inc").number()?,
        at.get("token").text()?,
        parts_v1::read_seats(&at.get("seats"))?,
        parts_v1::read_source(&at.get("source"))?,
    )))
}

const fn pace(pace: AgentPace) -> Option<PaceV1> {
    match pace {
        AgentPace::Fast => None,
        AgentPace::Slow(poll) | AgentPace::Waking(poll) => {
            Some(PaceV1 { name: pace.name(), poll_ms: poll.0 })
        }
    }
}

fn read_pace(node: &Node<'_>) -> Result<AgentPace, WireError> {
    let at = node.map()?;
    let pace = |name: &str| match name {
        "slow" => Some(AgentPace::Slow as fn(Span) -> AgentPace),
        "waking" => Some(AgentPace::Waking as _),
        _ => None,
    };
    Ok(at.get("name").named(pace)?(Span(at.get("poll_ms").number32()?.into())))
}

fn read_pause_end(ctrl: &Fields<'_>) -> Result<Option<u64>, WireError> {
    let end = ctrl.get("pause_end").optional(|end| {
        let end = end.map()?;
        Ok((end.get("at").number()?, end.get("of").text()?))
    })?;
    let paused = ctrl.get("paused").optional(Node::text)?;
    let pause = paused.map(|paused| Digest::of(paused.as_bytes()).short());
    Ok(end.filter(|(_, of)| Some(of) == pause.as_ref()).map(|(at, _)| at))
}

fn unattended(member: &UnattendedMember) -> UnattendedV1<'_> {
    UnattendedV1 {
        member_id: format!("{}", member.id),
        peer_url: &member.peer_url,
        learner: member.learner,
        started: member.started,
    }
}

fn read_outdated_url(node: &Node<'_>) -> Result<(SeatId, String), WireError> {
    let at = node.map()?;
    Ok((at.get("slot").slot()?, at.get("peer_url").text()?))
}

fn read_unattended(node: &Node<'_>) -> Result<UnattendedMember, WireError> {
    let at = node.map()?;
    Ok(UnattendedMember {
        id: at.get("member_id").member_id()?,
        peer_url: at.get("peer_url").text()?,
        learner: at.get("learner").flag()?,
        started: at.get("started").flag()?,
    })
}

fn approval(approval: &Approval) -> ApprovalV1 {
    let Approval { attempt, parked, about } = approval;
    ApprovalV1 { attempt: *attempt, parked: parked.name(), about: about.map(|slot| slot.0) }
}

fn read_approval(node: &Node<'_>) -> Result<Approval, WireError> {
    let at = node.map()?;
    Ok(Approval {
        attempt: at.get("attempt").number()?,
        parked: at.get("parked").named(WaitingFor::parse)?,
        about: at.get("about").optional(Node::slot)?,
    })
}

fn question(question: &Question) -> QuestionV1<'_> {
    let proposal = question.proposal.map(|it| ProposalV1 { revision: it.revision, loss: it.loss });
    QuestionV1 {
        approval: approval(&question.approval),
        proposal,
        text: &question.text,
        epoch: question.epoch,
    }
}

fn read_question(node: &Node<'_>) -> Result<Box<Question>, WireError> {
    let at = node.map()?;
    Ok(Box::new(Question {
        approval: read_approval(&at.get("approval"))?,
        proposal: at.get("proposal").optional(|proposal| {
            let at = proposal.map()?;
            Ok(Proposal { revision: at.get("revision").number()?, loss: at.get("loss").number()? })
        })?,
        text: at.get("text").text()?,
        epoch: at.get("epoch").number()?,
    }))
}

fn adoption(adoption: &Adoption) -> AdoptionV1<'_> {
    AdoptionV1 {
        sha256: format!("{}", adoption.sha256),
        inc: adoption.inc,
        by: &adoption.by,
        because: &adoption.because,
        said: adoption.unix_time,
    }
}

/// Earlier versions stored only the digest.
fn read_adoption(node: &Node<'_>, inc: u64) -> Result<Adoption, WireError> {
    if let Ok(sha256) = node.digest() {
        let unknown = || String::from("not known");
        return Ok(Adoption { sha256, inc, by: unknown(), because: unknown(), unix_time: None });
    }
    let at = node.map()?;
    Ok(Adoption {
        sha256: at.get("sha256").digest()?,
        inc: at.get("inc").number()?,
        by: at.get("by").text()?,
        because: at.get("because").text()?,
        unix_time: at.get("said").optional(Node::number)?,
    })
}

fn lease(lease: &Lease) -> LeaseV1<'_> {
    LeaseV1 {
        holder: lease.holder.0,
        nonce: &lease.nonce.0,
        epoch: lease.epoch,
        rvn: &lease.rvn,
        released: lease.released,
    }
}

fn read_lease(node: &Node<'_>) -> Result<Lease, WireError> {
    let at = node.map()?;
    Ok(Lease {
        holder: at.get("holder").slot()?,
        nonce: Nonce(at.get("nonce").text()?),
        epoch: at.get("epoch").number()?,
        rvn: at.get("rvn").text()?,
        released: at.get("released").flag()?,
    })
}

fn request(request: &RestoreRequest) -> RequestV1<'_> {
    RequestV1 {
        kind: if request.rollback { "rollback" } else { "restore" },
        source: request.source.as_deref(),
        scope: request.scope.iter().map(|slot| slot.0).collect(),
        by: &request.by,
        because: &request.because,
        attempt: request.attempt,
    }
}

fn read_request(node: &Node<'_>) -> Result<RestoreRequest, WireError> {
    let at = node.map()?;
    let rollback = |kind: &str| match kind {
        "rollback" => Some(true),
        "restore" => Some(false),
        _ => None,
    };
    Ok(RestoreRequest {
        rollback: at.get("kind").named(rollback)?,
        source: at.get("source").optional(Node::text)?,
        scope: at.get("scope").list(Node::slot)?,
        by: at.get("by").text()?,
        because: at.get("because").text()?,
        attempt: at.get("attempt").optional(Node::number)?,
    })
}

fn operation(op: &Operation) -> OperationV1<'_> {
    OperationV1 {
        slot: op.seat_id.0,
        removed: op.removed.map(|id| format!("{id}")),
        added: op.added.map(|id| format!("{id}")),
        stage: op.stage.name(),
        elsewhere: op.on_other_volume.then_some(true),
        because: &op.because,
    }
}

fn read_operation(node: &Node<'_>) -> Result<Operation, WireError> {
    let at = node.map()?;
    Ok(Operation {
        seat_id: at.get("slot").slot()?,
        removed: at.get("removed").optional(Node::member_id)?,
        added: at.get("added").optional(Node::member_id)?,
        stage: at.get("stage").named(Stage::parse)?,
        on_other_volume: at.get("elsewhere").optional(Node::flag)?.unwrap_or(false),
        because: at.get("because").text()?,
    })
}
