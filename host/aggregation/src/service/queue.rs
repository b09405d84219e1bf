//! The queue of responses pending verification.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use eigenshift_types::{B256, ResponseKey, TaskIndex};
use tokio::sync::oneshot;

use crate::core::AdmittedResponse;
use crate::{Outcome, ResponseError};

/// Tells a caller the outcome of its response.
pub(super) type Waiter = oneshot::Sender<Outcome>;

/// Maximum number of callers that wait for the outcome of the same response. Retries by one operator need only a few waiters.
const MAX_WAITERS: usize = 8;

/// Maximum number of waiting responses per operator and task. Without this limit, an operator could fill the queue with
/// response keys that it invents.
const MAX_PER_OPERATOR: usize = 32;

/// Identifies a response in the queue. An operator has one slot per response key, so that its retries cost no second verification.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Slot {
    task: TaskIndex,
    generation: u64,
    /// `None` only as the lower bound of a task's slots.
    key: Option<ResponseKey>,
    /// The operator's position in the set.
    operator: usize,
}

impl Slot {
    fn of(response: &AdmittedResponse) -> Self {
        Self {
            task: response.task,
            generation: response.generation,
            key: Some(response.key.clone()),
            operator: response.position,
        }
    }
}

struct Waiting {
    response: AdmittedResponse,
    waiters: Vec<Waiter>,
    /// Whether the response is being verified.
    taken: bool,
}

/// Suspects are operators that sent an invalid signature recently. Their responses are verified separately, after the
/// others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    Trusted,
    Suspect,
}

/// Slots in the order of verification. Tasks are served round-robin, so that a task with many responses does not delay the others.
///
/// Invariant: each task of `slots` appears exactly once in `turns` or `deferred`, and no list is empty.
#[derive(Default)]
struct FairQueue {
    turns: VecDeque<TaskIndex>,
    /// Deferred tasks, each with the time at which its deferral ends.
    deferred: BTreeMap<TaskIndex, Duration>,
    slots: BTreeMap<TaskIndex, VecDeque<Slot>>,
}

impl FairQueue {
    /// Adds a slot. If the slot's task is not queued yet, the task is queued now, or at `defer_until`. A slot without `defer_until` ends
    /// its task's deferral.
    fn push(&mut self, slot: Slot, defer_until: Option<Duration>) {
        let task = slot.task;
        let task_slots = self.slots.entry(task).or_default();
        match defer_until {
            Some(until) if task_slots.is_empty() => drop(self.deferred.insert(task, until)),
            None if task_slots.is_empty() || self.deferred.remove(&task).is_some() => self.turns.push_back(task),
            _ => {}
        }
        task_slots.push_back(slot);
    }

    /// Schedules the deferred tasks that are due. Returns the time at which the next one is due.
    fn schedule_due(&mut self, now: Duration) -> Option<Duration> {
        self.turns.extend(self.deferred.extract_if(.., |_, until| *until <= now).map(|(task, _)| task));
        self.deferred.values().min().copied()
    }

    /// Takes up to `max` slots: first the oldest ones of the next task, then those of the tasks after it. A task that still has slots goes
    /// to the back of the queue.
    fn take(&mut self, max: usize) -> Vec<Slot> {
        let mut taken = Vec::new();
        while taken.len() < max
            && let Some(task) = self.turns.pop_front()
        {
            let Entry::Occupied(mut entry) = self.slots.entry(task) else { continue };
            let count = entry.get().len().min(max - taken.len());
            taken.extend(entry.get_mut().drain(..count));
            if entry.get().is_empty() {
                entry.remove();
            } else {
                self.turns.push_back(task);
            }
        }
        taken
    }

    fn forget(&mut self, task: TaskIndex) {
        if self.slots.remove(&task).is_some() && self.deferred.remove(&task).is_none() {
            self.turns.retain(|turn| *turn != task);
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Capacity {
    pub(super) responses: usize,
    /// Maximum total size of payloads and response keys.
    pub(super) bytes: usize,
}

/// Invariant: `waiting` has all responses without a verdict. `trusted` and `suspect` have the slots of those that are not being verified
/// yet. `per_operator` and `bytes` are running totals over `waiting`.
pub(super) struct Queue {
    capacity: Capacity,
    waiting: BTreeMap<Slot, Waiting>,
    trusted: FairQueue,
    suspect: FairQueue,
    per_operator: BTreeMap<(TaskIndex, usize), usize>,
    bytes: usize,
}

fn size(response: &AdmittedResponse) -> usize {
    response.payload.len() + response.key.as_bytes().len()
}

impl Queue {
    pub(super) fn new(capacity: Capacity) -> Self {
        Self {
            capacity,
            waiting: BTreeMap::new(),
            trusted: FairQueue::default(),
            suspect: FairQueue::default(),
            per_operator: BTreeMap::new(),
            bytes: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Returns whether this lane has a response that is ready for verification. Deferred responses do not count.
    pub(super) fn has_ready(&mut self, lane: Lane) -> bool {
        !self.lane(lane).turns.is_empty()
    }

    pub(super) fn deferred_tasks(&self) -> usize {
        self.trusted.deferred.len()
    }

    fn lane(&mut self, lane: Lane) -> &mut FairQueue {
        match lane {
            Lane::Trusted => &mut self.trusted,
            Lane::Suspect => &mut self.suspect,
        }
    }

    /// Returns a task's responses that have no verdict yet.
    pub(super) fn of_task(&self, task: TaskIndex) -> impl Iterator<Item = &AdmittedResponse> {
        let first = Slot { task, generation: 0, key: None, operator: 0 };
        self.waiting
            .range(first..)
            .map(|(_, waiting)| &waiting.response)
            .take_while(move |response| response.task == task)
    }

    /// Ends the deferral of a task.
    pub(super) fn release(&mut self, task: TaskIndex) {
        if self.trusted.deferred.remove(&task).is_some() {
            self.trusted.turns.push_back(task);
        }
    }

    /// Schedules the deferred tasks that are due. Returns the time at which the next one is due.
    pub(super) fn schedule_due(&mut self, now: Duration) -> Option<Duration> {
        self.trusted.schedule_due(now)
    }

    /// Adds a response to a lane. If the same response is already queued, the caller shares its outcome. With `defer_until`, a trusted
    /// response may wait for others until then.
    pub(super) fn push(
        &mut self,
        response: AdmittedResponse,
        lane: Lane,
        defer_until: Option<Duration>,
    ) -> Result<oneshot::Receiver<Outcome>, ResponseError> {
        let (waiter, outcome) = oneshot::channel();
        let slot = Slot::of(&response);
        if let Some(present) = self.waiting.get_mut(&slot) {
            let is_same =
                (present.response.digest, present.response.signature) == (response.digest, response.signature);
            if !is_same || present.waiters.len() >= MAX_WAITERS {
                return Err(ResponseError::Busy);
            }
            present.waiters.push(waiter);
            return Ok(outcome);
        }
        // Suspects may use only half of the queue, so that trusted operators always have capacity.
        let divisor = if lane == Lane::Trusted { 1 } else { 2 };
        let size = size(&response);
        let operator = (response.task, response.position);
        let count = self.per_operator.get(&operator).copied().unwrap_or_default();
        if count >= MAX_PER_OPERATOR
            || self.waiting.len() >= self.capacity.responses / divisor
            || self.bytes.saturating_add(size) > self.capacity.bytes / divisor
        {
            return Err(ResponseError::Busy);
        }
        self.per_operator.insert(operator, count + 1);
        self.bytes += size;
        self.lane(lane).push(slot.clone(), defer_until);
        self.waiting.insert(slot, Waiting { response, waiters: vec![waiter], taken: false });
        Ok(outcome)
    }

    /// Takes up to `max` responses of a lane for verification. `None` if no response waits there.
    pub(super) fn take(&mut self, lane: Lane, max: usize) -> Option<Vec<AdmittedResponse>> {
        let slots = self.lane(lane).take(max);
        let response = |slot: &Slot| {
            let waiting = self.waiting.get_mut(slot)?;
            waiting.taken = true;
            Some(waiting.response.clone())
        };
        let batch: Vec<AdmittedResponse> = slots.iter().filter_map(response).collect();
        (!batch.is_empty()).then_some(batch)
    }

    /// Removes a response that has its verdict. Returns its callers.
    pub(super) fn remove(&mut self, response: &AdmittedResponse) -> Vec<Waiter> {
        self.remove_slot(&Slot::of(response))
    }

    fn remove_slot(&mut self, slot: &Slot) -> Vec<Waiter> {
        let Some(waiting) = self.waiting.remove(slot) else { return Vec::new() };
        self.bytes = self.bytes.saturating_sub(size(&waiting.response));
        if let Entry::Occupied(mut entry) = self.per_operator.entry((slot.task, slot.operator)) {
            *entry.get_mut() -= 1;
            if *entry.get() == 0 {
                entry.remove();
            }
        }
        waiting.waiters
    }

    /// Removes a task's responses that are not being verified yet. Returns their callers.
    pub(super) fn purge(&mut self, task: TaskIndex) -> Vec<Waiter> {
        self.trusted.forget(task);
        self.suspect.forget(task);
        let of_task = self.waiting.iter().filter(|(slot, waiting)| slot.task == task && !waiting.taken);
        let slots: Vec<Slot> = of_task.map(|(slot, _)| slot.clone()).collect();
        slots.iter().flat_map(|slot| self.remove_slot(slot)).collect()
    }

    /// Removes the responses of each deferred task whose responses are all superfluous. Returns their callers, with the digest of each.
    pub(super) fn skip(&mut self, is_superfluous: impl Fn(&AdmittedResponse) -> bool) -> Vec<(Vec<Waiter>, B256)> {
        let mut skipped = Vec::new();
        for task in self.trusted.deferred.keys().copied().collect::<Vec<_>>() {
            let superfluous = |slot: &Slot| {
                let response = &self.waiting.get(slot)?.response;
                is_superfluous(response).then(|| (slot.clone(), response.digest))
            };
            let slots: Option<Vec<_>> = self.trusted.slots.get(&task).into_iter().flatten().map(superfluous).collect();
            let Some(slots) = slots else { continue };
            self.trusted.forget(task);
            skipped.extend(slots.iter().map(|(slot, digest)| (self.remove_slot(slot), *digest)));
        }
        skipped
    }

    /// Removes all responses. Dropping the waiters tells their callers that the service has ended.
    pub(super) fn clear(&mut self) {
        *self = Self::new(self.capacity);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_filled_round_robin_across_tasks() {
        let mut queue = FairQueue::default();
        let slot = |task: TaskIndex, operator: usize| {
            let key = ResponseKey::new(&b"k"[..]).unwrap();
            Slot { task, generation: 1, key: Some(key), operator }
        };
        for operator in 0..10 {
            queue.push(slot(1, operator), None);
        }
        queue.push(slot(2, 0), None);
        queue.push(slot(3, 0), None);
        let taken = |queue: &mut FairQueue| -> Vec<(TaskIndex, usize)> {
            queue.take(4).into_iter().map(|slot| (slot.task, slot.operator)).collect()
        };
        assert_eq!(taken(&mut queue), [(1, 0), (1, 1), (1, 2), (1, 3)]);
        assert_eq!(taken(&mut queue), [(2, 0), (3, 0), (1, 4), (1, 5)], "task 1 waits for its next turn");
        queue.forget(1);
        assert_eq!(taken(&mut queue), []);
        assert!(queue.turns.is_empty() && queue.slots.is_empty());
    }
}
