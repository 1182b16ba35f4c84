//! An in-memory lock table that evaluates conditions as DynamoDB does. The lock table in the bucket is
//! changed through it, and so are those of tests and simulations.

use super::{WireChange, fields::Rows};
use crate::registry::{Guard, Scalar, WriteOutcome};
use alloc::string::String;
use serde_json::{Map, Value};

/// Whether `guard` holds for a stored row. `row` is `None` if the row does not exist.
///
/// The rules are DynamoDB's. A row that does not exist has no attributes. A path through a missing attribute,
/// or through one that is no map, leads to no attribute. A comparison with a missing attribute or with
/// another type does not hold.
pub fn guard_holds(guard: &Guard, row: Option<&Map<String, Value>>) -> bool {
    let at = |path| row.and_then(|row| find(row, path));
    let number = |path| at(path).and_then(Value::as_u64);
    match guard {
        Guard::Absent(path) => at(path).is_none(),
        Guard::Is(path, scalar) => at(path).is_some_and(|value| is(value, scalar)),
        Guard::Below(path, bound) => number(path).is_some_and(|value| value < *bound),
        Guard::AtMost(path, bound) => number(path).is_some_and(|value| value <= *bound),
        Guard::All(guards) => guards.iter().all(|guard| guard_holds(guard, row)),
        Guard::Any(guards) => guards.iter().any(|guard| guard_holds(guard, row)),
    }
}

fn find<'a>(row: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    match path.split_once('.') {
        None => row.get(path),
        Some((name, rest)) => find(row.get(name)?.as_object()?, rest),
    }
}

fn is(value: &Value, scalar: &Scalar) -> bool {
    match scalar {
        Scalar::Number(number) => value.as_u64() == Some(*number),
        Scalar::Text(text) => value.as_str() == Some(text),
        Scalar::Flag(flag) => value.as_bool() == Some(*flag),
    }
}

/// The rows of one cluster, in memory.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct InMemoryTable {
    pub(super) rows: Rows,
}

impl InMemoryTable {
    /// All rows with their names, as one consistent read returns them.
    pub fn read(&self) -> impl Iterator<Item = (&str, &Map<String, Value>)> {
        self.rows.iter().map(|(name, row)| (name.as_str(), row))
    }

    /// Applies `change` if its condition and all its checks hold. If they don't and the row already has this
    /// `op_id`, the write was applied before and its answer was lost. The result is never `Unknown`.
    pub fn write(&mut self, change: &WireChange) -> WriteOutcome {
        let row = self.rows.get(&change.row);
        let checked =
            change.checks.iter().all(|(name, guard)| guard_holds(guard, self.rows.get(name)));
        if checked && guard_holds(&change.guard, row) {
            let row = self.rows.entry(change.row.clone()).or_default();
            change.remove.iter().for_each(|name| drop(row.remove(name)));
            row.extend(change.set.clone());
            return WriteOutcome::Applied;
        }
        let tag = change.set.get("op_id");
        match row.and_then(|row| row.get("op_id")) {
            stored if stored.is_some() && stored == tag => WriteOutcome::Applied,
            Some(_) | None => WriteOutcome::Refused,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::{borrow::ToOwned, string::ToString, vec, vec::Vec};
    use serde_json::json;

    fn map(value: Value) -> Map<String, Value> {
        value.as_object().expect("the test wrote a map").clone()
    }

    fn text(path: &'static str, value: &str) -> Guard {
        Guard::Is(path, Scalar::Text(value.to_owned()))
    }

    #[test]
    fn a_missing_row_has_no_attributes() {
        assert!(guard_holds(&Guard::Absent("lease.rvn"), None));
        assert!(!guard_holds(&text("phase", "idle"), None));
        assert!(!guard_holds(&Guard::Below("ran.inc", 9), None));
        assert!(!guard_holds(&Guard::AtMost("ran.inc", 9), None));
    }

    #[test]
    fn a_comparison_with_another_type_never_holds() {
        let row = map(json!({ "n": 1, "t": "1", "f": true, "m": { "n": 0 }, "z": null }));
        let holds = |guard| guard_holds(&guard, Some(&row));
        assert!(holds(Guard::Is("n", Scalar::Number(1))));
        assert!(!holds(Guard::Is("t", Scalar::Number(1))));
        assert!(!holds(text("n", "1")));
        assert!(holds(Guard::Is("f", Scalar::Flag(true))));
        assert!(!holds(Guard::Below("t", 9)), "a text is below no number");
        assert!(holds(Guard::Below("m.n", 1)) && !holds(Guard::Below("m.n", 0)));
        assert!(holds(Guard::AtMost("m.n", 0)));
        assert!(holds(Guard::Absent("t.n")), "a text has nothing inside");
        assert!(!holds(Guard::Absent("z")), "null is there");
        assert!(holds(Guard::All(Vec::new())) && !holds(Guard::Any(Vec::new())));
        assert!(holds(Guard::Any(vec![Guard::Absent("n"), Guard::All(vec![text("t", "1")])])));
    }

    fn write(row: &str, guard: Guard, set: Value) -> WireChange {
        WireChange {
            row: row.to_string(),
            guard,
            set: map(set),
            remove: Vec::new(),
            checks: Vec::new(),
        }
    }

    #[test]
    fn one_of_two_racing_writes_is_applied_and_repeating_it_is_harmless() {
        let mut table = InMemoryTable::default();
        let first = write("ctrl", Guard::Absent("uid"), json!({ "uid": "a", "op_id": "1" }));
        let second = write("ctrl", Guard::Absent("uid"), json!({ "uid": "b", "op_id": "2" }));
        assert_eq!(table.write(&first), WriteOutcome::Applied);
        assert_eq!(table.write(&second), WriteOutcome::Refused);
        assert_eq!(table.write(&first), WriteOutcome::Applied, "it was applied before");
        assert_eq!(table.read().count(), 1);
        assert!(table.read().all(|(_, row)| row["uid"] == "a"));
    }

    #[test]
    fn a_write_is_refused_if_one_check_fails() {
        let mut table = InMemoryTable::default();
        table.write(&write("slot#0", Guard::Absent("ran"), json!({ "gen": 1, "op_id": "0" })));
        let mut commit = write("ctrl", Guard::Absent("uid"), json!({ "uid": "a", "op_id": "1" }));
        commit.checks = vec![("slot#0".to_owned(), Guard::Is("gen", Scalar::Number(2)))];
        assert_eq!(table.write(&commit), WriteOutcome::Refused);
        commit.checks = vec![("slot#0".to_owned(), Guard::Is("gen", Scalar::Number(1)))];
        assert_eq!(table.write(&commit), WriteOutcome::Applied);
    }

    #[test]
    fn only_the_removed_attributes_are_removed() {
        let mut table = InMemoryTable::default();
        table.write(&write("ctrl", Guard::Absent("a"), json!({ "a": 1, "b": 2, "op_id": "0" })));
        let mut change = write("ctrl", Guard::Is("a", Scalar::Number(1)), json!({ "op_id": "1" }));
        change.remove = vec!["a".to_owned(), "never there".to_owned()];
        assert_eq!(table.write(&change), WriteOutcome::Applied);
        let rows: Vec<_> = table.read().map(|(_, row)| row.clone()).collect();
        assert_eq!(rows, [map(json!({ "b": 2, "op_id": "1" }))]);
    }
}
