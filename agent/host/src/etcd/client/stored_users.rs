//! Tells from a snapshot file whether etcd would accept the agent after a restore. Users and passwords are in the
//! database, so they are restored with the keys ([SRC] server/auth/store.go, api/authpb/auth.proto).

use super::user::User;
use crate::{
    etcd::db::bolt::Database,
    wal::protobuf::{Fields, Value},
};
use std::{io, path::Path};

/// Fields of `authpb.User`.
const PASSWORD: u64 = 2;
const ROLE: u64 = 3;

/// Why etcd would refuse both the user and the certificate with this common name.
pub(super) fn refusal(
    snapshot: &Path,
    user: Option<&User>,
    common_name: Option<&str>,
) -> io::Result<Option<String>> {
    let database = Database::open(snapshot)?;
    if value(&database, b"auth", "authEnabled")? != [1] {
        return Ok(None);
    }
    if let Some(name) = common_name
        && root_password(&database, name)?.is_some()
    {
        return Ok(None);
    }
    let why = match (user, common_name) {
        (Some(User { name, password }), _) => match root_password(&database, name)? {
            Some(hash) if bcrypt::verify(password, &hash).unwrap_or(false) => return Ok(None),
            Some(_) => format!(
                "has a different password for user {name}; first restore that password in etcd and in ETCDCTL_USER"
            ),
            None => format!(
                "has no user {name} with the role root; set ETCDCTL_USER to a root user in the snapshot"
            ),
        },
        (None, Some(name)) => {
            format!(
                "has no user {name} with the role root; set ETCDCTL_CERT to the certificate of a root user in the snapshot"
            )
        }
        (None, None) => "has authentication enabled; set ETCDCTL_USER to its user root".into(),
    };
    Ok(Some(format!(
        "the agents could not log in to the restored etcd, because the snapshot {why}"
    )))
}

/// The hash of a user's password, if the user has the role root.
fn root_password(database: &Database, name: &str) -> io::Result<Option<String>> {
    let (mut hash, mut is_root) = (String::new(), false);
    for field in Fields::of(&value(database, b"authUsers", name)?) {
        match field.map_err(io::Error::other)? {
            (PASSWORD, Value::Bytes(bytes)) => hash = String::from_utf8_lossy(bytes).into_owned(),
            (ROLE, Value::Bytes(b"root")) => is_root = true,
            (_, _) => {}
        }
    }
    Ok(is_root.then_some(hash))
}

/// Empty if there is no such key.
fn value(database: &Database, bucket: &[u8], key: &str) -> io::Result<Vec<u8>> {
    let mut found = Vec::new();
    database.for_each_in(bucket, |other, value, _| {
        if other == key.as_bytes() {
            found = value.to_vec();
        }
        Ok(())
    })?;
    Ok(found)
}
