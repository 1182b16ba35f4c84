//! Picks the reasons that are worth a line in the log. The coordinator gives all its reasons on each turn, many
//! times a second while a restore is under way.

use protocol::{
    reason::{Reason, ReasonCode},
    time::{Moment, Span},
};
use std::{borrow::Cow, collections::BTreeMap};

/// The codes of what an agent does again and again while nothing happens.
const ROUTINE: [ReasonCode; 3] = [ReasonCode::AllWell, ReasonCode::Saving, ReasonCode::NotFounded];

/// How long a routine reason is not logged again, unless another reason is logged in between.
const QUIET: Span = Span::seconds(3600);

/// The reasons that were logged last.
#[derive(Default)]
pub(super) struct ReasonLog {
    /// For each code the texts of the last turn that gave a reason with this code.
    texts: BTreeMap<ReasonCode, Vec<Cow<'static, str>>>,
    /// When each routine text was logged, without its digits.
    routine: BTreeMap<String, Moment>,
}

impl ReasonLog {
    /// Takes the reasons of one turn, and returns those to log.
    pub(super) fn add<'a>(&mut self, reasons: &'a [Reason], now: Moment) -> Vec<&'a Reason> {
        let mut new = self.changed(reasons);
        if new.iter().any(|reason| !ROUTINE.contains(&reason.code)) {
            self.routine.clear();
        }
        self.routine.retain(|_, logged| now.since(*logged) < QUIET);
        new.retain(|reason| !ROUTINE.contains(&reason.code) || self.is_first_lately(reason, now));
        new
    }

    fn is_first_lately(&mut self, reason: &Reason, now: Moment) -> bool {
        let text = reason.text.replace(|it: char| it.is_ascii_digit(), "");
        let is_first = !self.routine.contains_key(&text);
        self.routine.entry(text).or_insert(now);
        is_first
    }

    /// The reasons whose text is new for their code.
    fn changed<'a>(&mut self, reasons: &'a [Reason]) -> Vec<&'a Reason> {
        let mut texts: BTreeMap<ReasonCode, Vec<Cow<'static, str>>> = BTreeMap::new();
        let mut new = Vec::new();
        for reason in reasons {
            let now = texts.entry(reason.code).or_default();
            let before = self.texts.get(&reason.code);
            let is_known = |texts: &Vec<_>| texts.contains(&reason.text);
            if !is_known(now) && !before.is_some_and(is_known) {
                new.push(reason);
            }
            now.push(reason.text.clone());
        }
        self.texts.append(&mut texts);
        new
    }

    /// Lets the next reason with this code be logged again, whatever its text.
    pub(super) fn forget(&mut self, code: ReasonCode) {
        self.texts.remove(&code);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn added(log: &mut ReasonLog, texts: &[&'static str]) -> Vec<String> {
        let reasons: Vec<Reason> =
            texts.iter().map(|text| Reason::new(ReasonCode::Restoring, *text)).collect();
        log.add(&reasons, Moment(0)).into_iter().map(|reason| reason.text.to_string()).collect()
    }

    #[test]
    fn routine_is_logged_once_an_hour_and_again_after_any_trouble() {
        let mut log = ReasonLog::default();
        let mut lines = |second: u64, code, text: String| {
            log.add(&[Reason::new(code, text)], Moment(second * 1000)).len()
        };
        let mut logged = 0;
        for second in (0..2 * 3600).step_by(60) {
            logged += lines(second, ReasonCode::AllWell, format!("has reached index {second}"));
            logged += lines(second, ReasonCode::AllWell, "all are healthy".into());
        }
        assert_eq!(logged, 4);
        assert_eq!(lines(7150, ReasonCode::AllWell, "has reached index 1".into()), 0);
        assert_eq!(lines(7151, ReasonCode::Degraded, "b is not healthy".into()), 1);
        assert_eq!(lines(7152, ReasonCode::AllWell, "all are healthy".into()), 1);
    }

    #[test]
    fn two_reasons_with_one_code_are_logged_once() {
        let mut log = ReasonLog::default();
        assert_eq!(added(&mut log, &["is ready", "1 of 3"]), ["is ready", "1 of 3"]);
        assert!(added(&mut log, &["is ready", "1 of 3"]).is_empty());
        assert!(added(&mut log, &[]).is_empty());
        assert_eq!(added(&mut log, &["is ready", "2 of 3"]), ["2 of 3"]);
        assert_eq!(added(&mut log, &["is ready", "1 of 3"]), ["1 of 3"]);
        log.forget(ReasonCode::Restoring);
        assert_eq!(added(&mut log, &["is ready", "is ready"]), ["is ready"]);
    }
}
