//! Convert between the host's types and those of the WIT package. Everything that comes from a plugin is checked.

use std::collections::BTreeSet;
use std::time::Duration;

use eigenshift_types::Service;
use eigenshift_types::logic::{
    CallError, Candidate, EventFilter, NewTask, Observation, Question, Signable, SubmissionCertificate,
    SubmissionDecision, Task, Transaction, Trigger, TriggerPlan,
};

use super::bounds::{
    MAX_CALLDATA_BYTES, MAX_EXTENSION_BYTES, MAX_FILTERS, MAX_REQUEST_BYTES, address, bad_output, bytes, check_limit,
    key, number, payload, word,
};
use super::{wit, wit_directory, wit_lifecycle, wit_rotation, wit_source, wit_submission};
use crate::capability::ErrorFormatter;
use crate::capability::bindings::exports::eigenshift::observation::observer as wit_observer;
use crate::capability::chain::{from_block, from_log};
use crate::capability::secrets::Redactor;

pub(super) fn from_service(service: &Service) -> wit::Service {
    wit::Service {
        avs: service.avs.to_string(),
        chain_id: service.chain_id,
        service_manager: service.service_manager.to_vec(),
    }
}

pub(crate) fn from_task(task: &Task) -> wit::Task {
    wit::Task {
        index: task.index,
        request: task.request.to_vec(),
        service: from_service(&task.service),
        reference_block: from_block(&task.reference_block),
        reference_time: task.reference_time,
    }
}

pub(super) fn from_question(question: &Question) -> wit_observer::Question {
    wit_observer::Question {
        request: question.request.to_vec(),
        service: from_service(&question.service),
        reference_block: from_block(&question.reference_block),
        reference_time: question.reference_time,
    }
}

pub(super) fn from_observation(observation: &Observation) -> wit_observer::Observation {
    wit_observer::Observation {
        operator_id: observation.operator_id.0.to_vec(),
        stakes: observation.stakes.iter().map(|stake| stake.to_be_bytes_vec()).collect(),
        value: observation.value.to_vec(),
    }
}

pub(super) fn from_trigger(trigger: &Trigger) -> wit_source::Trigger {
    match trigger {
        Trigger::Timer { name, slot } => wit_source::Trigger::Timer((name.clone(), *slot)),
        Trigger::Event(log) => wit_source::Trigger::Event(from_log(log)),
        Trigger::Request(bytes) => wit_source::Trigger::Request(bytes.to_vec()),
    }
}

pub(super) fn from_certificate(certificate: &SubmissionCertificate) -> wit_submission::Certificate {
    wit_submission::Certificate {
        key: certificate.key.as_bytes().to_vec(),
        payload: certificate.payload.to_vec(),
        digest: certificate.digest.to_vec(),
        quorums: certificate.quorums.clone(),
        proof: certificate.proof.to_vec(),
    }
}

pub(super) fn from_candidate(candidate: &Candidate) -> wit_rotation::Candidate {
    wit_rotation::Candidate {
        operator_id: candidate.operator_id.0.to_vec(),
        stakes: candidate.stakes.iter().map(|stake| stake.to_be_bytes_vec()).collect(),
    }
}

/// Up to release 0.3, the Go SDK recovers from a panic, and returns `panic: MESSAGE (FILE:LINE)` as an ordinary error.
fn is_recovered_panic(why: &str) -> bool {
    let line = || why.strip_prefix("panic: ")?.strip_suffix(')')?.rsplit_once(".go:")?.1.parse::<u32>().ok();
    line().is_some() || why == "the callback called runtime.Goexit"
}

fn other_error(why: &str, formatter: &ErrorFormatter<'_>) -> CallError {
    let text = formatter.text(why);
    if is_recovered_panic(why) { CallError::Trap(text) } else { CallError::Guest(text) }
}

pub(super) fn task_error(error: wit::TaskError, formatter: &ErrorFormatter<'_>) -> CallError {
    formatter.hint.blame(match error {
        wit::TaskError::RetryAfterMs(ms) => CallError::RetryAfter(Duration::from_millis(ms.into())),
        wit::TaskError::NotApplicable(why) => CallError::NotApplicable(formatter.text(&why)),
        wit::TaskError::InvalidTask(why) => CallError::InvalidTask(formatter.text(&why)),
        wit::TaskError::Other(why) => other_error(&why, formatter),
    })
}

pub(super) fn source_error(error: wit_source::SourceError, formatter: &ErrorFormatter<'_>) -> CallError {
    formatter.hint.blame(match error {
        wit_source::SourceError::RetryAfterMs(ms) => CallError::RetryAfter(Duration::from_millis(ms.into())),
        wit_source::SourceError::InvalidTrigger(why) => CallError::InvalidTrigger(formatter.text(&why)),
        wit_source::SourceError::Other(why) => other_error(&why, formatter),
    })
}

pub(super) fn submission_error(error: wit_submission::SubmissionError, formatter: &ErrorFormatter<'_>) -> CallError {
    formatter.hint.blame(match error {
        wit_submission::SubmissionError::RetryAfterMs(ms) => CallError::RetryAfter(Duration::from_millis(ms.into())),
        wit_submission::SubmissionError::Other(why) => other_error(&why, formatter),
    })
}

pub(super) fn directory_error(error: wit_directory::DirectoryError, formatter: &ErrorFormatter<'_>) -> CallError {
    formatter.hint.blame(match error {
        wit_directory::DirectoryError::Unavailable(why) => CallError::Unavailable(formatter.text(&why)),
        wit_directory::DirectoryError::Other(why) => other_error(&why, formatter),
    })
}

pub(super) fn signables(
    items: Vec<wit_lifecycle::Signable>,
    max: u32,
    redactor: &Redactor,
) -> Result<Vec<Signable>, CallError> {
    check_limit("responses to sign", items.len(), max as usize)?;
    let mut keys = BTreeSet::new();
    let mut signables = Vec::with_capacity(items.len());
    for item in items {
        let key = key(item.key)?;
        if !keys.insert(key.clone()) {
            return Err(bad_output(format!("the response key {} twice", redactor.text(&key.to_string()))));
        }
        signables.push(Signable {
            key,
            payload: payload("a payload", item.payload)?,
            digest: word("a digest", &item.digest)?,
            extension: bytes("an extension", item.extension, MAX_EXTENSION_BYTES)?,
        });
    }
    Ok(signables)
}

pub(super) fn transaction(value: wit::Transaction) -> Result<Transaction, CallError> {
    Ok(Transaction {
        to: address("a transaction's receiver", &value.to)?,
        data: bytes("calldata", value.data, MAX_CALLDATA_BYTES)?,
        value: number("a transaction's value", &value.value)?,
    })
}

pub(super) fn filter(value: wit_source::EventFilter) -> Result<EventFilter, CallError> {
    check_limit("topics of a filter", value.topics0.len(), MAX_FILTERS)?;
    Ok(EventFilter {
        address: address("a filter's contract", &value.address)?,
        topics0: value.topics0.iter().map(|topic| word("a topic", topic)).collect::<Result<_, _>>()?,
    })
}

pub(super) fn plan(value: wit_source::Plan, max_keys: u32, redactor: &Redactor) -> Result<TriggerPlan, CallError> {
    Ok(match value {
        wit_source::Plan::Create(task) if !(1..=max_keys).contains(&task.keys_expected) => {
            return Err(bad_output(format!(
                "{} keys expected, the manifest allows 1 to {max_keys}",
                task.keys_expected
            )));
        }
        wit_source::Plan::Create(task) => TriggerPlan::Create(NewTask {
            index: task.index,
            request: bytes("a request", task.request, MAX_REQUEST_BYTES)?,
            keys_expected: task.keys_expected,
        }),
        wit_source::Plan::Transact(value) => TriggerPlan::Transact(transaction(value)?),
        wit_source::Plan::Ignore(why) => TriggerPlan::Ignore(redactor.text(&why)),
    })
}

pub(super) fn decision(value: wit_submission::Decision, redactor: &Redactor) -> Result<SubmissionDecision, CallError> {
    Ok(match value {
        wit_submission::Decision::Submit(value) => SubmissionDecision::Submit(transaction(value)?),
        wit_submission::Decision::NotYet => SubmissionDecision::NotYet,
        wit_submission::Decision::Fail(why) => SubmissionDecision::Fail(redactor.text(&why)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_that_an_older_go_sdk_recovered_is_told_from_an_error() {
        assert!(is_recovered_panic("panic: runtime error: index out of range [3] (claims/logic/claim.go:41)"));
        for why in ["panic: sell", "panic: sell (at 10:30)", "the service said: panic: no price (main.go:3)", ""] {
            assert!(!is_recovered_panic(why), "{why}");
        }
    }
}
