//! Serves a plugin's HTTP requests from a task's recorded exchanges.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use eigenshift_plugin::Answers;
use eigenshift_types::Bytes;
use http::{Request, Response};
use toml_edit::{Table, value};

use super::exchange::Exchange;
use super::learned::CapturedRead;
use super::notes::Notes;
use super::tasks::{RecordedReads, Tasks, TextOrHex};

/// A note about an unrecorded request includes the request body only up to this size.
const MAX_SHOWN_BODY_BYTES: usize = 1024;

/// Replays the HTTP responses that were recorded with the tasks.
#[derive(Debug, Default)]
pub struct RecordedHosts {
    /// The recordings currently in use.
    reads: Mutex<Vec<Arc<RecordedReads>>>,
    /// Whether unrecorded requests go to the network.
    pub is_online: bool,
    /// Requests that were not recorded. Each note is the entry that `tasks.toml` lacks.
    pub(super) missed: Notes,
    /// Why requests were refused, for example because `avs.toml` does not list the host.
    pub(super) denied: Notes,
}

impl RecordedHosts {
    /// Serves requests from the recordings of all tasks.
    pub fn of(tasks: &Tasks) -> Self {
        let hosts = Self::default();
        hosts.begin(tasks.tasks.iter().map(|task| Arc::clone(&task.reads)).collect());
        hosts
    }

    /// Serves subsequent requests from the recordings in `reads`.
    pub(super) fn begin(&self, reads: Vec<Arc<RecordedReads>>) {
        *self.reads() = reads;
    }

    fn reads(&self) -> MutexGuard<'_, Vec<Arc<RecordedReads>>> {
        self.reads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the entry that `tasks.toml` needs for a request. The user fills in the server's response.
fn missing_entry(request: &Request<Bytes>) -> String {
    let mut entry = Table::new();
    if request.method() != http::Method::GET {
        entry.insert("method", value(request.method().as_str()));
    }
    entry.insert("url", value(request.uri().to_string()));
    if (1..=MAX_SHOWN_BODY_BYTES).contains(&request.body().len()) {
        entry.insert("body", value(TextOrHex(request.body().clone()).to_text()));
    }
    entry.insert("returns", value(""));
    format!("[[task.http]]\n{entry}")
}

impl Answers for RecordedHosts {
    fn answer(&self, request: &Request<Bytes>) -> Option<Response<Bytes>> {
        let reads = self.reads().clone();
        let recorded = reads.iter().flat_map(|reads| &reads.exchanges).find(|exchange| exchange.is_for(request));
        if let Some(exchange) = recorded {
            return exchange.response();
        }
        let search = |read: &CapturedRead| match read {
            CapturedRead::Http(exchange) if exchange.is_for(request) => Some(exchange.response()),
            _ => None,
        };
        if let Some(response) = reads.iter().find_map(|reads| reads.captured.find(search)) {
            return response;
        }
        if !self.is_online {
            // Log only the host name: the rest of the URL may contain an API key.
            let host = request.uri().host().unwrap_or_default();
            tracing::warn!("tasks.toml has no entry for a {} request to {host}", request.method());
            self.missed.add(missing_entry(request));
        }
        None
    }

    fn is_online(&self) -> bool {
        self.is_online
    }

    fn learn(&self, request: &Request<Bytes>, response: &Response<Bytes>) {
        if let Some(reads) = self.reads().first() {
            reads.captured.add(CapturedRead::Http(Exchange::of(request, response)));
        }
    }

    fn denied(&self, why: &str) {
        self.denied.add(why.to_owned());
    }
}
