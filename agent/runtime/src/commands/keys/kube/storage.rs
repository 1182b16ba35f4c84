//! Reads objects as an API server would, with its prefix and its keys.

use super::{
    encryption::Encryption,
    names::Path,
    object::{Object, config_map_data},
    selector::Selector,
};
use agent_ports::keys::{KeyHistory, KeySelection};
use std::borrow::Cow;

/// How an API server stores its objects.
pub struct Storage {
    pub(crate) prefix: String,
    /// `None`: it is not known.
    pub(super) encryption: Option<Encryption>,
    selector: Option<Selector>,
}

impl Storage {
    /// `prefix`: the value of `--etcd-prefix`, with or without its outer slashes.
    pub fn new(prefix: &str, encryption: Option<Encryption>) -> Self {
        let parts = prefix.split('/').filter(|it| !it.is_empty());
        let prefix = parts.fold("/".into(), |all: String, it| all + it + "/");
        Self { prefix, encryption, selector: None }
    }

    /// Deletions are listed, or undone without being named, only if their object has such labels.
    #[must_use]
    pub fn selecting(self, selector: Option<Selector>) -> Self {
        Self { selector, ..self }
    }

    /// The keys of all objects.
    pub fn keys(&self) -> KeySelection {
        // The argument is the prefix without its last slash, because the whole prefix would stand for a single key.
        let test = |key: &[u8], stem: &[u8]| {
            str::from_utf8(&key[stem.len() + 1..]).ok().and_then(Path::parse).is_some()
        };
        KeySelection {
            prefix: self.prefix.clone().into(),
            test,
            argument: self.prefix.trim_end_matches('/').into(),
        }
    }

    pub(super) fn relative<'k>(&self, key: &'k [u8]) -> &'k str {
        str::from_utf8(&key[self.prefix.len()..]).unwrap_or_default()
    }

    pub(super) fn plain<'v>(&self, key: &[u8], value: &'v [u8]) -> Cow<'v, [u8]> {
        self.encryption
            .as_ref()
            .and_then(|it| it.decrypt(key, value))
            .map_or(Cow::Borrowed(value), Cow::Owned)
    }

    pub(crate) fn parse(&self, key: &[u8], value: &[u8]) -> Object {
        Object::selected_by(&self.plain(key, value), self.selector.as_ref())
    }

    /// False only if the API server is known to fail on this value.
    pub(super) fn can_read(&self, key: &[u8], value: &[u8]) -> bool {
        let plural = Path::of(self.relative(key)).plural();
        self.encryption
            .as_ref()
            .is_none_or(|it| it.can_read((plural, &self.parse(key, value).group), key, value))
    }

    /// Where the KMS plugins listen.
    pub fn kms_endpoints(&self) -> Vec<String> {
        self.encryption.iter().flat_map(Encryption::kms_endpoints).collect()
    }

    /// An entry of the ConfigMap `NAMESPACE/NAME` in a running etcd; `None` if it is missing or can't be decrypted.
    ///
    /// # Errors
    /// Why etcd can't be read.
    pub async fn config_map(
        &self,
        etcd: &dyn KeyHistory,
        name: &str,
        entry: &str,
    ) -> Result<Option<String>, String> {
        const NEWEST: u64 = 0;
        let key = KeySelection::only(format!("{}configmaps/{name}", self.prefix).as_bytes());
        let Some(stored) = etcd.list(&key, NEWEST).await.map_err(|why| why.to_string())?.pop()
        else {
            return Ok(None);
        };
        let value = etcd.value(&stored, NEWEST).await.map_err(|why| why.to_string())?;
        Ok(config_map_data(&self.plain(&stored.key, &value)).and_then(|mut it| it.remove(entry)))
    }
}
