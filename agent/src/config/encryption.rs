//! How the bucket encrypts objects: `REQUORUM_S3_SSE` and `REQUORUM_S3_SSE_KMS_KEY_ID`.
//!
//! A key that would not be used is an error, because the user who set it relies on it.

use crate::config::variables::{Environment, wrong};
use agent_aws::s3::encryption::Encryption;
use agent_runtime::exit::Problem;

const METHOD: &str = "REQUORUM_S3_SSE";
const KEY: &str = "REQUORUM_S3_SSE_KMS_KEY_ID";

pub(super) fn encryption(env: &Environment, is_azure: bool) -> Result<Encryption, Problem> {
    let key = env.get(KEY).filter(|key| !key.is_empty()).cloned();
    let method = env.get(METHOD).map_or("", String::as_str);
    let encryption = match method {
        "" => Encryption::OfBucket,
        _ if is_azure => {
            return Err(wrong(
                METHOD,
                method,
                "unset, because Azure encrypts by the account's settings",
            ));
        }
        "AES256" => Encryption::S3,
        "aws:kms" => Encryption::Kms { key: key.clone(), twice: false },
        "aws:kms:dsse" => Encryption::Kms { key: key.clone(), twice: true },
        other => {
            return Err(wrong(METHOD, other, "`AES256`, `aws:kms`, `aws:kms:dsse` or not set"));
        }
    };
    match (&encryption, key) {
        (Encryption::OfBucket | Encryption::S3, Some(key)) => {
            let method = if method.is_empty() { "not set" } else { method };
            Err(wrong(KEY, &key, &format!("unset while {METHOD} is {method}: only KMS uses a key")))
        }
        (Encryption::OfBucket | Encryption::S3, None) | (Encryption::Kms { .. }, _) => {
            Ok(encryption)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pairs: &[(&str, &str)]) -> Result<Encryption, Problem> {
        encryption(
            &pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect(),
            false,
        )
    }

    #[test]
    fn each_value_selects_its_encryption() {
        assert_eq!(of(&[]), Ok(Encryption::OfBucket));
        assert_eq!(of(&[(METHOD, ""), (KEY, "")]), Ok(Encryption::OfBucket));
        assert_eq!(of(&[(METHOD, "AES256")]), Ok(Encryption::S3));
        let kms = |key: Option<&str>, twice| Encryption::Kms { key: key.map(Into::into), twice };
        assert_eq!(of(&[(METHOD, "aws:kms")]), Ok(kms(None, false)));
        assert_eq!(of(&[(METHOD, "aws:kms"), (KEY, "alias/a")]), Ok(kms(Some("alias/a"), false)));
        assert_eq!(of(&[(METHOD, "aws:kms:dsse"), (KEY, "k")]), Ok(kms(Some("k"), true)));
    }

    #[test]
    fn contradictions_are_refused() {
        for (pairs, named) in [
            (&[(METHOD, "aes256")][..], METHOD),
            (&[(KEY, "k")], KEY),
            (&[(METHOD, "AES256"), (KEY, "k")], KEY),
        ] {
            let problem = of(pairs).expect_err(named);
            assert!(problem.sentence.starts_with(named), "{problem}");
        }
        assert!(encryption(&[(METHOD.into(), "AES256".into())].into(), true).is_err());
    }
}
