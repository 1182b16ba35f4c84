//! Decides like IAM what a caller may do: only what a statement allows.
//!
//! In: the policies of `deploy/iam` as they are shipped, and values for their placeholders. Out: yes or no
//! for an action on a resource. Refused calls are recorded, because a drill that succeeds in spite of one
//! has still found a mistake in the policies.

use super::trouble::Trouble;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::SystemTime,
};

/// What the holder of an access key may do.
#[derive(Clone, Debug, Default)]
pub struct KeyRole {
    /// Pairs of action patterns and resource patterns.
    allowed: Vec<(Vec<String>, Vec<String>)>,
    refused: Arc<Mutex<BTreeSet<String>>>,
    /// How many calls were made, by the first action that each needs.
    calls: Arc<Mutex<BTreeMap<String, u64>>>,
    /// Whether the access key is a temporary one, which needs a token.
    lent: bool,
}

/// The beginning of a session token. The second in which the session ends follows. (Only AWS can read that
/// in a real one.)
const TOKEN: &str = "until-";

/// The token of a session that ends at this time.
pub fn token(until: SystemTime) -> String {
    format!("{TOKEN}{}", seconds(until))
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Why a call is refused. Each store has its own error codes for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// No statement allows the call. The text is IAM's.
    Denied(String),
    /// The session has ended.
    Expired,
    /// The token is missing or invalid.
    Token,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Denied(why) => f.write_str(why),
            Self::Expired => f.write_str("The provided token has expired"),
            Self::Token => f.write_str("The security token included in the request is invalid"),
        }
    }
}

/// Roles by access key. A key without a role belongs to the account's owner, who may do everything.
#[derive(Clone, Debug, Default)]
pub struct Roles(pub BTreeMap<String, KeyRole>);

impl Roles {
    /// Checks whether the caller with this key and token may do all of this.
    ///
    /// # Errors
    /// The first reason to refuse it.
    pub fn check(
        &self,
        key: &str,
        token: Option<&str>,
        needed: &[(String, String)],
    ) -> Result<(), Refusal> {
        let Some(role) = self.0.get(key) else { return Ok(()) };
        if let Some((action, _)) = needed.first() {
            let mut calls = role.calls.lock().unwrap_or_else(PoisonError::into_inner);
            *calls.entry(action.clone()).or_default() += 1;
        }
        let denied = needed.iter().find(|(a, r)| !role.may(a, r)).map(|(action, resource)| {
            format!("{key} is not authorized to perform: {action} on resource: {resource}")
        });
        let until = token.and_then(|token| token.strip_prefix(TOKEN)?.parse::<u64>().ok());
        let refusal = match (until, denied) {
            (None, _) if role.lent => Refusal::Token,
            (Some(until), _) if until <= seconds(SystemTime::now()) => Refusal::Expired,
            (_, Some(denied)) => Refusal::Denied(denied),
            (_, None) => return Ok(()),
        };
        let message = match &refusal {
            Refusal::Denied(why) => why.clone(),
            Refusal::Expired | Refusal::Token => format!("{key}: {refusal}"),
        };
        role.refused.lock().unwrap_or_else(PoisonError::into_inner).insert(message);
        Err(refusal)
    }
}

impl KeyRole {
    /// The role with these policies. `${Name}` is replaced by its value.
    ///
    /// # Errors
    /// If a document is not a policy, or has something that can't be evaluated here.
    pub fn of(policies: &[&str], names: &[(&str, &str)]) -> Result<Self, Trouble> {
        let mut role = Self::default();
        for policy in policies {
            let fill = |text: String, (name, value): &(&str, &str)| {
                text.replace(&format!("${{{name}}}"), value)
            };
            let text = names.iter().fold((*policy).to_owned(), fill);
            let document: Value =
                serde_json::from_str(&text).map_err(|why| Trouble::of("a policy", why))?;
            for statement in document["Statement"].as_array().into_iter().flatten() {
                let known = ["Sid", "Effect", "Action", "Resource"];
                let plain = statement.as_object().is_some_and(|statement| {
                    statement.keys().all(|key| known.contains(&key.as_str()))
                });
                if !plain || statement["Effect"] != "Allow" || text.contains("${") {
                    return Err(Trouble(format!("this statement can't be evaluated: {statement}")));
                }
                role.allowed.push((words(&statement["Action"]), words(&statement["Resource"])));
            }
        }
        Ok(role)
    }

    /// The same role for a temporary access key, which needs a [`token`].
    pub fn lent(&self) -> Self {
        Self { lent: true, ..self.clone() }
    }

    /// Whether a statement allows this.
    pub fn may(&self, action: &str, resource: &str) -> bool {
        let any = |patterns: &[String], text| patterns.iter().any(|pattern| matches(pattern, text));
        self.allowed
            .iter()
            .any(|(actions, resources)| any(actions, action) && any(resources, resource))
    }

    /// How many calls were made, by action.
    pub fn calls(&self) -> BTreeMap<String, u64> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// All calls that were refused.
    pub fn refused(&self) -> Vec<String> {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

/// A list of texts. IAM also accepts a single text for a list.
fn words(value: &Value) -> Vec<String> {
    let word = |value: &Value| value.as_str().map(ToOwned::to_owned);
    value.as_array().map_or_else(
        || word(value).into_iter().collect(),
        |all| all.iter().filter_map(word).collect(),
    )
}

/// Whether `text` matches. `*` stands for any text, slashes included.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((head, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(text) = text.strip_prefix(head) else { return false };
    (0..=text.len()).filter(|at| text.is_char_boundary(*at)).any(|at| matches(rest, &text[at..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_allowed_is() {
        let text = r#"{"Statement": [
            {"Sid": "A", "Effect": "Allow", "Action": ["s3:GetObject"], "Resource": "arn:${B}/p/*/x/*"},
            {"Sid": "B", "Effect": "Allow", "Action": "s3:List*", "Resource": ["arn:${B}"]}]}"#;
        let role = KeyRole::of(&[text], &[("B", "b")]).expect("a policy");
        assert!(role.may("s3:GetObject", "arn:b/p/1/2/x/3") && role.may("s3:ListBucket", "arn:b"));
        for (action, resource) in [
            ("s3:PutObject", "arn:b/p/1/x/3"),
            ("s3:GetObject", "arn:b/p/1/y/3"),
            ("s3:GetObject", "arn:b/q/1/x/3"),
            ("s3:ListBucket", "arn:bc"),
            ("s3:GetObject", "arn:b"),
        ] {
            assert!(!role.may(action, resource), "{action} {resource}");
        }
        let roles = Roles([("node".to_owned(), role.clone())].into());
        let needed = [("s3:PutObject".to_owned(), "arn:b".to_owned())];
        let check = |key, token| roles.check(key, token, &needed);
        assert!(check("node", None).is_err() && check("owner", None).is_ok());
        assert_eq!(role.refused().len(), 1);
    }

    #[test]
    fn a_lent_key_needs_a_token_and_ends() {
        let roles = Roles([("node".to_owned(), KeyRole::default().lent())].into());
        let (now, hour) = (SystemTime::now(), std::time::Duration::from_secs(3600));
        let with = |token: Option<&str>| roles.check("node", token, &[]);
        assert_eq!(with(Some(&token(now + hour))), Ok(()));
        assert_eq!(with(Some(&token(now))), Err(Refusal::Expired));
        assert_eq!((with(Some("other")), with(None)), (Err(Refusal::Token), Err(Refusal::Token)));
    }

    #[test]
    fn what_can_not_be_judged_is_refused() {
        let deny = r#"{"Statement": [{"Effect": "Deny", "Action": "*", "Resource": "*"}]}"#;
        let condition = r#"{"Statement": [{"Effect": "Allow", "Action": "a", "Resource": "b", "Condition": {}}]}"#;
        let unfilled = r#"{"Statement": [{"Effect": "Allow", "Action": "a", "Resource": "${X}"}]}"#;
        for policy in [deny, condition, unfilled, "no policy"] {
            assert!(KeyRole::of(&[policy], &[("B", "b")]).is_err(), "{policy}");
        }
    }
}
