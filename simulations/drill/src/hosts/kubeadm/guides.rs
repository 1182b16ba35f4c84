//! Types the commands of the guides for Kubernetes on a terminal, as they stand on those pages.

use crate::hosts::test_cluster::HostCluster;
use sim_stores::{
    stores::{BUCKET, PREFIX},
    trouble::Trouble,
};

const PAGES: [&str; 6] = [
    include_str!("../../../../../docs/guides/protect-kubeadm.md"),
    include_str!("../../../../../docs/guides/rebuild-a-control-plane.md"),
    include_str!("../../../../../docs/guides/after-kubeadm-reset.md"),
    include_str!("../../../../../docs/guides/undelete-kubernetes-objects.md"),
    include_str!("../../../../../docs/guides/run-in-kubernetes.md"),
    include_str!("../../../../../docs/guides/move-from-another-chart.md"),
];

/// Defines a constant for each block of commands, which is found by some of its words. The compiler reports one that no
/// drill uses, and the test below a block that has none.
macro_rules! blocks {
    ($($name:ident = $words:literal;)*) => {
        $(pub(super) const $name: Block = Block($words);)*
        #[cfg(test)]
        const ALL: &[&str] = &[$($words),*];
    };
}

#[derive(Clone, Copy)]
pub(super) struct Block(&'static str);

blocks! {
    SET_UP = "apt-get install";
    REMOVE_THE_GATE = "setup --remove";
    TWO_ARE_GONE = "restore --without";
    ALL_ARE_GONE = "restore --new-cluster";
    MAKE_A_KEY = "age-keygen";
    SAVE_BUNDLES = "--bundle-recipient";
    REBUILD = "kube rebuild";
    BEGIN_ANEW = "setup --keep";
    GET_THE_KEYS = "kube extract";
    BEFORE_INIT = "requorum setup &&";
    AFTER_INIT = "setup --rollback";
    START_THE_CONTROL_PLANE = "kubelet-finalize";
    LIST_DELETIONS = "kube deleted";
    UNDELETE_OBJECTS = "undelete deploy/web";
    UNDELETE_A_NAMESPACE = "undelete namespace/shop";
    UNDELETE_BY_LABEL = "undelete -l";
    FIND_AN_OVERWRITE = "keys log";
    REVERT = "keys restore";
    INSTALL_THE_CHART = "helm test";
    UPGRADE_ETCD = "etcd.image.tag";
    GET_A_NEW_VOLUME = "pod/etcd-1";
    GROW = "replicas=5";
    SHRINK = "replicas=3";
    START_WITHOUT_STORES = "start-without-stores";
    ATTEST_A_VOLUME = "requorum attest etcd-1";
    KEEP_A_VOLUME = "keep-volume";
    MOVE_FROM_A_CHART = "--set founding=";
}

/// The blocks of all pages in a language, such as `sh`.
pub(super) fn in_language(language: &str) -> impl Iterator<Item = &'static str> {
    let blocks = PAGES.iter().flat_map(|page| page.split("```").skip(1).step_by(2));
    blocks.filter_map(move |it| Some(it.strip_prefix(language)?.split_once('\n')?.1))
}

impl HostCluster {
    /// Runs a block's commands, and returns what they printed. `values`: what the reader puts in place of each word.
    pub(super) async fn follow(
        &self,
        on: &str,
        Block(words): Block,
        values: &[(&str, &str)],
    ) -> Result<String, Trouble> {
        let block = in_language("sh").find(|it| it.contains(words));
        let block = block.ok_or_else(|| Trouble(format!("no guide has `{words}`")))?;
        let [old, new] = ["first", "second"].map(|it| format!("s3://{BUCKET}/{PREFIX}/{it}"));
        let common = [
            ("s3://BUCKET/PREFIX", &*old),
            ("s3://BUCKET/OLD-PREFIX", &old),
            ("s3://BUCKET/NEW-PREFIX", &new),
            ("REGION", "eu-central-1"),
            ("\\\n", ""),
            ("&&\n", "&& "),
        ];
        let filled = values.iter().chain(&common);
        let filled = filled.fold(block.to_owned(), |text, (word, value)| text.replace(word, value));
        let mut printed = String::new();
        for line in filled.lines().map(str::trim).filter(|it| !it.is_empty()) {
            self.print(format!("{on}# {line}"));
            printed += &self.type_in(on, line).await?;
        }
        Ok(printed)
    }

    async fn type_in(&self, on: &str, line: &str) -> Result<String, Trouble> {
        let is_new = line.starts_with("requorum setup --snapshots");
        // No pruning, a mistyped key, no bundle, and yes.
        let answers = if is_new { "n\nage1x\n\ny\n" } else { "y\n" };
        self.put(on, "/root/line", line)?;
        let typed = format!(
            "cd /root; printf '{answers}' | timeout 600 script -qec 'bash /root/line' /dev/null"
        );
        if line.starts_with("apt-get install") {
            // The hosts have no apt, and got the package with dpkg.
            self.quietly(on, "dpkg -s requorum").await
        } else if line.contains("# repeat until it has found etcd's tools") {
            self.eventually(on, &format!("({typed} || true) | grep 'ok.*tools'")).await
        } else if line == "requorum doctor" {
            self.eventually(on, &format!("{typed} || test $? = 22")).await // only warnings
        } else {
            let printed = self.quietly(on, &typed).await?;
            if is_new && printed.contains("run `requorum create-table`") {
                self.hosts.create_table().await?;
            }
            Ok(printed)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_block_of_the_guides_has_a_drill() {
        // `deploy/check` tests the template of CloudFormation.
        let blocks =
            Vec::from_iter(in_language("sh").filter(|it| !it.contains("aws cloudformation")));
        for block in &blocks {
            assert_eq!(ALL.iter().filter(|it| block.contains(**it)).count(), 1, "{block}");
        }
        assert_eq!(blocks.len(), ALL.len());
    }
}
