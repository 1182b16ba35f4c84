//! Reads parsed JSON field by field. Each error names the field that is wrong. serde's derived readers would
//! only name a line.

use super::WireError;
use crate::{
    cluster::{ClusterId, Digest, MemberId, SeatId},
    limits::SLOTS_MAX,
    version::EtcdVersion,
};
use alloc::{borrow::ToOwned, collections::BTreeMap, format, string::String, vec::Vec};
use core::{fmt::Display, ops::RangeInclusive};
use serde_json::{Map, Value};

/// The rows of a lock table by their names.
pub type Rows = BTreeMap<String, Map<String, Value>>;

/// The largest number in a record: etcd's numbers are int64, and the sum of two fits into 64 bits.
const NUMBER_MAX: u64 = i64::MAX as u64;

/// Parses a file and passes its fields to `read`. Its `v` must be one of `versions`. A file of more than
/// `most` bytes is refused before it is parsed, because parsed JSON takes up to 130 times its size.
pub(super) fn parse_file<T>(
    record: &str,
    (bytes, most): (&[u8], usize),
    versions: RangeInclusive<u64>,
    read: impl FnOnce(&Fields<'_>) -> Result<T, WireError>,
) -> Result<T, WireError> {
    if bytes.len() > most {
        let found = bytes.len();
        return Err(WireError(format!(
            "the {record} has {found} bytes, more than the limit of {most}"
        )));
    }
    let value: Value = serde_json::from_slice(bytes)
        .map_err(|error| WireError(format!("the {record} contains invalid JSON: {error}")))?;
    let root = Node { record, path: String::new(), value: Some(&value) };
    let fields = root.map()?;
    fields.version("v", versions)?;
    read(&fields)
}

/// Passes the attributes of a row to `read`. Its `layout` must be `layout`.
pub(super) fn parse_row_of<T>(
    record: &str,
    map: &Map<String, Value>,
    layout: u64,
    read: impl FnOnce(&Fields<'_>) -> Result<T, WireError>,
) -> Result<T, WireError> {
    let fields = Fields::of(record, map);
    fields.version("layout", layout..=layout)?;
    read(&fields)
}

/// A map inside a record.
pub(super) struct Fields<'a> {
    record: &'a str,
    path: String,
    map: &'a Map<String, Value>,
}

/// A field of a record with its path, and its value if it has one.
pub(super) struct Node<'a> {
    record: &'a str,
    path: String,
    value: Option<&'a Value>,
}

impl<'a> Fields<'a> {
    /// The attributes of a row.
    pub(super) const fn of(record: &'a str, map: &'a Map<String, Value>) -> Self {
        Self { record, path: String::new(), map }
    }

    /// The field called `name`.
    pub(super) fn get(&self, name: &str) -> Node<'a> {
        let path =
            if self.path.is_empty() { name.to_owned() } else { format!("{}.{name}", self.path) };
        Node { record: self.record, path, value: self.map.get(name) }
    }

    fn version(&self, name: &str, known: RangeInclusive<u64>) -> Result<(), WireError> {
        let at = self.get(name);
        match at.number()? {
            found if known.contains(&found) => Ok(()),
            found => Err(at.wrong(format!(
                "is {found}, but this program reads only {}: upgrade requorum on this machine",
                known.end()
            ))),
        }
    }
}

impl<'a> Node<'a> {
    /// The field's value, unread.
    pub(super) const fn value(&self) -> Option<&'a Value> {
        self.value
    }

    /// An error about this field. `problem` continues the sentence after the field's name.
    pub(super) fn wrong(&self, problem: impl Display) -> WireError {
        match self.path.as_str() {
            "" => WireError(format!("the {} {problem}", self.record)),
            path => WireError(format!("the {}'s field `{path}` {problem}", self.record)),
        }
    }

    fn is_not(&self, wanted: &str) -> WireError {
        let Some(value) = self.value else {
            return self.wrong("is missing");
        };
        let found = match value {
            Value::Null => "null",
            Value::Bool(_) => "a flag",
            Value::Number(_) => "a number",
            Value::String(_) => "a text",
            Value::Array(_) => "a list",
            Value::Object(_) => "a map",
        };
        self.wrong(format!("is {found}, expected {wanted}"))
    }

    /// Reads the field with `read`; `None` if it has no value.
    pub(super) fn optional<T>(
        &self,
        read: impl FnOnce(&Self) -> Result<T, WireError>,
    ) -> Result<Option<T>, WireError> {
        self.value.map(|_| read(self)).transpose()
    }

    /// Reads a map.
    pub(super) fn map(&self) -> Result<Fields<'a>, WireError> {
        let map = self.value.and_then(Value::as_object).ok_or_else(|| self.is_not("a map"))?;
        Ok(Fields { record: self.record, path: self.path.clone(), map })
    }

    /// Reads a map of rows, whatever their attributes.
    pub(super) fn rows(&self) -> Result<Rows, WireError> {
        let rows = self.map()?;
        rows.map.keys().map(|name| Ok((name.clone(), rows.get(name).map()?.map.clone()))).collect()
    }

    /// Reads a list, each element with `read`.
    pub(super) fn list<T>(
        &self,
        read: impl Fn(&Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        let list = self.value.and_then(Value::as_array).ok_or_else(|| self.is_not("a list"))?;
        list.iter()
            .enumerate()
            .map(|(index, value)| {
                let path = format!("{}[{index}]", self.path);
                read(&Node { record: self.record, path, value: Some(value) })
            })
            .collect()
    }

    fn str(&self) -> Result<&'a str, WireError> {
        self.value.and_then(Value::as_str).ok_or_else(|| self.is_not("a text"))
    }

    /// Reads a text.
    pub(super) fn text(&self) -> Result<String, WireError> {
        self.str().map(ToOwned::to_owned)
    }

    /// Reads `true` or `false`.
    pub(super) fn flag(&self) -> Result<bool, WireError> {
        self.value.and_then(Value::as_bool).ok_or_else(|| self.is_not("true or false"))
    }

    /// Reads a whole number from 0 to 2^63-1.
    pub(super) fn number(&self) -> Result<u64, WireError> {
        let Some(Value::Number(number)) = self.value else {
            return Err(self.is_not("a number"));
        };
        number.as_u64().filter(|number| *number <= NUMBER_MAX).ok_or_else(|| {
            self.wrong(format!("is {number}, expected an integer from 0 to {NUMBER_MAX}"))
        })
    }

    /// Reads a whole number from 0 to 2^32-1.
    pub(super) fn number32(&self) -> Result<u32, WireError> {
        let number = self.number()?;
        u32::try_from(number).map_err(|_| self.wrong(format!("is {number}, above {}", u32::MAX)))
    }

    /// Reads the number of a seat, below [`SLOTS_MAX`].
    pub(super) fn slot(&self) -> Result<SeatId, WireError> {
        let number = self.number()?;
        u8::try_from(number)
            .ok()
            .filter(|slot| usize::from(*slot) < SLOTS_MAX)
            .map(SeatId)
            .ok_or_else(|| self.wrong(format!("is {number}, but slots are 0 to {}", SLOTS_MAX - 1)))
    }

    /// Reads a SHA-256 of 64 lower-case hexadecimal digits.
    pub(super) fn digest(&self) -> Result<Digest, WireError> {
        Digest::parse(self.str()?)
            .ok_or_else(|| self.wrong("is not a digest of 64 lowercase hex digits"))
    }

    /// Reads etcd's id of a member.
    pub(super) fn member_id(&self) -> Result<MemberId, WireError> {
        self.id().map(MemberId)
    }

    /// Reads etcd's id of a cluster.
    pub(super) fn cluster_id(&self) -> Result<ClusterId, WireError> {
        self.id().map(ClusterId)
    }

    /// Reads an id. It must be written exactly as this program writes it, because conditions compare ids as
    /// texts.
    fn id(&self) -> Result<u64, WireError> {
        let text = self.str()?;
        u64::from_str_radix(text, 16)
            .ok()
            .filter(|id| format!("{id:x}") == text)
            .ok_or_else(|| self.wrong("is not an id in lowercase hex digits without leading zeros"))
    }

    /// Reads the name of an enum variant.
    pub(super) fn named<T>(&self, parse: fn(&str) -> Option<T>) -> Result<T, WireError> {
        parse(self.str()?).ok_or_else(|| self.wrong("is a name that this version doesn't know"))
    }

    /// A version of etcd. Any other text counts as unknown, so that it can't make a snapshot unusable.
    pub(super) fn etcd_version(&self) -> Result<Option<EtcdVersion>, WireError> {
        Ok(self.optional(Self::str)?.and_then(EtcdVersion::parse))
    }
}
