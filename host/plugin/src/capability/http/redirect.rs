//! Decide which request follows a redirect (RFC 9110, section 15.4). The caller checks that request like any other.

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request, Response, StatusCode, Uri};
use url::Url;
use wasmtime_wasi_http::WasiBody;

use super::wire::in_memory;
use crate::capability::secrets::Redactor;
use crate::egress::{Denied, Scheme, Target};

/// The only headers that go to another origin. A list of credential headers would be incomplete: services invent their own.
const PUBLIC_HEADERS: [&str; 10] = [
    "accept",
    "accept-encoding",
    "accept-language",
    "cache-control",
    "content-encoding",
    "content-language",
    "content-length",
    "content-type",
    "range",
    "user-agent",
];

pub(super) struct Redirect {
    pub status: StatusCode,
    pub location: HeaderValue,
}

impl Redirect {
    /// Returns `None` if the response is final.
    pub(super) fn of(response: &Response<WasiBody>) -> Option<Self> {
        let status = response.status();
        let location = response.headers().get(header::LOCATION)?;
        matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308).then(|| Self { status, location: location.clone() })
    }
}

/// One request in a chain of redirects.
pub(super) struct Hop {
    pub target: Target,
    pub method: Method,
    pub uri: Uri,
    headers: HeaderMap,
    body: Bytes,
}

impl Hop {
    /// `body` is a copy of the request's body.
    pub(super) fn first(target: Target, request: &Request<WasiBody>, body: Bytes) -> Self {
        Self {
            target,
            method: request.method().clone(),
            uri: request.uri().clone(),
            headers: request.headers().clone(),
            body,
        }
    }

    pub(super) fn request(&self) -> Request<WasiBody> {
        let mut request = Request::new(in_memory(self.body.clone()));
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = self.uri.clone();
        *request.headers_mut() = self.headers.clone();
        request
    }

    /// Returns the request that follows this one. A header that was removed never returns, even at the first origin.
    pub(super) fn follow(mut self, redirect: &Redirect, redactor: &Redactor) -> Result<Self, Denied> {
        let url = resolve(&self.uri, &redirect.location).ok_or(Denied::RedirectLocation)?;
        let (target, _) = Target::of(url.as_str())?;
        if self.target.scheme == Scheme::Https && target.scheme == Scheme::Http {
            return Err(Denied::RedirectDowngrade(target.to_string()));
        }
        let becomes_get = match redirect.status.as_u16() {
            301 | 302 => self.method == Method::POST,
            303 => self.method != Method::HEAD,
            _ => false,
        };
        if becomes_get {
            self.method = Method::GET;
            self.body = Bytes::new();
            self.retain_headers(|name, _| !name.as_str().starts_with("content-"));
        }
        if target != self.target {
            if redactor.finds_secret(url.as_str().as_bytes()) || (redactor.has_secrets() && !self.body.is_empty()) {
                return Err(Denied::RedirectSecret(target.to_string()));
            }
            self.retain_headers(|name, value| {
                PUBLIC_HEADERS.contains(&name.as_str()) && !redactor.finds_secret(value.as_bytes())
            });
        }
        self.uri = Uri::try_from(url.as_str()).map_err(|_| Denied::RedirectLocation)?;
        self.target = target;
        Ok(self)
    }

    fn retain_headers(&mut self, is_kept: impl Fn(&HeaderName, &HeaderValue) -> bool) {
        let kept = self.headers.iter().filter(|(name, value)| is_kept(name, value));
        self.headers = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
    }
}

/// Resolves a location as browsers do. Their lenient parsing is harmless here: the result passes the strict parser, and only what that
/// parser reads is checked and dialled.
fn resolve(base: &Uri, location: &HeaderValue) -> Option<Url> {
    let location = std::str::from_utf8(location.as_bytes()).ok()?;
    let mut url = Url::parse(&base.to_string()).ok()?.join(location).ok()?;
    url.set_fragment(None);
    Some(url)
}
