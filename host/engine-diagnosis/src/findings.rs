//! What this node has seen of each question: its own failures, its response and the attempts. In memory only.
//!
//! A fault ends when its step succeeds, when another bundle runs the question, or when the question ends.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Clock;
use eigenshift_env::cache::Cache;
use eigenshift_ledger::TriggerId;
use eigenshift_types::logic::CallError;
use eigenshift_types::{B256, NodeId, Printable, keccak256};
use serde::{Deserialize, Serialize};

use super::causes::Cause;
use crate::{Ending, Event, Subscriber};

/// Exceeds the number of questions that can wait or run with the default settings.
const MAX_OPEN: usize = 70_000;
/// The default `retention`.
const MAX_ENDED: usize = 1024;
const MAX_REQUESTS: usize = 4096;
const MAX_ATTEMPTS: usize = 8;
const MAX_DETAIL_BYTES: usize = 512;

/// Makes a text printable. Of a long text, it keeps the start, which has the
/// error, and the end, which has the advice.
pub fn printable(text: &str) -> String {
    const GAP: &str = " ... ";
    let parts = if text.len() <= MAX_DETAIL_BYTES {
        [text, "", ""]
    } else {
        let head = text.floor_char_boundary(MAX_DETAIL_BYTES * 3 / 4 - GAP.len());
        let tail = text.ceil_char_boundary(text.len() - MAX_DETAIL_BYTES / 4);
        [text.get(..head).unwrap_or_default(), GAP, text.get(tail..).unwrap_or_default()]
    };
    Printable::Blanked.of(&parts.concat())
}

/// Replaces the line breaks of a backtrace, which the sandbox has escaped.
pub fn one_line(text: &str) -> String {
    text.replace("\\u{a}", " ")
}

/// One node's failure. Its text is [`printable`], also when it comes from another member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(Cause, String)", into = "(Cause, String)")]
pub struct Fault {
    pub cause: Cause,
    pub detail: Arc<str>,
}

impl Fault {
    pub fn new(cause: Cause, detail: &str) -> Self {
        Self { cause, detail: printable(detail).into() }
    }

    pub fn of_call(error: &CallError) -> Self {
        Self::new(Cause::of_call(error), &one_line(&error.to_string()))
    }
}

impl From<(Cause, String)> for Fault {
    fn from((cause, detail): (Cause, String)) -> Self {
        Self::new(cause, &detail)
    }
}

impl From<Fault> for (Cause, String) {
    fn from(fault: Fault) -> Self {
        (fault.cause, fault.detail.to_string())
    }
}

/// What a member tells the others about one question. Nothing in it is verified.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// How long ago it signed its response to the latest attempt.
    pub signed_ms: Option<u64>,
    /// A hash of its responses, once an attempt has ended with them. Before that, others could copy them.
    pub fingerprint: Option<B256>,
    /// Why it has no response, or cannot deliver it.
    pub response: Option<Fault>,
    /// Why it could not start an attempt as the leader.
    pub creation: Option<Fault>,
    /// Why it could not send the answer as the aggregator.
    pub submission: Option<Fault>,
}

/// What a member tells the others about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// Why it cannot run the active bundle.
    pub bundle: Option<Fault>,
    /// Why it sends no transactions.
    pub sender: Option<Fault>,
}

/// The part of the work that can fail.
#[derive(Clone, Copy)]
enum Duty {
    Creation,
    /// What a node verifies before it calls the plugin or signs.
    Check,
    Call,
    Submission,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndedAttempt {
    pub number: u32,
    pub bundle: B256,
    pub aggregator: NodeId,
    /// Unix time.
    pub ended_at_ms: u64,
    pub outcome: &'static str,
    pub is_certified: bool,
    /// This node's own fault at that time.
    pub cause: Option<Cause>,
}

#[derive(Clone, Copy)]
struct Signature {
    fingerprint: B256,
    /// Monotonic.
    at: Duration,
    is_public: bool,
}

#[derive(Clone, Default)]
struct Finding {
    /// The bundle to which the faults and the signature belong.
    bundle: B256,
    creation: Option<Fault>,
    check: Option<Fault>,
    call: Option<Fault>,
    submission: Option<Fault>,
    signature: Option<Signature>,
    attempts: Vec<EndedAttempt>,
}

impl Finding {
    const fn slot(&mut self, step: Duty) -> &mut Option<Fault> {
        match step {
            Duty::Creation => &mut self.creation,
            Duty::Check => &mut self.check,
            Duty::Call => &mut self.call,
            Duty::Submission => &mut self.submission,
        }
    }
}

/// What remains of a question that has ended.
#[derive(Clone, Default)]
pub struct Past {
    pub attempts: Vec<EndedAttempt>,
    pub latency_ms: Option<u64>,
}

#[derive(Default)]
pub struct Findings {
    open: Cache<TriggerId, Finding, MAX_OPEN>,
    ended: Cache<TriggerId, Past, MAX_ENDED>,
    /// The decoded requests that this node has failed to observe. They have no task, so the ledger lacks them.
    requests: Cache<TriggerId, String, MAX_REQUESTS>,
}

impl Findings {
    fn update(&self, trigger: &TriggerId, bundle: B256, change: impl FnOnce(&mut Finding)) {
        let mut open = self.open.lock();
        let finding = open.get_or_insert_mut_ref(trigger, Finding::default);
        if finding.bundle != bundle {
            *finding = Finding { bundle, attempts: std::mem::take(&mut finding.attempts), ..Finding::default() };
        }
        change(finding);
    }

    fn failed(&self, trigger: &TriggerId, bundle: B256, step: Duty, fault: Fault) {
        self.update(trigger, bundle, |finding| *finding.slot(step) = Some(fault));
    }

    fn succeeded(&self, trigger: &TriggerId, step: Duty) {
        if let Some(finding) = self.open.lock().peek_mut(trigger) {
            *finding.slot(step) = None;
        }
    }

    /// Records the outcome of a call that computes a response or an observation.
    fn called(&self, trigger: &TriggerId, bundle: B256, error: Option<&CallError>) {
        self.succeeded(trigger, Duty::Check);
        match error {
            Some(error) => self.failed(trigger, bundle, Duty::Call, Fault::of_call(error)),
            None => self.succeeded(trigger, Duty::Call),
        }
    }

    fn signed(&self, trigger: &TriggerId, bundle: B256, fingerprint: B256, now: Duration) {
        self.update(trigger, bundle, |finding| {
            finding.check = None;
            finding.call = None;
            let repeated = finding.signature.filter(|known| known.fingerprint == fingerprint);
            finding.signature = repeated.or(Some(Signature { fingerprint, at: now, is_public: false }));
        });
    }

    /// Keeps the first attempt and the latest ones. `attempt.number` is 0 if the ledger no longer has the count.
    fn attempt_ended(&self, trigger: &TriggerId, mut attempt: EndedAttempt) {
        let mut open = self.open.lock();
        let finding = open.get_or_insert_mut_ref(trigger, Finding::default);
        if let Some(signature) = &mut finding.signature {
            signature.is_public = true;
        }
        let faults = [&finding.submission, &finding.call, &finding.check];
        let own = faults.into_iter().flatten().next().filter(|_| finding.bundle == attempt.bundle);
        attempt.cause = own.map(|fault| fault.cause);
        attempt.number = attempt.number.max(finding.attempts.last().map_or(1, |last| last.number.saturating_add(1)));
        if finding.attempts.len() >= MAX_ATTEMPTS {
            finding.attempts.remove(1);
        }
        finding.attempts.reserve_exact(1);
        finding.attempts.push(attempt);
    }

    fn question_ended(&self, trigger: &TriggerId, latency_ms: Option<u64>) {
        let Some(Finding { attempts, .. }) = self.open.lock().pop(trigger) else { return };
        self.ended.put(trigger.clone(), Past { attempts, latency_ms });
    }

    /// Why this node's last call for a response or an observation failed.
    pub fn call_cause(&self, trigger: &TriggerId) -> Option<Cause> {
        Some(self.open.lock().peek(trigger)?.call.as_ref()?.cause)
    }

    /// The decoded request of a question that this node has failed to observe.
    pub fn request(&self, trigger: &TriggerId) -> Option<String> {
        self.requests.lock().peek(trigger).cloned()
    }

    pub fn past(&self, trigger: &TriggerId) -> Past {
        let open =
            self.open.lock().peek(trigger).map(|open| Past { attempts: open.attempts.clone(), latency_ms: None });
        open.or_else(|| self.ended.lock().peek(trigger).cloned()).unwrap_or_default()
    }

    /// This node's findings about a question that `bundle` runs.
    pub fn report(&self, trigger: &TriggerId, bundle: B256, now: Duration) -> Report {
        let open = self.open.lock();
        let Some(finding) = open.peek(trigger).filter(|finding| finding.bundle == bundle) else {
            return Report::default();
        };
        Report {
            signed_ms: finding
                .signature
                .map(|signature| eigenshift_types::duration::millis(now.saturating_sub(signature.at))),
            fingerprint: finding.signature.filter(|signature| signature.is_public).map(|known| known.fingerprint),
            // A failed call also fails the check around it, which has only its text.
            response: finding.call.as_ref().or(finding.check.as_ref()).cloned(),
            creation: finding.creation.clone(),
            submission: finding.submission.clone(),
        }
    }
}

impl Subscriber for Findings {
    fn on_event(&self, event: Event<'_>, clock: &dyn Clock) {
        match event {
            Event::Started { trigger, bundle, fault: Some(fault) } => {
                self.failed(trigger, bundle, Duty::Creation, fault.clone())
            }
            Event::Started { trigger, fault: None, .. } => self.succeeded(trigger, Duty::Creation),
            Event::Observed { trigger, bundle, error, request } => {
                self.called(trigger, bundle, error);
                if let Some(request) = request {
                    self.requests.put(trigger.clone(), request.to_owned());
                }
            }
            Event::Checked { task } => self.succeeded(&task.trigger, Duty::Check),
            Event::Called { task, error } => self.called(&task.trigger, task.spec.bundle_digest, error),
            Event::NoResponse { task, cause, why, .. } => {
                self.failed(&task.trigger, task.spec.bundle_digest, Duty::Check, Fault::new(cause, why))
            }
            Event::Signed { task, responses, .. } => {
                let digests: Vec<_> = responses.iter().map(|response| response.digest.0).collect();
                self.signed(
                    &task.trigger,
                    task.spec.bundle_digest,
                    keccak256(digests.as_flattened()),
                    clock.monotonic(),
                );
            }
            Event::Submitted { task } => self.succeeded(&task.trigger, Duty::Submission),
            Event::NotSubmitted { task, fault: Some(fault), .. } => {
                self.failed(&task.trigger, task.spec.bundle_digest, Duty::Submission, fault.clone())
            }
            Event::AttemptEnded { task, attempt, ending, is_last } => {
                self.attempt_ended(&task.trigger, attempt);
                if is_last {
                    let latency_ms = if let Ending::Answered { latency_ms } = ending { latency_ms } else { None };
                    self.question_ended(&task.trigger, latency_ms);
                }
            }
            Event::Closed { trigger, .. } => self.question_ended(trigger, None),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: B256 = B256::repeat_byte(1);
    const NEW: B256 = B256::repeat_byte(2);

    fn trigger() -> TriggerId {
        TriggerId::Request { key: "key".to_owned() }
    }

    fn expired() -> EndedAttempt {
        let aggregator = NodeId(1);
        EndedAttempt {
            number: 0,
            bundle: OLD,
            aggregator,
            ended_at_ms: 0,
            outcome: "expired",
            is_certified: false,
            cause: None,
        }
    }

    #[test]
    fn a_fault_outlasts_its_attempt_and_ends_with_a_success_another_bundle_or_the_question() {
        let findings = Findings::default();
        let cause = |bundle| findings.report(&trigger(), bundle, Duration::ZERO).response.map(|fault| fault.cause);
        let endings: [&dyn Fn(); 4] = [
            &|| findings.called(&trigger(), OLD, None),
            &|| findings.signed(&trigger(), OLD, B256::ZERO, Duration::ZERO),
            &|| findings.signed(&trigger(), NEW, B256::ZERO, Duration::ZERO),
            &|| findings.question_ended(&trigger(), None),
        ];
        for end in endings {
            findings.called(&trigger(), OLD, Some(&CallError::OutOfFuel));
            findings.attempt_ended(&trigger(), expired());
            assert_eq!([OLD, NEW].map(cause), [Some(Cause::ResourceLimit), None]);
            end();
            assert_eq!([OLD, NEW].map(cause), [None, None]);
        }
    }

    #[test]
    fn a_response_stays_secret_until_an_attempt_has_ended_with_it() {
        let findings = Findings::default();
        let shown = || findings.report(&trigger(), OLD, Duration::ZERO).fingerprint;
        findings.signed(&trigger(), OLD, B256::ZERO, Duration::ZERO);
        assert_eq!(shown(), None);
        findings.attempt_ended(&trigger(), expired());
        findings.signed(&trigger(), OLD, B256::ZERO, Duration::ZERO);
        assert_eq!(shown(), Some(B256::ZERO));
        findings.signed(&trigger(), OLD, NEW, Duration::ZERO);
        assert_eq!(shown(), None);
    }

    #[test]
    fn the_first_and_the_latest_attempts_are_kept() {
        let findings = Findings::default();
        (0..20).for_each(|_| findings.attempt_ended(&trigger(), expired()));
        findings.question_ended(&trigger(), Some(5));
        let numbers: Vec<u32> = findings.past(&trigger()).attempts.iter().map(|attempt| attempt.number).collect();
        assert_eq!(numbers, [1, 14, 15, 16, 17, 18, 19, 20]);
    }

    #[test]
    fn a_backtrace_shows_no_escaped_line_breaks() {
        assert_eq!(one_line("boom\\u{a}at plugin.ts:22"), "boom at plugin.ts:22");
    }

    #[test]
    fn a_members_text_is_bounded_and_printable() {
        let text = format!("<b>\u{1b}[2J\u{202e}\n{}the advice", "é".repeat(10_000));
        let fault: Fault = serde_json::from_value(serde_json::json!(["panic", text])).unwrap();
        assert!(fault.detail.starts_with("<b> [2J  é") && fault.detail.ends_with("éthe advice"), "{}", fault.detail);
        assert!(fault.detail.len() <= MAX_DETAIL_BYTES);
    }
}
