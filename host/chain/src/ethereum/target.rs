//! One endpoint and its health.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use eigenshift_env::Backoff;
use eigenshift_env::http::Client;
use eigenshift_types::CollectTree;
use parking_lot::Mutex;

use super::RpcUrl;
use super::gas::Grants;
use super::replies::{BLOCK_RECEIPTS, GET_LOGS, SEND};
use super::retention::Retention;
use crate::EndpointStatus;
use crate::error::sanitize_message;

/// Time from a failure to the next probe. It doubles with each further failure.
const PROBE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(60));
/// An endpoint that takes this long to fail is too costly to try speculatively.
const SLOW_FAILURE_THRESHOLD: Duration = Duration::from_millis(500);
/// How long other endpoints are preferred for a method that this one has rejected.
const REJECTION_TTL: Duration = Duration::from_secs(600);
/// A rejected call says little about the next one: usually its block's state is pruned.
const CALL_REJECTION_TTL: Duration = Duration::from_secs(10);

pub(super) struct Target {
    pub client: Client,
    pub url: RpcUrl,
    /// Whether the endpoint's chain id has been verified.
    pub is_chain_id_verified: AtomicBool,
    /// The highest block that the endpoint has returned since its last failure.
    pub height: AtomicU64,
    pub retention: Retention,
    pub grants: Grants,
    record: Mutex<Record>,
}

/// Times are monotonic.
#[derive(Default)]
struct Record {
    /// Number of consecutive failures. `why` is the reason for the first one.
    failures: u32,
    why: String,
    /// Whether the last failure took at least [`SLOW_FAILURE_THRESHOLD`].
    is_unresponsive: bool,
    probe_at: Duration,
    /// How many seconds this endpoint was behind another one at the last comparison. `None` if it did not count as lagging.
    behind: Option<u64>,
    /// Methods that the endpoint rejected, with the message and its expiry.
    refused: BTreeMap<String, (String, Duration)>,
    /// Why its logs are not trusted, and until when. A later reply does not end this, because it may be wrong too.
    distrusted: Option<(String, Duration)>,
}

impl Target {
    pub fn new(client: Client, url: RpcUrl) -> Self {
        Self {
            client,
            url,
            is_chain_id_verified: AtomicBool::new(false),
            height: AtomicU64::new(0),
            retention: Retention::default(),
            grants: Grants::default(),
            record: Mutex::default(),
        }
    }

    /// The sort key for a request: healthy endpoints come first, then those that reject the method, failed ones, and lagging ones.
    /// Those whose logs were wrong come last for logs, and take turns.
    pub fn priority(&self, method: &str, now: Duration) -> impl Ord + use<> {
        let record = self.record.lock();
        let refuses = record.refused.get(method).is_some_and(|(_, expires_at)| now < *expires_at);
        // Lag and failed reads do not demote an endpoint for sending transactions: this endpoint may be private, and the next one public.
        let is_read = method != SEND;
        let distrusted = record
            .distrusted
            .as_ref()
            .map(|(_, until)| *until)
            .filter(|until| [GET_LOGS, BLOCK_RECEIPTS].contains(&method) && now < *until);
        (
            distrusted,
            is_read && record.behind.is_some(),
            record.is_unresponsive,
            is_read && record.failures > 0,
            refuses,
        )
    }

    pub fn is_unresponsive(&self) -> bool {
        self.record.lock().is_unresponsive
    }

    pub fn is_probe_due(&self, now: Duration) -> bool {
        let record = self.record.lock();
        record.failures > 0 && now >= record.probe_at
    }

    /// Records a request that failed after `waited`.
    pub fn record_failure(&self, now: Duration, waited: Duration, why: &dyn Display) {
        // A different server may be behind the URL next time.
        self.is_chain_id_verified.store(false, Ordering::Relaxed);
        self.height.store(0, Ordering::Relaxed);
        let mut record = self.record.lock();
        record.is_unresponsive = waited >= SLOW_FAILURE_THRESHOLD;
        if now < record.probe_at {
            return;
        }
        if record.failures == 0 {
            record.why = sanitize_message(&why.to_string());
            tracing::warn!("the endpoint at {} is unavailable: {}", self.url, record.why);
        }
        record.probe_at = now.saturating_add(PROBE_BACKOFF.delay(record.failures));
        record.failures = record.failures.saturating_add(1);
    }

    /// Records that the endpoint rejected a request for this method.
    pub fn record_rejection(&self, method: &str, now: Duration, why: &dyn Display) {
        let mut record = self.record.lock();
        let why = sanitize_message(&why.to_string());
        let ttl = if method == "eth_call" { CALL_REJECTION_TTL } else { REJECTION_TTL };
        if record.refused.insert(method.to_owned(), (why.clone(), now.saturating_add(ttl))).is_none() {
            tracing::info!("the endpoint at {} refuses {method}: {why}", self.url);
        }
    }

    /// Records that the endpoint's logs were wrong.
    pub fn record_wrong_logs(&self, now: Duration, why: &str) {
        let entry = (format!("its replies cannot be trusted: it {why}"), now.saturating_add(REJECTION_TTL));
        if self.record.lock().distrusted.replace(entry).is_none_or(|(_, until)| until <= now) {
            tracing::warn!("the endpoint at {} {why}; replace it, or add another one to `rpc`", self.url);
        }
    }

    /// Records a final reply to a request for this method.
    pub fn record_reply(&self, method: &str) {
        self.record.lock().refused.remove(method);
        self.record_recovery();
    }

    pub fn record_recovery(&self) {
        let mut record = self.record.lock();
        record.is_unresponsive = false;
        if record.failures > 0 {
            tracing::info!("the endpoint at {} has recovered", self.url);
            record.failures = 0;
            record.probe_at = Duration::ZERO;
        }
    }

    /// Records the endpoint's lag behind another endpoint, in seconds, or `None` if it is up to date.
    pub fn record_lag(&self, behind: Option<u64>) {
        let before = std::mem::replace(&mut self.record.lock().behind, behind);
        match behind {
            Some(seconds) if before.is_none() => {
                tracing::warn!("the endpoint at {} is {seconds} s behind another one, which is used instead", self.url);
            }
            None if before.is_some() => tracing::info!("the endpoint at {} has caught up", self.url),
            _ => {}
        }
    }

    pub fn status(&self, now: Duration) -> EndpointStatus {
        let mut record = self.record.lock();
        record.refused.retain(|_, (_, expires_at)| now < *expires_at);
        let distrusted = record.distrusted.iter().filter(|(_, until)| now < *until).map(|entry| (GET_LOGS, entry));
        let refused = record.refused.iter().map(|(method, entry)| (method.as_str(), entry)).chain(distrusted);
        EndpointStatus {
            url: self.url.to_string(),
            out: (record.failures > 0).then(|| record.why.clone()),
            behind_seconds: record.behind,
            refuses: refused.map(|(method, (why, _))| (method.to_owned(), why.clone())).collect_tree(),
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_env::Env;
    use eigenshift_env::proxy::Proxies;

    use super::*;

    #[tokio::test]
    async fn a_rejected_call_is_reported_only_briefly() {
        // The test sends no request.
        let url: RpcUrl = "http://127.0.0.1:1".parse().unwrap();
        let target = Target::new(url.client(&Env::real(), "", &Proxies::default()).unwrap(), url);
        target.record_rejection("eth_call", Duration::ZERO, &"missing trie node");
        let is_reported = [9, 10].map(|seconds| target.status(Duration::from_secs(seconds)).trouble().is_some());
        assert_eq!(is_reported, [true, false]);
    }
}
