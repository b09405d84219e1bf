//! List the permissions and resources that a bundle requests from an operator, and compare them between bundles.

use std::fmt;

use eigenshift_types::{B256, duration};

use super::{Import, Manifest, Receiver, SourceChain, StateEvents, TransactionRule, Trigger};

/// The only limit that is a duration. Its value is in milliseconds.
const TIME_KEY: &str = "limits.time";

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
            Some(ms) if self.what == TIME_KEY => write!(f, "{TIME_KEY} = {}", duration::text(ms)),
            Some(max) => write!(f, "{} = {max}", self.what),
            None => f.write_str(&self.what),
        }
    }
}

fn transactions(rule: &TransactionRule) -> Ask {
    Ask { what: format!("transactions: {rule}"), max: None }
}

fn chain(SourceChain { id, lag, finalized }: &SourceChain) -> Ask {
    let finality = if *finalized { ", once finalized" } else { "" };
    Ask { what: format!("reads of chain {id} with a lag of {lag:?}{finality}"), max: None }
}

/// Whether `bolder` is the same chain as `other`, and at least as exposed to its reorgs.
fn includes_chain(bolder: &SourceChain, other: &SourceChain) -> bool {
    bolder.id == other.id && bolder.lag <= other.lag && (other.finalized || !bolder.finalized)
}

fn events(address: &dyn fmt::Display, topics: &[impl fmt::Display]) -> String {
    if topics.is_empty() {
        return format!("every event of {address}");
    }
    let topics: Vec<String> = topics.iter().map(ToString::to_string).collect();
    format!("the events {} of {address}", topics.join(", "))
}

fn trigger(trigger: &Trigger) -> Ask {
    let what = match trigger {
        Trigger::Timer { name, every } => format!("tasks every {every:?} by the timer {name}"),
        Trigger::Cron { name, schedule } => format!("tasks at \"{schedule}\" (UTC) by the schedule {name}"),
        Trigger::Blocks { name, every } => format!("tasks every {every} blocks by the schedule {name}"),
        Trigger::Event { address, topics } => format!("tasks for {}", events(address, topics)),
        Trigger::ChainEvent { chain, address, topics } => {
            format!("tasks for {} on chain {chain}", events(address, topics))
        }
    };
    Ask { what, max: None }
}

fn folded(StateEvents { address, signatures, topics }: &StateEvents) -> Ask {
    let names: Vec<String> =
        signatures.iter().map(ToString::to_string).chain(topics.iter().map(ToString::to_string)).collect();
    let emitter = match address {
        Receiver::Any => "any contract; anybody can emit them, and the node reads them all".to_owned(),
        one => one.to_string(),
    };
    Ask { what: format!("shared state from {}", events(&emitter, &names)), max: None }
}

fn includes_topics(wider: &[B256], other: &[B256]) -> bool {
    wider.is_empty() || !other.is_empty() && other.iter().all(|topic| wider.contains(topic))
}

/// Whether `wider` triggers at least as often as `other`, and for the same reason. Cron expressions are not compared: any change is new.
fn includes(wider: &Trigger, other: &Trigger) -> bool {
    match (wider, other) {
        (Trigger::Timer { name, every }, Trigger::Timer { name: other, every: period }) => {
            name == other && every <= period
        }
        (Trigger::Blocks { name, every }, Trigger::Blocks { name: other, every: period }) => {
            name == other && every <= period
        }
        (Trigger::Event { address, topics }, Trigger::Event { address: other, topics: other_topics }) => {
            address == other && includes_topics(topics, other_topics)
        }
        (
            Trigger::ChainEvent { chain, address, topics },
            Trigger::ChainEvent { chain: other_chain, address: other, topics: other_topics },
        ) => chain == other_chain && address == other && includes_topics(topics, other_topics),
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
        asks.extend(self.chains.iter().map(chain));
        asks.extend(self.triggers.iter().map(trigger));
        if let Some(applications) = self.applications {
            asks.push(permission("tasks that applications request".to_owned()));
            asks.push(limit("applications.tasks-per-minute", applications.tasks_per_minute.into()));
        }
        if self.batch.is_some() {
            asks.push(permission("batches of answers, through the service manager's submitBatch".to_owned()));
        }
        if let Some(gas) = self.gas_floors.iter().map(|floor| floor.gas).max() {
            asks.push(limit("transactions.min-gas", gas));
        }
        if self.is_slow() {
            asks.push(limit(TIME_KEY, u64::try_from(self.call_time().as_millis()).unwrap_or(u64::MAX)));
        }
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
        if let Some(state) = &self.state {
            asks.extend(state.events.iter().map(folded));
            asks.push(limit("state.bytes", state.bytes));
            asks.push(limit("state.events-per-step", state.events_per_step.into()));
            asks.push(limit("state.blocks-per-step", state.blocks_per_step));
            if state.timestamps {
                asks.push(permission("the header of each block with events for shared state".to_owned()));
            }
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
        let was_read = |new: &&SourceChain| before.chains.iter().any(|old| includes_chain(old, new));
        existing_asks.extend(self.chains.iter().filter(was_read).map(chain));
        let was_folded = |new: &&StateEvents| {
            let mut old = before.state.iter().flat_map(|state| &state.events);
            old.any(|old| {
                [Receiver::Any, new.address].contains(&old.address) && includes_topics(&old.topics0(), &new.topics0())
            })
        };
        existing_asks.extend(self.state.iter().flat_map(|state| &state.events).filter(was_folded).map(folded));
        let is_new =
            |ask: &Ask| !existing_asks.iter().any(|existing| existing.what == ask.what && existing.max >= ask.max);
        // Only a raise asks for more: the operator's endpoints may not grant it.
        let more_gas = (self.reads_chains() && self.call_gas > before.call_gas)
            .then(|| Ask { what: "call-gas".to_owned(), max: Some(self.call_gas) });
        self.asks().into_iter().filter(is_new).chain(more_gas).collect()
    }
}
