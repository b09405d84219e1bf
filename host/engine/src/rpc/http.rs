//! An HTTP client for the listeners of nodes: JSON in, JSON out.

use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::Env;
use eigenshift_env::http::Client;
use eigenshift_env::proxy::Proxies;
use http::{Method, Request, Uri, header};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Why a request has no answer.
#[derive(Debug, thiserror::Error)]
pub enum PostError {
    /// The URL has no host, or is not `http://`.
    #[error("{0:?} is no http:// URL with a host; the operator's published URL is wrong")]
    Url(String),
    #[error("{url}: {why}")]
    Unreachable { url: String, why: String },
    #[error("{url} did not answer within {timeout:?}")]
    Timeout { url: String, timeout: Duration },
    /// The node refused the request. Code and message are from the answer's body.
    #[error("{status} {code}: {message}")]
    Refused { status: u16, code: String, message: String },
    /// The answer is not the JSON that belongs to the request.
    #[error("{url} answered with something else than was asked for")]
    Answer { url: String },
}

#[derive(serde::Deserialize)]
struct ErrorBody {
    code: String,
    message: String,
}

const MAX_ANSWER: usize = 4 * 1024 * 1024;
/// Longest code and longest message of a refusal, in bytes. Longer ones are cut.
const MAX_TEXT: usize = 512;

fn shortened(mut text: String) -> String {
    let mut end = text.len().min(MAX_TEXT);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
    text
}

/// Keeps connections open between requests. Cheap to clone.
#[derive(Clone)]
pub struct HttpClient {
    env: Env,
    client: Client,
}

impl HttpClient {
    /// A client over the environment's network.
    #[must_use]
    pub fn new(env: &Env) -> Self {
        Self { env: env.clone(), client: Client::new(env, None, Proxies::default()) }
    }

    /// Posts `body` as JSON to `base` + `path`, and reads an answer of at most 4 MiB. Does not follow redirects.
    pub async fn post<A: DeserializeOwned>(
        &self,
        base: &str,
        path: &str,
        body: &impl Serialize,
        timeout: Duration,
    ) -> Result<A, PostError> {
        self.post_with(base, path, &[], body, timeout).await
    }

    /// Posts as [`HttpClient::post`] does, with more headers.
    pub async fn post_with<A: DeserializeOwned>(
        &self,
        base: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &impl Serialize,
        timeout: Duration,
    ) -> Result<A, PostError> {
        let body = serde_json::to_vec(body).map_err(|_| PostError::Url(url(base, path)))?;
        self.post_bytes(base, path, headers, body.into(), timeout).await
    }

    /// Posts bytes instead of JSON.
    pub async fn post_bytes<A: DeserializeOwned>(
        &self,
        base: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
        timeout: Duration,
    ) -> Result<A, PostError> {
        let url = url(base, path);
        let request = request(&url, Method::POST, headers, body)?;
        self.within(timeout, url, request).await
    }

    /// Gets JSON of at most 4 MiB from `base` + `path`.
    pub async fn get<A: DeserializeOwned>(&self, base: &str, path: &str, timeout: Duration) -> Result<A, PostError> {
        self.get_with(base, path, &[], timeout).await
    }

    /// Gets as [`HttpClient::get`] does, with more headers.
    pub async fn get_with<A: DeserializeOwned>(
        &self,
        base: &str,
        path: &str,
        headers: &[(&str, &str)],
        timeout: Duration,
    ) -> Result<A, PostError> {
        let url = url(base, path);
        let request = request(&url, Method::GET, headers, Bytes::new())?;
        self.within(timeout, url, request).await
    }

    async fn within<A: DeserializeOwned>(
        &self,
        timeout: Duration,
        url: String,
        request: Request<Bytes>,
    ) -> Result<A, PostError> {
        tokio::select! {
            answer = self.exchange(&url, request) => answer,
            () = self.env.clock.sleep(timeout) => Err(PostError::Timeout { url: url.clone(), timeout }),
        }
    }

    async fn exchange<A: DeserializeOwned>(&self, url: &str, request: Request<Bytes>) -> Result<A, PostError> {
        let reply = self.client.send(request, MAX_ANSWER).await;
        let reply = reply.map_err(|error| PostError::Unreachable { url: url.to_owned(), why: error.to_string() })?;
        let status = reply.status();
        let bytes = reply.into_body();
        if !status.is_success() {
            let said = serde_json::from_slice::<ErrorBody>(&bytes);
            // `/readyz` answers 503 with what was asked for.
            if said.is_err()
                && let Ok(answer) = serde_json::from_slice(&bytes)
            {
                return Ok(answer);
            }
            let said = said.unwrap_or_else(|_| ErrorBody {
                code: "unknown".to_owned(),
                message: "the answer holds no reason".to_owned(),
            });
            let ErrorBody { code, message } = said;
            return Err(PostError::Refused {
                status: status.as_u16(),
                code: shortened(code),
                message: shortened(message),
            });
        }
        serde_json::from_slice(&bytes).map_err(|_| PostError::Answer { url: url.to_owned() })
    }
}

fn url(base: &str, path: &str) -> String {
    format!("{}{path}", base.trim_end_matches('/'))
}

fn request(url: &str, method: Method, headers: &[(&str, &str)], body: Bytes) -> Result<Request<Bytes>, PostError> {
    let invalid = || PostError::Url(url.to_owned());
    let uri: Uri = url.parse().map_err(|_| invalid())?;
    if uri.scheme_str() != Some("http") || uri.host().is_none() {
        return Err(invalid());
    }
    let mut request = Request::builder().method(method).uri(uri).header(header::CONTENT_TYPE, "application/json");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(body).map_err(|_| invalid())
}
