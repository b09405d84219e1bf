//! Turns a task of the ledger into a [`TaskResult`].
//!
//! The ledger may be forged. Before this node hands out a proof, it checks that the operator set is genuine, that enough of its stake has
//! signed the digest, and that the digest belongs to the payload and the task.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use eigenshift_aggregation::{CertificateError, ContractParts, Operators, check_certificate, contract_parts};
use eigenshift_env::Backoff;
use eigenshift_ledger::{Phase, Settings, State, Task};
use eigenshift_types::logic::{Blame, ProcessError};
use eigenshift_types::{B256, Certificate, OperatorSet, Outcome, Quorums, SigningDomain, TaskIndex, TaskSpec};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::early::{ReplyWhen, early_result};
use super::{FORMAT, ResultCertificate, ResultError, ResultState, TaskResult};
use crate::chain::required_stake::{Requirement, RequirementError};
use crate::context::AvsContext;
use crate::logic::of_certified;
use crate::tasks::certificates::certificate::certificate_fault;
use crate::tasks::certificates::own_responses::OwnResponses;
use crate::tasks::certificates::proofs::proof;
use crate::tasks::submit::submission::is_complete;
use crate::tasks::validate::check::{NoResponse, check_operator_set};
use crate::telemetry::counters::Counter;

/// Number of tasks whose proofs are cached. Equals the default retention.
const MAX_CACHED_TASKS: usize = 1024;

/// Number of tasks that are verified at a time. Each holds at most one plugin call, one job of the BLS pool, or the RPC requests of one
/// read, so readers leave the rest to the tasks that are running.
const MAX_CONCURRENT_VERIFICATIONS: usize = 2;

/// Timeout for verifying a task, including the wait for its turn.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the first transient failure is cached. The time doubles with each further attempt.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

const RETRY_BACKOFF: Backoff = Backoff::new(RETRY_INTERVAL, Duration::from_secs(30));

/// Minimum time between two verifications that readers can repeat at will: retries, and tasks that are too old for the cache. The first
/// verification of a recent task does not wait, because the cluster's own rate bounds those.
const REPEAT_INTERVAL: Duration = Duration::from_millis(100);

/// How long the verdict that a result is invalid is cached.
const INVALID_LIFETIME: Duration = Duration::from_secs(60);

type Verdict = Result<Vec<ResultCertificate>, ResultError>;

/// The verdict on one task's certificates. A task can be replaced or certified again under the same index.
struct CachedProofs {
    spec: TaskSpec,
    certificates: Vec<Certificate>,
    /// Whether newer tasks fill the cache, so that the next miss evicts this one.
    is_old: bool,
    /// Number of verifications that were started, including those that a reader has cancelled.
    attempts: AtomicU32,
    /// The verdict and its monotonic expiry time. Locked during the verification, so that concurrent readers share it.
    verdict: tokio::sync::Mutex<Option<(Verdict, Duration)>>,
}

/// Builds the results of one AVS, for all its readers.
pub(crate) struct ResultReader {
    ctx: Arc<AvsContext>,
    own_responses: Arc<OwnResponses>,
    cache: Mutex<BTreeMap<TaskIndex, Arc<CachedProofs>>>,
    verifications: Semaphore,
    /// Held for [`REPEAT_INTERVAL`] before each repeatable verification.
    repeat_turn: tokio::sync::Mutex<()>,
}

fn state_of(task: &Task) -> ResultState {
    match &task.phase {
        Phase::Open | Phase::Submitting if is_complete(task) => ResultState::Certified,
        Phase::Open | Phase::Submitting => ResultState::Open,
        Phase::Closed(Outcome::Done) => ResultState::Certified,
        Phase::Closed(Outcome::Finalized { .. }) => ResultState::Answered,
        Phase::Closed(outcome) if outcome.is_answered_elsewhere() => ResultState::Answered,
        Phase::Closed(Outcome::Expired) => ResultState::Expired,
        Phase::Closed(Outcome::Failed { .. }) => ResultState::Failed,
    }
}

fn unverified(spec: &TaskSpec, why: impl Display) -> ResultError {
    ResultError::Unverified { index: spec.index, why: why.to_string() }
}

fn invalid(spec: &TaskSpec, why: impl Display) -> ResultError {
    ResultError::Invalid { index: spec.index, why: why.to_string() }
}

/// Converts a certificate for a contract. `None` if its signature is invalid.
fn verified_parts(
    operators: &Operators,
    quorums: &Quorums,
    certificate: &Certificate,
) -> Result<Option<ContractParts>, CertificateError> {
    let is_valid = check_certificate(operators, quorums, certificate)?.verifies();
    is_valid.then(|| contract_parts(operators, quorums, certificate)).transpose()
}

impl ResultReader {
    pub fn new(ctx: Arc<AvsContext>, own_responses: Arc<OwnResponses>) -> Self {
        Self {
            ctx,
            own_responses,
            cache: Mutex::default(),
            verifications: Semaphore::new(MAX_CONCURRENT_VERIFICATIONS),
            repeat_turn: Default::default(),
        }
    }

    pub fn is_stopped(&self) -> bool {
        self.ctx.stop.is_cancelled()
    }

    /// Waits until `find` returns a value for the ledger's state. Returns none when the AVS stops.
    pub async fn until_stopped<T>(&self, mut find: impl FnMut(&State) -> Option<T>) -> Option<T> {
        let mut changes = self.ctx.ledger.changes();
        loop {
            changes.mark_unchanged();
            if let Some(found) = self.ctx.ledger.read(&mut find) {
                return Some(found);
            }
            self.ctx.stop.run_until_cancelled(changes.changed()).await?.ok()?;
        }
    }

    /// Like [`ResultReader::until_stopped`], but also returns none after `limit`.
    pub async fn until<T>(&self, limit: Duration, find: impl FnMut(&State) -> Option<T>) -> Option<T> {
        self.ctx.env.timeout(limit, self.until_stopped(find)).await.flatten()
    }

    /// Waits up to `limit` until the ledger `is_settled`. Returns the task only if it has an early result before that.
    pub async fn settled_or_early(
        &self,
        index: TaskIndex,
        limit: Duration,
        when: ReplyWhen,
        is_settled: impl Fn(&State) -> bool,
    ) -> Option<Task> {
        tokio::select! {
            biased;
            _ = self.until(limit, |state| is_settled(state).then_some(())) => None,
            task = early_result(&self.ctx, &self.own_responses, index, when) => Some(task),
        }
    }

    /// Waits up to `wait` until a task has all its certificates or has ended, and returns it as it is then. None if this node does not
    /// have the task.
    pub async fn wait(
        &self,
        index: TaskIndex,
        wait: Duration,
        when: ReplyWhen,
    ) -> Option<Result<TaskResult, ResultError>> {
        let deadline = self.ctx.now() + wait;
        // Between two attempts, an application's task has not ended.
        let is_retried = |state: &State, task: &Task| {
            state.rules().retries_slots_and_requests()
                && matches!(state_of(task), ResultState::Expired | ResultState::Failed)
                && state.deadline_ms().is_some()
                && state.queue.waiting_for(task).is_some()
                && self.ctx.application_tasks.contains(&task.trigger)
        };
        let is_settled = |state: &State| match state.tasks.get(&index) {
            Some(task) if is_retried(state, task) => task.certificates.len() >= task.spec.keys_expected as usize,
            Some(task) => is_complete(task),
            None => state.unflagged(index) < state.index_floor,
        };
        let committed = |state: &State| {
            let task = state.tasks.get(&index)?.clone();
            Some(if is_retried(state, &task) { Task { phase: Phase::Open, ..task } } else { task })
        };
        let task =
            self.settled_or_early(index, wait, when, is_settled).await.or_else(|| self.ctx.ledger.read(committed))?;
        Some(self.result_within(&task, deadline.saturating_sub(self.ctx.now())).await)
    }

    /// Builds a task's result. Retries transient failures for `retry_timeout`.
    pub async fn result_within(&self, task: &Task, retry_timeout: Duration) -> Result<TaskResult, ResultError> {
        let deadline = self.ctx.now() + retry_timeout;
        loop {
            match self.result(task).await {
                Err(error) if error.is_transient() && self.ctx.now() < deadline && !self.is_stopped() => {}
                result => return result,
            }
            self.ctx.env.clock.sleep(RETRY_INTERVAL).await;
        }
    }

    /// The task's result as it was before any certificate.
    pub fn open_result(&self, spec: &TaskSpec) -> Result<TaskResult, ResultError> {
        let ctx = &self.ctx;
        let signing = ctx.setting(|settings| Some((settings.registry, settings.scheme())));
        let (registry, scheme) = signing.ok_or_else(|| unverified(spec, "the ledger has no settings yet"))?;
        Ok(TaskResult {
            format: FORMAT,
            chain_id: ctx.service.chain_id,
            service: ctx.service.service_manager,
            index: spec.index,
            state: ResultState::Open,
            request: ctx.task(spec).request,
            reference_block: spec.reference_block,
            reference_time: spec.reference_time,
            table_time: spec.table_time,
            registry,
            scheme,
            quorums: spec.quorums.numbers.clone(),
            certificates: Vec::new(),
        })
    }

    async fn result(&self, task: &Task) -> Result<TaskResult, ResultError> {
        let state = state_of(task);
        let result = TaskResult { state, ..self.open_result(&task.spec)? };
        if state == ResultState::Certified && task.certificates.is_empty() {
            return Err(invalid(&task.spec, "the ledger has no certificate for it"));
        }
        // The voters may have failed a task because they found it invalid.
        if matches!(state, ResultState::Open | ResultState::Failed) || task.certificates.is_empty() {
            return Ok(result);
        }
        Ok(TaskResult { certificates: self.verdict(task).await?, ..result })
    }

    fn cached(&self, task: &Task) -> Arc<CachedProofs> {
        let mut cache = self.cache.lock();
        if let Some(cached) = cache.get(&task.spec.index)
            && cached.spec == task.spec
            && cached.certificates.iter().eq(task.certificates.values())
        {
            return Arc::clone(cached);
        }
        if cache.len() >= MAX_CACHED_TASKS {
            cache.pop_first();
        }
        let is_old = cache.range(task.spec.index..).count() >= MAX_CACHED_TASKS - 1;
        let certificates = task.certificates.values().cloned().collect();
        let cached = Arc::new(CachedProofs {
            spec: task.spec.clone(),
            certificates,
            is_old,
            attempts: AtomicU32::new(0),
            verdict: Default::default(),
        });
        cache.insert(task.spec.index, Arc::clone(&cached));
        cached
    }

    async fn verdict(&self, task: &Task) -> Verdict {
        let ctx = &self.ctx;
        let cached = self.cached(task);
        let mut known = cached.verdict.lock().await;
        if let Some((verdict, expires_at)) = known.as_ref()
            && ctx.now() < *expires_at
        {
            return verdict.clone();
        }
        let earlier_attempts = cached.attempts.fetch_add(1, Ordering::Relaxed);
        let verify = async {
            if cached.is_old || earlier_attempts > 0 {
                let _turn = self.repeat_turn.lock().await;
                ctx.env.clock.sleep(REPEAT_INTERVAL).await;
            }
            self.verify(&cached.spec, &cached.certificates).await
        };
        let verdict = ctx.env.timeout(VERIFY_TIMEOUT, Box::pin(verify)).await;
        let verdict = verdict.unwrap_or_else(|| Err(unverified(&task.spec, "the verification timed out")));
        let lifetime = match &verdict {
            Ok(_) => Duration::MAX,
            Err(error) if error.is_transient() => RETRY_BACKOFF.delay(earlier_attempts),
            Err(_) => INVALID_LIFETIME,
        };
        ctx.counters.add(Counter::Proof, verdict.as_ref().map_or_else(ResultError::code, |_| "built"));
        *known = Some((verdict.clone(), ctx.now().saturating_add(lifetime)));
        verdict
    }

    async fn verify(&self, spec: &TaskSpec, certificates: &[Certificate]) -> Verdict {
        let _permit = self.verifications.acquire().await.map_err(|error| unverified(spec, error))?;
        let set = self.check_set(spec).await?;
        let required = self.ctx.required_stake.of(&spec.quorums).await.map_err(|error| match error {
            RequirementError::Chain(_) => unverified(spec, error),
            RequirementError::OtherQuorums { .. } => invalid(spec, error),
        })?;
        let mut verified = Vec::with_capacity(certificates.len());
        for certificate in certificates {
            let message = self.message(spec, certificate).await?;
            let parts = self.parts(spec, &set, &required, certificate).await?;
            let proof = proof(&self.ctx, spec, parts, message).await.map_err(|error| unverified(spec, error))?;
            let Certificate { key, payload, digest, .. } = certificate.clone();
            verified.push(ResultCertificate { key, payload, message, digest, proof });
        }
        Ok(verified)
    }

    /// Reads the task's operator set through this node's own endpoint.
    async fn check_set(&self, spec: &TaskSpec) -> Result<Arc<OperatorSet>, ResultError> {
        let ctx = &self.ctx;
        let why = match check_operator_set(ctx, spec).await {
            Ok(set) => return Ok(set),
            Err(NoResponse::Invalid(why)) => return Err(invalid(spec, why)),
            Err(NoResponse::Later(why, _)) => why,
            Err(NoResponse::Final(why)) => return Err(unverified(spec, why)),
            Err(_) => return Err(unverified(spec, "its chain endpoint does not know the reference block")),
        };
        // An endpoint may have pruned the state of an old block. A set that equals the current one is genuine all the same.
        let settings = ctx.setting(|settings| {
            Some(Settings { quorums: spec.quorums.clone(), registry: ctx.registry, ..settings.clone() })
        });
        if let Some(settings) = settings
            && let Ok(set) = ctx.operator_sets.newest(&settings).await
            && set.digest == spec.set_digest
        {
            return Ok(set);
        }
        Err(unverified(spec, format!("cannot read the operators at the reference block: {why}")))
    }

    /// Returns the digest that this node's plugin derives from the certified payload, if that digest is what the operators signed.
    async fn message(&self, spec: &TaskSpec, certificate: &Certificate) -> Result<B256, ResultError> {
        const NOT_LOADED: &str = "the task's plugin version is not loaded";
        let ctx = &self.ctx;
        // A replaced version is unloaded when its last task ends. The active version can confirm such a certificate, but not refute it.
        let logic = ctx.logic_of(spec).or_else(|| ctx.active_logic()).ok_or_else(|| unverified(spec, NOT_LOADED))?;
        let domain = SigningDomain::of(&ctx.registry, spec.table_time);
        let derived = of_certified(logic.as_ref(), &ctx.task(spec), &certificate.payload).await;
        match derived {
            Ok(derived)
                if (derived.task_index, &derived.key, domain.signed_digest(derived.digest))
                    == (spec.index, &certificate.key, certificate.digest) =>
            {
                return Ok(derived.digest);
            }
            Err(ProcessError::Call(error)) if error.blame() != Blame::Plugin => return Err(unverified(spec, error)),
            _ if logic.bundle_digest() != spec.bundle_digest => return Err(unverified(spec, NOT_LOADED)),
            _ => {}
        }
        let fault = certificate_fault(ctx, logic.as_ref(), spec, certificate).await;
        match fault.map_err(|error| unverified(spec, error))? {
            Some(fault) => Err(invalid(spec, fault)),
            // The signatures cover only the digest, so without this link the aggregator could have chosen any payload.
            None => Err(unverified(spec, "the plugin derives no digest from the payload alone")),
        }
    }

    async fn parts(
        &self,
        spec: &TaskSpec,
        set: &Arc<OperatorSet>,
        required: &Requirement,
        certificate: &Certificate,
    ) -> Result<ContractParts, ResultError> {
        let ctx = Arc::clone(&self.ctx);
        let set = Arc::clone(set);
        let quorums = required.quorums.clone();
        let certificate = certificate.clone();
        let work = move || Some(verified_parts(ctx.operator_sets.decoded(&set)?.as_ref(), &quorums, &certificate));
        match self.ctx.bls_pool.run(work).await.map_err(|error| unverified(spec, error))? {
            Some(Ok(parts)) => parts.ok_or_else(|| invalid(spec, "the signature of its certificate is invalid")),
            Some(Err(error)) => Err(invalid(spec, format_args!("{error}{}", required.advice))),
            None => Err(unverified(spec, "its endpoint returns an invalid operator set")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_served_only_with_a_valid_signature_of_the_required_stake() {
        let mut sim = eigenshift_testing::ledger::Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, false));
        let operators = Operators::from_set(&sim.set).unwrap();
        let quorums = sim.state().tasks[&0].spec.quorums.clone();
        let is_served = |certificate| matches!(verified_parts(&operators, &quorums, &certificate), Ok(Some(_)));
        let valid = sim.certificate(0, "key", &[0, 1, 2], 1);
        let alone = sim.certificate(0, "key", &[0], 1);
        assert!(is_served(valid.clone()));
        assert!(!is_served(alone.clone()));
        assert!(!is_served(Certificate { signers: valid.signers.clone(), ..alone }));
        assert!(!is_served(Certificate { digest: B256::repeat_byte(9), ..valid }));
    }

    #[test]
    fn a_failure_that_persists_is_cached_for_longer() {
        let seconds = [0, 1, 4, 5, u32::MAX].map(|attempts| RETRY_BACKOFF.delay(attempts).as_secs());
        assert_eq!(seconds, [1, 2, 16, 30, 30]);
    }
}
