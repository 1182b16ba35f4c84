//! Released functions that take the released effects and outcomes. See `protocol/src/compat/mod.rs`.

#![cfg_attr(clippy, deprecated = "only for programs that were written against a release")]
#![allow(deprecated)]
#![expect(missing_docs, reason = "see the functions that they call")]

use crate::world::{
    etcd::{self, Peer},
    machine::{Machine, Volume},
    stores::{Bucket, LockTable},
};
use protocol::{
    cluster::{Digest, MemberId},
    effect::{DataEffect, DraftEffect, Effect, EtcdEffect, MachineEffect, TableEffect},
    event::Outcome,
    extension::{Addition, Reading},
    manifest::Manifest,
    observation::ProbeResult,
    plan::Plan,
    registry::{Change, WriteOutcome},
    turn,
};
use std::ops::ControlFlow;

pub fn unavailable(text: &str) -> Outcome {
    turn::Outcome::unavailable(text).into()
}

pub fn bad(text: &str) -> Outcome {
    turn::Outcome::bad(text).into()
}

pub fn change_peers(
    peers: &mut Vec<Peer>,
    effect: &EtcdEffect,
    now: u64,
    is_in_sync: impl Fn(MemberId) -> bool,
) -> ControlFlow<Outcome, Outcome> {
    etcd::reconfigure(peers, &effect.clone().into(), now, is_in_sync)
        .map_break(Outcome::from)
        .map_continue(Outcome::from)
}

/// It was released as `const`, so it can't call `needs_bucket`.
pub const fn is_of_bucket(effect: &Effect) -> bool {
    match effect {
        Effect::Table(effect) => {
            !matches!(effect, TableEffect::ReadRecords | TableEffect::Write(_))
        }
        Effect::ExchangeVotes(_) => true,
        Effect::Data(effect) => !matches!(effect, DataEffect::OpenCopy),
        Effect::Draft(effect) => matches!(effect, DraftEffect::Prepare(_)),
        Effect::Observe { .. }
        | Effect::Machine(_)
        | Effect::Etcd(_)
        | Effect::ReadInstanceStates(_) => false,
    }
}

impl Machine {
    pub fn change(&mut self, effect: &MachineEffect) {
        self.perform(&effect.clone().into());
    }

    pub fn change_partly(&mut self, effect: &MachineEffect, first: bool) {
        self.perform_partly(&effect.clone().into(), first);
    }

    pub fn compared(&self, digest: Digest) -> Outcome {
        self.restored_content(digest).into()
    }

    pub fn prepared(&self, draft: &Plan) -> Outcome {
        self.compared(draft.draft_digest())
    }

    pub fn provenance(&self, answer: &ProbeResult) -> Option<Reading> {
        self.read_provenance(answer).map(|it| Reading::Provenance(it.into()))
    }
}

impl Bucket {
    pub fn upload_local(&mut self, at: u64, from: &Volume, manifest: &Manifest) -> Outcome {
        self.upload(at, from, manifest).into()
    }
}

impl LockTable {
    pub fn write_with(
        &mut self,
        uid: &str,
        change: &Change,
        addition: Option<&Addition>,
        tag: &str,
    ) -> WriteOutcome {
        self.write_field(uid, change, addition.and_then(Addition::field), tag)
    }
}
