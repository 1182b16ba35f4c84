//! Harms the backups or a node's means to restore them, for the last episode of a round (S30).

use super::{script::Harm, state::Round};
use crate::cluster::{IDENTITY_FILE, RECIPIENTS};
use age::{secrecy::ExposeSecret as _, x25519::Identity};
use sim_stores::{
    front::{Front, Message},
    trouble::Trouble,
};
use std::{
    fs, io,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Path, PathBuf},
};

/// Looks come every 18 s with this interval, and tests follow each other at once.
pub(super) const FREQUENT_CHECKS: [(&str, &str); 2] =
    [("REQUORUM_SNAPSHOT_INTERVAL", "2s"), ("REQUORUM_REHEARSAL_INTERVAL", "2s")];
/// Seconds at the quick pace in which each agent has made and confirmed a look.
pub(super) const LOOKED_AFTER: u64 = 22;

/// Agents whose tools, keys and way to the bucket can be harmed one by one.
pub(super) struct Exposed {
    pub(super) fronts: Vec<Front>,
    etcd_dir: PathBuf,
}

impl Exposed {
    pub(super) async fn new(round: &mut Round, settings: &[(&str, &str)]) -> Result<Self, Trouble> {
        let etcd_dir = &round.cluster.hosts[0].env()["REQUORUM_ETCD_DIR"];
        let etcd_dir = fs::canonicalize(etcd_dir).map_err(|e| Trouble::of(etcd_dir, e))?;
        let mut exposed = Self { fronts: Vec::new(), etcd_dir };
        for at in round.machines() {
            let ((front, env), tools) = (round.cluster.stores.front().await, tools(round, at));
            exposed.link_tools(&tools).map_err(|e| Trouble::of(tools.display(), e))?;
            let host = &mut round.cluster.hosts[at];
            host.kill_agent();
            settings.iter().for_each(|(name, value)| host.set(name, value));
            host.set("REQUORUM_ETCD_DIR", &tools.display().to_string());
            env.iter().for_each(|(name, value)| host.set(name, value));
            host.start_agent()?;
            exposed.fronts.push(front);
        }
        Ok(exposed)
    }

    fn link_tools(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir)?;
        ["etcd", "etcdctl", "etcdutl"].into_iter().try_for_each(|tool| {
            let new = dir.join("new");
            symlink(self.etcd_dir.join(tool), &new).and_then(|()| fs::rename(new, dir.join(tool)))
        })
    }

    pub(super) async fn harm(&self, round: &mut Round, harm: &Harm) -> Result<(), Trouble> {
        let each = |on: &[usize], act: &dyn Fn(usize) -> io::Result<()>| {
            on.iter().try_for_each(|at| act(*at)).map_err(|e| Trouble::of("harming a node", e))
        };
        match harm {
            Harm::Expired => expire(round).await,
            Harm::Base(damage) => {
                round.backups.refresh().await?;
                let newest = round.backups.newest_usable(round.latest_inc());
                let newest = newest.ok_or_else(|| Trouble("there is no snapshot".into()))?;
                round
                    .backups
                    .bucket
                    .damage(newest.needs.first().unwrap_or(&newest.data), *damage)
                    .await
            }
            Harm::Keys(on) => on.iter().try_for_each(|at| give_own_key(round, *at)),
            Harm::Permissions(on) => each(on, &|at| {
                let is_data = |request: &Message| request.is("GET", "/data/");
                self.fronts[at].answer_if(is_data, Message::error(403, "AccessDenied"));
                Ok(())
            }),
            Harm::Directories(on) => each(on, &|at| {
                let scratch = scratch(round, at);
                // The agent may create the directory again in between.
                let replace = |count: u32| {
                    drop(fs::rename(&scratch, scratch.with_extension(count.to_string())));
                    fs::write(&scratch, "")
                };
                replace(0).or_else(|_| replace(1))
            }),
            Harm::NoTools(on) => each(on, &|at| fs::remove_file(tools(round, at).join("etcdutl"))),
            Harm::BrokenTools(on) => each(on, &|at| {
                let (tool, real) =
                    (tools(round, at).join("etcdutl"), self.etcd_dir.join("etcdutl"));
                let new = tool.with_extension("new");
                fs::write(
                    &new,
                    format!(
                        "#!/bin/sh\n[ \"$2\" != restore ] || kill -9 $$\nexec {} \"$@\"\n",
                        real.display()
                    ),
                )?;
                fs::set_permissions(&new, fs::Permissions::from_mode(0o755))?;
                fs::rename(new, tool)
            }),
        }
    }

    /// Gives all nodes the real tools.
    pub(super) fn mend_tools(&self, round: &Round) -> Result<(), Trouble> {
        let linked = round.machines().try_for_each(|at| self.link_tools(&tools(round, at)));
        linked.map_err(|e| Trouble::of("mending a node", e))
    }

    /// Does what `status` asks an operator for.
    pub(super) fn mend(&self, round: &mut Round, harm: &Harm) -> Result<(), Trouble> {
        let failed = |e| Trouble::of("mending a node", e);
        match harm {
            Harm::Expired | Harm::Base(_) => Ok(()),
            Harm::Keys(on) => {
                let texts = on.iter().map(|at| fs::read_to_string(identity_file(round, *at)));
                let all = texts.collect::<io::Result<String>>().map_err(failed)?;
                round.machines().try_for_each(|at| {
                    let file = identity_file(round, at);
                    fs::write(&file, &all).map_err(failed)?;
                    let host = &mut round.cluster.hosts[at];
                    if on.contains(&at) {
                        return Ok(()); // it reads the file again by itself
                    }
                    host.kill_agent();
                    host.set(IDENTITY_FILE, &file.display().to_string());
                    host.start_agent()
                })
            }
            Harm::Permissions(_) => {
                self.fronts.iter().for_each(|front| front.answer(|_, pass| pass()));
                Ok(())
            }
            Harm::Directories(on) => {
                on.iter().try_for_each(|at| fs::remove_file(scratch(round, *at))).map_err(failed)
            }
            Harm::NoTools(_) | Harm::BrokenTools(_) => self.mend_tools(round),
        }
    }
}

async fn expire(round: &Round) -> Result<(), Trouble> {
    let bucket = &round.backups.bucket;
    let all = bucket.store.list(&bucket.keys.under("inc/")).await;
    for key in
        all.map_err(|e| Trouble::of("listing", e))?.iter().filter(|key| !key.contains("/plan/"))
    {
        bucket.store.delete(key).await.map_err(|e| Trouble::of(key, e))?;
    }
    Ok(())
}

fn give_own_key(round: &mut Round, at: usize) -> Result<(), Trouble> {
    let (identity, file) = (Identity::generate(), identity_file(round, at));
    let text = format!("{}\n", identity.to_string().expose_secret());
    fs::write(&file, text).map_err(|e| Trouble::of(file.display(), e))?;
    let host = &mut round.cluster.hosts[at];
    host.kill_agent();
    host.set(RECIPIENTS, &identity.to_public().to_string());
    host.set(IDENTITY_FILE, &file.display().to_string());
    host.start_agent()
}

pub(super) fn tools(round: &Round, at: usize) -> PathBuf {
    round.cluster.dir().join(format!("tools-{at}"))
}

fn identity_file(round: &Round, at: usize) -> PathBuf {
    round.cluster.dir().join(format!("identity-{at}.age"))
}

fn scratch(round: &Round, at: usize) -> PathBuf {
    round.cluster.hosts[at].data_dir().join(".requorum/scratch")
}
