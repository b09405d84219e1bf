//! The aggregator's state machine. It does no I/O and reads no clock.
//!
//! A response goes through three steps. [`Core::precheck`] decides whether to decode its signature. [`Core::admit_decoded`] decides whether
//! to verify the signature, and returns an [`AdmittedResponse`] to verify. [`Core::count`] records the verification result. The caller
//! decodes and verifies the signature between the steps.
//!
//! The *window* of a response key begins when a digest has met the thresholds. During the window, the aggregator waits for more signers of
//! this digest. Then it builds the certificate.
//!
//! `now` is a reading of any monotonic clock. The caller must call [`Core::tick`] at the time that [`Core::next_deadline`] returns.

mod key;
mod task;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_bls::{PublicKey, Scheme, Signature};
use eigenshift_types::{B256, Bytes, OperatorId, ResponseKey, TaskIndex};

use crate::{Accepted, Error, Event, KeyProgress, Outcome, Response, ResponseError, TaskAggregation};
use task::Task;

/// After this many invalid signatures, an operator's further responses to the task are ignored. Each check costs
/// pairings.
pub const MAX_INVALID_SIGNATURES: u32 = 8;

/// A response that has passed every check except signature verification.
#[derive(Clone, Debug)]
pub struct AdmittedResponse {
    pub task: TaskIndex,
    /// Changes each time the task is opened, so that a verification result is discarded if the task was closed and reopened meanwhile.
    pub(crate) generation: u64,
    /// The signer's position in the operator set.
    pub position: usize,
    pub operator: OperatorId,
    pub key: ResponseKey,
    pub payload: Bytes,
    pub extension: Bytes,
    pub digest: B256,
    pub public_key: PublicKey,
    pub signature: Signature,
    /// The signature's multiplicity in a certificate.
    pub weight: u64,
    /// The operator's first response for this response key, if that response has a different digest and was not verified individually. If
    /// both signatures are valid, they are evidence of equivocation.
    pub first: Option<(B256, Signature)>,
}

/// The results of verifying an admitted response's signatures individually.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub valid: bool,
    /// Whether the signature in [`AdmittedResponse::first`] is valid, if there is one.
    pub first: Option<bool>,
}

impl From<bool> for Verdict {
    fn from(valid: bool) -> Self {
        Self { valid, first: None }
    }
}

/// Responses with equal ids can be verified as one aggregate: their signatures would go into the same certificate, with the same weight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AggregateId {
    task: TaskIndex,
    generation: u64,
    key: ResponseKey,
    digest: B256,
    weight: u64,
}

impl AdmittedResponse {
    /// Returns the argument for [`verify_each`](eigenshift_bls::any::verify_each).
    #[must_use]
    pub fn item(&self) -> (PublicKey, B256, Signature) {
        (self.public_key, self.digest, self.signature)
    }

    /// Like [`Self::item`], but for the operator's first response, if that must be verified too.
    #[must_use]
    pub fn first_item(&self) -> Option<(PublicKey, B256, Signature)> {
        self.first.map(|(digest, signature)| (self.public_key, digest, signature))
    }

    pub(crate) fn aggregate_id(&self) -> AggregateId {
        AggregateId {
            task: self.task,
            generation: self.generation,
            key: self.key.clone(),
            digest: self.digest,
            weight: self.weight,
        }
    }
}

/// The result of [`Core::precheck`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precheck {
    /// The same response was counted before.
    Known(Accepted),
    /// The signature must be decoded as one of this scheme.
    Decode(Scheme),
}

/// The result of [`Core::admit`].
#[derive(Clone, Debug)]
pub enum Admission {
    /// The response needs no verification.
    Known(Accepted),
    Verify(Box<AdmittedResponse>),
}

/// The state machine.
///
/// Invariants: a certified response key stays certified while its task is open. `deadlines` has one entry for each open task with a
/// response key that is collecting late signatures.
#[derive(Debug)]
pub struct Core {
    max_open_tasks: usize,
    generation: u64,
    tasks: BTreeMap<TaskIndex, Task>,
    /// Operators that sent an invalid signature recently, each with the number of valid responses (never zero) that it must still send
    /// to be trusted again.
    suspects: BTreeMap<OperatorId, u32>,
    /// The next deadline of each task.
    deadlines: BTreeSet<(Duration, TaskIndex)>,
}

/// Valid responses that an operator must send for each invalid one before it is trusted again.
const PROBATION_RESPONSES: u32 = 8;

/// Maximum number of suspects. At this limit, a new suspect replaces the one that is closest to being trusted.
const MAX_SUSPECTS: usize = 4096;

impl Core {
    #[must_use]
    pub fn new(max_open_tasks: usize) -> Self {
        Self {
            max_open_tasks,
            generation: 0,
            tasks: BTreeMap::new(),
            suspects: BTreeMap::new(),
            deadlines: BTreeSet::new(),
        }
    }

    pub fn open(&mut self, task: TaskAggregation) -> Result<(), Error> {
        if self.tasks.contains_key(&task.task) {
            return Err(Error::AlreadyOpen { task: task.task });
        }
        if self.tasks.len() >= self.max_open_tasks {
            return Err(Error::TooManyTasks { max: self.max_open_tasks });
        }
        self.generation += 1;
        let index = task.task;
        self.tasks.insert(index, Task::new(task, self.generation)?);
        Ok(())
    }

    #[must_use]
    pub fn is_open(&self, task: TaskIndex) -> bool {
        self.tasks.contains_key(&task)
    }

    /// Checks a response before its signature is decoded.
    pub fn precheck(&self, response: &Response) -> Result<Precheck, ResponseError> {
        self.tasks.get(&response.task).ok_or(ResponseError::NotOpen(response.task))?.precheck(response)
    }

    /// Checks everything about a response except the pairing. Decodes the signature on the calling thread.
    pub fn admit(&self, response: &Response) -> Result<Admission, ResponseError> {
        match self.precheck(response)? {
            Precheck::Known(accepted) => Ok(Admission::Known(accepted)),
            Precheck::Decode(scheme) => self.admit_decoded(response, Signature::decode(scheme, &response.signature)?),
        }
    }

    /// Checks everything about a response except the pairing.
    pub fn admit_decoded(&self, response: &Response, signature: Signature) -> Result<Admission, ResponseError> {
        self.tasks.get(&response.task).ok_or(ResponseError::NotOpen(response.task))?.admit(response, signature)
    }

    /// Returns whether verifying this response now could have an effect. It could if the pending `others` meet the thresholds with the
    /// response but not without it, if its response key has already met them, or if it may be evidence of equivocation.
    pub fn could_reach_threshold<'a>(
        &self,
        response: &'a AdmittedResponse,
        others: impl Iterator<Item = &'a AdmittedResponse>,
    ) -> bool {
        self.tasks.get(&response.task).is_none_or(|task| task.could_reach_threshold(response, others))
    }

    /// Returns whether the response key is certified with the response's digest, and verifying the response would reveal nothing.
    #[must_use]
    pub fn is_superfluous(&self, response: &AdmittedResponse) -> bool {
        let open = self.tasks.get(&response.task).filter(|task| task.generation == response.generation);
        open.and_then(|task| task.known_outcome_of(response))
            == Some(Ok(Accepted::AlreadyCertified { digest: response.digest }))
    }

    /// Records that the signature of a response cannot be decoded. It counts as an invalid signature.
    pub fn record_malformed(&mut self, response: &Response) {
        if let Some(task) = self.tasks.get_mut(&response.task) {
            task.record_invalid_signature(response.operator);
            self.mark_suspect(response.operator);
        }
    }

    /// Returns whether the operator sent an invalid signature recently. Verify the responses of suspects separately from the others.
    #[must_use]
    pub fn is_suspect(&self, operator: OperatorId) -> bool {
        self.suspects.contains_key(&operator)
    }

    fn mark_suspect(&mut self, operator: OperatorId) {
        if self.suspects.len() >= MAX_SUSPECTS && !self.suspects.contains_key(&operator) {
            let closest_to_trusted =
                self.suspects.iter().min_by_key(|(_, remaining)| **remaining).map(|(operator, _)| *operator);
            closest_to_trusted.map(|suspect| self.suspects.remove(&suspect));
        }
        let remaining = self.suspects.entry(operator).or_default();
        *remaining = remaining.saturating_add(PROBATION_RESPONSES);
    }

    /// Records a valid response. After enough of them, a suspect is trusted again.
    fn record_valid_response(&mut self, operator: OperatorId) {
        if let Entry::Occupied(mut remaining) = self.suspects.entry(operator) {
            *remaining.get_mut() -= 1;
            if *remaining.get() == 0 {
                remaining.remove();
            }
        }
    }

    /// Counts a response after its verification. Elapsed windows end first, so that their certificates exclude a late response.
    pub fn count(
        &mut self,
        response: &AdmittedResponse,
        verdict: impl Into<Verdict>,
        now: Duration,
    ) -> (Outcome, Vec<Event>) {
        let verdict = verdict.into();
        let mut events = self.tick(now);
        if !verdict.valid {
            self.mark_suspect(response.operator);
        }
        let open = self.tasks.get_mut(&response.task).filter(|task| task.generation == response.generation);
        let Some(task) = open else {
            return (Err(ResponseError::NotOpen(response.task)), events);
        };
        let before = task.next_deadline();
        let outcome = task.count(response, verdict, now, &mut events);
        self.update_deadline(response.task, before);
        if outcome.is_ok() {
            self.record_valid_response(response.operator);
        }
        (outcome, events)
    }

    /// Counts responses whose aggregate signature (without random coefficients) is valid. Counts all or none, because a valid aggregate
    /// does not prove that each response is valid. Returns `None` if some can no longer be counted; the caller must then verify each
    /// individually.
    pub fn count_aggregate(
        &mut self,
        responses: &[AdmittedResponse],
        now: Duration,
    ) -> (Option<Vec<Outcome>>, Vec<Event>) {
        let mut events = self.tick(now);
        let Some(first) = responses.first() else { return (Some(Vec::new()), events) };
        if responses.iter().any(|response| response.aggregate_id() != first.aggregate_id()) {
            return (None, events);
        }
        let open = self.tasks.get_mut(&first.task).filter(|task| task.generation == first.generation);
        let Some(task) = open else {
            return (Some(vec![Err(ResponseError::NotOpen(first.task)); responses.len()]), events);
        };
        let before = task.next_deadline();
        let outcomes = task.count_aggregate(responses, now, &mut events);
        self.update_deadline(first.task, before);
        if outcomes.is_some() {
            for response in responses {
                self.record_valid_response(response.operator);
            }
        }
        (outcomes, events)
    }

    /// Certifies the response keys whose window has elapsed.
    pub fn tick(&mut self, now: Duration) -> Vec<Event> {
        let mut events = Vec::new();
        while let Some((_, index)) = self.deadlines.first().filter(|(at, _)| *at <= now).copied() {
            let Some(task) = self.tasks.get_mut(&index) else { break };
            let before = task.next_deadline();
            task.tick(now, &mut events);
            self.update_deadline(index, before);
        }
        events
    }

    /// Updates `deadlines` after a change of the task. `before` is the task's deadline before the change.
    fn update_deadline(&mut self, index: TaskIndex, before: Option<Duration>) {
        let next = self.tasks.get(&index).and_then(Task::next_deadline);
        if next != before {
            before.map(|before| self.deadlines.remove(&(before, index)));
            self.deadlines.extend(next.map(|next| (next, index)));
        }
    }

    /// Returns when the caller must call [`Core::tick`] next.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Duration> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Records that the ledger has a certificate for this response key, perhaps from another aggregator. Collection stops, and the key gets
    /// no final event.
    pub fn mark_certified(&mut self, task: TaskIndex, key: &ResponseKey, digest: B256) {
        if let Some(open) = self.tasks.get_mut(&task) {
            let before = open.next_deadline();
            open.mark_certified(key, digest);
            self.update_deadline(task, before);
        }
    }

    /// Ends a task. Certifies the response keys that have met the thresholds and are still collecting late signatures. Reports the other
    /// uncertified ones as expired.
    pub fn close(&mut self, task: TaskIndex) -> Vec<Event> {
        let mut events = Vec::new();
        if let Some(mut open) = self.tasks.remove(&task) {
            self.update_deadline(task, open.next_deadline());
            open.close(&mut events);
        }
        events
    }

    /// Returns the progress of each response key of a task, ascending by key. `None` if the task is not open.
    #[must_use]
    pub fn progress(&self, task: TaskIndex) -> Option<Vec<KeyProgress>> {
        self.tasks.get(&task).map(Task::progress)
    }
}
