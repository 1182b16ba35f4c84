//! Reads the settings of this node's API server from its static pod.

use super::manifest::{Manifest, yaml_as_json};
use agent_ports::limits;
use serde_json::Value;
use std::{
    io,
    path::{Path, PathBuf},
};

/// The manifest of `kube-apiserver`.
#[derive(Debug)]
pub struct ApiServer(Manifest);

impl ApiServer {
    /// Reads it from the directory of etcd's manifest; `None` if there is none.
    ///
    /// # Errors
    /// The file, and what is wrong with it.
    pub fn beside(etcd_manifest: &Path) -> Result<Option<Self>, String> {
        let file = etcd_manifest.with_file_name("kube-apiserver.yaml");
        let read = match limits::read_text(&file) {
            Ok(text) => Self::parse(&text),
            Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(why) => Err(why.to_string()),
        };
        read.map(Some).map_err(|why| format!("{}: {why}", file.display()))
    }

    /// # Errors
    /// What is wrong with the manifest.
    pub fn parse(text: &str) -> Result<Self, String> {
        Manifest::of_program(text, "kube-apiserver").map(Self)
    }

    /// The value of `--advertise-address`.
    pub fn address(&self) -> Option<&str> {
        self.0.setting("advertise-address")
    }

    /// The value of `--secure-port`.
    pub fn port(&self) -> Option<u16> {
        self.0.setting("secure-port")?.parse().ok()
    }

    /// A manifest of this node for another machine, with the address that this manifest of etcd has.
    ///
    /// # Errors
    /// That one can't be read.
    pub fn moved_beside(&self, text: &str, etcd_manifest: &Path) -> Result<String, String> {
        let etcd =
            Manifest::parse(&limits::read_text(etcd_manifest).map_err(|why| why.to_string())?)?;
        let url =
            etcd.setting("initial-advertise-peer-urls").ok_or("etcd's manifest has no peer URL")?;
        let new = protocol::cluster::host(url).trim_matches(['[', ']']);
        // Existing tokens have these in them.
        let stays = |line: &str| ["issuer", "audiences"].iter().any(|it| line.contains(it));
        let moved = |line: &str| {
            if stays(line) {
                line.into()
            } else {
                with_address(line, self.address().unwrap_or(new), new)
            }
        };
        Ok(text.split_inclusive('\n').map(moved).collect())
    }

    /// Whether a text has this server's address.
    pub fn is_named_in(&self, text: &str) -> bool {
        self.without_address(text) != text
    }

    /// A text with this server's address taken out.
    pub fn without_address(&self, text: &str) -> String {
        self.address().map_or_else(|| text.into(), |it| with_address(text, it, ""))
    }

    /// The value of `--etcd-prefix`.
    pub fn etcd_prefix(&self) -> Option<&str> {
        self.0.setting("etcd-prefix")
    }

    /// Where the host has the file of `--encryption-provider-config`.
    pub fn encryption_file(&self) -> Option<PathBuf> {
        self.file("encryption-provider-config")
    }

    /// The same for `--tls-cert-file`.
    pub fn certificate_file(&self) -> Option<PathBuf> {
        self.file("tls-cert-file")
    }

    fn file(&self, flag: &str) -> Option<PathBuf> {
        let inside = self.0.setting(flag).filter(|it| !it.is_empty())?;
        Some(self.0.on_host(inside).unwrap_or_else(|| inside.into()))
    }

    /// Parses a configuration in YAML or JSON. All its scalars become strings.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse_config(text: &str) -> Result<Value, String> {
        yaml_as_json(text)
    }
}

/// Replaces an address, except where it is part of a longer one.
fn with_address(text: &str, old: &str, new: &str) -> String {
    let ends_it =
        |it: char| !(it.is_ascii_alphanumeric() || it == '.' || (it == ':' && old.contains(':')));
    let words = text.split_inclusive(ends_it);
    words
        .map(
            |it| if it.trim_end_matches(ends_it) == old { it.replace(old, new) } else { it.into() },
        )
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_whole_address_is_replaced() {
        for (old, text, moved) in [
            (
                "10.0.0.1",
                "=10.0.0.1 10.0.0.1:6443 10.0.0.10 110.0.0.1",
                "=NEW NEW:6443 10.0.0.10 110.0.0.1",
            ),
            ("fd00::1", "[fd00::1]:6443 fd00::1:2 host: fd00::1", "[NEW]:6443 fd00::1:2 host: NEW"),
        ] {
            assert_eq!(super::with_address(text, old, "NEW"), moved);
        }
    }
}
