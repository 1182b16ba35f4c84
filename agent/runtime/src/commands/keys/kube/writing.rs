//! Writes the objects of a plan, and checks that they stay.

use super::{
    collector,
    deletions::Deletions,
    listing::document,
    names::Path,
    object::Spec,
    rules::{self, Why},
    storage::Storage,
    undelete::{Place, UndeletePlan},
};
use crate::{
    commands::keys::{
        past::{Sources, problem},
        volumes::Claims,
        writer::{Writer, record, stopped},
    },
    exit::{Code, Problem},
    report::kube::{LeftOutDocument, UndeleteDocument},
};
use agent_ports::keys::KeyWrite;
use std::{collections::BTreeMap, time::Duration};

/// Controllers that want an object gone delete it within a fraction of this.
const SETTLE: Duration = Duration::from_secs(5);
const DELETED_AGAIN: &str = "deleted-again";
const RESTART: &str = "restart the leading kube-controller-manager";

/// The planned objects that are not back, by key.
type Missing = BTreeMap<Box<str>, Why>;

impl UndeletePlan {
    /// Writes the objects. Returns what was done, and the failure if some could not be written or did not stay.
    pub async fn execute(
        mut self,
        sources: &Sources<'_, '_>,
        storage: &Storage,
        by: String,
        because: &str,
    ) -> Result<(UndeleteDocument, Option<Problem>), Problem> {
        let (mut done, live) = (self.document(false), sources.live()?);
        let remembers = match collector::may_delete(&self.candidates) {
            true => collector::make_forget(&*live, storage).await.err(),
            false => None,
        };
        done.warnings.extend(remembers.iter().map(|why| {
            format!("the garbage collector may delete objects again until you {RESTART}: {why}")
        }));
        done.left_out.extend(self.revise(sources, storage).await?);
        let text = format!("undeletes {}: {because}", self.named.join(", "));
        done.warnings.extend(record(sources, by, text).await.err());

        let owned = |group: Vec<&str>| Vec::from_iter(group.into_iter().map(Box::<str>::from));
        let mut groups = Vec::from_iter(rules::order(&self.candidates).into_iter().map(owned));
        let (mut volumes, mut writer) = (groups.pop().unwrap_or_default(), Writer::new(&*live));
        let mut missing = self.write(&groups, &mut writer, sources, storage).await?;
        if !volumes.is_empty() {
            let planned = self.candidates.keys().map(|key| &self.places[key].stored.key);
            let claims = Claims::read(sources, storage, &writer, planned, &BTreeMap::new()).await?;
            // A claim that is still there may be the next to go.
            let is_safe = remembers.is_none()
                && !missing.iter().any(|(key, why)| self.has_vanished(key, why));
            let why = match is_safe {
                true => "Kubernetes could delete its storage, because a claim did not come back",
                false => {
                    "Kubernetes could delete its claim again, and then its storage; once the claim has stayed, undelete the volume alone"
                }
            };
            let unsafe_ones = volumes
                .extract_if(.., |key| !is_safe || !claims.keep(&self.candidates[key].object));
            missing.extend(unsafe_ones.map(|key| (key, ("needs-another", why.into()))));
            missing.extend(self.write(&[volumes], &mut writer, sources, storage).await?);
        }
        let failure = self.failure(&missing, &writer, remembers.is_some());
        done.left_out.extend(missing.into_iter().map(|(key, (reason, why))| LeftOutDocument {
            object: document(&key, &self.candidates[&key].object),
            reason,
            why,
        }));
        Ok((UndeleteDocument { written: writer.written, ..done }, failure))
    }

    /// Applies the rules again, because a download or the prompt may have taken long. Returns what they now leave out.
    async fn revise(
        &mut self,
        sources: &Sources<'_, '_>,
        storage: &Storage,
    ) -> Result<Vec<LeftOutDocument>, Problem> {
        self.basis = Deletions::catch_up(sources, storage, std::mem::take(&mut self.basis)).await?;
        self.candidates.retain(|_, it| it.left_out.is_none());
        rules::leave_out(&mut self.candidates, &self.basis.0);
        self.check()?;
        let left_out = self.document(false).left_out;
        self.candidates.retain(|_, it| it.left_out.is_none());
        Ok(left_out)
    }

    /// Writes each group, gives Kubernetes the time to react, and looks at them again.
    async fn write(
        &mut self,
        groups: &[Vec<Box<str>>],
        writer: &mut Writer<'_>,
        sources: &Sources<'_, '_>,
        storage: &Storage,
    ) -> Result<Missing, Problem> {
        let before = writer.written;
        for group in groups {
            writer.write(group.iter().map(|key| self.read(key))).await?;
        }
        if writer.written > before {
            tokio::time::sleep(SETTLE).await;
            let now = Deletions::catch_up(sources, storage, std::mem::take(&mut self.basis)).await;
            self.basis = now.map_err(stopped)?;
        }
        let why_missing = |key: &str| {
            let (stored, uid) = (&self.places[key].stored.key, &self.candidates[key].object.uid);
            let now = self
                .basis
                .0
                .get(key)
                .filter(|it| it.uid == *uid || uid.is_empty() || it.uid.is_empty());
            Some(if writer.changed.contains(stored) {
                ("created-meanwhile", "an object with its name was created meanwhile".into())
            } else if writer.too_large.contains(stored) {
                ("too-large", "it is too large for a conditional write".into())
            } else if now.is_none_or(|it| it.is_being_deleted) {
                (DELETED_AGAIN, "it was deleted again right after it was written".into())
            } else {
                return None;
            })
        };
        Ok(groups
            .iter()
            .flatten()
            .filter_map(|key| Some((key.clone(), why_missing(key)?)))
            .collect())
    }

    pub(super) async fn read(&self, key: &str) -> Result<KeyWrite, Problem> {
        let Place { source, revision, stored } = &self.places[key];
        let value =
            self.sources[*source].history.value(stored, *revision).await.map_err(problem)?;
        Ok(KeyWrite { key: stored.key.clone(), value, over: 0 })
    }

    /// Whether it was deleted again, and not because its time to live is over.
    fn has_vanished(&self, key: &str, (reason, _): &Why) -> bool {
        *reason == DELETED_AGAIN
            && self.candidates[key].object.spec.as_deref() != Some(&Spec::TimeToLive)
    }

    fn failure(&self, missing: &Missing, writer: &Writer<'_>, remembers: bool) -> Option<Problem> {
        let label = |key: &str| Path::of(key).label(&self.candidates[key].object);
        if let Some((key, _)) = missing.iter().find(|(_, why)| why.0 == "too-large") {
            return writer.finish(self.places[key].revision).err();
        }
        if let Some((key, _)) = missing.iter().find(|(key, why)| self.has_vanished(key, why)) {
            return Some(
                Problem::new(Code::PartlyWritten, format!("{} was deleted again", label(key)))
                    .because("an operator, a tool such as Argo CD, or the garbage collector does not want it")
                    .next(format!("stop that tool, or else {RESTART}; then run the command again")),
            );
        }
        let (key, (_, why)) = missing
            .iter()
            .find(|(key, _)| self.candidates[*key].is_named && !Path::of(key).is_container())?;
        let first = if remembers { format!("{RESTART}, and ") } else { String::new() };
        let text = format!("{} was not brought back", label(key));
        let next = format!("{first}run the command again");
        Some(Problem::new(Code::PartlyWritten, text).because(why).next(next))
    }
}
