//! The signing guard (slashing protection): an operator never signs two different digests for one task and response key.
//!
//! The guard persists each signed response before it leaves the node. From then on the node sends only that response for that response key,
//! and does not call the plugin again. The node responds to only one task per event or timer slot. The file is bound to one node id,
//! because a copy under another id would not know what the first node has signed since.
//!
//! `locks` extends this to all attempts of a question. `floor`
//! prunes old records, and `group` lets concurrent writes share an fsync. `handover` serves a rejoining operator. `count` makes a
//! restored copy detectable, and `cutoff` makes it safe. `terms` stores what the operator has accepted. `unused` finds
//! free indexes for a successor.

mod count;
mod cutoff;
mod floor;
mod group;
mod handover;
pub mod locks;
mod terms;
mod unused;

use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;

pub use eigenshift_engine_logic::signer::GuardError;
use eigenshift_env::Env;
use eigenshift_env::database::{Journaled, Shared};
use eigenshift_env::disk::is_corruption;
pub use eigenshift_types::SignedResponse;
use eigenshift_types::{
    B256, BlockRef, Bytes, NodeId, NodePublicKey, Service, TaskIndex, TaskSpec, TriggerId, frame, keccak256,
};
use redb::{ReadableTable, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use cutoff::{CUTOFF_KEY, Cutoff};
pub use floor::Floor;
use group::{Group, Write};

/// Responses to tasks without an event. Keys that begin with [`TRIGGER_PREFIX`] map each event and timer slot to its task. Both share one
/// table, because a journal record names one of two.
const SIGNED: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("signed");
/// Responses to tasks that contract events created.
const SIGNED_BY_BLOCK: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("signed by block");
const OWNER: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("owner");
/// Cannot collide with the database key of a response, which begins with a chain id: no chain id is this large.
const TRIGGER_PREFIX: &[u8] = b"\xfftrigger";
const VERSION: u8 = 1;
const MAX_RECORD_BYTES: usize = 1024 * 1024;
/// A small cache is enough: each record is written once and seldom read.
const CACHE_BYTES: usize = 256 * 1024;
/// The journal's size. Enough for the responses to 16 tasks.
const JOURNAL_BYTES: usize = 64 * 1024;

fn storage(error: impl std::fmt::Display) -> GuardError {
    GuardError::Storage(error.to_string())
}

/// Distinguishes a corrupt file from a transient fault.
fn open_error(error: redb::Error) -> GuardError {
    match error {
        redb::Error::Io(error) if !is_corruption(&error) => storage(error),
        error => GuardError::Open(error),
    }
}

/// A record that was added: whether it belongs to [`SIGNED_BY_BLOCK`], its key, and the response.
type AddedRecord = (bool, Bytes, Bytes);

const fn table(by_block: bool) -> TableDefinition<'static, &'static [u8], &'static [u8]> {
    if by_block { SIGNED_BY_BLOCK } else { SIGNED }
}

/// Replays a journal record after a crash.
fn replay(write: &WriteTransaction, record: &[u8]) -> Result<(), redb::Error> {
    let added: Vec<AddedRecord> =
        frame::from_canonical(record).map_err(|error| redb::Error::Corrupted(error.to_string()))?;
    for (by_block, key, response) in added {
        write.open_table(table(by_block))?.insert(key.as_ref(), response.as_ref())?;
    }
    Ok(())
}

fn exists(env: &Env, path: &Path) -> Result<bool, GuardError> {
    let Some(parent) = path.parent() else { return Ok(false) };
    let entries = env.disk.list(parent).map_err(storage)?;
    Ok(entries.iter().any(|entry| entry.file_name() == path.file_name()))
}

/// The identity of a task in the guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GuardedTask {
    pub index: TaskIndex,
    /// The block of the contract event that created the task. None for a task without an event.
    ///
    /// After a reorg, the contract may assign the same index to another task, in another block.
    pub event_block: Option<BlockRef>,
    /// Hash of the task's event or timer slot. None for a manual trigger, whose idempotency key may be reused later.
    pub trigger: Option<B256>,
}

impl GuardedTask {
    #[must_use]
    pub fn new(trigger: &TriggerId, spec: &TaskSpec) -> Self {
        let is_event = matches!(trigger, TriggerId::Event { .. });
        let is_request = matches!(trigger, TriggerId::Request { .. });
        let trigger = (!is_request).then(|| keccak256(frame::canonical(trigger)));
        Self { index: spec.index, event_block: is_event.then_some(spec.reference_block), trigger }
    }

    const fn table(&self) -> TableDefinition<'static, &'static [u8], &'static [u8]> {
        table(self.event_block.is_some())
    }
}

impl From<TaskIndex> for GuardedTask {
    /// A task without an event.
    fn from(index: TaskIndex) -> Self {
        Self { index, event_block: None, trigger: None }
    }
}

/// The member that a guard belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    pub node: NodeId,
    pub key: NodePublicKey,
}

/// The guard of one AVS on one node. Cheap to clone. Calls block on an fsync, so run them on the I/O pool.
#[derive(Clone)]
pub struct Guard {
    database: Shared<Journaled>,
    service: Service,
    group: Arc<Group>,
    unlocks: watch::Sender<()>,
    writes: watch::Sender<u64>,
    cutoff: Arc<Cutoff>,
    /// The node from which the owner has inherited this guard, if that node [sealed](Self::seal) it.
    pub predecessor: Option<Owner>,
    /// The chain's head when the file was created, if that was in a successor cluster. The guard does not know what its operator signed
    /// in the predecessor.
    pub created_at_block: Option<u64>,
}

/// The right to build an [`Authority`](crate::Authority) on a guard. Only opening the file yields it, so a holder of a mere [`Guard`]
/// cannot build a second authority, whose [`OperatorControl`](crate::control::OperatorControl) would open locks:
///
/// ```compile_fail,E0308
/// # use eigenshift_engine_authority::{Authority, Sources};
/// fn share(authority: &Authority, sources: &mut Sources) {
///     sources.guard = authority.guard().clone();
/// }
/// ```
pub struct OwnedGuard(Guard);

impl Deref for OwnedGuard {
    type Target = Guard;

    fn deref(&self) -> &Guard {
        &self.0
    }
}

impl Guard {
    /// Opens the guard of `owner`. Creates the file only if `fresh` is true, which means that the node has just become a member. After an
    /// error the node must not sign.
    pub fn open(env: &Env, path: &Path, owner: Owner, service: Service, fresh: bool) -> Result<Self, GuardError> {
        Ok(Self::open_at(env, path, owner, service, fresh, None)?.0)
    }

    /// Like [`Self::open`], for the authority. A file that this call creates stores `head` as [`Self::created_at_block`].
    pub fn open_at(
        env: &Env,
        path: &Path,
        owner: Owner,
        service: Service,
        fresh: bool,
        head: Option<u64>,
    ) -> Result<OwnedGuard, GuardError> {
        if !fresh && !exists(env, path)? {
            return Err(GuardError::Missing);
        }
        let database = Journaled::open(env, path, CACHE_BYTES, JOURNAL_BYTES, replay).map_err(open_error)?;
        let mut predecessor: Option<Owner> = None;
        let mut created_at_block: Option<u64> = None;
        let mut writes = 0;
        let mut cutoff: u64 = 0;
        database.write(|write| {
            writes = count::read(write)?;
            write.open_table(SIGNED_BY_BLOCK).map_err(storage)?;
            let mut owners = write.open_table(OWNER).map_err(storage)?;
            let found = owners.get("owner").map_err(storage)?.map(|record| record.value().to_vec());
            if let Some(record) = owners.get("predecessor").map_err(storage)? {
                predecessor = Some(frame::decode(VERSION, record.value(), MAX_RECORD_BYTES)?);
            }
            match found {
                Some(bytes) => {
                    let found: Owner = frame::decode(VERSION, &bytes, MAX_RECORD_BYTES)?;
                    if found != owner {
                        return Err(GuardError::OtherNode { found: found.node, expected: owner.node });
                    }
                }
                None if fresh => {
                    owners.insert("owner", frame::encode(VERSION, &owner).as_slice()).map_err(storage)?;
                    if let Some(head) = head {
                        owners.insert("created at", frame::encode(VERSION, &head).as_slice()).map_err(storage)?;
                    }
                }
                None => return Err(GuardError::Missing),
            }
            if let Some(record) = owners.get(CUTOFF_KEY).map_err(storage)? {
                cutoff = frame::decode(VERSION, record.value(), MAX_RECORD_BYTES)?;
            }
            if let Some(record) = owners.get("created at").map_err(storage)? {
                created_at_block = Some(frame::decode(VERSION, record.value(), MAX_RECORD_BYTES)?);
            }
            Ok(None)
        })?;
        Ok(OwnedGuard(Self {
            database: database.into(),
            service,
            group: Arc::default(),
            unlocks: watch::Sender::new(()),
            writes: watch::Sender::new(writes),
            cutoff: Arc::new(Cutoff::at(cutoff)),
            predecessor,
            created_at_block,
        }))
    }

    /// The receiver holds the error once storage has failed. From then on nothing is signed until the node restarts.
    #[must_use]
    pub fn failure(&self) -> watch::Receiver<Option<String>> {
        self.database.failure()
    }

    /// Closes the file once all running calls have finished. Later calls, including those on clones, fail with [`GuardError::Closed`].
    pub fn close(&self) {
        self.database.close();
    }

    /// The database key prefix of all responses for this AVS.
    fn service_prefix(&self) -> Vec<u8> {
        [self.service.chain_id.to_be_bytes().as_slice(), self.service.service_manager.as_slice()].concat()
    }

    /// The database key prefix of all records with a task's index.
    fn index_prefix(&self, index: TaskIndex) -> Vec<u8> {
        let mut key = self.service_prefix();
        key.extend_from_slice(&index.to_be_bytes());
        key
    }

    /// The database key prefix of a task's records. The response key follows it, so the records of one task are adjacent.
    fn task_prefix(&self, task: &GuardedTask) -> Vec<u8> {
        let mut key = self.index_prefix(task.index);
        if let Some(block) = task.event_block {
            key.extend_from_slice(&block.number.to_be_bytes());
            key.extend_from_slice(block.hash.as_slice());
        }
        key
    }

    /// The responses that this operator has signed for a task.
    pub fn signed(&self, task: impl Into<GuardedTask>) -> Result<Vec<SignedResponse>, GuardError> {
        let task = task.into();
        let database = self.database.get().ok_or(GuardError::Closed)?;
        let read = database.begin_read().map_err(storage)?;
        let table = read.open_table(task.table()).map_err(storage)?;
        records(&table, &self.task_prefix(&task), |_, value| Ok(frame::decode(VERSION, value, MAX_RECORD_BYTES)?))
    }

    fn trigger_prefix(&self) -> Vec<u8> {
        [TRIGGER_PREFIX, self.service.service_manager.as_slice()].concat()
    }

    fn trigger_key(&self, trigger: B256) -> Vec<u8> {
        [&self.trigger_prefix(), trigger.as_slice()].concat()
    }

    /// The event blocks of all tasks with this index to which this operator has responded.
    pub fn event_blocks(&self, index: TaskIndex) -> Result<Vec<BlockRef>, GuardError> {
        let database = self.database.get().ok_or(GuardError::Closed)?;
        let read = database.begin_read().map_err(storage)?;
        blocks_of(&read.open_table(SIGNED_BY_BLOCK).map_err(storage)?, &self.index_prefix(index))
    }

    /// Persists responses without a lock, as releases up to 0.4 did.
    #[cfg(test)]
    fn record(
        &self,
        task: impl Into<GuardedTask>,
        responses: &[SignedResponse],
        dropped: &[BlockRef],
    ) -> Result<(), GuardError> {
        let span = tracing::Span::current();
        self.store(&[Write {
            task: task.into(),
            responses: responses.to_vec(),
            dropped: dropped.to_vec(),
            answer: None,
            span,
        }])
    }

    /// Persists all writes, or none. Responses that are already stored are ignored. After an error the caller must not send any of them.
    ///
    /// Fails if the operator has responded to another task with a write's index, unless that task's event block is in `dropped`. Also
    /// fails if the operator has responded to the task's trigger under another index.
    fn store(&self, writes: &[Write]) -> Result<(), GuardError> {
        let mut added = vec![Vec::new(); writes.len()];
        let mut replaced: Vec<TaskIndex> = Vec::new();
        self.write_counted(|write| {
            let mut records = Vec::new();
            for (Write { task, responses, dropped, answer, .. }, added) in writes.iter().zip(&mut added) {
                self.check_floor(write, task)?;
                if let Some(answer) = answer {
                    // Rule 1.
                    let (lock, replaces) = self.add_lock(write, answer, responses)?;
                    records.push(lock);
                    replaced.extend(replaces.then_some(task.index));
                }
                records.extend(self.add(write, task, responses, dropped, added)?);
                records.extend(self.add_trigger(write, task, responses)?);
                debug_assert!(
                    answer.as_ref().is_none_or(|answer| self.holds(write, answer, responses)),
                    "task {}",
                    task.index
                );
            }
            // The journal cannot express the deletions of a replacement, which therefore takes a full commit.
            Ok(replaced.is_empty().then_some(records))
        })?;
        let avs = self.service.avs.as_str();
        for (write, added) in writes.iter().zip(added) {
            let _span = write.span.enter();
            let task = write.task.index;
            if replaced.contains(&task) {
                tracing::info!(target: "eigenshift::audit", event = "answer-replaced", avs, task);
            }
            for SignedResponse { key, digest, .. } in added {
                tracing::info!(target: "eigenshift::audit", event = "signature", avs, task, %key, %digest);
            }
        }
        Ok(())
    }

    /// Binds the task's trigger to its index. Returns the record, if it is new.
    fn add_trigger(
        &self,
        write: &WriteTransaction,
        task: &GuardedTask,
        responses: &[SignedResponse],
    ) -> Result<Option<AddedRecord>, GuardError> {
        let (Some(trigger), Some(first)) = (task.trigger, responses.first()) else { return Ok(None) };
        let mut table = write.open_table(SIGNED).map_err(storage)?;
        let key = self.trigger_key(trigger);
        match read_trigger_binding(&table, &key)? {
            Some((index, _)) if index == task.index => Ok(None),
            Some((_, signed)) => Err(GuardError::Equivocation { signed, asked: first.digest }),
            None => {
                let record = frame::encode(VERSION, &(task.index, first.digest));
                table.insert(key.as_slice(), record.as_slice()).map_err(storage)?;
                Ok(Some((false, key.into(), record.into())))
            }
        }
    }

    /// Inserts the responses that are new, appends them to `added`, and returns their records.
    fn add<'a>(
        &self,
        write: &WriteTransaction,
        task: &GuardedTask,
        responses: &'a [SignedResponse],
        dropped: &[BlockRef],
        added: &mut Vec<&'a SignedResponse>,
    ) -> Result<Vec<AddedRecord>, GuardError> {
        let mut table = write.open_table(task.table()).map_err(storage)?;
        if let Some(own) = task.event_block {
            let blocks = blocks_of(&table, &self.index_prefix(task.index))?;
            if let Some(other) = blocks.into_iter().find(|block| *block != own && !dropped.contains(block)) {
                return Err(GuardError::OtherBlock(other));
            }
        }
        // The cluster and a contract can assign the same index to two tasks. The responses must not conflict in that case either.
        let other_table = if task.event_block.is_some() { SIGNED } else { SIGNED_BY_BLOCK };
        let others = write.open_table(other_table).map_err(storage)?;
        let others: Vec<SignedResponse> = records(&others, &self.index_prefix(task.index), |_, value| {
            Ok(frame::decode(VERSION, value, MAX_RECORD_BYTES)?)
        })?;
        let mut new = Vec::new();
        for response in responses {
            let differs = |other: &&SignedResponse| other.key == response.key && other.digest != response.digest;
            if let Some(other) = others.iter().find(differs) {
                return Err(GuardError::Equivocation { signed: other.digest, asked: response.digest });
            }
            let mut key = self.task_prefix(task);
            key.extend_from_slice(response.key.as_bytes());
            let known = table.get(key.as_slice()).map_err(storage)?.map(|record| record.value().to_vec());
            if let Some(known) = known {
                let known: SignedResponse = frame::decode(VERSION, &known, MAX_RECORD_BYTES)?;
                if known.digest != response.digest {
                    return Err(GuardError::Equivocation { signed: known.digest, asked: response.digest });
                }
                continue;
            }
            let record = frame::encode(VERSION, response);
            table.insert(key.as_slice(), record.as_slice()).map_err(storage)?;
            new.push((task.event_block.is_some(), key.into(), record.into()));
            added.push(response);
        }
        Ok(new)
    }
}

/// Reads the task index that a trigger is bound to, and the first digest that was signed for it.
fn read_trigger_binding(
    table: &impl ReadableTable<&'static [u8], &'static [u8]>,
    key: &[u8],
) -> Result<Option<(TaskIndex, B256)>, GuardError> {
    let record = table.get(key).map_err(storage)?;
    Ok(record.map(|record| frame::decode(VERSION, record.value(), MAX_RECORD_BYTES)).transpose()?)
}

/// Reads all records whose keys begin with `prefix`.
fn records<T>(
    table: &impl ReadableTable<&'static [u8], &'static [u8]>,
    prefix: &[u8],
    read_record: impl Fn(&[u8], &[u8]) -> Result<T, GuardError>,
) -> Result<Vec<T>, GuardError> {
    let mut found = Vec::new();
    for record in table.range(prefix..).map_err(storage)? {
        let (key, value) = record.map_err(storage)?;
        if !key.value().starts_with(prefix) {
            break;
        }
        found.push(read_record(key.value(), value.value())?);
    }
    Ok(found)
}

/// Returns the event blocks that are encoded in the database keys of all records under `index_prefix`.
fn blocks_of(
    table: &impl ReadableTable<&'static [u8], &'static [u8]>,
    index_prefix: &[u8],
) -> Result<Vec<BlockRef>, GuardError> {
    let mut blocks = records(table, index_prefix, |key, _| {
        let block = key.strip_prefix(index_prefix).and_then(|rest| rest.split_first_chunk::<8>());
        let (number, rest) = block.ok_or_else(|| storage("a key of the guard is too short"))?;
        let hash = rest.get(..32).ok_or_else(|| storage("a key of the guard is too short"))?;
        Ok(BlockRef { number: u64::from_be_bytes(*number), hash: B256::from_slice(hash) })
    })?;
    blocks.dedup();
    Ok(blocks)
}

#[cfg(test)]
mod tests;
