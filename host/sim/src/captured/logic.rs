//! The AVS of a captured cluster. It records what each operator observes and what each digest means, and verifies nothing itself.

use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::{SolCall, SolEvent, SolValue};
use async_trait::async_trait;
use eigenshift_chain::Chain;
use eigenshift_engine::logic::signer::Signer;
use eigenshift_engine::logic::versions::{Asks, BundleStore, LoadFailure, ShadowLogic};
use eigenshift_engine::logic::{Observer, TaskSource, TaskSubmission};
use eigenshift_engine::{Callbacks, Timer};
use eigenshift_env::Env;
use eigenshift_env::sim::Dice;
use eigenshift_node::Logic;
use eigenshift_node::native::{Observed, median};
use eigenshift_types::logic::{
    AggregateKey, CallError, EventFilter, Observation, PeerResponse, ProcessError, Question, Signable,
    SubmissionCertificate, SubmissionDecision, Task, Trigger, TriggerPlan,
};
use eigenshift_types::{Address, B256, BlockRef, Bytes, SigningDomain, U256, keccak256};

use super::Plan;
use super::judge::{JOURNAL, Meaning};
use crate::callbacks::{bad_output, event_filter, malformed, new_task, signable, transaction, unavailable};
use crate::cluster::{Cluster, Operator};
use crate::logic::version;
use crate::observer::number;
use crate::questions::{Asked, Request, Response, answerCall, asked, decode, key};

/// The [`Request::index`] of an application's request.
pub const REQUESTED: u32 = u32::MAX;
/// The [`Request::index`] of a timer's slot, whose number is that of the slot.
pub const TIMED: u32 = u32::MAX - 1;
pub const TIMER: &str = "tick";
pub const TIMER_INTERVAL_MS: u64 = 10_000;
/// How long `is-answered` and `combine` take under attack, so that a ledger can change during a call.
pub const CALL_TIME: Duration = Duration::from_millis(200);
/// Honest values lie between this and its double.
const MIN_HONEST_VALUE: u64 = 1 << 40;

pub fn first() -> B256 {
    version(0).digest()
}

/// The release with `rollback = false`.
pub fn fix() -> B256 {
    version(1).digest()
}

/// A version that no publisher signs.
pub fn untrusted() -> B256 {
    version(2).digest()
}

/// One operator's logic in one version. It is also the store of the other versions.
#[derive(Clone)]
struct Witness {
    plan: Plan,
    bundle: B256,
    account: Address,
    contract: Address,
    domain: SigningDomain,
    chain: Arc<dyn Chain>,
    env: Env,
    dice: Dice,
}

pub fn logic_of(plan: Plan, cluster: &Cluster, operator: &Operator, env: &Env) -> Logic {
    let witness = Arc::new(Witness {
        plan,
        bundle: first(),
        account: operator.keys.wallet.address(),
        contract: cluster.service.service_manager,
        domain: SigningDomain::of(&cluster.settings.registry, None),
        chain: Arc::new(operator.endpoint.clone()),
        env: env.clone(),
        dice: cluster.dice.clone(),
    });
    Logic::NativeVersions { first: witness.clone(), others: witness }
}

impl Witness {
    async fn take_time(&self) {
        let is_attacked = JOURNAL.lock().is_attacked;
        if is_attacked {
            self.env.clock.sleep(CALL_TIME).await;
        }
    }
}

#[async_trait]
impl Callbacks for Witness {
    fn bundle_digest(&self) -> B256 {
        self.bundle
    }

    fn max_keys(&self) -> usize {
        1
    }

    async fn on_task_request(&self, _: &Task) -> Result<Vec<Bytes>, CallError> {
        Err(CallError::Unsupported)
    }

    async fn on_submit_task_to_leader(
        &self,
        _: &Task,
        responses: &[Bytes],
        _: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        responses.iter().map(|payload| Ok(signable(key()?, payload.clone(), keccak256(payload)))).collect()
    }

    async fn on_leader_process_task_response(
        &self,
        _: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        let decoded = Response::abi_decode(&response.payload).map_err(malformed)?;
        Ok(AggregateKey { task_index: decoded.task, key: key()?, digest: keccak256(&response.payload) })
    }

    fn allows_rollback(&self) -> bool {
        self.bundle != fix()
    }

    fn observer(&self) -> Option<&dyn Observer> {
        Some(self)
    }

    fn source(&self) -> Option<&dyn TaskSource> {
        Some(self)
    }

    fn submission(&self) -> Option<&dyn TaskSubmission> {
        Some(self)
    }
}

#[async_trait]
impl Observer for Witness {
    fn requires_agreement(&self) -> bool {
        self.plan.agrees
    }

    async fn observe(&self, question: &Question) -> Result<Bytes, CallError> {
        let request = decode(&question.request)?;
        let offset = if self.plan.agrees { request.number } else { self.dice.below(MIN_HONEST_VALUE) };
        let value = MIN_HONEST_VALUE + offset % MIN_HONEST_VALUE;
        JOURNAL.lock().observed.entry(request).or_default().insert(value);
        Ok(value.to_be_bytes().into())
    }

    async fn combine(&self, task: &Task, seen: &[Observation]) -> Result<Vec<Bytes>, CallError> {
        let read = |seen: &Observation| {
            Some(Observed { operator_id: seen.operator_id, stakes: seen.stakes.clone(), value: number(&seen.value)? })
        };
        let seen: Vec<_> = seen.iter().filter_map(read).collect();
        let value = median(&seen, |value| *value).ok_or_else(|| CallError::Guest("no value".to_owned()))?;
        let request = decode(&task.request)?;
        let block = task.reference_block;
        // The digest covers everything that the judge needs, so that it has one meaning.
        let covered = (task.request.clone(), block.number, block.hash, self.bundle, U256::from(value));
        let covered = keccak256(covered.abi_encode());
        let payload = Response { question: request.index, task: task.index, value: covered }.abi_encode();
        let digest = self.domain.signed_digest(keccak256(&payload));
        JOURNAL.lock().note_result(self.account, digest, Meaning { request, block, bundle: self.bundle, value });
        self.take_time().await;
        Ok(vec![payload.into()])
    }
}

#[async_trait]
impl TaskSource for Witness {
    fn timers(&self) -> Vec<Timer> {
        let timer = Timer { name: TIMER.to_owned(), every: Duration::from_millis(TIMER_INTERVAL_MS) };
        if self.plan.takes_requests { vec![timer] } else { Vec::new() }
    }

    fn is_reproducible(&self) -> bool {
        true
    }

    async fn event_filters(&self) -> Result<Vec<EventFilter>, CallError> {
        Ok(vec![event_filter(self.contract, Asked::SIGNATURE_HASH)])
    }

    async fn on_trigger(&self, _: BlockRef, trigger: &Trigger) -> Result<TriggerPlan, CallError> {
        let takes_requests = self.plan.takes_requests;
        // The contract accepts no answer to a slot, so honest leaders get none.
        let takes_slots = takes_requests && JOURNAL.lock().is_attacked;
        let request = match trigger {
            Trigger::Event(event) => asked(event),
            Trigger::Request(bytes) => decode(bytes).ok().filter(|known| takes_requests && known.index == REQUESTED),
            Trigger::Timer { slot, .. } if takes_slots => {
                Some(Request { index: TIMED, createdBlock: 0, number: *slot })
            }
            Trigger::Timer { .. } => return Ok(TriggerPlan::Ignore("no slots now".to_owned())),
        };
        let request = request.ok_or_else(|| CallError::InvalidTrigger("not for this AVS".to_owned()))?;
        Ok(new_task(None, request.abi_encode()))
    }
}

#[async_trait]
impl TaskSubmission for Witness {
    async fn submit(
        &self,
        task: &Task,
        certificates: &[SubmissionCertificate],
        _: bool,
        _: BlockRef,
    ) -> Result<SubmissionDecision, CallError> {
        let Some(certificate) = certificates.first() else { return Ok(SubmissionDecision::NotYet) };
        let request = decode(&task.request)?;
        if request.index >= TIMED {
            return Ok(SubmissionDecision::Fail("the contract has not asked".to_owned()));
        }
        let response = Response::abi_decode(&certificate.payload).map_err(bad_output)?;
        let call = answerCall { request, response, proof: certificate.proof.clone() };
        Ok(SubmissionDecision::Submit(transaction(self.contract, call.abi_encode())))
    }

    async fn is_answered(&self, task: &Task, block: BlockRef) -> Result<bool, CallError> {
        let index = decode(&task.request)?.index;
        self.take_time().await;
        crate::contract::is_answered(self.chain.as_ref(), self.contract, index, block.hash).await.map_err(unavailable)
    }
}

/// Every node has every version on disk, so only its trust keeps it from running one.
#[async_trait]
impl BundleStore for Witness {
    async fn has(&self, digest: B256) -> bool {
        [first(), fix(), untrusted()].contains(&digest)
    }

    async fn part(&self, _: B256, _: u64) -> Option<(u64, Bytes)> {
        None
    }

    async fn keep(&self, _: B256, _: Bytes) -> Result<(), LoadFailure> {
        Ok(())
    }

    async fn review(&self, _: B256, _: B256) -> Result<Option<Asks>, LoadFailure> {
        Ok(None)
    }

    async fn allows_rollback(&self, digest: B256) -> Option<bool> {
        Some(digest != fix())
    }

    async fn load(&self, digest: B256) -> Result<Arc<dyn Callbacks>, LoadFailure> {
        JOURNAL.lock().note_load(self.account, digest);
        Ok(Arc::new(Self { bundle: digest, ..self.clone() }))
    }

    async fn load_shadow(&self, _: B256, _: bool) -> Result<Arc<dyn ShadowLogic>, LoadFailure> {
        Err(LoadFailure::Refused("this AVS has no shadows".to_owned()))
    }

    fn is_approved(&self, digest: B256) -> bool {
        digest == first()
    }

    async fn approve(&self, _: B256) -> Result<(), LoadFailure> {
        Ok(())
    }

    async fn kept(&self) -> Result<Vec<B256>, LoadFailure> {
        Ok(Vec::new())
    }

    async fn remove(&self, _: B256) -> Result<(), LoadFailure> {
        Ok(())
    }
}
