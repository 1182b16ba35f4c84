//! Fits the findings to a pod of a StatefulSet, which has neither a unit nor a second disk.

use crate::local::doctor::{CheckOutcome, Finding};

const FULL: &str = "enlarge the pod's volume if it is full; without a quorum, do not delete it: it may have the last writes";
const UNWRITABLE: &str =
    "let the pod's user write to its volume, and delete the pod to mount it again";
const CERTIFICATE: &str =
    "correct the Secret with the certificate: docs/guides/run-in-kubernetes.md#renew-certificates";

pub(super) fn adapt(findings: &mut Vec<Finding>) {
    findings.retain(|it| !matches!(it.what, "unit" | "sandbox" | "memory"));
    for Finding { what, outcome, next, .. } in findings {
        let hint = match *what {
            "room" | "writes" => FULL,
            "data dir" | "disks" if *outcome != CheckOutcome::Warning => UNWRITABLE,
            "peer tls" => CERTIFICATE,
            _ => continue,
        };
        *next = next.as_ref().map(|_| hint.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CheckOutcome::{Failure, Ok, Warning};

    #[test]
    fn only_advice_about_the_files_of_a_machine_is_replaced() {
        let advised = |what, outcome| Finding::new(what, outcome, "").next("for a machine");
        let mut findings = vec![
            advised("unit", Failure),
            advised("room", Failure),
            advised("disks", Failure),
            advised("peer tls", Warning),
            advised("data dir", Warning),
            advised("bucket", Failure),
            Finding::new("writes", Ok, ""),
        ];
        adapt(&mut findings);
        let hints = Vec::from_iter(findings.iter().map(|it| it.next.as_deref()));
        let kept = Some("for a machine");
        assert_eq!(hints, [Some(FULL), Some(UNWRITABLE), Some(CERTIFICATE), kept, kept, None]);
    }
}
