//! One of several endpoints, and what is known of it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use eigenshift_env::http::Client;
use parking_lot::Mutex;

use super::RpcUrl;
use super::replies::SEND;
use crate::EndpointStatus;
use crate::error::shortened;

/// Time from a failure to the next probe. It doubles with each further failure.
const MIN_BACKOFF: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// An endpoint that takes so long to fail is too costly to try on the off chance.
const SLOW_FAILURE: Duration = Duration::from_millis(500);
/// How long others are asked first for a method that it has refused.
const REFUSED: Duration = Duration::from_secs(600);

pub(super) struct Target {
    pub client: Client,
    pub url: RpcUrl,
    /// Whether it has said that it serves the right chain.
    pub checked: AtomicBool,
    record: Mutex<Record>,
}

/// Times are monotonic.
#[derive(Default)]
struct Record {
    /// Failures since its last answer, and the first one's reason.
    failures: u32,
    why: String,
    /// Whether the last failure was slow.
    is_unresponsive: bool,
    probe_at: Duration,
    /// How much older its newest block was than that of another endpoint at the last look, in seconds, if that is too much.
    behind: Option<u64>,
    /// Methods that it refused, with its words, and when.
    refused: BTreeMap<String, (String, Duration)>,
}

impl Target {
    pub fn new(client: Client, url: RpcUrl) -> Self {
        Self { client, url, checked: AtomicBool::new(false), record: Mutex::default() }
    }

    /// The sort key for a request: healthy endpoints come first, then those that refuse its method, failed ones, and those that are behind.
    pub fn turn(&self, method: &str, now: Duration) -> impl Ord + use<> {
        let record = self.record.lock();
        let refuses = record.refused.get(method).is_some_and(|(_, at)| now.saturating_sub(*at) < REFUSED);
        // A private endpoint keeps getting the transactions, whatever becomes of its reads.
        let is_read = method != SEND;
        (is_read && record.behind.is_some(), record.is_unresponsive, is_read && record.failures > 0, refuses)
    }

    pub fn is_unresponsive(&self) -> bool {
        self.record.lock().is_unresponsive
    }

    pub fn is_probe_due(&self, now: Duration) -> bool {
        let record = self.record.lock();
        record.failures > 0 && now >= record.probe_at
    }

    /// Notes that a request has failed after `waited`.
    pub fn failed(&self, now: Duration, waited: Duration, why: &dyn Display) {
        // Another server may answer next time.
        self.checked.store(false, Ordering::Relaxed);
        let mut record = self.record.lock();
        record.is_unresponsive = waited >= SLOW_FAILURE;
        if now < record.probe_at {
            return;
        }
        if record.failures == 0 {
            record.why = shortened(&why.to_string());
            tracing::warn!("the endpoint at {} is out: {}", self.url, record.why);
        }
        record.failures = record.failures.saturating_add(1);
        let backoff = MIN_BACKOFF.saturating_mul(1 << record.failures.saturating_sub(1).min(10));
        record.probe_at = now.saturating_add(backoff.min(MAX_BACKOFF));
    }

    /// Notes that it refuses a request of this method.
    pub fn refused(&self, method: &str, now: Duration, why: &dyn Display) {
        let mut record = self.record.lock();
        let why = shortened(&why.to_string());
        if record.refused.insert(method.to_owned(), (why.clone(), now)).is_none() {
            tracing::info!("the endpoint at {} refuses {method}: {why}", self.url);
        }
    }

    /// Notes that it has answered a request of this method.
    pub fn answered(&self, method: &str) {
        self.record.lock().refused.remove(method);
        self.recovered();
    }

    pub fn recovered(&self) {
        let mut record = self.record.lock();
        record.is_unresponsive = false;
        if record.failures > 0 {
            tracing::info!("the endpoint at {} answers again", self.url);
            (record.failures, record.probe_at) = (0, Duration::ZERO);
        }
    }

    /// Notes how much older its newest block is than that of another endpoint, in seconds, if that is too much.
    pub fn compared(&self, behind: Option<u64>) {
        let before = std::mem::replace(&mut self.record.lock().behind, behind);
        match behind {
            Some(seconds) if before.is_none() => {
                tracing::warn!("the endpoint at {} is {seconds} s behind another one, which is used instead", self.url);
            }
            None if before.is_some() => tracing::info!("the endpoint at {} has new blocks again", self.url),
            _ => {}
        }
    }

    pub fn status(&self, now: Duration) -> EndpointStatus {
        let mut record = self.record.lock();
        record.refused.retain(|_, (_, at)| now.saturating_sub(*at) < REFUSED);
        EndpointStatus {
            url: self.url.to_string(),
            out: (record.failures > 0).then(|| record.why.clone()),
            behind_seconds: record.behind,
            refuses: record.refused.iter().map(|(method, (why, _))| (method.clone(), why.clone())).collect(),
        }
    }
}
