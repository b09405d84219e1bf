//! Locks: an operator's first signature fixes its answer to a question, across attempts.
//!
//! A *message* is the plugin's digest, before the signing domain is applied. The code marks where it enforces each rule:
//! 1. An operator without a lock signs the answer of the attempt's bundle, and locks it in the same write.
//! 2. An operator with a lock signs only the locked messages, under any table or key.
//! 3. The chain determines the table (`authority::stakes`).
//! 4. A node gives no answer of its own if an earlier node of its account may have given one (`tasks::signer::lock_status`).
//! 5. Retired keys sign for the sets that list them, through the same guard (`authority::keys`).
//! 6. Pruning stays behind every question that may get another attempt (`floor`).
//! 7. A guard that has reverted gives no new answer to a question from before its recovery (`cutoff`).
//!
//! Only the node's own operator can make an exception, with a [`Permit`]. The responses that were stored on earlier
//! ledger versions count as locks whose bundle is unknown.

use eigenshift_types::{
    B256, BlockRef, Bytes, QuestionId, ResponseKey, SigningDomain, TaskIndex, TaskSpec, TriggerId, frame, keccak256,
};
use redb::{ReadableTable, WriteTransaction};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::{
    AddedRecord, Guard, GuardError, GuardedTask, MAX_RECORD_BYTES, SIGNED, SIGNED_BY_BLOCK, SignedResponse, VERSION,
    read_trigger_binding, records, storage,
};

/// Cannot collide with the database key of a response, which begins with a chain id: no chain id is this large.
const LOCK_PREFIX: &[u8] = b"\xfflock";

/// An event, timer slot or request, as one of its attempts presents it.
#[derive(Clone, Copy, Debug)]
pub struct Question {
    /// The same in all attempts.
    pub id: B256,
    pub task: GuardedTask,
    pub reference_block: BlockRef,
}

impl Question {
    pub fn new(trigger: &TriggerId, spec: &TaskSpec, first_created_at: u64) -> Self {
        let guarded = GuardedTask::new(trigger, spec);
        let reference_block = spec.reference_block;
        // A later request may have the same idempotency key.
        let of_request = || keccak256(frame::canonical(&(trigger, first_created_at, reference_block)));
        Self { id: guarded.trigger.unwrap_or_else(of_request), task: guarded, reference_block }
    }

    /// An event that has no task at the moment. Its index is a placeholder.
    pub fn of_event(event: &QuestionId, chain_id: u64) -> Self {
        let id = keccak256(frame::canonical(&event.trigger(chain_id)));
        let task = GuardedTask { index: 0, event_block: Some(event.block()), trigger: Some(id) };
        Self { id, task, reference_block: event.block() }
    }
}

/// The payloads are in the records of the responses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    pub index: TaskIndex,
    pub reference_block: BlockRef,
    /// The bundle that gave the answer. None if the answer predates ledger version 5.
    pub bundle: Option<B256>,
    pub messages: Vec<(ResponseKey, B256)>,
    /// See [`Answer::request`]. Locks of release 0.5 lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<Bytes>,
}

/// What the operator has unlocked for one question.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permit {
    /// This bundle's answer may replace that of another bundle.
    pub bundle: Option<B256>,
    /// That bundle may also replace its own answer, to resolve a split. Its next answer clears this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub answers_again: bool,
    /// Waives rule 3 for this table.
    pub table_time: Option<u32>,
    /// Waives rule 4.
    pub accepts_lost_guard: bool,
    /// Waives rule 7 for this cutoff only. A permit in a restored guard may have been used already.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cutoff: Option<u64>,
}

/// The record of one question.
#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    /// With `event_block`, decides when the record is pruned.
    pub index: TaskIndex,
    pub event_block: Option<BlockRef>,
    pub lock: Option<Lock>,
    permit: Permit,
}

/// The answer that a write of responses gives.
#[derive(Clone)]
pub struct Answer {
    pub question: Question,
    pub bundle: B256,
    /// One for each response.
    pub messages: Vec<(ResponseKey, B256)>,
    /// The domains in which a response without a lock may have been signed.
    pub domains: Vec<SigningDomain>,
    /// The request of an event's task, if it has observations. The ledger loses them when it parks the question.
    pub request: Option<Bytes>,
}

/// What the guard holds about a question.
#[derive(Default)]
pub struct Stored {
    pub lock: Option<Lock>,
    pub permit: Permit,
    /// The index under which this operator has answered the question.
    pub index: Option<TaskIndex>,
    /// Its latest responses to the question.
    pub responses: Vec<SignedResponse>,
    /// Its responses to another question with the attempt's index and event block.
    pub foreign: Vec<SignedResponse>,
}

impl Stored {
    pub fn bundle(&self) -> Option<B256> {
        self.lock.as_ref()?.bundle
    }

    pub fn message(&self, key: &ResponseKey) -> Option<B256> {
        self.lock.as_ref()?.messages.iter().find(|(known, _)| known == key).map(|(_, message)| *message)
    }

    /// Whether the operator lets this bundle replace the answer, and the bundle has not done so yet.
    pub fn is_unlocked_for(&self, bundle: B256) -> bool {
        self.permit.bundle == Some(bundle) && (self.bundle() != Some(bundle) || self.permit.answers_again)
    }

    /// Whether the question was answered under another index or reference block.
    pub(crate) fn has_moved(&self, question: &Question) -> bool {
        self.index.is_some_and(|index| index != question.task.index)
            || self.lock.as_ref().is_some_and(|lock| lock.reference_block != question.reference_block)
    }

    /// Whether `answer` would be this operator's second one.
    pub fn conflicts_with(&self, answer: &Answer) -> bool {
        let is_allowed = |(key, message): &(ResponseKey, B256)| {
            match (self.message(key), self.responses.iter().find(|response| response.key == *key)) {
                // Rule 2.
                (Some(locked), _) => locked == *message,
                (None, Some(old)) => answer.domains.iter().any(|domain| domain.signed_digest(*message) == old.digest),
                // A callback may request its signatures one by one.
                (None, None) => self.index.is_none() || self.bundle() == Some(answer.bundle),
            }
        };
        self.has_moved(&answer.question) || !answer.messages.iter().all(is_allowed)
    }
}

impl Guard {
    pub(super) fn lock_prefix(&self) -> Vec<u8> {
        [LOCK_PREFIX, self.service_prefix().as_slice()].concat()
    }

    fn lock_key(&self, question: &Question) -> Vec<u8> {
        [self.lock_prefix().as_slice(), question.id.as_slice()].concat()
    }

    pub fn stored(&self, question: &Question) -> Result<Stored, GuardError> {
        let database = self.database.get().ok_or(GuardError::Closed)?;
        let read = database.begin_read().map_err(storage)?;
        let signed = read.open_table(SIGNED).map_err(storage)?;
        let by_block = read.open_table(SIGNED_BY_BLOCK).map_err(storage)?;
        self.read_stored(&signed, &by_block, question)
    }

    fn stored_in(&self, write: &WriteTransaction, question: &Question) -> Result<Stored, GuardError> {
        let signed = write.open_table(SIGNED).map_err(storage)?;
        let by_block = write.open_table(SIGNED_BY_BLOCK).map_err(storage)?;
        self.read_stored(&signed, &by_block, question)
    }

    fn read_stored<T: ReadableTable<&'static [u8], &'static [u8]>>(
        &self,
        signed: &T,
        by_block: &T,
        question: &Question,
    ) -> Result<Stored, GuardError> {
        let task = question.task;
        let record = signed.get(self.lock_key(question).as_slice()).map_err(storage)?;
        let entry: Option<Entry> =
            record.map(|record| frame::decode(VERSION, record.value(), MAX_RECORD_BYTES)).transpose()?;
        let (lock, permit) = entry.map(|entry| (entry.lock, entry.permit)).unwrap_or_default();
        let table = if task.event_block.is_some() { by_block } else { signed };
        let responses_at = |index: TaskIndex| -> Result<Vec<SignedResponse>, GuardError> {
            let prefix = self.task_prefix(&GuardedTask { index, ..task });
            records(table, &prefix, |_, value| Ok(frame::decode(VERSION, value, MAX_RECORD_BYTES)?))
        };
        let found = responses_at(task.index)?;
        let index = match (&lock, task.trigger) {
            (Some(lock), _) => Some(lock.index),
            (None, Some(trigger)) => read_trigger_binding(signed, &self.trigger_key(trigger))?.map(|(index, _)| index),
            (None, None) => (!found.is_empty()).then_some(task.index),
        };
        if index == Some(task.index) {
            return Ok(Stored { lock, permit, index, responses: found, foreign: Vec::new() });
        }
        let responses = index.map(responses_at).transpose()?.unwrap_or_default();
        Ok(Stored { lock, permit, index, responses, foreign: found })
    }

    fn write_entry(
        &self,
        write: &WriteTransaction,
        question: &Question,
        lock: Option<Lock>,
        permit: Permit,
    ) -> Result<AddedRecord, GuardError> {
        let index = lock.as_ref().map_or(question.task.index, |lock| lock.index);
        let record = frame::encode(VERSION, &Entry { index, event_block: question.task.event_block, lock, permit });
        let key = self.lock_key(question);
        write.open_table(SIGNED).map_err(storage)?.insert(key.as_slice(), record.as_slice()).map_err(storage)?;
        Ok((false, key.into(), record.into()))
    }

    /// Locks an answer, and deletes the records that `responses` supersede. Returns the lock's record, and whether it
    /// has replaced another answer.
    pub(super) fn add_lock(
        &self,
        write: &WriteTransaction,
        answer: &Answer,
        responses: &[SignedResponse],
    ) -> Result<(AddedRecord, bool), GuardError> {
        let question = &answer.question;
        let stored = self.stored_in(write, question)?;
        let first = |responses: &[SignedResponse]| responses.first().map_or(B256::ZERO, |response| response.digest);
        if !stored.foreign.is_empty() {
            return Err(GuardError::Equivocation { signed: first(&stored.foreign), asked: first(responses) });
        }
        let replaces = stored.conflicts_with(answer);
        if replaces && !stored.is_unlocked_for(answer.bundle) {
            return Err(GuardError::Equivocation { signed: first(&stored.responses), asked: first(responses) });
        }
        let former = GuardedTask { index: stored.index.unwrap_or(question.task.index), ..question.task };
        for old in &stored.responses {
            if replaces || responses.iter().any(|new| new.key == old.key && new.digest != old.digest) {
                let mut key = self.task_prefix(&former);
                key.extend_from_slice(old.key.as_bytes());
                write.open_table(former.table()).map_err(storage)?.remove(key.as_slice()).map_err(storage)?;
            }
        }
        if let Some(trigger) = former.trigger.filter(|_| replaces) {
            write.open_table(SIGNED).map_err(storage)?.remove(self.trigger_key(trigger).as_slice()).map_err(storage)?;
        }
        let is_new = replaces || stored.index.is_none();
        let bundle = if is_new { Some(answer.bundle) } else { stored.bundle() };
        let request =
            if is_new { answer.request.clone() } else { stored.lock.as_ref().and_then(|lock| lock.request.clone()) };
        let mut messages = stored.lock.filter(|_| !replaces).map(|lock| lock.messages).unwrap_or_default();
        messages.retain(|known| !answer.messages.contains(known));
        messages.extend_from_slice(&answer.messages);
        let lock =
            Lock { index: question.task.index, reference_block: question.reference_block, bundle, messages, request };
        Ok((self.write_entry(write, question, Some(lock), Permit { answers_again: false, ..stored.permit })?, replaces))
    }

    /// The invariant of each write: the question is locked to the answer's index and messages, and its responses can be repeated.
    pub(super) fn holds(&self, write: &WriteTransaction, answer: &Answer, responses: &[SignedResponse]) -> bool {
        // A failing disk is reported by the commit.
        let Ok(stored) = self.stored_in(write, &answer.question) else { return true };
        let is_stored =
            |new: &SignedResponse| stored.responses.iter().any(|own| (&own.key, own.digest) == (&new.key, new.digest));
        stored.index == Some(answer.question.task.index)
            && answer.messages.iter().all(|(key, message)| stored.message(key) == Some(*message))
            && responses.iter().all(is_stored)
    }

    /// Releases 0.1 and 0.2 stored a response without its trigger, so it looks like the answer to another question. Binds such responses
    /// under the attempt's index and block to its question, unless another question owns them. No other write may run meanwhile.
    pub(crate) fn bind_old_responses(&self, question: &Question) -> Result<(), GuardError> {
        let task = question.task;
        let stored = self.stored(question)?;
        if stored.index.is_some() || stored.foreign.is_empty() || self.is_claimed(&task, &stored.foreign)? {
            return Ok(());
        }
        self.write_counted(|write| Ok(Some(self.add_trigger(write, &task, &stored.foreign)?.into_iter().collect())))
    }

    /// Whether a trigger's binding or a lock accounts for these responses to `task`. Reads all of them.
    fn is_claimed(&self, task: &GuardedTask, responses: &[SignedResponse]) -> Result<bool, GuardError> {
        let database = self.database.get().ok_or(GuardError::Closed)?;
        let signed = database.begin_read().map_err(storage)?.open_table(SIGNED).map_err(storage)?;
        let bindings = records(&signed, &self.trigger_prefix(), |_, record| {
            let (index, digest): (TaskIndex, B256) = frame::decode(VERSION, record, MAX_RECORD_BYTES)?;
            Ok(index == task.index && responses.iter().any(|response| response.digest == digest))
        })?;
        let locks = records(&signed, &self.lock_prefix(), |_, record| {
            let entry: Entry = frame::decode(VERSION, record, MAX_RECORD_BYTES)?;
            Ok(entry.lock.is_some() && (entry.index, entry.event_block) == (task.index, task.event_block))
        })?;
        Ok(bindings.contains(&true) || locks.contains(&true))
    }

    /// Durably adds `granted` to the permits of all these questions, or of none.
    pub(crate) fn unlock(&self, questions: &[Question], granted: Permit) -> Result<(), GuardError> {
        let database = self.database.get().ok_or(GuardError::Closed)?;
        let accepts_two_answers = granted.accepts_lost_guard || granted.bundle.is_some();
        let cutoff = Some(self.cutoff()).filter(|cutoff| accepts_two_answers && *cutoff > 0);
        database.write(|write| {
            for question in questions {
                let Stored { lock, permit, .. } = self.stored_in(write, question)?;
                let permit = Permit {
                    bundle: granted.bundle.or(permit.bundle),
                    answers_again: granted.answers_again || permit.answers_again,
                    table_time: granted.table_time.or(permit.table_time),
                    accepts_lost_guard: granted.accepts_lost_guard || permit.accepts_lost_guard,
                    cutoff: cutoff.or(permit.cutoff),
                };
                self.write_entry(write, question, lock, permit)?;
            }
            Ok::<_, GuardError>(None)
        })?;
        self.unlocks.send_replace(());
        Ok(())
    }

    /// Wakes after each unlock.
    pub fn unlocks(&self) -> watch::Receiver<()> {
        self.unlocks.subscribe()
    }
}

#[cfg(test)]
mod tests;
