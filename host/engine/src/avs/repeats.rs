//! Refuses a request that repeats an idempotency key with another payload.
//!
//! The ledger keeps a key without its payload, and every release must derive the same key, or a retry would create a
//! second task. So the member that received the request compares the payload itself: with its own records, with the
//! key's open plan, or with the request of the key's task. A key with none of these passes.

use std::time::Duration;

use eigenshift_engine_logic::catch_panic;
use eigenshift_env::cache::Cache;
use eigenshift_env::json_file::JsonFile;
use eigenshift_ledger::{State, TriggerId};
use eigenshift_types::logic::{Trigger, TriggerPlan};
use eigenshift_types::{B256, Bytes, TaskIndex, TaskSpec, frame, keccak256};
use tokio::sync::Mutex;

use super::AvsHandle;
use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::create::{TriggerError, Triggered};

/// How long this node may take to apply the task that the leader has just committed.
pub(super) const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// A key takes at most 128 bytes, so the memory stays near 1 MiB.
const MAX_REMEMBERED_PAYLOADS: usize = 4096;
/// Each one rewrites the file, which then has 140 KiB.
const MAX_STORED_PAYLOADS: usize = 1024;

/// The payload's hash for each recent key of this member's clients.
pub(super) struct Payloads {
    /// The index of the key's task tells a key from a later use of the same one.
    of_tasks: Cache<(TriggerId, TaskIndex), B256, MAX_REMEMBERED_PAYLOADS>,
    /// The keys whose task a transaction creates, by their hashes. Once the plan has closed, nothing else has their payloads.
    of_plans: Mutex<JsonFile>,
}

impl Payloads {
    pub(super) fn new(file: JsonFile) -> Self {
        Self { of_tasks: Cache::default(), of_plans: Mutex::new(file) }
    }

    async fn of_plan(&self, id: &TriggerId) -> Option<B256> {
        let stored: Vec<(B256, B256)> = self.of_plans.lock().await.read().await?;
        let key = keccak256(frame::canonical(id));
        stored.into_iter().find_map(|(known, hash)| (known == key).then_some(hash))
    }

    /// `index` is none if a transaction creates the task.
    async fn remember(&self, id: TriggerId, index: Option<TaskIndex>, hash: B256) {
        if let Some(index) = index {
            return self.of_tasks.put((id, index), hash);
        }
        let key = keccak256(frame::canonical(&id));
        let file = self.of_plans.lock().await;
        let mut stored: Vec<(B256, B256)> = file.read().await.unwrap_or_default();
        if !stored.contains(&(key, hash)) {
            stored.retain(|(known, _)| *known != key);
            stored.insert(0, (key, hash));
            stored.truncate(MAX_STORED_PAYLOADS);
            if let Err(error) = file.write(&stored).await {
                tracing::warn!("a request's key could be reused with another payload: {error}");
            }
        }
    }
}

/// What the ledger has of the first request with a key.
enum FirstUse {
    Plan(Trigger),
    Task(Box<TaskSpec>),
    /// Its plan has closed, or its task is no longer retained.
    KeyOnly,
}

/// None if the key is unused.
fn first_use(state: &State, id: &TriggerId) -> Option<FirstUse> {
    if let Some(plan) = state.plans.get(id) {
        return Some(FirstUse::Plan(plan.latest.cause.trigger.clone()));
    }
    if !state.is_used(id) {
        return None;
    }
    let task = state.tasks.values().filter(|task| task.trigger == *id).max_by_key(|task| task.created_at);
    Some(task.map_or(FirstUse::KeyOnly, |task| FirstUse::Task(Box::new(task.spec.clone()))))
}

impl AvsHandle {
    /// Checks the leader's reply to a request. Fails with the code `idempotency-key-reused` if `key` was first used
    /// for another payload.
    #[eigenshift_env::boxed]
    pub async fn check_key(&self, key: String, payload: Bytes, triggered: Triggered) -> Result<(), RequestError> {
        let id = TriggerId::Request { key };
        let hash = keccak256(&payload);
        let index = match triggered {
            Triggered::Task { index } => Some(index),
            Triggered::Planned { .. } => None,
            Triggered::Ignored { .. } => return Ok(()),
            Triggered::Used => return self.check_repeat(id, payload).await,
        };
        self.payloads.remember(id, index, hash).await;
        Ok(())
    }

    async fn check_repeat(&self, id: TriggerId, payload: Bytes) -> Result<(), RequestError> {
        let first = self.results.until(APPLY_TIMEOUT, |state| first_use(state, &id)).await;
        let first = first.ok_or_else(|| RequestError::not_now("this node has not applied the key's first use yet"))?;
        let hash = keccak256(&payload);
        let (index, is_same) = match first {
            FirstUse::Plan(trigger) => (None, matches!(trigger, Trigger::Request(known) if known == payload)),
            FirstUse::Task(spec) => {
                let is_same = match self.payloads.of_tasks.get(&(id.clone(), spec.index)) {
                    Some(known) => known == hash,
                    None => self.follows_from(&spec, payload).await?,
                };
                (Some(spec.index), is_same)
            }
            FirstUse::KeyOnly => match self.payloads.of_plan(&id).await {
                Some(known) => (None, known == hash),
                None => return Ok(()),
            },
        };
        if !is_same {
            return Err(RequestCode::KeyReused.error(
                "this Idempotency-Key was used with another payload; use a new key for a new request, or repeat \
                 the first payload",
            ));
        }
        self.payloads.remember(id, index, hash).await;
        Ok(())
    }

    /// Whether the logic makes the task's request of this payload. All attempts of a task have one reference block.
    async fn follows_from(&self, spec: &TaskSpec, payload: Bytes) -> Result<bool, TriggerError> {
        let logic = self.ctx.logic_of(spec).or_else(|| self.ctx.active_logic());
        let logic = logic.ok_or_else(|| TriggerError::not_now("the active bundle is not loaded here yet"))?;
        let request = self.ctx.task(spec).request;
        let Some(source) = logic.source() else { return Ok(request == payload) };
        let trigger = Trigger::Request(payload);
        let plan =
            catch_panic(source.on_trigger(spec.reference_block, &trigger)).await.map_err(TriggerError::Plugin)?;
        Ok(matches!(plan, TriggerPlan::Create(new) if new.request == request))
    }
}
