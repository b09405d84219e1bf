//! A client for `POST /chat/completions` of OpenAI's API, and of compatible servers.

use eigenshift_guest::http::{Request, Response};
use eigenshift_guest::{TaskError, config, secrets, warn};
use serde_json::{Value, json};

/// Every operator must provide each secret of a manifest. This value stands for none.
const NO_KEY: &[u8] = b"no-api-key";

/// Codes of errors that the prompt causes, so that a retry would fail too.
const PROMPT_ERRORS: [&str; 3] = ["content_filter", "context_length_exceeded", "invalid_prompt"];

const MIN_RETRY_MS: u32 = 1_000;
/// Rate limits usually count per minute.
const RATE_LIMIT_RETRY_MS: u32 = 60_000;
const MAX_RETRY_MS: u32 = 600_000;

/// Asks the operator's model. Returns its reply without the reasoning, or `None` if it refused or did not finish.
pub fn complete(instructions: &str, prompt: &str) -> Result<Option<String>, TaskError> {
    let max_tokens = setting("max-tokens")?.parse::<u32>().ok().filter(|tokens| *tokens > 0);
    let max_tokens = max_tokens.ok_or_else(|| TaskError::Other("set `max-tokens` to a positive number".to_owned()))?;
    // OpenAI's reasoning models refuse `temperature` and the older `max_tokens`.
    let body = json!({
        "model": setting("model")?,
        "messages": [{ "role": "system", "content": instructions }, { "role": "user", "content": prompt }],
        "max_completion_tokens": max_tokens,
    });
    let url = format!("{}/chat/completions", setting("base-url")?.trim_end_matches('/'));
    let mut request = Request::post(url, body.to_string()).header("content-type", "application/json");
    let key = secrets::get("api-key")?;
    if key.trim_ascii() != NO_KEY {
        request = request.header("authorization", [b"Bearer ", key.trim_ascii()].concat());
    }
    read(&request.send()?)
}

fn setting(key: &str) -> Result<String, TaskError> {
    config::get(key)?.ok_or_else(|| TaskError::Other(format!("set `{key}` in the AVS's `config`")))
}

/// Interprets the endpoint's reply, as [`complete`] describes.
pub fn read(reply: &Response) -> Result<Option<String>, TaskError> {
    // A proxy's error page is not JSON.
    let body: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    let text = |path| body.pointer(path).and_then(Value::as_str);
    let status = reply.status;
    if status == 200 && body.pointer("/choices/0/message").is_some_and(Value::is_object) {
        return Ok(match text("/choices/0/finish_reason") {
            Some("length") => {
                warn!("the model's reply was cut off: raise `max-tokens`");
                None
            }
            Some("content_filter") => None,
            // The content is null after a refusal.
            _ => text("/choices/0/message/content").map(|content| without_reasoning(content).to_owned()),
        });
    }
    // The message may describe the operator's account. It stays in the log, because other members see errors.
    warn!("the endpoint replied with status {status}: {:.200}", text("/error/message").unwrap_or("no completion"));
    match (status, text("/error/code"), retry_after_ms(reply)) {
        (400, Some(code), _) if PROMPT_ERRORS.contains(&code) => Ok(None),
        // The account has no credit, which only the operator can fix.
        (429, Some("insufficient_quota"), _) => Err(TaskError::RetryAfterMs(MAX_RETRY_MS)),
        (429 | 500.., _, Some(delay)) => Err(TaskError::RetryAfterMs(delay)),
        (429, ..) => Err(TaskError::RetryAfterMs(RATE_LIMIT_RETRY_MS)),
        _ => Err(TaskError::Other(format!("no completion (status {status}): check `base-url`, `model` and `api-key`"))),
    }
}

/// Some servers leave the reasoning in the content. Its opening tag may be part of their prompt template.
fn without_reasoning(content: &str) -> &str {
    content.rsplit_once("</think>").map_or(content, |(_, conclusion)| conclusion).trim()
}

/// Ignores a `Retry-After` that is a date, because a plugin does not know the current time.
fn retry_after_ms(reply: &Response) -> Option<u32> {
    let number = |header: &str| {
        let (_, value) = reply.headers.iter().find(|(name, _)| name == header)?;
        std::str::from_utf8(value).ok()?.trim().parse::<f64>().ok().filter(|number| *number >= 0.0)
    };
    let delay = number("retry-after-ms").or_else(|| Some(number("retry-after")? * 1000.0))?;
    Some((delay.ceil() as u32).clamp(MIN_RETRY_MS, MAX_RETRY_MS))
}
