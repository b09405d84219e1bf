//! Call the service: build its request, and parse its answers.

use std::fmt::Arguments;

use eigenshift_guest::alloy_primitives::hex;
use eigenshift_guest::codec::Malformed;
use eigenshift_guest::http::Request;
use eigenshift_guest::{OutsideError, Rejection, Task, TaskError, warn};
use serde_json::json;
use serde_json::value::RawValue;

use crate::abi::{self, JsonError};
use crate::settings::{Answer, Question, Settings};

/// Longest answer that the host accepts, in bytes.
const MAX_ANSWER_BYTES: usize = 16 * 1024;

/// Why the service's reply cannot be used.
#[derive(Debug, thiserror::Error)]
enum AnswerError {
    #[error("the answer is not JSON: check the service, and its URL")]
    NotJson,
    #[error("several answers need config.key in avs.toml")]
    NoKey,
    #[error(transparent)]
    Json(#[from] JsonError),
    #[error("the answer has {0} bytes, more than {MAX_ANSWER_BYTES}")]
    TooLarge(usize),
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error(transparent)]
    Rejected(#[from] Rejection),
}

/// Asks the service for the answers to a task.
pub fn ask(settings: &Settings, task: &Task<Question>) -> Result<Vec<Answer>, TaskError> {
    let request = Request::post(&settings.url, question(task)).header("content-type", "application/json");
    let response = request.send().map_err(|OutsideError { why, .. }| {
        let url = &settings.url;
        retry_later(
            "service-unreachable",
            format_args!(
                "{url}: {why}; start the service, and allow its address with http-addresses in eigenshift.toml"
            ),
        )
    })?;
    if !(200..300).contains(&response.status) {
        return Err(retry_later(
            "service-status",
            format_args!("the service returned the status {}; see its log", response.status),
        ));
    }
    answers(settings, task.index, &response.body)
}

/// Returns the body of the request to the service.
pub fn question(task: &Task<Question>) -> String {
    json!({
        "task": task.index,
        "block": { "number": task.reference_block.number, "hash": task.reference_block.hash.to_string() },
        "time": task.reference_time,
        "request": task.request.fields,
        "raw": hex::encode_prefixed(&task.request.bytes),
    })
    .to_string()
}

/// Reads what the service returned: an answer, or a list of answers with different response keys.
pub fn answers(settings: &Settings, task: u32, body: &[u8]) -> Result<Vec<Answer>, TaskError> {
    let unusable = |why: AnswerError| retry_later("service-answer", format_args!("{why}; correct the service"));
    let one = |json| answer(settings, task, json).map_err(unusable);
    match serde_json::from_slice::<Vec<&RawValue>>(body) {
        Ok(list) if list.is_empty() => Err(TaskError::NotApplicable("the service has no answer".to_owned())),
        Ok(list) if list.len() > 1 && !settings.has_keys() => Err(unusable(AnswerError::NoKey)),
        Ok(list) => list.into_iter().map(one).collect(),
        Err(_) => {
            let json = serde_json::from_slice(body).map_err(|_| unusable(AnswerError::NotJson))?;
            Ok(vec![one(json)?])
        }
    }
}

fn answer(settings: &Settings, task: u32, json: &RawValue) -> Result<Answer, AnswerError> {
    let bytes = abi::from_json(&settings.answer, json)?.abi_encode();
    if bytes.len() > MAX_ANSWER_BYTES {
        return Err(AnswerError::TooLarge(bytes.len()));
    }
    let answer = settings.answer(&bytes)?;
    // The cluster would blame the plugin for an answer that it rejects, and roll back its version.
    answer.check(task)?;
    Ok(answer)
}

/// Makes the host ask again, until the task ends. The host writes the reason only to detailed logs, so it is logged here
/// too.
fn retry_later(code: &str, why: Arguments<'_>) -> TaskError {
    warn!("{code}: {why}");
    TaskError::Other(format!("{code}: {why}"))
}
