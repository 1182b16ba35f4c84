//! Makes a file of one past revision, or of a snapshot of an earlier incarnation.

use super::state::{LocalState, StateFile};
use crate::{
    commands::{
        adoption::check_trusted,
        catalog::LazyCatalog,
        keys::past::{PastPoint, Sources},
        stores::failed,
    },
    exit::{Code, Problem},
};
use protocol::source::lineage;

/// The state, what its restore brings back, and the last revision of its snapshot.
pub(super) async fn find(
    lazy: &LazyCatalog<'_>,
    point: &PastPoint,
) -> Result<(LocalState, String, u64), Problem> {
    let catalog = lazy.get().await?;
    let clock = &catalog.executor.ports.clock;
    let began = clock.now();
    let past = Sources::in_bucket(lazy).find(point).await?;
    let revision = past.revision;
    let (manifest, file) =
        past.snapshot.ok_or_else(|| Problem::new(Code::Failed, "no snapshot was read"))?;
    let is_rewound = revision < *past.revisions.end();
    check_trusted(catalog, &manifest, is_rewound)?;
    let mut summary = format!("keys go back to revision {revision}, from {}", manifest.key());
    if is_rewound {
        let rewound = catalog.executor.ports.snapshots.rewind(file.verified.path(), revision);
        let left_out = rewound.await.map_err(|why| failed(why.into(), "rewinding the snapshot"))?;
        summary = format!(
            "{summary}. Users, roles and leases are those of revision {}; keys that are left out because their \
                 lease had ended by then: {left_out}",
            manifest.revision
        );
    }
    let state = LocalState {
        name: manifest.key(),
        file: StateFile::Downloaded(file),
        revision,
        taken: manifest.taken.filter(|_| revision == manifest.revision),
        min_etcd: manifest.min_etcd,
        is_comparable: manifest.inc == lineage(&catalog.ctrl),
        took: clock.now().since(began),
    };
    Ok((state, summary, manifest.revision))
}
