//! An HTTP client for a node's public and admin APIs. Requests and replies are JSON.

use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::Env;
use eigenshift_env::http::Client;
use eigenshift_env::proxy::Proxies;
use eigenshift_types::Printable;
use http::{Method, Request, Response, Uri, header};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::requests::RequestCode;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum PostError {
    /// The URL has no host, or is not `http://`.
    #[error("{0:?} is not an http:// URL with a host; the operator's published URL is wrong")]
    Url(String),
    #[error("the request body cannot be encoded as JSON: {0}")]
    Encode(serde_json::Error),
    /// A header's name or value has a character that HTTP does not allow.
    #[error("a request header is invalid: {0}")]
    Header(http::Error),
    #[error("{url}: {why}")]
    Unreachable { url: String, why: String },
    #[error("{url} did not reply within {timeout:?}")]
    Timeout { url: String, timeout: Duration },
    /// The node rejected the request. The code and message come from the reply body.
    #[error("{status} {code}: {message}")]
    Refused { status: u16, code: String, message: String },
    /// The reply is not the expected JSON.
    #[error("{url} sent an unexpected reply")]
    Answer { url: String },
}

#[derive(serde::Deserialize)]
struct ErrorBody {
    code: String,
    message: String,
}

const MAX_REPLY_BYTES: usize = 4 * 1024 * 1024;
/// Longer error codes and messages are truncated.
const MAX_TEXT_BYTES: usize = 512;

fn printable(text: &str) -> String {
    Printable::Blanked.of(text.get(..text.floor_char_boundary(MAX_TEXT_BYTES)).unwrap_or_default())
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

    /// Posts `body` as JSON to `base` + `path`, and reads a reply of at most 4 MiB. Does not follow redirects.
    pub async fn post<A: DeserializeOwned>(
        &self,
        base: &str,
        path: &str,
        body: &impl Serialize,
        timeout: Duration,
    ) -> Result<A, PostError> {
        self.post_with(base, path, &[], body, timeout).await
    }

    /// Like [`HttpClient::post`], with extra headers.
    pub async fn post_with<A: DeserializeOwned>(
        &self,
        base: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &impl Serialize,
        timeout: Duration,
    ) -> Result<A, PostError> {
        let body = serde_json::to_vec(body).map_err(PostError::Encode)?;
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
        self.exchange(timeout, &url, request).await
    }

    /// Gets JSON of at most 4 MiB from `base` + `path`.
    pub async fn get<A: DeserializeOwned>(&self, base: &str, path: &str, timeout: Duration) -> Result<A, PostError> {
        self.get_with(base, path, &[], timeout).await
    }

    /// Like [`HttpClient::get`], with extra headers.
    pub async fn get_with<A: DeserializeOwned>(
        &self,
        base: &str,
        path: &str,
        headers: &[(&str, &str)],
        timeout: Duration,
    ) -> Result<A, PostError> {
        let url = url(base, path);
        let request = request(&url, Method::GET, headers, Bytes::new())?;
        self.exchange(timeout, &url, request).await
    }

    #[eigenshift_env::boxed]
    async fn send_with_timeout(
        &self,
        timeout: Duration,
        url: &str,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, PostError> {
        tokio::select! {
            reply = self.client.send(request, MAX_REPLY_BYTES) => {
                reply.map_err(|error| PostError::Unreachable { url: url.to_owned(), why: error.to_string() })
            }
            () = self.env.clock.sleep(timeout) => Err(PostError::Timeout { url: url.to_owned(), timeout }),
        }
    }

    async fn exchange<A: DeserializeOwned>(
        &self,
        timeout: Duration,
        url: &str,
        request: Request<Bytes>,
    ) -> Result<A, PostError> {
        let reply = self.send_with_timeout(timeout, url, request).await?;
        let status = reply.status();
        let bytes = reply.into_body();
        if !status.is_success() {
            let error_body = serde_json::from_slice::<ErrorBody>(&bytes);
            // `/readyz` returns its regular body with status 503.
            if error_body.is_err()
                && let Ok(value) = serde_json::from_slice(&bytes)
            {
                return Ok(value);
            }
            let error_body = error_body.unwrap_or_else(|_| ErrorBody {
                code: RequestCode::NoReason.code().to_owned(),
                message: "the reply contains no reason".to_owned(),
            });
            let ErrorBody { code, message } = error_body;
            return Err(PostError::Refused {
                status: status.as_u16(),
                code: printable(&code),
                message: printable(&message),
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
    request.body(body).map_err(PostError::Header)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[tokio::test]
    async fn a_body_that_cannot_be_encoded_is_not_blamed_on_the_url() {
        // The keys of a JSON object must be strings.
        let body = BTreeMap::from([((1, 2), 3)]);
        let posted = HttpClient::new(&Env::real()).post::<()>("", "/", &body, Duration::ZERO).await;
        assert!(matches!(posted, Err(PostError::Encode(_))), "{posted:?}");
    }

    #[test]
    fn an_invalid_header_is_not_blamed_on_the_url() {
        let built = request("http://node.invalid/", Method::POST, &[("idempotency-key", "a\nb")], Bytes::new());
        assert!(matches!(built, Err(PostError::Header(_))), "{built:?}");
    }
}
