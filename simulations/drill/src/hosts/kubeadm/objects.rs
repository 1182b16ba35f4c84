//! Deletes and overwrites objects, and brings them back as `docs/guides/undelete-kubernetes-objects.md` says.

use super::guides::{
    FIND_AN_OVERWRITE, LIST_DELETIONS, REVERT, UNDELETE_A_NAMESPACE, UNDELETE_BY_LABEL,
    UNDELETE_OBJECTS,
};
use crate::hosts::test_cluster::HostCluster;
use sim_stores::trouble::Trouble;

const ON: &str = "etcd1";
const UIDS: &str =
    "kubectl get -n shop deploy/web secret/db cm/conf -o jsonpath='{..metadata.uid}'";

impl HostCluster {
    pub(in crate::hosts) async fn kubeadm_objects(&mut self) -> Result<(), Trouble> {
        self.build("3.6").await?;
        let create = "kubectl create namespace shop; kubectl create -n shop deployment web --image drill.test/pause:3.10.1
            kubectl create -n shop secret generic db; kubectl label -n shop secret/db app=web
            for it in conf conf2; do kubectl create -n shop configmap $it --from-literal word=old; done";
        self.sh(ON, create).await?;
        let are_back = format!("test \"$({UIDS})\" = '{}'", self.quietly(ON, UIDS).await?);
        for (deletion, block) in [
            ("-n shop deploy/web secret/db --cascade=foreground", UNDELETE_OBJECTS),
            ("-n shop deploy,secret -l app=web --cascade=foreground", UNDELETE_BY_LABEL),
            ("namespace shop", UNDELETE_A_NAMESPACE),
        ] {
            self.sh(ON, &format!("kubectl delete {deletion}")).await?;
            let listed = self.follow(ON, LIST_DELETIONS, &[]).await?;
            self.checks.note("the deletion is listed", listed.contains(" gone "), listed);
            self.follow(ON, block, &[]).await?;
            self.holds("the objects are back with their UIDs", ON, &are_back).await?;
        }

        let patch = r#"for it in conf conf2; do kubectl patch -n shop configmap $it -p '{"data":{"word":"new"}}'; done"#;
        self.sh(ON, patch).await?;
        let log = self.follow(ON, FIND_AN_OVERWRITE, &[]).await?;
        let last = log.lines().rfind(|it| it.contains("wrote "));
        let last = last.and_then(|it| it.split_whitespace().next()?.parse::<u64>().ok());
        let before = last.ok_or_else(|| Trouble(format!("no change is listed: {log}")))? - 1;
        self.follow(ON, REVERT, &[("8112", &before.to_string())]).await?;
        let words =
            "test \"$(kubectl get -n shop cm conf conf2 -o jsonpath='{..word}')\" = 'old new'";
        self.holds("only the named object is reverted", ON, words).await
    }
}
