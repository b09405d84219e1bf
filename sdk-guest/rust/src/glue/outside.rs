//! The imports that reach outside the sandbox: `wasi:config`, `wasi:http`, `wasi:keyvalue` and `eigenshift:secrets`.

use crate::OutsideError;
use crate::http::{Request, Response};
use crate::url::Url;
use crate::wit::outside::eigenshift::secrets::store as secrets;
use crate::wit::outside::wasi::config::store as config;
use crate::wit::outside::wasi::http::outgoing_handler::handle;
use crate::wit::outside::wasi::http::types::{
    ErrorCode, Fields, HeaderError, IncomingResponse, Method, OutgoingBody, OutgoingRequest, Scheme,
};
use crate::wit::outside::wasi::io::streams::StreamError;
use crate::wit::outside::wasi::keyvalue::{atomics, store};

/// Maximum size of one write to a stream, in bytes.
const CHUNK: usize = 4096;

const CONTENT_LENGTH: &str = "content-length";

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
    let Url { is_https, authority, path_with_query } = Url::parse(&request.url)?;
    let outgoing = OutgoingRequest::new(fields(request)?);
    // The URL itself may hold a key, so errors name only the host.
    let invalid = |what: &str| failed(format!("{authority}: {what}"));
    let scheme = if is_https { Scheme::Https } else { Scheme::Http };
    outgoing
        .set_method(&method(&request.method))
        .map_err(|()| invalid("invalid method: write one like GET or POST"))?;
    outgoing.set_scheme(Some(&scheme)).map_err(|()| invalid("invalid scheme"))?;
    outgoing.set_authority(Some(authority)).map_err(|()| invalid("invalid host or port"))?;
    // Every character is valid after encoding, which leaves only the length.
    outgoing.set_path_with_query(Some(&path_with_query)).map_err(|()| invalid("the URL is too long"))?;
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

fn fields(request: &Request) -> Result<Fields, OutsideError> {
    let fields = Fields::new();
    let append = |name: &str, value: &[u8]| {
        // The value may be a key, so errors name only the header.
        fields.append(name, value).map_err(|error| match error {
            HeaderError::InvalidSyntax => failed(format!("the header {name:?} has an invalid name or value")),
            HeaderError::Forbidden | HeaderError::Immutable => {
                failed(format!("a plugin cannot set the header {name:?}"))
            }
        })
    };
    for (name, value) in &request.headers {
        append(name, value)?;
    }
    // Without the length, a host of release 0.2 sends the body in chunks, and simple servers cannot read them.
    let has_length = request.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(CONTENT_LENGTH));
    let has_body = !request.body.is_empty() || ["POST", "PUT", "PATCH"].contains(&request.method.as_str());
    if has_body && !has_length {
        append(CONTENT_LENGTH, request.body.len().to_string().as_bytes())?;
    }
    Ok(fields)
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
