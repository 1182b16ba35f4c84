//! Selects objects by their labels, as `kubectl --selector` does.

use std::{collections::BTreeMap, str::FromStr};

/// Conditions that must all hold. The default selects everything.
#[derive(Clone, Debug, Default)]
pub struct Selector(Vec<Condition>);

#[derive(Clone, Debug)]
struct Condition {
    label: String,
    /// Empty: any value.
    values: Vec<String>,
    is_negated: bool,
}

impl Selector {
    pub(super) fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.0.iter().all(|Condition { label, values, is_negated }| {
            labels.get(label).is_some_and(|it| values.is_empty() || values.contains(it))
                != *is_negated
        })
    }
}

impl Condition {
    fn parse(text: &str) -> Option<Self> {
        let (label, values, is_negated) = if let Some((head, list)) = text.split_once('(') {
            let (label, word) = head.trim().split_once(' ')?;
            let is_negated = ["in", "notin"].iter().position(|it| *it == word.trim())? == 1;
            (label, list.strip_suffix(')')?.split(',').collect(), is_negated)
        } else if let Some((label, value)) = text.split_once("!=") {
            (label, vec![value], true)
        } else if let Some((label, value)) = text.split_once("==").or_else(|| text.split_once('='))
        {
            (label, vec![value], false)
        } else {
            (text.strip_prefix('!').unwrap_or(text), Vec::new(), text.starts_with('!'))
        };
        let word = |it: &str| {
            let is_valid = |it: char| it.is_ascii_alphanumeric() || "-_./".contains(it);
            it.trim().chars().all(is_valid).then(|| it.trim().to_owned())
        };
        let values = values.into_iter().map(word).collect::<Option<_>>()?;
        Some(Self { label: word(label).filter(|it| !it.is_empty())?, values, is_negated })
    }
}

impl FromStr for Selector {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut is_in_list = false;
        let parts = text.split(|it| {
            is_in_list = it == '(' || (is_in_list && it != ')');
            it == ',' && !is_in_list
        });
        let all = parts.map(|it| Condition::parse(it.trim())).collect::<Option<_>>();
        all.map(Self).ok_or("expected conditions such as app=web,tier!=db,team in (a,b),!old")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_mean_what_they_do_for_kubectl() {
        let labels =
            [("app", "web"), ("a.io/tier", "")].map(|(it, value)| (it.into(), value.into()));
        for (text, selects) in [
            ("app=web", Some(true)),
            ("app == web, a.io/tier=", Some(true)),
            ("app=web,!a.io/tier", Some(false)),
            ("app!=web", Some(false)),
            ("other!=web,!other,app", Some(true)),
            ("app in (db, web),other notin (x,y)", Some(true)),
            ("app notin (db,web)", Some(false)),
            ("", None),
            ("app=web,", None),
            ("app on (web)", None),
            ("app>1", None),
        ] {
            let parsed = text.parse::<Selector>().ok();
            assert_eq!(parsed.map(|it| it.selects(&labels.clone().into())), selects, "{text}");
        }
    }
}
