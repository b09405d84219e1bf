//! Configuration, secrets, state, other hosts and source chains for native tests.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::FakeChain;
use crate::http::{Request, Response};
use crate::url::Url;
use crate::{Chain, ChainError, OutsideError};

/// A fake environment for native tests: configuration, secrets, state, HTTP and source chains. Without one, every access is denied.
///
/// ```
/// use eigenshift_guest::{http, keyvalue, testing::Outside};
///
/// let outside = Outside::new().host("https://api.example.org/rate", 200, "1.08").value("asked", "2");
/// let ((rate, asked), after) = outside.run(|| (http::get("https://api.example.org/rate"), keyvalue::increment("asked", 1)));
/// assert_eq!((rate.unwrap(), asked.unwrap()), (b"1.08".to_vec(), 3));
/// assert_eq!(after.requests()[0].method, "GET");
/// ```
#[derive(Debug, Default)]
pub struct Outside {
    pub(crate) config: BTreeMap<String, String>,
    pub(crate) secrets: BTreeMap<String, Vec<u8>>,
    pub(crate) state: BTreeMap<String, Vec<u8>>,
    hosts: BTreeMap<String, Response>,
    requests: Vec<Request>,
    chains: BTreeMap<u64, FakeChain>,
}

thread_local! {
    static CURRENT: RefCell<Option<Outside>> = const { RefCell::new(None) };
}

impl Outside {
    /// Creates an empty environment.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a value of the configuration.
    #[must_use]
    pub fn config(mut self, key: &str, value: &str) -> Self {
        self.config.insert(key.to_owned(), value.to_owned());
        self
    }

    /// Sets a secret.
    #[must_use]
    pub fn secret(mut self, name: &str, value: impl Into<Vec<u8>>) -> Self {
        self.secrets.insert(name.to_owned(), value.into());
        self
    }

    /// Sets a value of the state.
    #[must_use]
    pub fn value(mut self, key: &str, value: impl Into<Vec<u8>>) -> Self {
        self.state.insert(key.to_owned(), value.into());
        self
    }

    /// Prepares the response to every request to this URL. All other hosts cannot be reached.
    #[must_use]
    pub fn host(mut self, url: &str, status: u16, body: impl Into<Vec<u8>>) -> Self {
        self.hosts.insert(url.to_owned(), Response { status, headers: Vec::new(), body: body.into() });
        self
    }

    /// Adds a source chain for [`chains`](crate::chains). What `chain` calls the block of the callback is its anchor. Reads of all
    /// other chains are denied.
    #[must_use]
    pub fn source_chain(mut self, chain_id: u64, chain: FakeChain) -> Self {
        self.chains.insert(chain_id, chain);
        self
    }

    /// Runs `part` in this environment. Returns its result and the environment's final state.
    pub fn run<T>(self, part: impl FnOnce() -> T) -> (T, Self) {
        let before = CURRENT.replace(Some(self));
        let result = part();
        (result, CURRENT.replace(before).unwrap_or_default())
    }

    /// Returns a value of the state.
    #[must_use]
    pub fn stored(&self, key: &str) -> Option<&[u8]> {
        self.state.get(key).map(Vec::as_slice)
    }

    /// Returns all requests that were sent, in order.
    #[must_use]
    pub fn requests(&self) -> &[Request] {
        &self.requests
    }

    pub(crate) fn answer(&mut self, request: &Request) -> Result<Response, OutsideError> {
        self.requests.push(request.clone());
        if let Some(response) = self.hosts.get(&request.url) {
            return Ok(response.clone());
        }
        // A server cannot tell apart two spellings of a URL that are sent as the same bytes.
        let sent = Url::parse(&request.url)?;
        let found = self.hosts.iter().find(|(url, _)| Url::parse(url).is_ok_and(|url| url == sent));
        let missing = || OutsideError::new("http", format!("the test has no response for {}", request.url));
        found.map(|(_, response)| response.clone()).ok_or_else(missing)
    }
}

/// Runs `access` on the environment of the current test.
pub(crate) fn outside<T>(
    import: &'static str,
    access: impl FnOnce(&mut Outside) -> Result<T, OutsideError>,
) -> Result<T, OutsideError> {
    CURRENT.with_borrow_mut(|current| access(current.as_mut().ok_or(OutsideError::denied(import))?))
}

/// Runs `read` on a source chain of the current test.
pub(crate) fn source_chain<T>(
    chain_id: u64,
    read: impl FnOnce(&Chain<'_>) -> Result<T, ChainError>,
) -> Result<T, ChainError> {
    CURRENT.with_borrow(|current| {
        let fake = current.as_ref().and_then(|outside| outside.chains.get(&chain_id));
        read(&fake.ok_or(ChainError::AccessDenied)?.chain())
    })
}
