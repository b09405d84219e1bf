//! A recorded HTTP request in `tasks.toml`, with its response.

use std::collections::HashMap;

use eigenshift_config::url::UrlError;
use eigenshift_plugin::egress::Target;
use eigenshift_types::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Method, StatusCode};
use serde::Deserialize;
use toml_edit::{InlineTable, Table, value};

use super::learned::number;
use super::tasks::TextOrHex;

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
    headers: HashMap<String, String>,
    /// Body of the response.
    returns: Option<TextOrHex>,
    /// Whether the server was unreachable.
    #[serde(default)]
    fails: bool,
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
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct RecordedResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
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

impl TryFrom<ExchangeTable> for Exchange {
    type Error = ExchangeTableError;

    fn try_from(table: ExchangeTable) -> Result<Self, ExchangeTableError> {
        let ExchangeTable { method, url, body, status, headers, returns, fails } = table;
        let method = match method {
            Some(name) => name.to_uppercase().parse::<Method>().map_err(|_| ExchangeTableError::Method(name))?,
            None => Method::GET,
        };
        let (target, after) =
            Target::of(&url).map_err(|source| ExchangeTableError::Url { url: url.clone(), source })?;
        let answer = match (returns, fails) {
            (Some(TextOrHex(body)), false) => {
                let status = status.map_or(Ok(StatusCode::OK), StatusCode::from_u16);
                let status = status.map_err(|_| ExchangeTableError::Status)?;
                let headers = HeaderMap::try_from(&headers).map_err(|_| ExchangeTableError::Headers)?;
                Some(RecordedResponse { status, headers, body })
            }
            (None, true) if status.is_none() && headers.is_empty() => None,
            (None, true) => return Err(ExchangeTableError::FailureWithResponse),
            _ => return Err(ExchangeTableError::ReturnsOrFails),
        };
        Ok(Self { method, url: target.url(after), body: body.map(|TextOrHex(body)| body), answer })
    }
}

impl Exchange {
    /// Records a request that was sent over the network, with its response.
    pub fn of(request: &http::Request<Bytes>, response: &http::Response<Bytes>) -> Self {
        let kind = response.headers().get(CONTENT_TYPE);
        let answer = RecordedResponse {
            status: response.status(),
            headers: kind.map(|kind| (CONTENT_TYPE, kind.clone())).into_iter().collect(),
            body: response.body().clone(),
        };
        let body = (!request.body().is_empty()).then(|| request.body().clone());
        Self { method: request.method().clone(), url: request.uri().to_string(), body, answer: Some(answer) }
    }

    /// Converts the exchange to its entry in `tasks.toml`.
    pub fn table(&self) -> Table {
        let mut table = Table::new();
        if self.method != Method::GET {
            table.insert("method", value(self.method.as_str()));
        }
        table.insert("url", value(&self.url));
        if let Some(body) = &self.body {
            table.insert("body", value(TextOrHex(body.clone()).to_text()));
        }
        let Some(RecordedResponse { status, headers, body }) = &self.answer else {
            table.insert("fails", value(true));
            return table;
        };
        if *status != StatusCode::OK {
            table.insert("status", number(status.as_u16().into()));
        }
        let headers = headers.iter().filter_map(|(name, text)| Some((name.as_str(), text.to_str().ok()?)));
        let headers: InlineTable = headers.collect();
        if !headers.is_empty() {
            table.insert("headers", value(headers));
        }
        table.insert("returns", value(TextOrHex(body.clone()).to_text()));
        table
    }

    /// Whether this is the recorded exchange for a request.
    pub fn is_for(&self, request: &http::Request<Bytes>) -> bool {
        self.method == request.method()
            && request.uri() == self.url.as_str()
            && self.body.as_ref().is_none_or(|body| body == request.body())
    }

    /// Returns the recorded response, or `None` if the server was unreachable.
    pub fn response(&self) -> Option<http::Response<Bytes>> {
        let RecordedResponse { status, headers, body } = self.answer.as_ref()?;
        let mut response = http::Response::new(body.clone());
        *response.status_mut() = *status;
        response.headers_mut().clone_from(headers);
        Some(response)
    }
}
