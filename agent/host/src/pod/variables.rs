//! The variables of a container, and the references to them in its command, as the kubelet expands them.

use serde_json::Value;
use std::collections::BTreeMap;

/// Stands for a value that only the kubelet knows. No command line or variable can contain it.
const UNKNOWN: &str = "\0";
/// The longest argument or variable that Linux passes to a program. References can double the length at each step.
const LONGEST: usize = 128 << 10;

#[derive(Clone, Debug, Default)]
pub(super) struct Variables(BTreeMap<String, String>);

impl Variables {
    /// From a container's `env`. A value may refer to the variables before it.
    pub(super) fn of(env: &[Value]) -> Self {
        let mut all = Self::default();
        for set in env {
            let value = match set["value"].as_str().unwrap_or_default() {
                "" if !set["valueFrom"].is_null() => UNKNOWN.into(),
                value => all.expand(value),
            };
            all.0.insert(set["name"].as_str().unwrap_or_default().into(), value);
        }
        all
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Replaces `$(NAME)` by the value, if there is one, and `$$` by `$`.
    pub(super) fn expand(&self, text: &str) -> String {
        let (mut expanded, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once('$')
            && expanded.len() + rest.len() <= LONGEST
        {
            expanded += before;
            if let Some((name, after)) = after.strip_prefix('(').and_then(|it| it.split_once(')')) {
                expanded += self.get(name).unwrap_or(&format!("$({name})"));
                rest = after;
            } else {
                expanded.push('$');
                rest = after.strip_prefix('$').unwrap_or(after);
            }
        }
        if expanded.len() > LONGEST { UNKNOWN.into() } else { expanded + rest }
    }
}

/// Whether an expanded text depends on `valueFrom`.
pub(super) fn is_unknown(text: &str) -> bool {
    text.contains(UNKNOWN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn references_are_expanded_once_and_in_order() {
        let set = |name: &str, value: &str| json!({ "name": name, "value": value });
        let ip =
            json!({ "name": "IP", "valueFrom": { "fieldRef": { "fieldPath": "status.podIP" } } });
        let all = Variables::of(&[set("A", "$(B)"), set("B", "b"), set("C", "$(B)/c"), ip]);
        for (text, expanded) in [
            ("--dir=/$(C)/$(B)", "--dir=/b/c/b"),
            ("$(A)", "$(B)"),
            ("$$(B) $$$(B)", "$(B) $b"),
            ("$(NONE) $(B $B ä$", "$(NONE) $(B $B ä$"),
        ] {
            assert_eq!(all.expand(text), expanded);
        }
        assert!(is_unknown(&all.expand("https://$(IP):2380")));
        let doubled = std::iter::repeat_n(set("A", "$(A)$(A)"), 80);
        let all = Variables::of(&Vec::from_iter([set("A", "a")].into_iter().chain(doubled)));
        assert!(all.expand("$(A)").len() <= LONGEST);
    }
}
