//! The imports that reach outside the sandbox: `wasi:config`, `wasi:http`, `wasi:keyvalue` and `eigenshift:secrets`.

use std::fmt::Debug;

use crate::OutsideError;
use crate::http::{Request, Response};
use crate::wit::outside::eigenshift::secrets::store as secrets;
use crate::wit::outside::wasi::config::store as config;
use crate::wit::outside::wasi::http::outgoing_handler::handle;
use crate::wit::outside::wasi::http::types::{
    ErrorCode, Fields, IncomingResponse, Method, OutgoingBody, OutgoingRequest, Scheme,
};
use crate::wit::outside::wasi::io::streams::StreamError;
use crate::wit::outside::wasi::keyvalue::{atomics, store};

/// Maximum size of one write to a stream, in bytes.
const CHUNK: usize = 4096;

impl From<config::Error> for OutsideError {
    fn from(error: config::Error) -> Self {
        let (config::Error::Upstream(why) | config::Error::Io(why)) = error;
        Self::new("config", why)
    }
}

impl From<secrets::SecretError> for OutsideError {
    fn from(error: secrets::SecretError) -> Self {
        match error {
            secrets::SecretError::AccessDenied => Self::denied("secrets"),
            secrets::SecretError::NoSuchSecret => Self::new("secrets", "avs.toml lists no secret with this name"),
            secrets::SecretError::Other(why) => Self::new("secrets", why),
        }
    }
}

impl From<store::Error> for OutsideError {
    fn from(error: store::Error) -> Self {
        match error {
            store::Error::AccessDenied => Self::denied("keyvalue"),
            store::Error::NoSuchStore => Self::new("keyvalue", "there is no store"),
            store::Error::Other(why) => Self::new("keyvalue", why),
        }
    }
}

pub(crate) fn config(key: &str) -> Result<Option<String>, OutsideError> {
    Ok(config::get(key)?)
}

pub(crate) fn secret(name: &str) -> Result<Vec<u8>, OutsideError> {
    Ok(secrets::open(name)?.reveal()?)
}

pub(crate) fn value(key: &str) -> Result<Option<Vec<u8>>, OutsideError> {
    Ok(store::open("")?.get(key)?)
}

pub(crate) fn set_value(key: &str, value: &[u8]) -> Result<(), OutsideError> {
    Ok(store::open("")?.set(key, value)?)
}

pub(crate) fn delete_value(key: &str) -> Result<(), OutsideError> {
    Ok(store::open("")?.delete(key)?)
}

pub(crate) fn increment(key: &str, by: i64) -> Result<i64, OutsideError> {
    Ok(atomics::increment(&store::open("")?, key, by)?)
}

fn method(name: &str) -> Method {
    match name {
        "GET" => Method::Get,
        "HEAD" => Method::Head,
        "POST" => Method::Post,
        "PUT" => Method::Put,
        "DELETE" => Method::Delete,
        "PATCH" => Method::Patch,
        other => Method::Other(other.to_owned()),
    }
}

pub(crate) fn send(request: &Request) -> Result<Response, OutsideError> {
    let (scheme, rest) = request.url.split_once("://").ok_or_else(|| failed("the URL has no http:// or https://"))?;
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    // The URL itself may hold a key, so errors name only the host.
    let wrong = |why: &dyn Debug| failed(format!("{authority}: {why:?}"));
    let mut headers = request.headers.clone();
    if !request.body.is_empty() {
        // Without the length, the body is sent in chunks, and simple servers cannot read them.
        headers.push(("content-length".to_owned(), request.body.len().to_string().into_bytes()));
    }
    let headers = Fields::from_list(&headers).map_err(|error| wrong(&error))?;
    let outgoing = OutgoingRequest::new(headers);
    let scheme = match scheme {
        "https" => Scheme::Https,
        "http" => Scheme::Http,
        other => Scheme::Other(other.to_owned()),
    };
    let is_set = outgoing.set_method(&method(&request.method)).is_ok()
        && outgoing.set_scheme(Some(&scheme)).is_ok()
        && outgoing.set_authority(Some(authority)).is_ok()
        && outgoing.set_path_with_query(Some(&path)).is_ok();
    if !is_set {
        return Err(failed("the method or the URL is not valid"));
    }
    let body = outgoing.body().map_err(|()| failed("the request has no body"))?;
    let pending = handle(outgoing, None).map_err(|error| refused(authority, &error))?;
    // When the connection fails, this does too, and `pending` has the reason.
    let _ = write(body, &request.body);
    pending.subscribe().block();
    match pending.get() {
        Some(Ok(Ok(response))) => read(authority, &response),
        Some(Ok(Err(error))) => Err(refused(authority, &error)),
        _ => Err(failed(format!("{authority} gave no response"))),
    }
}

fn failed(why: impl Into<String>) -> OutsideError {
    OutsideError::new("http", why)
}

fn refused(authority: &str, error: &ErrorCode) -> OutsideError {
    match error {
        ErrorCode::HttpRequestDenied => failed(format!("the operator's host refuses requests to {authority}")),
        other => failed(format!("{authority}: {other:?}")),
    }
}

fn write(body: OutgoingBody, bytes: &[u8]) -> Option<()> {
    let stream = body.write().ok()?;
    for part in bytes.chunks(CHUNK) {
        stream.blocking_write_and_flush(part).ok()?;
    }
    // The body can only end after its stream.
    drop(stream);
    OutgoingBody::finish(body, None).ok()
}

fn read(authority: &str, response: &IncomingResponse) -> Result<Response, OutsideError> {
    let no_body = |()| failed(format!("{authority}: the response has no body"));
    let body = response.consume().map_err(no_body)?;
    let stream = body.stream().map_err(no_body)?;
    let mut bytes = Vec::new();
    loop {
        match stream.blocking_read(64 * 1024) {
            Ok(part) => bytes.extend(part),
            Err(StreamError::Closed) => break,
            Err(StreamError::LastOperationFailed(error)) => {
                return Err(failed(format!("{authority}: {}", error.to_debug_string())));
            }
        }
    }
    Ok(Response { status: response.status(), headers: response.headers().entries(), body: bytes })
}
