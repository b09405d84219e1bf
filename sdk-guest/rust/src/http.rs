//! Send HTTP requests. Available only in [`on_task_request`](crate::Avs::on_task_request) and `observe`, and only to the hosts that
//! `avs.toml` lists under `[http]`.
//!
//! In `on_task_request`, all operators must get the same data. If a service returns a different value to each caller, implement
//! [`Observe`](crate::Observe).
//!
//! ```
//! use eigenshift_guest::{OutsideError, http::Request, testing::Outside};
//!
//! const URL: &str = "https://api.example.org/rate";
//!
//! fn rate() -> Result<Vec<u8>, OutsideError> {
//!     let response = Request::get(URL).header("accept", "text/plain").send()?;
//!     Ok(response.error_for_status()?.body)
//! }
//!
//! assert_eq!(Outside::new().host(URL, 200, "1.08").run(rate).0, Ok(b"1.08".to_vec()));
//! assert!(Outside::new().host(URL, 503, "").run(rate).0.is_err());
//! ```

use std::fmt::Display;

use crate::{OutsideError, url};

/// A request. [`Request::send`] sends it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// `GET`, `POST` or another method.
    pub method: String,
    /// With the scheme `http` or `https`. Spaces and non-ASCII characters in the path and the query are percent-encoded when
    /// the request is sent. For a value that may contain `&`, `#`, `+` or `%`, use [`Request::query`].
    pub url: String,
    /// Names and values.
    pub headers: Vec<(String, Vec<u8>)>,
    /// May be empty.
    pub body: Vec<u8>,
}

/// The response to a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Response {
    /// HTTP status, for example 200.
    pub status: u16,
    /// Names in lower case, and values.
    pub headers: Vec<(String, Vec<u8>)>,
    /// The whole body.
    pub body: Vec<u8>,
}

/// Sends a `GET` request, and returns the response's body. A status other than 2xx is an error.
pub fn get(url: &str) -> Result<Vec<u8>, OutsideError> {
    Ok(Request::get(url).send()?.error_for_status()?.body)
}

impl Request {
    /// Creates a `GET` request.
    #[must_use]
    pub fn get(url: impl Into<String>) -> Self {
        Self { method: "GET".to_owned(), url: url.into(), headers: Vec::new(), body: Vec::new() }
    }

    /// Creates a `POST` request.
    #[must_use]
    pub fn post(url: impl Into<String>, body: impl Into<Vec<u8>>) -> Self {
        Self { method: "POST".to_owned(), body: body.into(), ..Self::get(url) }
    }

    /// Adds a query parameter to the URL, and percent-encodes its name and value.
    ///
    /// ```
    /// use eigenshift_guest::http::Request;
    ///
    /// let request = Request::get("https://api.example.org/weather").query("place", "São Paulo").query("days", 3);
    /// assert_eq!(request.url, "https://api.example.org/weather?place=S%C3%A3o%20Paulo&days=3");
    /// ```
    #[must_use]
    pub fn query(mut self, name: &str, value: impl Display) -> Self {
        self.url = url::with_parameter(&self.url, name, &value.to_string());
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: &str, value: impl Into<Vec<u8>>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    /// Sends the request, and waits for the whole response.
    pub fn send(&self) -> Result<Response, OutsideError> {
        #[cfg(target_arch = "wasm32")]
        return crate::glue::outside::send(self);
        #[cfg(not(target_arch = "wasm32"))]
        crate::testing::outside("http", |outside| outside.answer(self))
    }
}

impl Response {
    /// Returns the response, or an error if its status is not 2xx.
    pub fn error_for_status(self) -> Result<Self, OutsideError> {
        if (200..300).contains(&self.status) {
            return Ok(self);
        }
        Err(OutsideError::new("http", format!("the service answered with status {}", self.status)))
    }
}
