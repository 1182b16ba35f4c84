//! Tests `keys` at etcd's limits: a user who may read few keys, and a value of the largest size.

use super::read;
use crate::cluster::{self, exits, until_prints};
use etcd_client::{DeleteOptions, Permission};
use sim_drill::verdict::connect_patiently;

#[tokio::test(flavor = "multi_thread")]
async fn a_user_needs_permission_only_for_the_selected_keys() {
    let mut cluster = cluster::cluster().await;
    let mut etcd = connect_patiently(&cluster.hosts[0].client_url).await.expect("etcd answers");
    for key in ["/app/a", "/one", "/read/a"] {
        etcd.put(key, "old", None).await.expect("written");
    }
    etcd.delete("/app/a", None).await.expect("deleted");
    etcd.delete("/read/a", None).await.expect("deleted");
    // Together these keys are too large for one request.
    for letter in ["a", "b"] {
        etcd.put(format!("/read/long/{}", letter.repeat(900_000)), "", None)
            .await
            .expect("written");
    }
    etcd.delete("/read/long/", Some(DeleteOptions::new().with_prefix())).await.expect("deleted");
    for name in ["root", "app"] {
        etcd.role_add(name).await.expect("added");
        etcd.user_add(name, "secret", None).await.expect("added");
        etcd.user_grant_role(name, name).await.expect("granted");
    }
    for keys in [
        Permission::read_write("/app/").with_prefix(),
        Permission::read("/one"),
        Permission::read("/read/").with_prefix(),
    ] {
        etcd.role_grant_permission("app", keys).await.expect("granted");
    }
    etcd.auth_enable().await.expect("enabled");
    // The agents have no password.
    let status = until_prints(&cluster, "status", "run on etcd1, etcd2 and etcd3:").await;
    assert!(status.contains("ETCDCTL_USER") && !status.contains("grpc"), "{status}");
    let host = &mut cluster.hosts[0];
    for (user, line, code, text) in [
        ("app:secret", "get /one -o json", 0, r#""source": "etcd""#),
        ("app:secret", "diff --prefix /app/", 0, "/app/a"),
        ("app:secret", "restore --prefix /app/ --yes --because test -o json", 0, r#""written": 1"#),
        ("app:secret", "restore --prefix /read/ --dry-run", 1, "may not write"),
        ("app:secret", "diff --prefix /other", 1, "permission denied"),
        ("app:wrong", "diff --prefix /app/", 1, "authentication failed"),
    ] {
        host.set("ETCDCTL_USER", user);
        let said = exits(host, &format!("keys {line} --revision 4"), code).await;
        assert!(said.contains(text), "{line}: {said}");
    }
    host.set("ETCDCTL_USER", "app:secret");
    let said = exits(host, "keys restore --prefix /read/long/ --dry-run --revision 8", 1).await;
    assert!(said.contains("may not write"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_is_too_large_does_not_stop_later_keys() {
    let cluster = cluster::cluster().await;
    let mut etcd = connect_patiently(&cluster.hosts[0].client_url).await.expect("etcd answers");
    let mut value = vec![0; 1536 << 10];
    while let Err(why) = etcd.put("/b", &*value, None).await {
        assert!(why.to_string().contains("too large"), "{why}");
        value.pop();
    }
    for key in ["/a", "/c"] {
        etcd.put(key, "", None).await.expect("written");
    }
    etcd.delete("/", Some(DeleteOptions::new().with_prefix())).await.expect("deleted");
    let line = "keys restore --prefix / --revision 4 --yes --because test";
    let said =
        exits(&cluster.hosts[0], line, agent_runtime::exit::Code::PartlyWritten as i32).await;
    assert!(said.contains("conditional write of /b") && !said.contains("meanwhile"), "{said}");
    assert_eq!(Vec::from_iter(read(&mut etcd).await.1.into_keys()), [b"/a", b"/c"]);
}
