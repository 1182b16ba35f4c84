//! etcd's unit and files as packages, installers and guides write them, before Requorum is set up.
//!
//! A layout is a description, and then files, each after a line `--- PATH`. `{name}`, `{url}` (without a port),
//! `{cluster}` and `{certificates}` stand for the host's values.

pub(super) const DEBIAN: &str = include_str!("layouts/debian.txt");
pub(super) const RHEL: &str = include_str!("layouts/rhel.txt");
pub(super) const KUBESPRAY: &str = include_str!("layouts/kubespray.txt");
pub(super) const KUBESPRAY_DOCKER: &str = include_str!("layouts/kubespray-docker.txt");
pub(super) const AUTOBASE: &str = include_str!("layouts/autobase.txt");
pub(super) const PATRONI_FILE: &str = include_str!("layouts/patroni-file.txt");
pub(super) const PATRONI_FLAGS: &str = include_str!("layouts/patroni-flags.txt");
pub(super) const PODMAN: &str = include_str!("layouts/podman.txt");

/// Path and text of each file. The unit is the first one.
pub(super) fn files(layout: &str) -> impl Iterator<Item = (&str, &str)> {
    layout.split("--- ").skip(1).filter_map(|file| file.split_once('\n'))
}
