//! A program that was written against a release still parses its command lines.

#![allow(deprecated)]

use agent::cli::{Verb, etcdadm};
use std::ffi::OsString;

fn words(line: &str) -> impl Iterator<Item = OsString> {
    line.split(' ').map(OsString::from)
}

#[test]
fn parse_takes_only_what_its_result_can_hold() {
    let parsed = etcdadm::parse(words("etcdadm check")).expect("a valid line");
    assert!(matches!(parsed.cli.verb, Verb::Check));
    assert_eq!(parsed.new_name.as_deref(), Some("requorum check"));
    for line in ["requorum away", "requorum move-lock s3 --dry-run"] {
        assert!(etcdadm::parse(words(line)).is_err(), "{line}");
        assert!(etcdadm::parse_all(words(line)).is_ok(), "{line}");
    }
}

#[test]
fn parse_all_returns_the_verb_of_a_feature_with_the_arguments() {
    let line = format!(
        "requorum kube rebuild --from s3://bucket/old --identity key --region here --fingerprint sha256:{}",
        "0".repeat(64)
    );
    let (parsed, arguments) = etcdadm::parse_all(words(&line)).expect("a valid line");
    assert!(matches!(parsed.cli.verb, Verb::MemberStatusSetStarted));
    assert_eq!(arguments.region().as_deref(), Some("here"));
}
