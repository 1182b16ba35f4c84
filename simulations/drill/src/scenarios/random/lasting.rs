//! Faults that nobody repairs, and that may show only when a restore or a start needs what they have broken.

use super::{
    protection::{Exposed, tools},
    state::Round,
};
use crate::{host::Host, peer_link::PeerLink};
use sim_stores::{front::Message, trouble::Trouble};
use std::{fs, io, os::unix::fs::PermissionsExt as _, path::Path};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastingFault {
    Nothing,
    FullDisk,
    ReadOnlyDisk,
    FrozenDisk,
    MissingProgram,
    KilledEtcd,
    /// etcd can't load its peer certificate at its next start.
    WrongCertificate,
    RevokedCredentials,
    /// The bucket takes votes, and no snapshots.
    RefusedSnapshots,
    WrongPrefix,
    CutLinks,
}

pub(super) const ALL: [LastingFault; 10] = [
    LastingFault::FullDisk,
    LastingFault::ReadOnlyDisk,
    LastingFault::FrozenDisk,
    LastingFault::MissingProgram,
    LastingFault::KilledEtcd,
    LastingFault::WrongCertificate,
    LastingFault::RevokedCredentials,
    LastingFault::RefusedSnapshots,
    LastingFault::WrongPrefix,
    LastingFault::CutLinks,
];

impl LastingFault {
    /// Whether nothing on the disk can be changed or deleted afterwards.
    pub(super) const fn locks_the_disk(self) -> bool {
        matches!(self, Self::ReadOnlyDisk | Self::FrozenDisk)
    }

    pub(super) fn prepare(self, host: &mut Host) -> Result<(), Trouble> {
        if self.locks_the_disk() || self == Self::FullDisk {
            host.mount_disk_image()
        } else {
            Ok(())
        }
    }

    /// Makes the nodes' tools, stores and links such that each can be broken.
    pub(super) async fn expose(self, round: &mut Round) -> Result<Exposed, Trouble> {
        if self == Self::CutLinks {
            round.link = Some(PeerLink::between(&mut round.cluster).await?);
        }
        Exposed::new(round, &[]).await
    }

    pub(super) fn inject(
        self,
        round: &mut Round,
        exposed: &Exposed,
        at: usize,
    ) -> Result<(), Trouble> {
        let (tools, front) = (tools(round, at), &exposed.fronts[at]);
        let (host, failed) = (&mut round.cluster.hosts[at], |e| Trouble::of("harming a node", e));
        let restart_with = |host: &mut Host, settings: &[&str], value: &str| {
            settings.iter().for_each(|name| host.set(name, value));
            let runs = host.has_agent();
            host.kill_agent();
            if runs { host.start_agent() } else { Ok(()) }
        };
        match self {
            Self::Nothing => {}
            Self::FullDisk => host.small_disk()?.fill()?,
            Self::ReadOnlyDisk => host.small_disk()?.fail()?,
            Self::FrozenDisk => host.small_disk()?.freeze()?,
            Self::MissingProgram => fs::remove_file(tools.join("etcd")).map_err(failed)?,
            Self::KilledEtcd => kill_at_each_start(&tools.join("etcd")).map_err(failed)?,
            Self::WrongCertificate => {
                let file = tools.join("peer.pem");
                fs::write(&file, "").map_err(failed)?;
                let settings = ["ETCD_PEER_CERT_FILE", "ETCD_PEER_KEY_FILE"];
                restart_with(host, &settings, &file.display().to_string())?;
            }
            Self::RevokedCredentials => {
                front.answer_if(|_| true, Message::error(403, "InvalidAccessKeyId"));
            }
            Self::RefusedSnapshots => {
                let is_data = |it: &Message| it.is("PUT", "/data/") || it.is("POST", "/data/");
                front.answer_if(is_data, Message::error(403, "AccessDenied"));
            }
            Self::WrongPrefix => {
                const URI: &str = "ETCDADM_CLUSTER_SNAPSHOTS_S3_URI";
                let wrong = format!("{}-other", host.env()[URI]);
                restart_with(host, &[URI], &wrong)?;
            }
            Self::CutLinks => round.link.iter().for_each(|link| link.set_up(false)),
        }
        Ok(())
    }
}

fn kill_at_each_start(link: &Path) -> io::Result<()> {
    let new = link.with_extension("new");
    fs::write(&new, "#!/bin/sh\nkill -9 $$\n")?;
    fs::set_permissions(&new, fs::Permissions::from_mode(0o755))?;
    fs::rename(new, link)
}
