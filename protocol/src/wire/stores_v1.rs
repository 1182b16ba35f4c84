//! The format of the field `stores` of a vote. Older agents ignore it and write none. One that can't be read counts as
//! none, and leaves the vote valid.

use super::vote_v1::{added_field, with_field};
use crate::witness::StoreAccess;
use alloc::{string::String, vec::Vec};
use serde::{Deserialize, Serialize};

const FIELD: &str = "stores";

#[derive(Serialize, Deserialize)]
struct StoresV1 {
    bucket: String,
    table: String,
    allows_not_atomic: bool,
}

/// Adds an agent's access to the stores to its encoded vote, unless that would make the vote too large to be read.
pub fn with_stores(vote: Vec<u8>, access: &StoreAccess) -> Vec<u8> {
    let StoreAccess { bucket, table, allows_not_atomic } = access.clone();
    with_field(vote, FIELD, &StoresV1 { bucket, table, allows_not_atomic })
}

/// The access to the stores in an encoded vote.
pub fn parse_stores(vote: &[u8]) -> Option<StoreAccess> {
    let StoresV1 { bucket, table, allows_not_atomic } = added_field(vote, FIELD)?;
    Some(StoreAccess { bucket, table, allows_not_atomic })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_field_keeps_its_format() {
        let stored = br#"{"stores":{"allows_not_atomic":true,"bucket":"b","table":"t"}}"#;
        let access = parse_stores(stored).expect("it is valid");
        assert_eq!(with_stores(b"{}".into(), &access), stored);
        assert_eq!(parse_stores(br#"{"stores":7}"#), None);
    }
}
