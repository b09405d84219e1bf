//! What the runs of recorded tasks yield.

use std::time::Duration;

use eigenshift_chain::TransactionRequest;
use eigenshift_plugin::Manifest;
use eigenshift_types::B256;
use eigenshift_types::logic::{CallError, Signable, Transaction};

use super::mistakes::WARNING;
use super::{ANSWER_REFUSED_CODE, MAP_MISMATCH_CODE};
use crate::author::contract::diagnosis::Refusal;
use crate::author::event::Submission;
use crate::author::schema::Schema;
use crate::author::tasks::TaskResult;

/// One run of a task. `fuel`, `memory` and `wall` are each the highest value of a single plugin call.
#[derive(Clone, Debug)]
pub struct Run {
    pub result: TaskResult,
    /// The message of the plugin's error; empty without an error.
    pub why: String,
    /// Whether the plugin crashed, rejected its own response, or could not finish.
    pub crashed: bool,
    pub fuel: u64,
    /// In bytes.
    pub memory: u64,
    pub wall: Duration,
    /// Entries that `tasks.toml` lacks for this task.
    pub missed: Vec<String>,
    /// Why HTTP requests of the plugin were refused.
    pub denied: Vec<String>,
    /// What each callback returned, for a task with an event.
    pub steps: Vec<Step>,
    /// The transaction for the result of a task with an event.
    pub(in crate::author) submission: Option<Submission>,
    /// The same transaction, even if `avs.toml` forbids it.
    pub answer: Option<Answer>,
    /// Whether an HTTP request went to the network, and got no reply.
    pub lacks_reply: bool,
}

/// One stage on the way from an event to its answer.
#[derive(Clone, Debug)]
pub struct Step {
    pub name: &'static str,
    pub outcome: String,
}

/// Both runs of a task.
#[derive(Clone, Debug)]
pub struct RunPair {
    pub name: String,
    pub first: Run,
    pub second: Run,
    /// Whether both runs must use the same fuel. False if the plugin has a key-value store or reuses instances,
    /// because the second run may then find data that the first one left.
    pub same_fuel: bool,
}

/// A plugin's transaction, and the digests that operators have signed for it.
#[derive(Clone, Debug)]
pub struct Answer {
    pub request: TransactionRequest,
    pub digests: Vec<B256>,
}

impl Answer {
    pub(super) fn new(transaction: &Transaction, items: &[Signable]) -> Self {
        let call = TransactionRequest::call(transaction.to, transaction.data.clone());
        let digests = items.iter().map(|item| item.digest).collect();
        Self { request: TransactionRequest { value: transaction.value, ..call }, digests }
    }
}

impl Step {
    pub fn is_warning(&self) -> bool {
        self.name == WARNING
    }
}

impl Run {
    /// Whether the run is a step of shared state whose map was not given.
    pub fn lacks_map(&self) -> bool {
        matches!(&self.result, TaskResult::Refused(code) if code == MAP_MISMATCH_CODE)
    }

    /// Whether the run ended because the chain could not be read.
    pub fn lacks_chain(&self) -> bool {
        self.result == TaskResult::Refused(CallError::Unavailable(String::new()).code().to_owned())
    }

    /// Fails the run because the contract refuses its answer.
    pub fn refuse(&mut self, why: &Refusal) {
        self.result = TaskResult::Refused(ANSWER_REFUSED_CODE.to_owned());
        self.why = why.to_string();
        self.crashed = true;
    }

    /// Whether the run failed in a way that says nothing about the plugin's logic. Such a result is never recorded.
    pub fn is_broken(&self) -> bool {
        self.crashed || !self.missed.is_empty()
    }
}

impl RunPair {
    pub fn agrees(&self) -> bool {
        self.first.result == self.second.result
            && self.first.submission == self.second.submission
            && (!self.same_fuel || self.first.fuel == self.second.fuel)
    }
}

/// A version of a plugin, with the runs of all tasks in the file's order.
#[derive(Debug)]
pub struct TestedVersion {
    /// Name and version from the manifest.
    pub label: String,
    pub schema: Schema,
    pub digest: B256,
    pub manifest: Manifest,
    pub runs: Vec<RunPair>,
}
