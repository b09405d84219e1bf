//! Per-task records of what each operator signed, or why it has no response.

use std::collections::BTreeMap;
use std::fmt;

use eigenshift_env::Clock;
use eigenshift_env::cache::Cache;
use eigenshift_types::{B256, Bytes, NodeId, Outcome, Printable, ResponseKey, SignedResponse, TaskIndex};

use crate::{Event, Subscriber};
#[cfg(feature = "openapi")]
use eigenshift_types::schemas;
use serde::{Deserialize, Serialize};

/// What one operator did with one task, as its own node reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    Signed {
        responses: Vec<SignedAnswer>,
        /// Why the aggregator rejects the latest response, or why the contract rejects the certified result.
        refused: Option<String>,
    },
    /// The operator has no response, or none yet.
    Missing { why: String },
    /// The operator's node gave no report.
    Unknown { why: String },
}

/// A response that an operator signed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SignedAnswer {
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex))]
    pub key: ResponseKey,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub digest: B256,
    /// The first 256 bytes of the payload.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex))]
    pub payload: Bytes,
    /// Size of the whole payload, in bytes.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub size: usize,
}

/// Longer payloads are truncated.
const MAX_PAYLOAD_BYTES: usize = 256;
/// Maximum number of responses retained per operator and task.
const MAX_RESPONSES: usize = 64;
const MAX_REASON_CHARS: usize = 1024;

fn truncate_payload(payload: &Bytes) -> Bytes {
    Bytes::copy_from_slice(payload.get(..MAX_PAYLOAD_BYTES).unwrap_or(payload))
}

fn sanitize(text: &str) -> String {
    Printable::Blanked.prefix(text, MAX_REASON_CHARS)
}

impl fmt::Display for SignedAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, digest, payload, size } = self;
        write!(f, "{key} = {payload}")?;
        // Without the digest, payloads that differ only in the truncated part would look the same.
        if payload.len() < *size { write!(f, "... ({size} bytes, digest {digest})") } else { Ok(()) }
    }
}

impl fmt::Display for Answer {
    /// Formats the report as a predicate, to follow the operator's name: "signed ...", "has no response: ...".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Signed { responses, refused } => {
                f.write_str("signed")?;
                for (number, response) in responses.iter().enumerate() {
                    write!(f, "{} {response}", if number == 0 { "" } else { "," })?;
                }
                refused.as_ref().map_or(Ok(()), |refused| write!(f, "; {refused}"))
            }
            Self::Missing { why } => write!(f, "has no response: {why}"),
            Self::Unknown { why } => write!(f, "gave no report: {why}"),
        }
    }
}

/// Groups operators by report and returns one line per group, largest first. `name` returns the name of a node's operator.
pub fn reasons(answers: &BTreeMap<NodeId, Answer>, name: impl Fn(NodeId) -> String) -> Vec<String> {
    let mut groups: Vec<(&Answer, Vec<String>)> = Vec::new();
    for (node, answer) in answers {
        match groups.iter_mut().find(|(first, _)| *first == answer) {
            Some((_, names)) => names.push(name(*node)),
            None => groups.push((answer, vec![name(*node)])),
        }
    }
    groups.sort_by_key(|(_, names)| std::cmp::Reverse(names.len()));
    groups.iter().map(|(answer, names)| format!("{}: {answer}", names.join(", "))).collect()
}

impl Answer {
    pub fn missing(why: impl fmt::Display) -> Self {
        Self::Missing { why: sanitize(&why.to_string()) }
    }

    pub fn unknown(why: impl fmt::Display) -> Self {
        Self::Unknown { why: sanitize(&why.to_string()) }
    }

    fn signed(responses: &[SignedResponse]) -> Self {
        let kept = responses.iter().take(MAX_RESPONSES).map(|response| SignedAnswer {
            key: response.key.clone(),
            digest: response.digest,
            payload: truncate_payload(&response.payload),
            size: response.payload.len(),
        });
        Self::Signed { responses: kept.collect(), refused: None }
    }

    /// Applies the size limits to a report from another member.
    pub fn bounded(self) -> Self {
        match self {
            Self::Signed { mut responses, refused } => {
                responses.truncate(MAX_RESPONSES);
                for response in &mut responses {
                    response.payload = truncate_payload(&response.payload);
                }
                Self::Signed { responses, refused: refused.as_deref().map(sanitize) }
            }
            Self::Missing { why } => Self::missing(why),
            Self::Unknown { why } => Self::unknown(why),
        }
    }
}

/// Maximum number of tasks whose records are retained.
const MAX_TASKS: usize = 256;

/// What this operator did with one task.
#[derive(Clone)]
struct TaskRecord {
    answer: Answer,
    /// Why the certified result was not submitted. Only the aggregator learns this.
    unsent: Option<String>,
}

/// What this operator did with the tasks that it worked on last. A retried task may have any index.
#[derive(Default)]
pub struct Answers(Cache<TaskIndex, TaskRecord, MAX_TASKS>);

impl Answers {
    fn set(&self, task: TaskIndex, answer: Answer) {
        let mut answers = self.0.lock();
        let unsent = answers.pop(&task).and_then(|record| record.unsent);
        answers.put(task, TaskRecord { answer, unsent });
    }

    fn signed(&self, task: TaskIndex, responses: &[SignedResponse]) {
        self.set(task, Answer::signed(responses));
    }

    fn missing(&self, task: TaskIndex, why: &str) {
        self.set(task, Answer::missing(why));
    }

    /// Records why the aggregator rejected a signed response, or clears that reason if `refusal` is none.
    fn delivered(&self, task: TaskIndex, refusal: Option<&str>) {
        if let Some(TaskRecord { answer: Answer::Signed { refused, .. }, .. }) = self.0.lock().get_mut(&task) {
            *refused = refusal.map(|why| sanitize(&format!("the aggregator rejects it: {why}")));
        }
    }

    /// Records why the certified result was not submitted, or clears that reason if `unsent` is none.
    fn submitted(&self, task: TaskIndex, unsent: Option<&str>) {
        if let Some(record) = self.0.lock().get_mut(&task) {
            record.unsent = unsent.map(sanitize);
        }
    }

    pub fn get(&self, task: TaskIndex) -> Answer {
        let answers = self.0.lock();
        let Some(TaskRecord { answer, unsent }) = answers.peek(&task) else {
            return Answer::unknown("it keeps records only of recent tasks since its last start");
        };
        match (answer, unsent) {
            (Answer::Signed { responses, .. }, Some(_)) => {
                Answer::Signed { responses: responses.clone(), refused: unsent.clone() }
            }
            // The other operators certified a result, and this operator is the task's aggregator.
            (Answer::Missing { why }, Some(unsent)) => Answer::missing(format_args!("{why}; {unsent}")),
            _ => answer.clone(),
        }
    }
}

impl Subscriber for Answers {
    fn on_event(&self, event: Event<'_>, _: &dyn Clock) {
        match event {
            Event::Working { task, what: why }
            | Event::NoResponse { task, why, .. }
            | Event::Blocked { task, why, .. } => self.missing(task.spec.index, why),
            Event::Signed { task, responses, .. } => self.signed(task.spec.index, responses),
            Event::Delivered { task, failure, .. } => self.delivered(task, failure),
            Event::Submitted { task } => self.submitted(task.spec.index, None),
            Event::NotSubmitted { task, refusal: refusal @ Some(_), .. } => self.submitted(task.spec.index, refusal),
            // Another aggregator may have succeeded, and the revert of a second answer is no fault.
            Event::Outcome { task, outcome, .. }
                if matches!(outcome, Outcome::Finalized { .. }) || outcome.is_answered_elsewhere() =>
            {
                self.submitted(task, None)
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(payload: Vec<u8>) -> SignedResponse {
        SignedResponse {
            key: ResponseKey::new(Bytes::from_static(b"price")).unwrap(),
            digest: B256::repeat_byte(payload.last().copied().unwrap_or_default()),
            payload: payload.into(),
            extension: Bytes::new(),
            signature: Bytes::new(),
        }
    }

    #[test]
    fn a_retried_old_task_evicts_the_least_recently_updated_record() {
        let answers = Answers::default();
        for task in (1..=TaskIndex::try_from(MAX_TASKS).unwrap()).chain([0]) {
            answers.missing(task, "no price");
        }
        assert_eq!(answers.get(0), Answer::missing("no price"));
        assert!(matches!(answers.get(1), Answer::Unknown { .. }));
    }

    #[test]
    fn payloads_that_differ_in_their_last_byte_never_look_the_same() {
        for size in [65, MAX_PAYLOAD_BYTES, MAX_PAYLOAD_BYTES + 1] {
            let render = |last: u8| {
                let mut payload = vec![0; size - 1];
                payload.push(last);
                Answer::signed(&[response(payload)]).bounded().to_string()
            };
            assert_ne!(render(1), render(2), "{size} bytes");
            assert_eq!(render(1).contains("... (257 bytes, digest 0x0101"), size > MAX_PAYLOAD_BYTES, "{}", render(1));
        }
    }

    #[test]
    fn the_report_shows_the_revert_reason_until_submission_succeeds() {
        let answers = Answers::default();
        answers.missing(1, "its plugin has not returned a response yet");
        answers.submitted(1, Some("the contract refuses the result: TooEarly"));
        let refused = "; the contract refuses the result: TooEarly";
        assert_eq!(
            answers.get(1).to_string(),
            format!("has no response: its plugin has not returned a response yet{refused}")
        );
        answers.signed(1, &[response(vec![7])]);
        answers.delivered(1, None);
        assert_eq!(answers.get(1).to_string(), format!("signed price = 0x07{refused}"));
        answers.submitted(1, None);
        assert_eq!(answers.get(1).to_string(), "signed price = 0x07");
    }

    #[test]
    fn operators_with_the_same_report_share_a_line() {
        let signed = |payload: u8| {
            let key = ResponseKey::new(Bytes::from_static(b"price")).unwrap();
            let digest = B256::repeat_byte(payload);
            let payload = vec![payload].into();
            let response = SignedAnswer { key, digest, payload, size: 1 };
            Answer::Signed { responses: vec![response], refused: None }
        };
        let missing = Answer::Missing { why: "the plugin failed: no price".to_owned() };
        let answers = [signed(1), missing, signed(2), signed(2)];
        let answers = (1..).map(NodeId).zip(answers).collect();
        assert_eq!(
            reasons(&answers, |node| format!("operator {node}")),
            [
                "operator 3, operator 4: signed price = 0x02",
                "operator 1: signed price = 0x01",
                "operator 2: has no response: the plugin failed: no price",
            ]
        );
    }
}
