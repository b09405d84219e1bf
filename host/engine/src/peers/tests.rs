//! The bodies of the requests between members, as each release sent them. `eigenshift-consensus` tests the messages around them.

use std::collections::BTreeSet;
use std::process::Command;

use alloy_primitives::hex;
use bytes::Bytes;
use eigenshift_consensus::Refusal;
use eigenshift_testing::releases::{PREVIOUS, Release};
use eigenshift_types::frame;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::messages::{self, RequestKind};
use super::request::{Empty, Encoding, Json, Request};

mod frozen;
mod samples;

#[derive(Deserialize)]
struct Message {
    call: Call,
}

#[derive(Deserialize)]
enum Call {
    Ask { kind: String, body: Bytes },
}

#[derive(Deserialize)]
enum Reply {
    Ask(Bytes),
}

/// Decodes a body, encodes it again, and compares the two.
type Check = fn(&[u8]);

fn check<T, E: Encoding<T>>(body: &[u8]) {
    let again = E::encode(&E::decode(body).unwrap());
    match serde_json::from_slice::<Value>(body) {
        // Requests without arguments ignore the body.
        _ if size_of::<T>() == 0 => {}
        Ok(json) => assert_eq!(serde_json::from_slice::<Value>(&again).unwrap(), json),
        Err(_) => assert_eq!(again.to_vec(), body),
    }
}

fn checks_of<R: Request>() -> (&'static str, [Check; 2]) {
    (R::KIND.name(), [check::<R::Body, R::BodyEncoding>, check::<R::Reply, R::ReplyEncoding>])
}

/// The checks of a request's body and of its reply.
fn checks(kind: &str) -> [Check; 2] {
    // The consensus crate replies to this request itself.
    if kind == "reaches-voters" {
        return [check::<(), Empty>, check::<bool, Json>];
    }
    let recorded = [
        checks_of::<messages::CreateTask>(),
        checks_of::<messages::Rotate>(),
        checks_of::<messages::Join>(),
        checks_of::<messages::ApproveJoin>(),
        checks_of::<messages::JoinStatement>(),
        checks_of::<messages::ApproveStatement>(),
        checks_of::<messages::ApproveActivation>(),
        checks_of::<messages::ApproveMined>(),
        checks_of::<messages::Response>(),
        checks_of::<messages::Observe>(),
        checks_of::<messages::ResponseRecord>(),
        checks_of::<messages::Reaches>(),
        checks_of::<messages::Stance>(),
        checks_of::<messages::Applied>(),
        checks_of::<messages::Disk>(),
        checks_of::<messages::Head>(),
        checks_of::<messages::Time>(),
    ];
    recorded.into_iter().find(|(name, _)| *name == kind).expect("each recorded kind is listed").1
}

fn decode<T: DeserializeOwned>(digits: &str) -> T {
    frame::decode(1, &hex::decode(digits).unwrap(), usize::MAX).unwrap()
}

/// Checks all recorded requests of a release. Each kind in `expected` must occur with a successful reply.
fn check_bodies(release: Release, expected: &[&str]) {
    let unpacked = Command::new("gzip").arg("-dc").arg(release.frozen().join("messages.gz")).output().unwrap();
    let text = String::from_utf8(unpacked.stdout).unwrap();
    let mut kinds_with_reply = BTreeSet::new();
    // The consensus crate has its own test of these.
    let is_of_consensus = |line: &str| ["watermark ", "has-snapshot "].iter().any(|kind| line.contains(kind));
    for line in text.lines().filter(|line| line.starts_with("Ask-") && !is_of_consensus(line)) {
        let words: Vec<&str> = line.split(' ').collect();
        let Call::Ask { kind, body } = decode::<Message>(words[1]).call;
        println!("checking {kind}");
        let [check_request, check_reply] = checks(&kind);
        check_request(&body);
        if let Ok(Reply::Ask(reply)) = decode::<Result<Reply, Refusal>>(words[2]) {
            check_reply(&reply);
            kinds_with_reply.insert(kind);
        }
    }
    assert!(expected.iter().all(|kind| kinds_with_reply.contains(*kind)), "{kinds_with_reply:?}");
}

#[test]
fn request_bodies_of_the_previous_release_are_read_and_written_unchanged() {
    check_bodies(
        PREVIOUS,
        &[
            "join",
            "approve-join",
            "trigger",
            "join-statement",
            "approve-statement",
            "observe",
            "stance",
            "time",
            "answer",
        ],
    );
}

#[test]
fn oversized_responses_and_batches_are_refused_before_they_are_decoded() {
    for kind in [RequestKind::Response, RequestKind::SignBatch, RequestKind::RelayBatch] {
        let code = |bytes: usize| kind.decode(&vec![0; bytes]).err().map(|refusal| refusal.code);
        assert_eq!(code(80 * 1024).as_deref(), Some("malformed"));
        assert_eq!(code(80 * 1024 + 1).as_deref(), Some("too-large"));
    }
}

#[test]
fn an_invalid_or_oversized_settings_approval_is_ignored_but_not_refused() {
    let valid = r#"{"release":"0.3.0","ledger":{"start":2,"end":4},"approves":null,"signature":null}"#;
    let is_read = |body: &str| messages::Stance::read(body.as_bytes()).unwrap().is_some();
    assert!(is_read(valid));
    assert!(!is_read("{"));
    assert!(!is_read(&format!("{valid:9000}")));
}

#[test]
fn only_the_typed_client_sends_requests() {
    let mut paths = vec![eigenshift_testing::root().join("host/engine/src")];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if !path.ends_with("peers/client.rs") && !path.ends_with("peers/tests.rs") {
            let code: String = std::fs::read_to_string(&path).unwrap().split_whitespace().collect();
            let sends = code.replace("self.ask(", "").contains(".ask(") || code.contains("Group::ask");
            assert!(!sends, "{} must use `peers::ask`", path.display());
        }
    }
}

#[test]
fn a_reply_with_more_reports_than_a_request_may_ask_for_is_refused() {
    use super::bodies::{MAX_REPORTS, Reports};
    let decodes = |count| {
        let reply = serde_json::json!({ "node": {}, "questions": vec![serde_json::json!({}); count] });
        serde_json::from_str::<Reports>(&reply.to_string()).is_ok()
    };
    assert_eq!([MAX_REPORTS, MAX_REPORTS + 1].map(decodes), [true, false]);
}
