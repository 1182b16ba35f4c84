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
            Ok(text) => Manifest::of_program(&text, "kube-apiserver"),
            Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(why) => Err(why.to_string()),
        };
        read.map(|it| Some(Self(it))).map_err(|why| format!("{}: {why}", file.display()))
    }

    /// The value of `--etcd-prefix`.
    pub fn etcd_prefix(&self) -> Option<&str> {
        self.0.setting("etcd-prefix")
    }

    /// Where the host has the file of `--encryption-provider-config`.
    pub fn encryption_file(&self) -> Option<PathBuf> {
        let inside = self.0.setting("encryption-provider-config").filter(|it| !it.is_empty())?;
        Some(self.0.on_host(inside).unwrap_or_else(|| inside.into()))
    }

    /// Reads a configuration file in YAML or JSON. All its scalars become strings.
    ///
    /// # Errors
    /// What is wrong with the file.
    pub fn read_config(file: &Path) -> Result<Value, String> {
        yaml_as_json(&limits::read_text(file).map_err(|why| why.to_string())?)
    }
}
