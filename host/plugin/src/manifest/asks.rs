//! List the permissions and resources that a bundle requests from an operator, and compare them between bundles.

use std::fmt;

use super::{Import, Manifest, TransactionRule, Trigger};

/// One permission or resource limit that a bundle requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ask {
    /// The permission or, for a limit, its key in `avs.toml`.
    what: String,
    /// The value of a limit. `None` for a permission.
    max: Option<u64>,
}

impl fmt::Display for Ask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.max {
            Some(max) => write!(f, "{} = {max}", self.what),
            None => f.write_str(&self.what),
        }
    }
}

fn transactions(rule: &TransactionRule) -> Ask {
    Ask { what: format!("transactions: {rule}"), max: None }
}

fn trigger(trigger: &Trigger) -> Ask {
    let what = match trigger {
        Trigger::Timer { name, every } => format!("tasks every {every:?} by the timer {name}"),
        Trigger::Event { address, topics } if topics.is_empty() => format!("tasks for every event of {address}"),
        Trigger::Event { address, topics } => {
            let topics: Vec<String> = topics.iter().map(ToString::to_string).collect();
            format!("tasks for the events {} of {address}", topics.join(", "))
        }
    };
    Ask { what, max: None }
}

/// Whether `wider` triggers at least as often as `other`, and for the same reason.
fn includes(wider: &Trigger, other: &Trigger) -> bool {
    match (wider, other) {
        (Trigger::Timer { name, every }, Trigger::Timer { name: other, every: period }) => {
            name == other && every <= period
        }
        (Trigger::Event { address, topics }, Trigger::Event { address: other, topics: other_topics }) => {
            let has_topics = topics.is_empty()
                || !other_topics.is_empty() && other_topics.iter().all(|topic| topics.contains(topic));
            address == other && has_topics
        }
        _ => false,
    }
}

impl Manifest {
    /// Returns everything that the bundle requests.
    #[must_use]
    pub fn asks(&self) -> Vec<Ask> {
        let mut asks = self.uses();
        asks.extend(self.transactions.iter().map(transactions));
        asks
    }

    /// Returns everything that the bundle requests except transactions: what the plugin may read and reach, which tasks
    /// it creates, and its resource limits. Any new `avs.toml` key that costs the operator something must be added
    /// here.
    #[must_use]
    pub fn uses(&self) -> Vec<Ask> {
        let permission = |what: String| Ask { what, max: None };
        let limit = |key: &str, max: u64| Ask { what: key.to_owned(), max: Some(max) };
        let mut asks: Vec<Ask> = self.imports.iter().map(|import| permission(format!("the import {import}"))).collect();
        asks.extend(self.secrets.iter().map(|name| permission(format!("the secret {name}"))));
        asks.extend(self.http.allow.iter().map(|rule| permission(format!("requests to {rule}"))));
        asks.extend(self.triggers.iter().map(trigger));
        asks.push(limit("limits.fuel", self.limits.fuel));
        asks.push(limit("limits.memory-bytes", self.limits.memory_bytes));
        asks.push(limit("runtime.reuse-calls", self.reuse_calls.into()));
        if self.imports.contains(&Import::Http) {
            asks.push(limit("http.requests-per-call", self.http.requests_per_call.into()));
            asks.push(limit("http.request-bytes", self.http.request_bytes));
            asks.push(limit("http.response-bytes", self.http.response_bytes));
        }
        if self.imports.contains(&Import::Keyvalue) {
            asks.push(limit("keyvalue.bytes", self.keyvalue.bytes));
            asks.push(limit("keyvalue.operations-per-call", self.keyvalue.operations_per_call.into()));
        }
        asks
    }

    /// Returns the permissions that are new, and the limits that are higher, compared with the manifest `before`.
    #[must_use]
    pub fn asks_beyond(&self, before: &Self) -> Vec<Ask> {
        let mut existing_asks = before.asks();
        let has_wider = |rule: &&TransactionRule| before.transactions.iter().any(|wider| wider.includes(rule));
        existing_asks.extend(self.transactions.iter().filter(has_wider).map(transactions));
        let was_covered = |new: &&Trigger| before.triggers.iter().any(|old| includes(old, new));
        existing_asks.extend(self.triggers.iter().filter(was_covered).map(trigger));
        let is_new =
            |ask: &Ask| !existing_asks.iter().any(|existing| existing.what == ask.what && existing.max >= ask.max);
        self.asks().into_iter().filter(is_new).collect()
    }
}
