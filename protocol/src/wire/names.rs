//! Names the objects in the bucket, the rows of the lock table, and the attributes that conditions may use.
//!
//! `prefix` is the folder of the URI that nodes are configured with. `snapshot.db` is in that folder, where
//! kube-aws put it, and all else is in its subfolder `requorum`, because the nodes of kube-aws may not write
//! elsewhere. Records contain keys below the cluster's prefix, which [`Keys::under`] completes. So a bucket
//! can be copied to another prefix.

use super::WireError;
use crate::{
    cluster::{Digest, SeatId},
    limits::SLOTS_MAX,
    manifest::Manifest,
    observation::TableState,
    registry::Row,
};
use alloc::{borrow::ToOwned, format, string::String};

/// The folder of all objects that are not for other tools.
const FOLDER: &str = "requorum";

/// Makes the complete keys of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    below: String,
}

impl Keys {
    /// The keys of the cluster `uid` below `prefix`. The prefix may be empty, and slashes around it are
    /// ignored.
    pub fn new(prefix: &str, uid: &str) -> Self {
        Self { below: join(prefix, &format!("{FOLDER}/{uid}")) }
    }

    /// The key of `cluster.json`. It is outside the cluster's folder, because agents learn the uid from it.
    pub fn cluster_json(prefix: &str) -> String {
        join(prefix, &format!("{FOLDER}/cluster.json"))
    }

    /// The key of an object by which an agent tests how the bucket handles conditional writes.
    pub fn probe(prefix: &str, of: &str) -> String {
        join(prefix, &format!("{FOLDER}/probe/{of}"))
    }

    /// The key of the plain snapshot for other tools, where kube-aws's `etcdadm save` wrote its own.
    pub fn exported_snapshot(prefix: &str) -> String {
        join(prefix, "snapshot.db")
    }

    /// The key of the lock table in the bucket that has this partition key.
    pub fn lock(prefix: &str, partition: &str) -> String {
        join(prefix, &format!("{FOLDER}/{partition}/lock.json"))
    }

    /// The key of a seat's vote.
    pub fn vote(&self, slot: SeatId) -> String {
        self.under(&format!("votes/{slot}.json"))
    }

    /// Completes a key from a record, such as [`Manifest::key`] or
    /// [`ObjectRef::key`](crate::registry::ObjectRef::key).
    pub fn under(&self, key: &str) -> String {
        format!("{}/{key}", self.below)
    }

    /// Removes the cluster's prefix from a complete key; the opposite of [`Self::under`]. `None` if the key
    /// is not this cluster's.
    pub fn strip<'a>(&self, key: &'a str) -> Option<&'a str> {
        key.strip_prefix(&self.below)?.strip_prefix('/')
    }

    /// Below the cluster's prefix: the folder with the data of an incarnation's snapshots.
    pub fn data_folder(inc: u64) -> String {
        format!("inc/{inc}/data/")
    }

    /// Below the cluster's prefix: the data of a full snapshot. The name has no digest, because the upload
    /// begins before the digest is known.
    pub fn data(inc: u64, save_id: &str) -> String {
        format!("inc/{inc}/data/{save_id}.db")
    }

    /// Below the cluster's prefix: the data of an incremental or encrypted snapshot.
    pub fn pack(inc: u64, save_id: &str) -> String {
        format!("inc/{inc}/data/{save_id}.pack")
    }

    /// Below the cluster's prefix: the folder of the plans that create incarnation `inc_new`.
    pub fn plan_folder(inc_new: u64) -> String {
        format!("inc/{inc_new}/plan/")
    }

    /// Below the cluster's prefix: the key of a plan that creates incarnation `inc_new`.
    pub fn plan(inc_new: u64, attempt: u64, epoch: u64, digest: &Digest) -> String {
        format!("{}{attempt}-{epoch}-{}.json", Self::plan_folder(inc_new), digest.short())
    }

    /// The attempt in the key of a plan; `None` if this is no key of a plan that creates `inc_new`.
    pub fn attempt_of(key: &str, inc_new: u64) -> Option<u64> {
        let name = key.strip_prefix(&Self::plan_folder(inc_new))?.strip_suffix(".json")?;
        let (attempt, rest) = name.split_once('-')?;
        let (epoch, digest) = rest.split_once('-')?;
        epoch.parse::<u64>().ok().filter(|_| Digest::is_short(digest))?;
        attempt.parse().ok()
    }

    /// The lower bound on the lock table's state that an object with this key implies. A plan is written during its
    /// attempt, a snapshot after its incarnation was committed. `None` if this is no key of a plan or a manifest.
    pub fn reached_by(key: &str) -> Option<TableState> {
        let inc = Manifest::inc_of(key)?;
        if let Some(attempt) = Self::attempt_of(key, inc) {
            return Some(TableState {
                inc: inc.saturating_sub(1),
                attempt,
                ..TableState::default()
            });
        }
        Manifest::is_key(key, inc).then_some(TableState { inc, ..TableState::default() })
    }
}

fn join(prefix: &str, rest: &str) -> String {
    match prefix.trim_matches('/') {
        "" => rest.to_owned(),
        prefix => format!("{prefix}/{rest}"),
    }
}

/// The name of a row in the lock table: `ctrl`, `slot#<seat>` or `save`.
pub fn row_name(row: Row) -> String {
    match row {
        Row::Ctrl => "ctrl".to_owned(),
        Row::Seat(slot) => format!("slot#{slot}"),
        Row::Save => "save".to_owned(),
    }
}

/// The names of all rows that this version knows.
pub fn row_names() -> impl Iterator<Item = String> {
    let seats = (0..SLOTS_MAX).filter_map(|slot| u8::try_from(slot).ok());
    let seats = seats.map(|slot| Row::Seat(SeatId(slot)));
    [Row::Ctrl, Row::Save].into_iter().chain(seats).map(row_name)
}

/// The row with this name; `None` if it belongs to a later version.
///
/// # Errors
/// A sentence if the name begins with `slot#` and has no valid number.
pub(crate) fn parse_row(name: &str) -> Result<Option<Row>, WireError> {
    match name {
        "ctrl" => return Ok(Some(Row::Ctrl)),
        "save" => return Ok(Some(Row::Save)),
        _ => {}
    }
    let Some(number) = name.strip_prefix("slot#") else {
        return Ok(None);
    };
    number
        .parse()
        .ok()
        .filter(|slot| usize::from(*slot) < SLOTS_MAX)
        .map(|slot| Row::Seat(SeatId(slot)))
        .filter(|row| row_name(*row) == name) // one spelling only: `slot#01` would be a second row
        .map(Some)
        .ok_or_else(|| {
            WireError(format!("the row `{name}` names no seat from 0 to {}", SLOTS_MAX - 1))
        })
}

/// The type of an attribute. A comparison with a value of another type never holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attribute {
    /// A number.
    Number,
    /// A text. Ids and digests are texts of lower-case hexadecimal digits.
    Text,
    /// True or false.
    Flag,
    /// A map. A condition can only require that it is absent.
    Map,
}

/// The attributes of `ctrl` that conditions may use. Their type and meaning never change.
pub const CTRL_PATHS: &[(&str, Attribute)] = &[
    ("v", Attribute::Number),
    ("uid", Attribute::Text),
    ("inc", Attribute::Number),
    ("lease", Attribute::Map),
    ("lease.epoch", Attribute::Number),
    ("lease.nonce", Attribute::Text),
    ("lease.rvn", Attribute::Text),
    ("lease.released", Attribute::Flag),
    ("phase", Attribute::Text),
    ("opened", Attribute::Flag),
    ("attempt", Attribute::Number),
    ("plan", Attribute::Map),
    ("plan.sha256", Attribute::Text),
    ("paused", Attribute::Text),
    ("op_id", Attribute::Text),
];

/// The attributes of `slot#<seat>` that conditions may use. Their type and meaning never change.
pub const SLOT_PATHS: &[(&str, Attribute)] = &[
    ("gen", Attribute::Number),
    ("owner", Attribute::Map),
    ("owner.instance", Attribute::Text),
    ("owner.nonce", Attribute::Text),
    ("owner.rvn", Attribute::Text),
    ("ran", Attribute::Map),
    ("ran.inc", Attribute::Number),
    ("ran.instance", Attribute::Text),
    ("ran.member_id", Attribute::Text),
    ("attest", Attribute::Map),
    ("attest.inc", Attribute::Number),
    ("attest.instance", Attribute::Text),
    ("fence", Attribute::Map),
    ("fence.inc", Attribute::Number),
    ("fence.attempt", Attribute::Number),
    ("salvage", Attribute::Map),
    ("salvage.attempt", Attribute::Number),
    ("salvage.manifest", Attribute::Text),
    ("stopped.boot_id", Attribute::Text),
    ("op_id", Attribute::Text),
];

/// The attributes of `save` that conditions may use. Their type and meaning never change.
pub const SAVE_PATHS: &[(&str, Attribute)] = &[("rvn", Attribute::Text)];

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn keys_have_their_documented_form() {
        let keys = Keys::new("/a/b/", "u1");
        assert_eq!(Keys::cluster_json("a/b"), "a/b/requorum/cluster.json");
        assert_eq!(Keys::exported_snapshot("a/b"), "a/b/snapshot.db");
        assert_eq!(Keys::probe("a/b", "x"), "a/b/requorum/probe/x");
        assert_eq!(keys.vote(SeatId(2)), "a/b/requorum/u1/votes/2.json");
        assert_eq!(keys.under(&Keys::data(3, "s")), "a/b/requorum/u1/inc/3/data/s.db");
        assert_eq!(keys.under(&Keys::pack(3, "s")), "a/b/requorum/u1/inc/3/data/s.pack");
        let plan = Keys::plan(4, 7, 9, &Digest::of(b""));
        assert_eq!(plan, "inc/4/plan/7-9-e3b0c44298fc.json");
        assert_eq!(keys.strip(&keys.under(&plan)), Some(plan.as_str()));
        assert_eq!(keys.strip("a/b/requorum/u10/votes/2.json"), None, "u10 is not u1");
    }

    #[test]
    fn keys_of_plans_and_snapshots_show_what_the_lock_table_has_reached() {
        let at = |inc, attempt| Some(TableState { inc, attempt, ..TableState::default() });
        let plan = Keys::plan(4, 17, 9, &Digest::of(b""));
        assert_eq!(Keys::reached_by(&plan), at(3, 17), "whether it was committed is not known");
        assert_eq!(Keys::reached_by("inc/4/snap/00000000000000000012-e3b0c44298fc.json"), at(4, 0));
        let others = ["inc/4/data/s.db", "inc/x/plan/1-2-3.json", "votes/2.json", "inc/4/snap"];
        let foreign = ["inc/4/snap/12.json", "inc/4/plan/17-notes.txt", "inc/4/plan/17-9-x.json"];
        for other in others.into_iter().chain(foreign) {
            assert_eq!(Keys::reached_by(other), None, "{other}");
        }
    }

    #[test]
    fn an_empty_prefix_adds_no_slash() {
        for prefix in ["", "/"] {
            assert_eq!(Keys::cluster_json(prefix), "requorum/cluster.json");
            assert_eq!(Keys::exported_snapshot(prefix), "snapshot.db");
            assert_eq!(Keys::new(prefix, "u1").vote(SeatId(0)), "requorum/u1/votes/0.json");
        }
    }

    #[test]
    fn each_row_has_exactly_one_name() {
        let last = SeatId(8);
        for row in [Row::Ctrl, Row::Save, Row::Seat(SeatId(0)), Row::Seat(last)] {
            assert_eq!(parse_row(&row_name(row)), Ok(Some(row)));
        }
        assert_eq!(parse_row("another version's"), Ok(None));
        for wrong in ["slot#", "slot#01", "slot#+1", "slot#9", "slot#256", "slot#x", "slot#-1"] {
            let error = parse_row(wrong).expect_err("no seat has this name");
            assert!(error.to_string().contains(wrong), "{error}");
        }
    }
}
