//! The AVS's logic: native callbacks that are slow, fail, and are sometimes nondeterministic.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use alloy_sol_types::{SolCall, SolEvent, SolValue};
use async_trait::async_trait;
use eigenshift_chain::Chain;
use eigenshift_engine::logic::signer::Signer;
use eigenshift_engine::logic::versions::{Asks, BundleStore, LoadFailure, PART_BYTES, ShadowLogic};
use eigenshift_engine::logic::{Observer, TaskSource, TaskSubmission};
use eigenshift_engine::{Callbacks, Timer};
use eigenshift_env::Env;
use eigenshift_env::sim::Dice;
use eigenshift_types::logic::{
    AggregateKey, BatchSettings, CallError, EventFilter, PeerResponse, ProcessError, Signable, SubmissionCertificate,
    SubmissionDecision, Task, Trigger, TriggerPlan,
};
use eigenshift_types::{Address, B256, BlockRef, Bundle, Bytes, ResponseKey, TaskIndex, U256, keccak256};
use parking_lot::Mutex;

use crate::callbacks::{bad_output, event_filter, malformed, new_task, signable, transaction, trap, unavailable};
use crate::contract::{self, Answer, Response, SOURCE, TaskCreated};
use crate::notes::{Folder, Host};
use crate::observer::ObserverMode;
use crate::releases::Plugin;
use crate::tally_plugin;

/// The correct price for a task.
pub fn price(task: TaskIndex) -> u64 {
    1_000_000 + u64::from(task)
}

/// A bundle that stands for one version of the logic.
pub fn version(number: u8) -> Bundle {
    Bundle::new(vec![number; 100], format!("version = {number}"))
}

/// One operator's logic in one version.
#[derive(Clone)]
pub struct Oracle {
    pub digest: B256,
    /// Determines when the logic is slow or fails.
    pub dice: Dice,
    /// While this is true, the logic is always fast and correct.
    pub calm: Arc<AtomicBool>,
    /// While this is true, the logic returns a different result on each call.
    pub nondeterministic: Arc<AtomicBool>,
    /// While this is true, one result in 40 differs at random.
    pub noisy: Arc<AtomicBool>,
    /// Whether the operators see different values, and combine them.
    pub observes: bool,
    pub batch: Option<BatchSettings>,
    pub observer_mode: Arc<Mutex<ObserverMode>>,
    pub env: Env,
    /// The contract that receives the answers, if the AVS has one.
    pub contract: Option<Address>,
    /// Whether tasks are created in the contract. Otherwise requests create them directly.
    pub creates_on_chain: bool,
    pub chain: Arc<dyn Chain>,
}

fn key() -> Result<ResponseKey, CallError> {
    ResponseKey::new(SOURCE.to_vec()).map_err(|error| CallError::Internal(error.to_string()))
}

/// Matches the contract's `responseDigest`.
fn digest(task: &Task, response: &Response) -> B256 {
    let domain = (U256::from(task.service.chain_id), task.service.service_manager, keccak256(&task.request));
    keccak256([domain.abi_encode(), response.abi_encode()].concat())
}

/// Version numbers of faulty logic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Operators disagree on every other task.
    Differs = 201,
    Traps = 202,
    /// It exceeds its fuel limit.
    OutOfFuel = 203,
}

fn sign(task: &Task, response: &Response) -> Result<Signable, CallError> {
    Ok(signable(key()?, response.abi_encode().into(), digest(task, response)))
}

impl Oracle {
    async fn response(&self, task: &Task) -> Result<Response, CallError> {
        let has = |fault: Fault| self.digest == version(fault as u8).digest();
        if has(Fault::Traps) {
            return Err(trap());
        }
        if has(Fault::OutOfFuel) {
            return Err(CallError::OutOfFuel);
        }
        let happens = |one_in| !self.calm.load(Ordering::Relaxed) && self.dice.once_in(one_in);
        if happens(4) {
            self.env.clock.sleep(self.dice.between(Duration::ZERO, Duration::from_secs(2))).await;
        }
        if happens(12) {
            return Err(CallError::Guest("the price source is down".to_owned()));
        }
        // Prices move, so a later call may see a different one, although most operators still agree. The range is so large that no two
        // operators get the same wrong price.
        let is_by_chance = self.noisy.load(Ordering::Relaxed) && self.dice.once_in(40);
        let is_faulty = has(Fault::Differs) && task.index.is_multiple_of(2);
        let moves = self.nondeterministic.load(Ordering::Relaxed) || is_by_chance || is_faulty || happens(8);
        let moved = if moves { 1 + self.dice.below(1 << 50) } else { 0 };
        response(task.index, price(task.index) + moved)
    }
}

pub fn response(task: TaskIndex, price: u64) -> Result<Response, CallError> {
    let price = price.try_into().map_err(bad_output)?;
    Ok(Response { taskIndex: task, source: SOURCE, price, roundId: Default::default(), updatedAt: 0 })
}

#[async_trait]
impl Callbacks for Oracle {
    fn bundle_digest(&self) -> B256 {
        self.digest
    }

    fn max_keys(&self) -> usize {
        1
    }

    async fn on_task_request(&self, task: &Task) -> Result<Vec<Bytes>, CallError> {
        self.response(task).await.map(|response| vec![response.abi_encode().into()])
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        _: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        let sign = |payload: &Bytes| sign(task, &Response::abi_decode(payload).map_err(bad_output)?);
        responses.iter().map(sign).collect()
    }

    async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        let response = Response::abi_decode(&response.payload).map_err(malformed)?;
        Ok(AggregateKey { task_index: response.taskIndex, key: key()?, digest: digest(task, &response) })
    }

    fn observer(&self) -> Option<&dyn Observer> {
        self.observes.then_some(self)
    }

    fn batch(&self) -> Option<BatchSettings> {
        self.batch
    }

    fn source(&self) -> Option<&dyn TaskSource> {
        Some(self)
    }

    fn submission(&self) -> Option<&dyn TaskSubmission> {
        self.contract.is_some().then_some(self)
    }
}

#[async_trait]
impl TaskSource for Oracle {
    fn timers(&self) -> Vec<Timer> {
        vec![Timer { name: "tick".to_owned(), every: Duration::from_secs(10) }]
    }

    async fn event_filters(&self) -> Result<Vec<EventFilter>, CallError> {
        let filter = |address| event_filter(address, TaskCreated::SIGNATURE_HASH);
        Ok(self.contract.map(filter).into_iter().collect())
    }

    async fn on_trigger(&self, _: BlockRef, trigger: &Trigger) -> Result<TriggerPlan, CallError> {
        Ok(match (trigger, self.contract.filter(|_| self.creates_on_chain)) {
            // Create no more tasks, because all tasks must have ended by the end of the run.
            (Trigger::Timer { .. }, _) if self.calm.load(Ordering::Relaxed) => TriggerPlan::Ignore("calm".to_owned()),
            (Trigger::Event(log), _) => {
                let task = contract::created(log).ok_or(CallError::InvalidTrigger("another event".to_owned()))?;
                new_task(Some(task.index), task.abi_encode())
            }
            (_, Some(to)) => TriggerPlan::Transact(transaction(to, contract::create_task())),
            (Trigger::Request(request), None) => new_task(None, request.clone()),
            (Trigger::Timer { slot, .. }, None) => new_task(None, slot.to_be_bytes()),
        })
    }
}

#[async_trait]
impl TaskSubmission for Oracle {
    async fn submit(
        &self,
        task: &Task,
        certificates: &[SubmissionCertificate],
        _: bool,
        _: BlockRef,
    ) -> Result<SubmissionDecision, CallError> {
        let Some(certificate) = certificates.first() else { return Ok(SubmissionDecision::NotYet) };
        let response = Response::abi_decode(&certificate.payload).map_err(bad_output)?;
        let call = contract::respondToTaskCall {
            task: contract::Task::abi_decode(&task.request).map_err(bad_output)?,
            submitted: vec![Answer { response, proof: certificate.proof.clone() }],
        };
        let to = self.contract.ok_or(CallError::Unsupported)?;
        Ok(SubmissionDecision::Submit(transaction(to, call.abi_encode())))
    }

    async fn is_answered(&self, task: &Task, block: BlockRef) -> Result<bool, CallError> {
        let to = self.contract.ok_or(CallError::Unsupported)?;
        if !self.creates_on_chain {
            return Ok(true);
        }
        contract::is_answered(self.chain.as_ref(), to, task.index, block.hash).await.map_err(unavailable)
    }
}

#[async_trait]
impl ShadowLogic for Oracle {
    async fn answers(&self, task: &Task) -> Result<Vec<Signable>, CallError> {
        let response = self.response(task).await?;
        Ok(vec![sign(task, &response)?])
    }
}

/// Loads versions of the logic from bundles on the operator's disk.
pub struct Versions {
    pub oracle: Oracle,
    /// If set, the bundles stand for its releases. A shadow is still the oracle, so an earlier release always responds.
    pub plugin: Option<Plugin>,
    /// If set, the bundles stand for the releases of `notes`.
    pub notes: Option<Arc<Host>>,
    /// If set, every bundle stands for this logic.
    pub tally: Option<tally_plugin::Plugin>,
}

/// While this file exists, the operator lacks a secret that all versions but the first one need.
pub const LACKS_SECRET: &str = "/versions/lacks-secret";

fn path(digest: B256) -> std::path::PathBuf {
    format!("/versions/{digest:x}").into()
}

fn not_now(error: impl std::fmt::Display) -> LoadFailure {
    LoadFailure::NotNow(error.to_string())
}

impl Versions {
    fn folder(&self, digest: B256, is_shadow: bool) -> Option<Arc<Folder>> {
        let host = self.notes.as_ref()?;
        let serial = (0..=u8::MAX).find(|serial| version(*serial).digest() == digest)?;
        Some(Arc::new(Folder::new(host, digest, serial, is_shadow)))
    }

    fn read(&self, digest: B256) -> Option<Bytes> {
        let first = version(0);
        if digest == first.digest() {
            return Some(first.to_bytes());
        }
        self.oracle.env.disk.read(&path(digest), 1 << 20).ok()?.map(Bytes::from)
    }
}

#[async_trait]
impl BundleStore for Versions {
    async fn has(&self, digest: B256) -> bool {
        self.read(digest).is_some()
    }

    async fn part(&self, digest: B256, offset: u64) -> Option<(u64, Bytes)> {
        let bytes = self.read(digest)?;
        let start = usize::try_from(offset).ok().filter(|start| *start < bytes.len())?;
        Some((bytes.len() as u64, bytes.slice(start..bytes.len().min(start + PART_BYTES))))
    }

    async fn keep(&self, digest: B256, bytes: Bytes) -> Result<(), LoadFailure> {
        let bundle = Bundle::from_bytes(&bytes).filter(|bundle| bundle.digest() == digest);
        bundle.ok_or_else(|| not_now("other bytes"))?;
        self.oracle.env.disk.write_atomic(&path(digest), &bytes).map_err(not_now)
    }

    async fn review(&self, _: B256, _: B256) -> Result<Option<Asks>, LoadFailure> {
        Ok(None)
    }

    async fn load(&self, digest: B256) -> Result<Arc<dyn Callbacks>, LoadFailure> {
        if self.read(digest).is_none() {
            return Err(not_now("not on disk"));
        }
        let lacks_secret = matches!(self.oracle.env.disk.read(LACKS_SECRET.as_ref(), 1), Ok(Some(_)));
        if lacks_secret && digest != version(0).digest() {
            return Err(LoadFailure::Waiting("a secret is not set".to_owned()));
        }
        if let Some(folder) = self.folder(digest, false) {
            return Ok(folder);
        }
        if let Some(plugin) = &self.tally {
            return Ok(Arc::new(tally_plugin::Plugin { digest, ..plugin.clone() }));
        }
        if let Some(plugin) = &self.plugin {
            return Ok(Arc::new(plugin.load(digest)));
        }
        Ok(Arc::new(Oracle { digest, ..self.oracle.clone() }))
    }

    async fn load_shadow(&self, digest: B256, _: bool) -> Result<Arc<dyn ShadowLogic>, LoadFailure> {
        if let Some(folder) = self.folder(digest, true) {
            return Ok(folder);
        }
        Ok(Arc::new(Oracle { digest, ..self.oracle.clone() }))
    }

    fn is_approved(&self, _: B256) -> bool {
        true
    }

    async fn approve(&self, _: B256) -> Result<(), LoadFailure> {
        Ok(())
    }

    async fn kept(&self) -> Result<Vec<B256>, LoadFailure> {
        let paths = self.oracle.env.disk.list("/versions".as_ref()).map_err(not_now)?;
        Ok(paths.iter().filter_map(|path| path.file_name()?.to_str()?.parse().ok()).collect())
    }

    async fn remove(&self, digest: B256) -> Result<(), LoadFailure> {
        self.oracle.env.disk.remove(&path(digest)).map_err(not_now)
    }
}
