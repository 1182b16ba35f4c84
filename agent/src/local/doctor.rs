//! The JSON document of `doctor -o json`. Fields may be added, but never changed or removed.

use agent_runtime::exit::Problem;
use serde::Serialize;

/// `requorum.doctor/1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct DoctorDocument {
    /// Always `requorum.doctor/1`.
    pub(crate) schema: &'static str,
    /// The worst outcome of all findings.
    pub(crate) verdict: CheckOutcome,
    /// The result of each check, in the order of the checks.
    pub(crate) findings: Vec<Finding>,
}

/// The outcome of a check, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum CheckOutcome {
    /// The check passed.
    Ok,
    /// An agent can work, but something should be changed.
    Warning,
    /// The check had no result.
    Unknown,
    /// An agent can't work, or not do all of its work.
    Failure,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    /// What was checked.
    pub(crate) what: &'static str,
    /// The outcome.
    pub(crate) outcome: CheckOutcome,
    /// The result in one sentence.
    pub(crate) says: String,
    /// The cause, or null.
    pub(crate) because: Option<String>,
    /// What to do, or null.
    pub(crate) next: Option<String>,
}

impl Finding {
    /// A finding without a cause and advice.
    pub(crate) fn new(what: &'static str, outcome: CheckOutcome, says: impl Into<String>) -> Self {
        Self { what, outcome, says: says.into(), because: None, next: None }
    }

    /// A finding from the problem with which an agent would fail.
    pub(crate) fn of(what: &'static str, outcome: CheckOutcome, problem: Problem) -> Self {
        let Problem { sentence: says, cause: because, next, .. } = problem;
        Self { what, outcome, says, because, next }
    }

    /// Adds what to do.
    #[must_use]
    pub(crate) fn next(self, next: impl Into<String>) -> Self {
        Self { next: Some(next.into()), ..self }
    }
}

impl DoctorDocument {
    /// Makes the document. Without any finding the verdict is "unknown".
    pub(crate) fn new(findings: Vec<Finding>) -> Self {
        let worst = findings.iter().map(|finding| finding.outcome).max();
        Self {
            schema: "requorum.doctor/1",
            verdict: worst.unwrap_or(CheckOutcome::Unknown),
            findings,
        }
    }

    /// How many findings have this outcome.
    pub(crate) fn count(&self, outcome: CheckOutcome) -> usize {
        self.findings.iter().filter(|finding| finding.outcome == outcome).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_without_a_result_is_never_ok() {
        let verdict = |outcomes: &[CheckOutcome]| {
            let finding = |outcome: &CheckOutcome| Finding::new("bucket", *outcome, "");
            DoctorDocument::new(outcomes.iter().map(finding).collect()).verdict
        };
        assert_eq!(verdict(&[]), CheckOutcome::Unknown);
        assert_eq!(verdict(&[CheckOutcome::Ok, CheckOutcome::Ok]), CheckOutcome::Ok);
        assert_eq!(
            verdict(&[CheckOutcome::Unknown, CheckOutcome::Warning, CheckOutcome::Ok]),
            CheckOutcome::Unknown
        );
        assert_eq!(verdict(&[CheckOutcome::Failure, CheckOutcome::Unknown]), CheckOutcome::Failure);
    }
}
