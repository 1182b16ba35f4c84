//! How the stores are reached, besides what the AWS SDK reads by itself: `REQUORUM_S3_*` for a bucket in another
//! region or with other keys than the table, and the proxy.

use crate::config::variables::{Environment, invalid, wrong};
use agent_aws::aws::{S3Access, S3Keys, proxy::Proxy};
use agent_runtime::exit::{Code, Problem};

const REGION: &str = "REQUORUM_S3_REGION";
const ADDRESSING: &str = "REQUORUM_S3_ADDRESSING";
const KEY_ID: &str = "REQUORUM_S3_ACCESS_KEY_ID";
const SECRET: &str = "REQUORUM_S3_SECRET_ACCESS_KEY";

pub(super) fn s3(env: &Environment) -> Result<S3Access, Problem> {
    let path_style = match env.get(ADDRESSING).map(|text| text.to_ascii_lowercase()).as_deref() {
        None => None,
        Some("path") => Some(true),
        Some("virtual") => Some(false),
        Some(other) => return Err(wrong(ADDRESSING, other, "`path` or `virtual`")),
    };
    let keys = match (word(env, KEY_ID)?, word(env, SECRET)?) {
        (Some(id), Some(secret)) => Some(S3Keys { id, secret }),
        (None, None) => None,
        (Some(_), None) | (None, Some(_)) => {
            let text = format!("only one of {KEY_ID} and {SECRET} is set");
            return Err(Problem::new(Code::Usage, text).next("set both, or neither"));
        }
    };
    Ok(S3Access { region: word(env, REGION)?, keys, path_style })
}

/// A value that goes into a signature's header. The error does not quote it, because it may be a secret.
fn word(env: &Environment, name: &str) -> Result<Option<String>, Problem> {
    let Some(text) = env.get(name).map(|text| text.trim()) else { return Ok(None) };
    if text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(Some(text.to_owned()));
    }
    let text = format!("{name} contains a space, a line break or a non-ASCII character");
    Err(invalid(name, text).next("write it on one line, without a trailing comment"))
}

/// The first name that is set wins. The `REQUORUM_` names exist because etcd's unit reads the same files, and the
/// standard names would send etcd's peer traffic through the proxy. An invalid value is not an error, because it may
/// be meant for other programs.
pub(super) fn proxy(env: &Environment) -> Option<Proxy> {
    let first = |names: &[&str]| names.iter().find_map(|name| Some(env.get(*name)?.trim()));
    let url = first(&["REQUORUM_HTTPS_PROXY", "HTTPS_PROXY", "https_proxy"])?;
    let exceptions = first(&["REQUORUM_NO_PROXY", "NO_PROXY", "no_proxy"]);
    let proxy = Proxy::new(url, exceptions.unwrap_or_default());
    if proxy.is_none() {
        tracing::warn!("REQUORUM_HTTPS_PROXY or HTTPS_PROXY is ignored: expected http://HOST:PORT");
    }
    proxy
}

#[cfg(test)]
mod tests {
    use super::*;

    fn env(pairs: &[(&str, &str)]) -> Environment {
        pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    #[test]
    fn wrong_settings_for_s3_are_named_and_secrets_are_not_shown() {
        for (pairs, named) in [
            (&[(ADDRESSING, "host")][..], ADDRESSING),
            (&[(KEY_ID, "id")], SECRET),
            (&[(SECRET, "hidden")], KEY_ID),
            (&[(KEY_ID, "id"), (SECRET, "hidden # of Ceph")], SECRET),
            (&[(KEY_ID, "i\nd"), (SECRET, "hidden")], KEY_ID),
            (&[(REGION, "eu\u{2013}west")], REGION),
        ] {
            let text = s3(&env(pairs)).expect_err(named).to_string();
            assert!(text.contains(named) && !text.contains("hidden"), "{text}");
        }
        let access = s3(&env(&[(KEY_ID, " id\r"), (SECRET, "hidden"), (ADDRESSING, "Virtual")]));
        assert!(!format!("{access:?}").contains("hidden"));
        let keys = Some(S3Keys { id: "id".into(), secret: "hidden".into() });
        assert_eq!(access, Ok(S3Access { region: None, keys, path_style: Some(false) }));
    }

    #[test]
    fn the_proxy_is_read_as_curl_reads_it() {
        let shown = |pairs: &[(&str, &str)]| proxy(&env(pairs)).map(|proxy| proxy.to_string());
        assert_eq!(shown(&[("https_proxy", "proxy:3128")]).as_deref(), Some("proxy:3128"));
        let both = [("https_proxy", "other:1"), ("HTTPS_PROXY", "http://me:hidden@proxy:3128/")];
        assert_eq!(shown(&both).as_deref(), Some("proxy:3128"));
        assert_eq!(shown(&[both[1], ("REQUORUM_HTTPS_PROXY", "own:1")]).as_deref(), Some("own:1"));
        assert_eq!(shown(&[("HTTP_PROXY", "proxy:3128")]), None);
        assert_eq!(shown(&[("HTTPS_PROXY", "socks5://proxy:1080")]), None);
    }
}
