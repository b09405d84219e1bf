//! `wasi:http/outgoing-handler`: send a plugin's requests to external servers.
//!
//! wasmtime implements the interface for guests. This module sends the requests. For each request it
//! 1. checks the target against the manifest's allow-list and the operator's ([`egress`](crate::egress)),
//! 2. resolves the host name, once,
//! 3. removes the blocked addresses and dials one of the others.
//!
//! By default, the guest reads a response as the server sent it. If the manifest asks for it, the host decompresses gzip, and follows
//! redirects. Each redirect is a request of its own, and passes the same three steps.
//!
//! - `hooks`: called by wasmtime for each request.
//! - `redirect`: which request follows a redirect.
//! - `request`: the default headers and the length of a request.
//! - `send`: one request and its response.
//! - `reach`: lookups and connections, and whether a failure is this node's or the service's.
//! - `budget`: the operator's daily limit.
//! - `gzip`: decompresses a response.
//! - `wire`: counts and limits the bytes of a request and its response.
//! - `tls`: the certificate authorities.
//! - this module: the operator's policy, and the client that all requests of one AVS share.

mod budget;
mod gzip;
mod hooks;
mod reach;
mod redirect;
mod request;
mod send;
#[cfg(test)]
mod tests;
mod tls;
mod wire;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::proxy::Proxies;
use eigenshift_env::{Clock, Env, Net};
use eigenshift_types::Bytes;
use eigenshift_types::logic::MAX_CALL_TIME;
use http::{Request, Response};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::egress::{Denied, Host, Policy, Rule, Target, decide};
use crate::manifest::Http;
use budget::DailyBudget;
pub(crate) use hooks::{Access, Hooks};
use reach::Lookup;
pub use tls::{Roots, RootsError};

/// Replaces the network for a plugin's requests, in tests that replay recorded responses. All checks and limits still
/// apply, but there is no DNS lookup and https needs no root certificates.
///
/// Each redirect that the host follows is a request of its own. With `http.gzip`, `learn` gets the decompressed response.
pub trait Answers: fmt::Debug + Send + Sync {
    /// Returns the response to an allowed request. If this returns `None`, the request fails as if the server were unreachable.
    /// `request` has an absolute URL, with the host in lower case. The port is omitted if it is the scheme's default.
    fn answer(&self, request: &Request<Bytes>) -> Option<Response<Bytes>>;

    /// Whether a request without a recorded response goes to the network. The response is then passed to `learn`.
    fn is_online(&self) -> bool {
        false
    }

    /// Called with a request and the network's response to it.
    fn learn(&self, _request: &Request<Bytes>, _response: &Response<Bytes>) {}

    /// Called when a request is refused.
    fn denied(&self, why: &str);
}

/// The operator's limits on the requests of one AVS. The manifest has limits too; the stricter one applies.
#[derive(Clone, Debug)]
pub struct HttpPolicy {
    /// Allowed destinations. A request must also match the manifest's list. If this is `None`, only the manifest's list applies.
    pub allow: Option<Vec<Rule>>,
    /// Blocked addresses that the operator allows anyway.
    pub addresses: Policy,
    /// Hosts of the node's own public URLs. Their addresses are blocked.
    pub own_hosts: Vec<Host>,
    /// Maximum number of concurrent requests, across all calls of the AVS. With the default, long calls may have 64
    /// of their own, unless [`strict_http_concurrency`](crate::TenantLimits::strict_http_concurrency) is set.
    pub concurrency: u32,
    /// Timeout of a request, from the DNS lookup to the last byte of the response.
    pub timeout: Duration,
    /// Maximum size of a request body.
    pub request_bytes: u64,
    /// Maximum size of a response body.
    pub response_bytes: u64,
    /// Trusted root certificates. If this is `None`, https requests fail, but http requests still work.
    pub roots: Option<Roots>,
    /// A proxied request is tunnelled to an address that this node has resolved and checked itself.
    pub proxies: Proxies,
    /// Whether only GET and HEAD requests are allowed.
    pub reads_only: bool,
    /// Recorded responses that replace the network. If this is `None`, requests go to the network.
    pub answers: Option<Arc<dyn Answers>>,
}

impl Default for HttpPolicy {
    fn default() -> Self {
        Self {
            allow: None,
            addresses: Policy::default(),
            own_hosts: Vec::new(),
            concurrency: DEFAULT_CONCURRENCY,
            timeout: MAX_CALL_TIME,
            request_bytes: 16 * 1024 * 1024,
            response_bytes: 16 * 1024 * 1024,
            roots: None,
            proxies: Proxies::default(),
            reads_only: false,
            answers: None,
        }
    }
}

const DEFAULT_CONCURRENCY: u32 = 16;
/// Concurrent requests of an AVS's long calls, unless the operator sets a limit: two for each call.
const LONG_CONCURRENCY: u32 = 64;

/// Maximum number of concurrent DNS lookups per AVS.
const MAX_LOOKUPS: usize = 4;

/// Sends the requests of one AVS.
#[derive(Clone)]
pub(crate) struct Client {
    net: Arc<dyn Net>,
    clock: Arc<dyn Clock>,
    policy: HttpPolicy,
    /// Each open request of the AVS holds one permit.
    slots: Arc<Semaphore>,
    /// Replaces `slots` for a slow bundle, whose requests hold their permits for minutes.
    long_slots: Arc<Semaphore>,
    /// Total number of permits of `slots`.
    pub concurrency: u32,
    pub budget: Arc<DailyBudget>,
    /// Each running DNS lookup holds one permit. The system resolver cannot be cancelled, so a lookup that hangs keeps
    /// its permit until it returns. Otherwise a plugin could block every resolver thread.
    lookups: Arc<Semaphore>,
    /// For the lookups that test the resolver, which must not queue behind those that hang.
    probes: Arc<Semaphore>,
    /// Keyed by the name, and by whether the lookup is a probe. A lookup removes its entry when it ends.
    running_lookups: Arc<Mutex<BTreeMap<(String, bool), Lookup>>>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("policy", &self.policy).finish_non_exhaustive()
    }
}

impl Client {
    pub(crate) fn new(env: &Env, policy: HttpPolicy) -> Self {
        let net = Arc::clone(&env.net);
        let clock = Arc::clone(&env.clock);
        let slots = Arc::new(Semaphore::new(policy.concurrency as usize));
        Self {
            net,
            clock,
            concurrency: policy.concurrency,
            policy,
            slots,
            long_slots: Arc::new(Semaphore::new(LONG_CONCURRENCY as usize)),
            budget: Arc::new(DailyBudget::new(env)),
            lookups: Arc::new(Semaphore::new(MAX_LOOKUPS)),
            probes: Arc::new(Semaphore::new(MAX_LOOKUPS)),
            running_lookups: Arc::default(),
        }
    }

    /// Returns a client with another policy. Both share this client's limits on requests and lookups.
    pub(crate) fn with_policy(&self, policy: HttpPolicy) -> Self {
        Self { policy, ..self.clone() }
    }

    /// Returns a client whose requests count towards the daily limit of `other`.
    pub(crate) fn with_budget_of(&self, other: &Self) -> Self {
        Self { budget: Arc::clone(&other.budget), ..self.clone() }
    }

    pub(crate) fn for_long_calls(&self) -> Self {
        if self.concurrency != DEFAULT_CONCURRENCY {
            return self.clone();
        }
        Self { slots: Arc::clone(&self.long_slots), concurrency: LONG_CONCURRENCY, ..self.clone() }
    }

    /// Returns the limits on one bundle's requests: the manifest's or the operator's value, whichever is stricter.
    pub(crate) fn limits(&self, manifest: &Http) -> Http {
        Http {
            request_bytes: manifest.request_bytes.min(self.policy.request_bytes),
            response_bytes: manifest.response_bytes.min(self.policy.response_bytes),
            timeout: manifest.timeout.min(self.policy.timeout),
            concurrency: manifest.concurrency.min(self.policy.concurrency),
            ..manifest.clone()
        }
    }

    /// Checks a request against the manifest's and the operator's rules, before the DNS lookup.
    fn decide(&self, limits: &Http, method: &str, url: &str) -> Result<Target, Denied> {
        let target = decide(method, url, &limits.allow)?;
        if self.policy.reads_only && !["GET", "HEAD"].contains(&method) {
            return Err(Denied::ReadsOnly(method.to_owned()));
        }
        match &self.policy.allow {
            Some(rules) if !rules.iter().any(|rule| rule.allows(&target)) => {
                Err(Denied::NotGranted(target.to_string()))
            }
            _ => Ok(target),
        }
    }
}
