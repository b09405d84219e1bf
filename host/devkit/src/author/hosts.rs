//! Serves a plugin's HTTP requests from a task's recorded exchanges.

use std::cmp::Reverse;
use std::fmt;
use std::sync::atomic::{AtomicIsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use eigenshift_env::Clock;
use eigenshift_plugin::Answers;
use eigenshift_types::Bytes;
use http::{Request, Response};

use super::exchange::{Exchange, RequestKey};
use super::learned::CapturedRead;
use super::notes::Notes;
use super::secrets::{Redactor, SecretValues};
use super::tasks::{RecordedReads, Tasks};

/// Replays the HTTP responses that were recorded with the tasks.
#[derive(Default)]
pub struct RecordedHosts {
    /// The recordings currently in use.
    reads: Mutex<Vec<Arc<RecordedReads>>>,
    redactor: Redactor,
    /// Whether unrecorded requests go to the network.
    pub is_online: bool,
    /// Whether recorded requests go there too, unless their task has a staged reply.
    refreshes: bool,
    /// The time that the current task has waited, for the entries with `after`.
    waited: Mutex<Duration>,
    /// Replaces `waited` in `eigenshift dev`: a clock, and its monotonic time at the start.
    clock: Option<(Arc<dyn Clock>, Duration)>,
    /// Number of requests that went to the network, minus their replies.
    in_flight: AtomicIsize,
    /// Requests that were not recorded. Each note is the entry that `tasks.toml` lacks.
    pub(super) missed: Notes,
    /// Why requests were refused, for example because `avs.toml` does not list the host.
    pub(super) denied: Notes,
}

impl fmt::Debug for RecordedHosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordedHosts").field("is_online", &self.is_online).finish_non_exhaustive()
    }
}

impl RecordedHosts {
    /// `secrets` are those that the plugin gets.
    pub(super) fn new(secrets: &SecretValues, is_online: bool) -> Self {
        Self { redactor: secrets.redactor(), is_online, ..Self::default() }
    }

    /// Serves requests from the recordings of all tasks.
    pub fn of(tasks: &Tasks) -> Self {
        let hosts = Self::new(&tasks.secrets, false);
        hosts.begin(tasks.tasks.iter().map(|task| Arc::clone(&task.reads)).collect());
        hosts
    }

    pub(super) fn refreshing(self, refreshes: bool) -> Self {
        Self { refreshes, ..self }
    }

    /// Counts the `after` of entries on this clock, from now on.
    pub(crate) fn following(self, clock: &Arc<dyn Clock>) -> Self {
        Self { clock: Some((Arc::clone(clock), clock.monotonic())), ..self }
    }

    pub(super) fn set_waited(&self, waited: Duration) {
        *self.waited.lock().unwrap_or_else(PoisonError::into_inner) = waited;
    }

    fn waited(&self) -> Duration {
        match &self.clock {
            Some((clock, start)) => clock.monotonic().saturating_sub(*start),
            None => *self.waited.lock().unwrap_or_else(PoisonError::into_inner),
        }
    }

    /// Serves subsequent requests from the recordings in `reads`.
    pub(super) fn begin(&self, reads: Vec<Arc<RecordedReads>>) {
        *self.reads() = reads;
        self.set_waited(Duration::ZERO);
        self.in_flight.store(0, Ordering::Relaxed);
    }

    /// Whether a request has gone to the network since [`Self::begin`], and got no complete reply.
    pub(super) fn lacks_reply(&self) -> bool {
        self.in_flight.load(Ordering::Relaxed) > 0
    }

    fn reads(&self) -> MutexGuard<'_, Vec<Arc<RecordedReads>>> {
        self.reads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Answers for RecordedHosts {
    fn answer(&self, request: &Request<Bytes>) -> Option<Response<Bytes>> {
        let reads = self.reads().clone();
        let redacted = RequestKey::of(request, &self.redactor);
        // A hand-written entry may have a secret's test value instead of its placeholder.
        let literal = RequestKey::of(request, &Redactor::default());
        let waited = self.waited();
        let kept = reads.iter().filter(|reads| !self.refreshes || reads.has_staged_reply());
        let current = kept.flat_map(|reads| &reads.exchanges).filter(|exchange| exchange.after <= waited);
        let recorded = current.filter(|exchange| exchange.is_for(&redacted) || exchange.is_for(&literal));
        if let Some(exchange) = recorded.min_by_key(|exchange| Reverse(exchange.after)) {
            return exchange.response();
        }
        let search = |read: &CapturedRead| match read {
            CapturedRead::Http(exchange) if exchange.is_for(&redacted) => Some(exchange.response()),
            _ => None,
        };
        if let Some(response) = reads.iter().find_map(|reads| reads.captured.find(search)) {
            return response;
        }
        if self.is_online {
            self.in_flight.fetch_add(1, Ordering::Relaxed);
        } else {
            // Log only the host name: the rest of the URL may contain an API key.
            let host = request.uri().host().unwrap_or_default();
            tracing::warn!("tasks.toml has no entry for a {} request to {host}", request.method());
            self.missed.add(redacted.missing_entry());
        }
        None
    }

    fn is_online(&self) -> bool {
        self.is_online
    }

    fn learn(&self, request: &Request<Bytes>, response: &Response<Bytes>) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
        if let Some(reads) = self.reads().first() {
            reads.captured.add(CapturedRead::Http(Exchange::of(request, response, &self.redactor)));
        }
    }

    fn denied(&self, why: &str) {
        self.denied.add(why.to_owned());
    }
}
