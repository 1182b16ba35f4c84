//! The sub-models with `REQUORUM_RESTORE=survivor-first`, and S33 (`docs/protocol/survivor-first.md`).

use super::{
    coverage::Coverage,
    etcd::Member,
    faults::FaultKind,
    submodels::{BASE, Bounds, StartingPoint, SubModel, decision},
    world::{State, World},
};
use protocol::{manifest::Manifest, registry::ClusterRecord};

const NOT_ALONE: &str = "S33 only its survivor restores a source that is not uploaded";
const SHORT: &str = "S33 a local source has the whole log of its survivor";
const DELETED: &str = "S33 a local source is kept until its upload";

pub(super) const HALF_FIRST: &str = "half-first";
const FIRST_WIPED: &str = "first-wiped";

const PAIR: SubModel = SubModel { members: 2, must_reach: &[Coverage::FewerNodes], ..BASE };

pub(crate) const ALL: &[SubModel] = &[
    SubModel {
        name: "survivor-first",
        covers: "survivor first: two of three disks are lost, and an agent ends at any time",
        begins: StartingPoint::QuorumLost,
        faults: &[(FaultKind::Crash, 1)],
        must_reach: &[Coverage::FewerNodes, Coverage::Reseated],
        ..BASE
    },
    SubModel {
        name: HALF_FIRST,
        covers: "survivor first: of two nodes etcd's leader is cut off while a client writes, and a restore is prepared",
        faults: &[(FaultKind::Put, 1)],
        bounds: Bounds { drafts: 1, ..decision(1, 1) },
        ..PAIR
    },
    SubModel {
        name: FIRST_WIPED,
        covers: "survivor first: one of two disks is lost, and the other at any later moment; only the survivor acts after the commit",
        begins: StartingPoint::QuorumLost,
        faults: &[(FaultKind::Wipe, 1)],
        bounds: Bounds { restores: true, ..decision(2, 1) },
        must_reach: &[Coverage::FewerNodes, Coverage::Opened],
        ..PAIR
    },
];

impl SubModel {
    pub(super) fn has_survivor_first(&self) -> bool {
        ALL.iter().any(|it| it.name == self.name)
    }
}

impl World {
    /// Whether this agent only votes from now on.
    pub(super) fn is_idle(&self, state: &State, at: usize) -> bool {
        self.sub.name == FIRST_WIPED && at == 0 && self.ctrl(state).inc > 1
    }

    fn local_source(&self, state: &State, ctrl: &ClusterRecord) -> Option<&Manifest> {
        let local = self.ctrl(state).local_salvage()?;
        (ctrl.source.as_ref()?.object.as_ref()?.sha256 == local.sha256).then_some(local)
    }

    /// Checks a commit, at which these members are fenced with their logs.
    pub(super) fn check_local_source(
        &self,
        before: &State,
        new: &ClusterRecord,
        intact: &[&Member],
    ) -> Option<&'static str> {
        let local = self.local_source(before, new)?;
        let is_uploaded = self.buckets.get(before.bucket).contains_key(&local.key());
        if !is_uploaded && new.members.iter().any(|it| it.seat_id != local.taken_by) {
            return Some(NOT_ALONE);
        }
        let content = self.objects.content(&local.sha256)?;
        intact.iter().any(|it| it.base + it.entries > content).then_some(SHORT)
    }

    /// A disk that was lost has no old member either.
    pub(super) fn check_kept(&self, state: &State) -> Option<&'static str> {
        let local = self.local_source(state, self.ctrl(state))?;
        let machine = self.machine(state, local.taken_by.0.into());
        (!machine.volume.as_ref()?.aside.is_empty() && !machine.keeps(&local.sha256))
            .then_some(DELETED)
    }
}
