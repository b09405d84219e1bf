//! A recorded HTTP request in `tasks.toml`, with its response.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::time::Duration;

use eigenshift_config::url::UrlError;
use eigenshift_plugin::egress::Target;
use eigenshift_types::Bytes;
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use serde::Deserialize;
use toml_edit::{InlineTable, Table, value};

use super::learned::number;
use super::secrets::Redactor;
use super::tasks::TextOrHex;

/// A compressed body that expands beyond this size is recorded as it is.
const MAX_DECOMPRESSED_BYTES: u64 = 16 * 1024 * 1024;

/// A note about an unrecorded request includes the request body only up to this size.
const MAX_SHOWN_BODY_BYTES: usize = 1024;

/// Headers that describe a connection, which a replay does not have.
const CONNECTION_HEADERS: [&str; 5] = ["connection", "keep-alive", "trailer", "transfer-encoding", "upgrade"];

/// A header whose name contains one of these may carry a credential.
const CREDENTIAL_WORDS: [&str; 11] =
    ["api-key", "apikey", "auth", "cookie", "credential", "csrf", "jwt", "password", "secret", "session", "xsrf"];

/// A header with `token` in its name is a credential too, unless the name shows that it is a cursor or a quota.
const HARMLESS_TOKEN_WORDS: [&str; 4] = ["continuation", "limit", "next", "page"];

/// Whether a response header is recorded. A plugin may depend on any header, so only those with a reason are omitted.
fn is_recorded(name: &HeaderName) -> bool {
    let name = name.as_str();
    let has = |words: &[&str]| words.iter().any(|word| name.contains(word));
    let is_credential = has(&CREDENTIAL_WORDS) || (name.contains("token") && !has(&HARMLESS_TOKEN_WORDS));
    !is_credential && !CONNECTION_HEADERS.contains(&name)
}

/// Returns the headers to record. Repeated headers are joined, as RFC 9110 allows.
fn recorded_headers(headers: &HeaderMap, redactor: &Redactor) -> HeaderMap {
    let mut recorded = HeaderMap::new();
    for name in headers.keys().filter(|name| is_recorded(name)) {
        let values: Vec<&[u8]> = headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
        if let Ok(joined) = HeaderValue::from_bytes(&redactor.redact(&values.join(&b", "[..]))) {
            recorded.insert(name.clone(), joined);
        }
    }
    recorded
}

/// Returns the content of a response that is compressed with gzip. Otherwise it would be unreadable, and could hide a secret.
fn decompress(response: &http::Response<Bytes>) -> Option<Vec<u8>> {
    let coding = response.headers().get(CONTENT_ENCODING)?.as_bytes();
    if response.body().is_empty() || !(coding.eq_ignore_ascii_case(b"gzip") || coding.eq_ignore_ascii_case(b"x-gzip")) {
        return None;
    }
    let compressed: &[u8] = response.body();
    let mut content = Vec::new();
    MultiGzDecoder::new(compressed).take(MAX_DECOMPRESSED_BYTES + 1).read_to_end(&mut content).ok()?;
    (content.len() as u64 <= MAX_DECOMPRESSED_BYTES).then_some(content)
}

fn compress(content: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(content)?;
    encoder.finish()
}

/// The parts of a request that select its recording.
#[derive(Clone, Debug)]
pub(super) struct RequestKey {
    method: Method,
    url: String,
    body: Bytes,
}

impl RequestKey {
    pub fn of(request: &http::Request<Bytes>, redactor: &Redactor) -> Self {
        let url = String::from_utf8_lossy(&redactor.redact(request.uri().to_string().as_bytes())).into_owned();
        Self { method: request.method().clone(), url, body: redactor.redact(request.body()).into() }
    }

    /// Returns the entry that `tasks.toml` needs for this request. The user fills in the server's response.
    pub fn missing_entry(&self) -> String {
        let mut entry = Table::new();
        if self.method != Method::GET {
            entry.insert("method", value(self.method.as_str()));
        }
        entry.insert("url", value(&self.url));
        if (1..=MAX_SHOWN_BODY_BYTES).contains(&self.body.len()) {
            // The note is printed with an indent, which would change a string of several lines.
            let body = TextOrHex(self.body.clone());
            entry.insert("body", if self.body.contains(&b'\n') { value(body.to_text()) } else { body.to_item() });
        }
        entry.insert("returns", value(""));
        format!("[[task.http]]\n{entry}")
    }
}

/// `[[task.http]]`: an HTTP request and its response.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ExchangeTable {
    method: Option<String>,
    url: String,
    /// Body of the request. If it is omitted, the entry matches any body.
    body: Option<TextOrHex>,
    status: Option<u16>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    /// Body of the response.
    returns: Option<TextOrHex>,
    /// Whether the plugin receives `returns` compressed with gzip.
    #[serde(default)]
    gzip: bool,
    /// Whether the server was unreachable.
    #[serde(default)]
    fails: bool,
    #[serde(default, with = "eigenshift_config::text")]
    after: Duration,
    #[serde(default)]
    keep: bool,
}

/// A checked [`ExchangeTable`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "ExchangeTable")]
pub(super) struct Exchange {
    method: Method,
    /// The URL, in the form in which the plugin host reports it.
    url: String,
    body: Option<Bytes>,
    /// `None` if the server was unreachable.
    answer: Option<RecordedResponse>,
    /// The entry applies once this time has passed.
    pub after: Duration,
    /// Whether the author has staged this reply, so that a real one must not replace it.
    pub is_staged: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct RecordedResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
    is_gzip: bool,
}

/// Why a `[[task.http]]` table is invalid. The TOML parser adds the line.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExchangeTableError {
    #[error("{0:?} is not an HTTP method: write one like GET or POST")]
    Method(String),
    #[error("the url {url:?}: {source}")]
    Url { url: String, source: UrlError },
    #[error("the status: write 100 to 999")]
    Status,
    #[error("the headers: write names without spaces, and values on one line")]
    Headers,
    #[error("with `fails = true` there is no status and no header")]
    FailureWithResponse,
    #[error("write either `returns`, the response body, or `fails = true`")]
    ReturnsOrFails,
}

/// Inserts the headers in sorted order, so that a plugin sees the same order in every test.
fn parse_headers(headers: &BTreeMap<String, String>) -> Option<HeaderMap> {
    let mut parsed = HeaderMap::new();
    for (name, text) in headers {
        let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
        parsed.try_insert(name, HeaderValue::from_bytes(text.as_bytes()).ok()?).ok()?;
    }
    Some(parsed)
}

impl TryFrom<ExchangeTable> for Exchange {
    type Error = ExchangeTableError;

    fn try_from(table: ExchangeTable) -> Result<Self, ExchangeTableError> {
        let ExchangeTable { method, url, body, status, headers, returns, gzip, fails, after, keep } = table;
        let method = match method {
            Some(name) => name.to_uppercase().parse::<Method>().map_err(|_| ExchangeTableError::Method(name))?,
            None => Method::GET,
        };
        let (target, rest) = Target::of(&url).map_err(|source| ExchangeTableError::Url { url: url.clone(), source })?;
        let answer = match (returns, fails) {
            (Some(TextOrHex(body)), false) => {
                let status = status.map_or(Ok(StatusCode::OK), StatusCode::from_u16);
                let status = status.map_err(|_| ExchangeTableError::Status)?;
                let headers = parse_headers(&headers).ok_or(ExchangeTableError::Headers)?;
                Some(RecordedResponse { status, headers, body, is_gzip: gzip })
            }
            (None, true) if status.is_none() && headers.is_empty() => None,
            (None, true) => return Err(ExchangeTableError::FailureWithResponse),
            _ => return Err(ExchangeTableError::ReturnsOrFails),
        };
        let is_staged = keep || fails || !after.is_zero();
        Ok(Self { method, url: target.url(rest), body: body.map(|TextOrHex(body)| body), answer, after, is_staged })
    }
}

impl Exchange {
    /// Records a request that was sent over the network, with its response. Secrets are replaced with their placeholders.
    pub fn of(request: &http::Request<Bytes>, response: &http::Response<Bytes>, redactor: &Redactor) -> Self {
        let content = decompress(response);
        let is_gzip = content.is_some();
        let content = content.unwrap_or_else(|| response.body().to_vec());
        let answer = RecordedResponse {
            status: response.status(),
            headers: recorded_headers(response.headers(), redactor),
            body: redactor.redact(&content).into(),
            is_gzip,
        };
        let RequestKey { method, url, body } = RequestKey::of(request, redactor);
        Self {
            method,
            url,
            body: (!body.is_empty()).then_some(body),
            answer: Some(answer),
            after: Duration::ZERO,
            is_staged: false,
        }
    }

    /// Converts the exchange to its entry in `tasks.toml`.
    pub fn table(&self) -> Table {
        let mut table = Table::new();
        if self.method != Method::GET {
            table.insert("method", value(self.method.as_str()));
        }
        table.insert("url", value(&self.url));
        if let Some(body) = &self.body {
            table.insert("body", TextOrHex(body.clone()).to_item());
        }
        let Some(RecordedResponse { status, headers, body, is_gzip }) = &self.answer else {
            table.insert("fails", value(true));
            return table;
        };
        if *status != StatusCode::OK {
            table.insert("status", number(status.as_u16().into()));
        }
        let headers =
            headers.iter().filter_map(|(name, text)| Some((name.as_str(), std::str::from_utf8(text.as_bytes()).ok()?)));
        let headers: InlineTable = headers.collect();
        if !headers.is_empty() {
            table.insert("headers", value(headers));
        }
        if *is_gzip {
            table.insert("gzip", value(true));
        }
        table.insert("returns", TextOrHex(body.clone()).to_item());
        table
    }

    /// Whether this is the recorded exchange for a request.
    pub fn is_for(&self, request: &RequestKey) -> bool {
        self.method == request.method
            && self.url == request.url
            && self.body.as_ref().is_none_or(|body| *body == request.body)
    }

    /// Whether `new`, a result of [`Self::table`], records the request that this exchange is for.
    pub fn is_renewed_by(&self, new: &Table) -> bool {
        let text = |key: &str| new.get(key).and_then(|item| item.as_str());
        let body = text("body").and_then(|text| text.parse::<TextOrHex>().ok()).unwrap_or_default();
        text("method").unwrap_or("GET") == self.method.as_str()
            && text("url") == Some(self.url.as_str())
            && self.body.as_ref().is_none_or(|own| *own == body.0)
    }

    /// Returns the recorded response, or `None` if the server was unreachable.
    pub fn response(&self) -> Option<http::Response<Bytes>> {
        let RecordedResponse { status, headers, body, is_gzip } = self.answer.as_ref()?;
        let body: Bytes = if *is_gzip { compress(body).ok()?.into() } else { body.clone() };
        let mut headers = headers.clone();
        if *is_gzip {
            headers.entry(CONTENT_ENCODING).or_insert(HeaderValue::from_static("gzip"));
        }
        // Redaction, compression and edits change the length. A response without a body, as to HEAD, states the length of another one.
        if let Some(length) = headers.get_mut(CONTENT_LENGTH).filter(|_| !body.is_empty()) {
            *length = HeaderValue::from(body.len());
        }
        let mut response = http::Response::new(body);
        *response.status_mut() = *status;
        *response.headers_mut() = headers;
        Some(response)
    }
}

#[cfg(test)]
mod tests {
    use super::super::secrets::SecretValues;
    use super::super::tasks::parse;
    use super::*;

    fn redactor(secret: &str) -> Redactor {
        SecretValues::of(&[("key", secret)]).redactor()
    }

    fn request(in_url: &str, in_body: &str) -> http::Request<Bytes> {
        let body = Bytes::from(format!(r#"{{"key":"{in_body}"}}"#).into_bytes());
        http::Request::post(format!("https://api.example.org/v1?key={in_url}")).body(body).unwrap()
    }

    /// Records a response to a request with the secret `real/key+1`. Returns the entry's text, and the entry as a test reads it.
    fn recorded(headers: &[(&str, &str)], body: Vec<u8>) -> (String, Exchange) {
        let response = headers.iter().fold(http::Response::builder(), |head, (name, text)| head.header(*name, *text));
        let response = response.body(Bytes::from(body)).unwrap();
        let exchange = Exchange::of(&request("real%2Fkey%2B1", "real/key+1"), &response, &redactor("real/key+1"));
        let text = exchange.table().to_string();
        let tasks = parse(&format!("[[task]]\nname = \"a\"\nrequest = \"\"\n[[task.http]]\n{text}")).unwrap();
        let read = tasks.tasks[0].reads.exchanges[0].clone();
        (text, read)
    }

    #[test]
    fn a_recording_has_no_secret_and_matches_any_value_of_it() {
        let (text, exchange) =
            recorded(&[("location", "/v2?key=real%2fkey%2b1")], br#"{"you":"real\/key+1"}"#.to_vec());
        assert!(!text.contains("real") && text.contains(r#"{"you":"__secret_key__"}"#), "{text}");
        assert!(exchange.is_for(&RequestKey::of(&request("a%20test%20key", "a test key"), &redactor("a test key"))));
        assert!(!exchange.is_for(&RequestKey::of(&request("other", "a test key"), &redactor("a test key"))));
        assert_eq!(exchange.response().unwrap().headers()["location"], "/v2?key=__secret_key__");
    }

    #[test]
    fn all_headers_are_recorded_except_credentials_and_those_of_the_connection() {
        let kept = [("etag", "1"), ("link", "a"), ("link", "b"), ("retry-after", "3"), ("x-next-page-token", "2")];
        let omitted = ["set-cookie", "authorization", "x-api-key", "x-access-token", "transfer-encoding"];
        let headers = [kept.to_vec(), omitted.map(|name| (name, "private")).to_vec()].concat();
        let (text, exchange) = recorded(&headers, Vec::new());
        let response = exchange.response().unwrap();
        assert!(!text.contains("private") && response.headers().len() == 4, "{text}");
        assert_eq!(response.headers()["link"], "a, b");
    }

    #[test]
    fn a_compressed_body_is_recorded_as_text_and_replayed_compressed() {
        let headers = [("content-encoding", "gzip"), ("content-length", "1")];
        let (text, exchange) = recorded(&headers, compress(b"hello real/key+1").unwrap());
        assert!(text.contains("returns = \"hello __secret_key__\""), "{text}");
        let response = exchange.response().unwrap();
        assert_eq!(decompress(&response).unwrap(), b"hello __secret_key__");
        assert_eq!(response.headers()["content-length"], response.body().len().to_string().as_str());

        let (_, corrupt) = recorded(&headers, b"not gzip".to_vec());
        assert_eq!(corrupt.response().unwrap().body().to_vec(), b"not gzip");
    }
}
