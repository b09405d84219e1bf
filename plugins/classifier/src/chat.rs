//! A client for `POST /chat/completions` of OpenAI's API, and of compatible servers.

use eigenshift_guest::http::{Request, Response};
use eigenshift_guest::{TaskError, config, secrets, warn};
use serde_json::{Value, json};

/// Every operator must provide each secret of a manifest. This value stands for none.
const NO_KEY: &[u8] = b"no-api-key";

/// Codes of errors that the prompt causes, so that a retry would fail too.
const PROMPT_ERRORS: [&str; 2] = ["content_filter", "invalid_prompt"];
/// How OpenAI, vLLM and llama.cpp say that prompt and token limit exceed the model's context.
const OVERFLOW_WORDS: [&str; 4] = ["context_length", "context length", "context_size", "context size"];
/// The reasons with which a complete reply ends. Any other may stand for a provider's failure.
const FINISHED: [&str; 5] = ["stop", "eos", "eos_token", "end_turn", "stop_sequence"];

const MIN_RETRY_MS: u32 = 1_000;
/// Rate limits usually count per minute.
const RATE_LIMIT_RETRY_MS: u32 = 60_000;
const MAX_RETRY_MS: u32 = 600_000;

/// Asks the operator's model. Returns its reply without the reasoning, or `None` if it refused or did not finish.
pub fn complete(instructions: &str, prompt: &str) -> Result<Option<String>, TaskError> {
    let max_tokens = setting("max-tokens")?.parse::<u32>().ok().filter(|tokens| *tokens > 0);
    let max_tokens = max_tokens.ok_or_else(|| TaskError::Other("set `max-tokens` to a positive number".to_owned()))?;
    let url = format!("{}/chat/completions", setting("base-url")?.trim_end_matches('/'));
    let model = setting("model")?;
    let messages = json!([{ "role": "system", "content": instructions }, { "role": "user", "content": prompt }]);
    // Ollama ignores any other limit. Without the temperature it samples, so equal models would disagree.
    let classic = json!({ "model": model, "messages": messages, "max_tokens": max_tokens, "temperature": 0 });
    // OpenAI's reasoning models refuse both, also behind a gateway.
    let modern = json!({ "model": model, "messages": messages, "max_completion_tokens": max_tokens });
    let reply = post(&url, if url.starts_with("https://api.openai.com/") { &modern } else { &classic })?;
    if is_refused_for(&reply, &OVERFLOW_WORDS) {
        // The rest of the context is then a lower limit than `max-tokens`.
        read(&post(&url, &json!({ "model": model, "messages": messages, "temperature": 0 }))?)
    } else if is_refused_for(&reply, &["max_tokens", "temperature"]) {
        read(&post(&url, &modern)?)
    } else {
        read(&reply)
    }
}

/// Whether the endpoint has refused the request, and mentions one of these words. Servers share no format for errors.
fn is_refused_for(reply: &Response, words: &[&str]) -> bool {
    matches!(reply.status, 400 | 422) && words.iter().any(|word| String::from_utf8_lossy(&reply.body).contains(word))
}

fn post(url: &str, body: &Value) -> Result<Response, TaskError> {
    let mut request = Request::post(url, body.to_string()).header("content-type", "application/json");
    let key = secrets::get("api-key")?;
    if key.trim_ascii() != NO_KEY {
        request = request.header("authorization", [b"Bearer ", key.trim_ascii()].concat());
    }
    Ok(request.send()?)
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
    // A gateway sends its status before it hears from the provider.
    let error =
        ["/error", "/choices/0/error"].into_iter().find_map(|path| body.pointer(path).filter(|error| !error.is_null()));
    if status == 200 && error.is_none() {
        let content = content_text(body.pointer("/choices/0/message/content"));
        let is_refusal = text("/choices/0/message/refusal").is_some_and(|refusal| !refusal.is_empty());
        match text("/choices/0/finish_reason") {
            Some("length") => {
                warn!("the model's reply was cut off: raise `max-tokens`");
                return Ok(None);
            }
            reason if is_refusal || reason == Some("content_filter") => return Ok(None),
            Some(reason) if FINISHED.contains(&reason) && !content.trim().is_empty() => {
                return Ok(Some(without_reasoning(&content).to_owned()));
            }
            _ => {}
        }
    }
    // The message may describe the operator's account. It stays in the log, because other members see errors.
    let message = error.map_or_else(|| String::from_utf8_lossy(&reply.body).into_owned(), Value::to_string);
    warn!("the endpoint replied with status {status}: {:.300}", text("/error/message").unwrap_or(message.trim()));
    match (status, text("/error/code"), retry_after_ms(reply)) {
        (400, Some(code), _) if PROMPT_ERRORS.contains(&code) => Ok(None),
        // The account has no credit, which only the operator can fix.
        (429, Some("insufficient_quota"), _) => Err(TaskError::RetryAfterMs(MAX_RETRY_MS)),
        (429 | 500.., _, Some(delay)) => Err(TaskError::RetryAfterMs(delay)),
        (429, ..) => Err(TaskError::RetryAfterMs(RATE_LIMIT_RETRY_MS)),
        _ if is_refused_for(reply, &OVERFLOW_WORDS) => {
            Err(TaskError::Other("the model's context is too small: enlarge it, or lower `max-tokens`".to_owned()))
        }
        (200 | 500.., ..) => {
            Err(TaskError::Other(format!("the provider failed (status {status}): see the operator's log")))
        }
        _ => Err(TaskError::Other(format!("no completion (status {status}): check `base-url`, `model` and `api-key`"))),
    }
}

/// The content is a text, or a list of parts, some of which may be reasoning.
fn content_text(content: Option<&Value>) -> String {
    match content {
        Some(Value::Array(parts)) => {
            let texts = parts.iter().filter(|part| part.get("type").is_some_and(|kind| kind == "text"));
            texts.filter_map(|part| part.get("text")?.as_str()).collect()
        }
        content => content.and_then(Value::as_str).unwrap_or_default().to_owned(),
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
