//! Reads encrypted objects with the API server's keys, and tells whether it could still read them itself.
//!
//! Decrypted data is only inspected. What is written back is always the stored value.

use super::object::Object;
use crate::report::keys::escaped;
use aes_gcm::{
    AesGcm,
    aead::{Aead as _, Payload, consts::U12},
    aes::{Aes128, Aes192, Aes256},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use cbc::cipher::{
    BlockCipher, BlockDecrypt, BlockDecryptMut as _, BlockEncrypt, KeyInit, KeyIvInit as _,
    block_padding::Pkcs7, consts::U16,
};
use crypto_secretbox::XSalsa20Poly1305;
use serde_json::Value;
use std::collections::BTreeSet;

const MARK: &str = "k8s:enc:";

/// The provider and key with which a value is encrypted.
pub(in crate::commands::keys) fn key_name(value: &[u8]) -> Option<String> {
    let words = value.strip_prefix(MARK.as_bytes())?.split(|byte| *byte == b':').take(3);
    Some(Vec::from_iter(words.map(escaped)).join(":"))
}

/// An `EncryptionConfiguration`. The default is that of an API server which encrypts nothing.
#[derive(Default)]
pub struct Encryption(Vec<Key>);

/// One way to read some resources.
struct Key {
    resources: Vec<String>,
    provider: String,
    /// How the values begin.
    prefix: String,
    secret: Vec<u8>,
    /// Of a KMS plugin.
    endpoint: Option<String>,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

impl Encryption {
    /// # Errors
    /// What is wrong with the document.
    pub fn parse(config: &Value) -> Result<Self, String> {
        let mut all = Vec::new();
        for rule in items(&config["resources"]) {
            let resources = Vec::from_iter(
                items(&rule["resources"]).filter_map(Value::as_str).map(String::from),
            );
            for (provider, settings) in
                items(&rule["providers"]).filter_map(Value::as_object).flatten()
            {
                let version = settings["apiVersion"].as_str().unwrap_or("v1");
                for key in settings["keys"]
                    .as_array()
                    .map_or_else(|| std::slice::from_ref(settings), Vec::as_slice)
                {
                    let [name, secret] =
                        ["name", "secret"].map(|it| key[it].as_str().unwrap_or_default());
                    let secret = STANDARD.decode(secret.replace(['\r', '\n'], ""));
                    all.push(Key {
                        resources: resources.clone(),
                        provider: provider.clone(),
                        endpoint: key["endpoint"].as_str().map(Into::into),
                        prefix: format!("{MARK}{provider}:{version}:{name}:"),
                        secret: secret
                            .map_err(|_| format!("the secret of key {name:?} is invalid base64"))?,
                    });
                }
            }
        }
        if all.is_empty() {
            Err("it is not an EncryptionConfiguration with providers".into())
        } else {
            Ok(Self(all))
        }
    }

    pub(super) fn kms_endpoints(&self) -> BTreeSet<String> {
        self.0.iter().filter_map(|it| it.endpoint.clone()).collect()
    }

    pub(super) fn decrypt(&self, key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        self.0.iter().find_map(|it| it.decrypt(key, value))
    }

    /// Whether the API server can read this value. Of a KMS provider only the name is compared.
    pub(super) fn can_read(&self, (plural, group): (&str, &str), key: &[u8], value: &[u8]) -> bool {
        let is_plain = key_name(value).is_none();
        let reads = |it: &Key| {
            if it.provider == "identity" { is_plain } else { it.decrypt(key, value).is_some() }
        };
        let own = format!("{plural}.{group}");
        let rule = [own.trim_end_matches('.'), &format!("*.{group}"), "*.*"].into_iter().find_map(
            |name| {
                let mut keys =
                    self.0.iter().filter(|it| it.resources.iter().any(|it| it == name)).peekable();
                keys.peek().is_some().then(|| keys.any(reads))
            },
        );
        rule.unwrap_or(is_plain)
            || self
                .0
                .iter()
                .any(|it| it.provider == "kms" && value.starts_with(it.prefix.as_bytes()))
    }
}

impl Key {
    fn decrypt(&self, key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let encrypted = value.strip_prefix(self.prefix.as_bytes())?;
        let plain = match (&*self.provider, self.secret.len()) {
            ("secretbox", _) => {
                let (nonce, rest) = encrypted.split_at_checked(24)?;
                XSalsa20Poly1305::new_from_slice(&self.secret)
                    .ok()?
                    .decrypt(nonce.into(), rest)
                    .ok()
            }
            (_, 16) => self.decrypt_aes::<Aes128>(key, encrypted),
            (_, 24) => self.decrypt_aes::<Aes192>(key, encrypted),
            _ => self.decrypt_aes::<Aes256>(key, encrypted),
        };
        // CBC has no checksum, so a wrong key may give any bytes.
        plain.filter(|it| !Object::parse(it).kind.is_empty())
    }

    fn decrypt_aes<Aes>(&self, key: &[u8], encrypted: &[u8]) -> Option<Vec<u8>>
    where
        Aes: BlockCipher<BlockSize = U16> + BlockEncrypt + BlockDecrypt + KeyInit,
    {
        if self.provider == "aescbc" {
            let (iv, rest) = encrypted.split_at_checked(16)?;
            let cipher = cbc::Decryptor::<Aes>::new_from_slices(&self.secret, iv).ok()?;
            return cipher.decrypt_padded_vec_mut::<Pkcs7>(rest).ok();
        }
        let (nonce, msg) = encrypted.split_at_checked(12)?;
        let cipher = AesGcm::<Aes, U12>::new_from_slice(&self.secret).ok()?;
        cipher.decrypt(nonce.into(), Payload { msg, aad: key }).ok()
    }
}
