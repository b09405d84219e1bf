//! Compares the samples with the previous release's `requests.txt`, which that release wrote from the same values.
//!
//! Recorded traffic has only the requests that its cluster happened to send. The samples cover every kind and variant.
//! A later release may add samples, but must still produce every frozen line.

use std::collections::BTreeSet;
use std::path::PathBuf;

use eigenshift_testing::releases::Release;
use eigenshift_testing::test_each_release;

use super::samples;
use crate::peers::messages::RequestKind;

const HEADER: &str = "\
# The requests between members in this release. This file never changes.
#   KIND request BODY, KIND reply BODY    BODY is JSON, or a Rust byte string if it is binary or empty
#   refusal body BODY                     a refusal, which can replace any reply
#   refusal SOURCE CODE                   a refusal's code; its message is prose, and is not frozen
";

/// Shows that a frozen file is not empty.
const MIN_KINDS: usize = 32;

/// Only older members and ledgers gave a reason for these refusals.
const DROPPED_CODES: [&str; 3] = [" invalid-bundle", " members-too-old", " outbound-only-too-early"];

fn path(release: Release) -> PathBuf {
    release.frozen().join("requests.txt")
}

/// The kinds that have a line for `part`, which is `request` or `reply`.
fn kinds<'a>(text: &'a str, part: &str) -> BTreeSet<&'a str> {
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    lines.filter(|(_, rest)| rest.starts_with(&format!("{part} "))).map(|(kind, _)| kind).collect()
}

test_each_release!(V0_6.., requests_and_replies_are_read_and_written_unchanged);

fn requests_and_replies_are_read_and_written_unchanged(release: Release) {
    let frozen = std::fs::read_to_string(path(release)).unwrap();
    assert!(kinds(&frozen, "reply").len() >= MIN_KINDS);
    let current = samples::text();
    let frozen: BTreeSet<&str> = frozen.lines().filter(|line| !line.starts_with('#')).collect();
    let current: BTreeSet<&str> = current.lines().collect();
    // A node reads every refusal code as text, so it may stop sending one.
    let is_code = |line: &&str| line.starts_with("refusal ") && DROPPED_CODES.iter().any(|code| line.ends_with(code));
    let lost: Vec<&str> = frozen.difference(&current).copied().filter(|line| !is_code(line)).collect();
    let added: Vec<&str> = current.difference(&frozen).copied().collect();
    assert!(lost.is_empty(), "the release sends:\n{}\nbut this checkout sends:\n{}", lost.join("\n"), added.join("\n"));
}

#[test]
fn every_request_kind_has_a_sample_request_and_reply() {
    let of_consensus = samples::query_literals("ReachesVoters =>");
    let mut expected: BTreeSet<&str> = RequestKind::ALL.iter().map(|kind| kind.name()).collect();
    expected.insert(of_consensus[0].as_str());
    let text = samples::text();
    for part in ["request", "reply"] {
        assert_eq!(kinds(&text, part), expected, "each kind needs a {part} in samples.rs");
    }
}

/// The samples are this checkout's, so a release is frozen before any request changes.
#[test]
#[ignore = "`cargo xtask freeze` runs this"]
fn leaves_the_requests_between_members() {
    std::fs::write(path(Release::selected()), format!("{HEADER}{}", samples::text())).unwrap();
}
