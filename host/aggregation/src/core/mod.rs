//! The aggregator's state machine. It does no I/O and reads no clock.
//!
//! A response passes three steps. [`Core::precheck`] decides whether to decode its signature. [`Core::admit_decoded`]
//! decides whether to verify the signature, and returns a [`Ticket`] for that. [`Core::count`] takes the verdict. The
//! caller decodes and verifies between the steps.
//!
//! The *window* of a response key begins when a digest has reached the quorums. During the window, the aggregator waits
//! for more signers of this digest. Then it makes the certificate.
//!
//! `now` is the time of any monotonic clock. The caller must call [`Core::tick`] at the time of
//! [`Core::next_deadline`].

mod key;
mod task;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_bls::{Curve, PublicKey, Signature};
use eigenshift_types::{B256, Bytes, OperatorId, ResponseKey, TaskIndex};

use crate::{Accepted, Error, Event, KeyProgress, Outcome, Response, ResponseError, TaskAggregation};
use task::Task;

/// After this many invalid signatures, an operator's further responses to the task are ignored. Each check costs
/// pairings.
pub const INCORRECT_LIMIT: u32 = 8;

/// A response whose signature must be verified.
#[derive(Clone, Debug)]
pub struct Ticket {
    pub task: TaskIndex,
    /// Distinguishes openings of the same task index, so that a verdict is discarded if its task was closed and reopened.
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
    /// The operator's first response for this key, if it has another digest and was not verified individually. If both
    /// signatures are valid, they are evidence.
    pub first: Option<(B256, Signature)>,
}

/// The results of verifying a ticket's signatures individually.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub valid: bool,
    /// The verdict on [`Ticket::first`], if the ticket has one.
    pub first: Option<bool>,
}

impl From<bool> for Verdict {
    fn from(valid: bool) -> Self {
        Self { valid, first: None }
    }
}

/// Tickets with equal ids can be verified as one sum: their signatures would go into the same certificate, with the
/// same weight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SumId {
    task: TaskIndex,
    generation: u64,
    key: ResponseKey,
    digest: B256,
    weight: u64,
}

impl Ticket {
    /// Returns the argument for [`verify_each`](eigenshift_bls::any::verify_each).
    #[must_use]
    pub fn item(&self) -> (PublicKey, B256, Signature) {
        (self.public_key, self.digest, self.signature)
    }

    /// Returns the same argument for the operator's first response, if that must be verified too.
    #[must_use]
    pub fn first_item(&self) -> Option<(PublicKey, B256, Signature)> {
        self.first.map(|(digest, signature)| (self.public_key, digest, signature))
    }

    pub(crate) fn sum_id(&self) -> SumId {
        SumId {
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
    /// The signature must be decoded as a point of this curve.
    Decode(Curve),
}

/// The result of [`Core::admit`].
#[derive(Clone, Debug)]
pub enum Admission {
    /// The response needs no verification.
    Known(Accepted),
    Verify(Box<Ticket>),
}

/// The state machine.
///
/// Invariants: a certified key stays certified while its task is open. `deadlines` has one entry for each open task
/// with a key in its window.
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
            Precheck::Decode(curve) => self.admit_decoded(response, Signature::decode(curve, &response.signature)?),
        }
    }

    /// Checks everything about a response except the pairing.
    pub fn admit_decoded(&self, response: &Response, signature: Signature) -> Result<Admission, ResponseError> {
        self.tasks.get(&response.task).ok_or(ResponseError::NotOpen(response.task))?.admit(response, signature)
    }

    /// Returns whether verifying this response now could have an effect: it reaches the quorums together with the pending `others`, its key
    /// has reached them already, or it may be evidence of equivocation.
    pub fn may_settle<'a>(&self, ticket: &'a Ticket, others: impl Iterator<Item = &'a Ticket>) -> bool {
        self.tasks.get(&ticket.task).is_none_or(|task| task.may_settle(ticket, others))
    }

    /// Records that the signature of a response cannot be decoded. It counts as an invalid signature.
    pub fn malformed(&mut self, response: &Response) {
        if let Some(task) = self.tasks.get_mut(&response.task) {
            task.incorrect(response.operator);
            self.suspect(response.operator);
        }
    }

    /// Returns whether the operator sent an invalid signature recently. Verify the responses of suspects apart from the
    /// others.
    #[must_use]
    pub fn is_suspect(&self, operator: OperatorId) -> bool {
        self.suspects.contains_key(&operator)
    }

    fn suspect(&mut self, operator: OperatorId) {
        if self.suspects.len() >= MAX_SUSPECTS && !self.suspects.contains_key(&operator) {
            let least = self.suspects.iter().min_by_key(|(_, missing)| **missing).map(|(operator, _)| *operator);
            least.map(|least| self.suspects.remove(&least));
        }
        let missing = self.suspects.entry(operator).or_default();
        *missing = missing.saturating_add(PROBATION_RESPONSES);
    }

    /// Records a valid response. After enough of them, a suspect is trusted again.
    fn trust(&mut self, operator: OperatorId) {
        if let Entry::Occupied(mut missing) = self.suspects.entry(operator) {
            *missing.get_mut() -= 1;
            if *missing.get() == 0 {
                missing.remove();
            }
        }
    }

    /// Counts a response after its verification. Elapsed windows end first, so that their certificates exclude a late response.
    pub fn count(&mut self, ticket: &Ticket, verdict: impl Into<Verdict>, now: Duration) -> (Outcome, Vec<Event>) {
        let verdict = verdict.into();
        let mut events = self.tick(now);
        if !verdict.valid {
            self.suspect(ticket.operator);
        }
        let open = self.tasks.get_mut(&ticket.task).filter(|task| task.generation == ticket.generation);
        let Some(task) = open else {
            return (Err(ResponseError::NotOpen(ticket.task)), events);
        };
        let before = task.next_deadline();
        let outcome = task.count(ticket, verdict, now, &mut events);
        self.schedule(ticket.task, before);
        if outcome.is_ok() {
            self.trust(ticket.operator);
        }
        (outcome, events)
    }

    /// Counts responses whose plain sum is valid. Counts all or none, because a valid sum does not prove that each
    /// response is valid. Returns `None` if some can no longer be counted; the caller must then verify each individually.
    pub fn count_sum(&mut self, tickets: &[Ticket], now: Duration) -> (Option<Vec<Outcome>>, Vec<Event>) {
        let mut events = self.tick(now);
        let Some(first) = tickets.first() else { return (Some(Vec::new()), events) };
        if tickets.iter().any(|ticket| ticket.sum_id() != first.sum_id()) {
            return (None, events);
        }
        let open = self.tasks.get_mut(&first.task).filter(|task| task.generation == first.generation);
        let Some(task) = open else {
            return (Some(vec![Err(ResponseError::NotOpen(first.task)); tickets.len()]), events);
        };
        let before = task.next_deadline();
        let outcomes = task.count_sum(tickets, now, &mut events);
        self.schedule(first.task, before);
        if outcomes.is_some() {
            for ticket in tickets {
                self.trust(ticket.operator);
            }
        }
        (outcomes, events)
    }

    /// Certifies the keys whose window has elapsed.
    pub fn tick(&mut self, now: Duration) -> Vec<Event> {
        let mut events = Vec::new();
        while let Some((_, index)) = self.deadlines.first().filter(|(at, _)| *at <= now).copied() {
            let Some(task) = self.tasks.get_mut(&index) else { break };
            let before = task.next_deadline();
            task.tick(now, &mut events);
            self.schedule(index, before);
        }
        events
    }

    /// Updates `deadlines` after a change of the task. `before` is the task's deadline before the change.
    fn schedule(&mut self, index: TaskIndex, before: Option<Duration>) {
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

    /// Records that the ledger has a certificate for this key, perhaps from another aggregator. Collection stops, and the key gets no final
    /// event.
    pub fn mark_certified(&mut self, task: TaskIndex, key: &ResponseKey, digest: B256) {
        if let Some(open) = self.tasks.get_mut(&task) {
            let before = open.next_deadline();
            open.mark_certified(key, digest);
            self.schedule(task, before);
        }
    }

    /// Ends a task. Certifies the keys that are in their window, and reports the others as expired.
    pub fn close(&mut self, task: TaskIndex) -> Vec<Event> {
        let mut events = Vec::new();
        if let Some(mut open) = self.tasks.remove(&task) {
            self.schedule(task, open.next_deadline());
            open.close(&mut events);
        }
        events
    }

    /// Returns the progress of each key of a task, ascending by key. `None` if the task is not open.
    #[must_use]
    pub fn progress(&self, task: TaskIndex) -> Option<Vec<KeyProgress>> {
        self.tasks.get(&task).map(Task::progress)
    }
}
