//! Turns a task of the ledger into a [`TaskResult`].
//!
//! The ledger may be forged, so this node hands out only certificates that its [authority](eigenshift_engine_authority) has verified.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use eigenshift_engine_authority::refusal::NoResponse;
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_logic::Callbacks;
use eigenshift_env::Backoff;
use eigenshift_ledger::{Phase, State, Task};
use eigenshift_types::{B256, Certificate, Outcome, TaskIndex, TaskSpec};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::early::{ReplyWhen, early_result};
use super::{FORMAT, ResultCertificate, ResultError, ResultState, TaskResult};
use crate::context::AvsContext;
use crate::rpc::requests::RequestError;
use crate::tasks::certificates::certificate::certificate_fault;
use crate::tasks::certificates::own_responses::OwnResponses;
use crate::tasks::certificates::proofs::proof;
use crate::tasks::submit::submission::is_complete;
use crate::tasks::validate::view::ClusterView;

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

const NOT_LOADED: &str = "the task's plugin version is not loaded";

type CheckedCertificates = Result<Vec<ResultCertificate>, ResultError>;

/// The verdicts on one task's certificates. A task can be replaced or certified again under the same index.
struct CachedProofs {
    task: Task,
    /// Whether newer tasks fill the cache, so that the next miss evicts this one.
    is_old: bool,
    with_proofs: CachedVerdict,
    /// For readers that take the certificates as they are. It holds no proofs, whose encoding may need the chain.
    without_proofs: CachedVerdict,
}

#[derive(Default)]
struct CachedVerdict {
    /// Number of verifications that were started, including those that a reader has cancelled.
    attempts: AtomicU32,
    /// The verdict and its monotonic expiry time. Locked during the verification, so that concurrent readers share it.
    verdict: tokio::sync::Mutex<Option<(CheckedCertificates, Duration)>>,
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

fn refused(spec: &TaskSpec, why: NoResponse) -> ResultError {
    match why {
        NoResponse::Invalid(why) => invalid(spec, why),
        why => unverified(spec, RequestError::from(why).message),
    }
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
            matches!(state_of(task), ResultState::Expired | ResultState::Failed)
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
    pub fn open_result(&self, spec: &TaskSpec) -> TaskResult {
        let ctx = &self.ctx;
        TaskResult {
            format: FORMAT,
            chain_id: ctx.service.chain_id,
            service: ctx.service.service_manager,
            index: spec.index,
            state: ResultState::Open,
            request: ctx.task(spec).request,
            reference_block: spec.reference_block,
            reference_time: spec.reference_time,
            table_time: spec.table_time,
            registry: ctx.authority.registry(),
            scheme: ctx.authority.scheme(),
            quorums: spec.quorums.numbers.clone(),
            certificates: Vec::new(),
        }
    }

    async fn result(&self, task: &Task) -> Result<TaskResult, ResultError> {
        let state = state_of(task);
        let result = TaskResult { state, ..self.open_result(&task.spec) };
        if state == ResultState::Certified && task.certificates.is_empty() {
            return Err(invalid(&task.spec, "the ledger has no certificate for it"));
        }
        // The voters may have failed a task because they found it invalid.
        if matches!(state, ResultState::Open | ResultState::Failed) || task.certificates.is_empty() {
            return Ok(result);
        }
        Ok(TaskResult { certificates: self.verdict(task, true).await?, ..result })
    }

    /// Verifies a task's certificates until `deadline` (monotonic).
    pub async fn check(&self, task: &Task, deadline: Duration) -> Result<(), ResultError> {
        if task.certificates.is_empty() {
            return Ok(());
        }
        let verdict = self.ctx.env.timeout(deadline.saturating_sub(self.ctx.now()), self.verdict(task, false)).await;
        verdict.unwrap_or_else(|| Err(unverified(&task.spec, "the verification takes longer"))).map(drop)
    }

    fn cached(&self, task: &Task) -> Arc<CachedProofs> {
        let mut cache = self.cache.lock();
        if let Some(cached) = cache.get(&task.spec.index)
            && (&cached.task.spec, &cached.task.certificates) == (&task.spec, &task.certificates)
        {
            return Arc::clone(cached);
        }
        if cache.len() >= MAX_CACHED_TASKS {
            cache.pop_first();
        }
        let is_old = cache.range(task.spec.index..).count() >= MAX_CACHED_TASKS - 1;
        let with_proofs = CachedVerdict::default();
        let cached = Arc::new(CachedProofs {
            task: task.clone(),
            is_old,
            with_proofs,
            without_proofs: CachedVerdict::default(),
        });
        cache.insert(task.spec.index, Arc::clone(&cached));
        cached
    }

    async fn verdict(&self, task: &Task, needs_proofs: bool) -> CheckedCertificates {
        let ctx = &self.ctx;
        let cached = self.cached(task);
        let CachedVerdict { attempts, verdict } =
            if needs_proofs { &cached.with_proofs } else { &cached.without_proofs };
        let mut known = verdict.lock().await;
        if let Some((verdict, expires_at)) = known.as_ref()
            && ctx.now() < *expires_at
        {
            return verdict.clone();
        }
        let earlier_attempts = attempts.fetch_add(1, Ordering::Relaxed);
        let verify = async {
            if cached.is_old || earlier_attempts > 0 {
                let _turn = self.repeat_turn.lock().await;
                ctx.env.clock.sleep(REPEAT_INTERVAL).await;
            }
            self.verify(&cached.task, needs_proofs).await
        };
        let verdict = ctx.env.timeout(VERIFY_TIMEOUT, Box::pin(verify)).await;
        let verdict = verdict.unwrap_or_else(|| Err(unverified(&task.spec, "the verification timed out")));
        let lifetime = match &verdict {
            Ok(_) => Duration::MAX,
            Err(error) if error.is_transient() => RETRY_BACKOFF.delay(earlier_attempts),
            Err(_) => INVALID_LIFETIME,
        };
        if needs_proofs {
            ctx.counters().add(Counter::Proof, verdict.as_ref().map_or_else(ResultError::code, |_| "built"));
        }
        *known = Some((verdict.clone(), ctx.now().saturating_add(lifetime)));
        verdict
    }

    async fn verify(&self, task: &Task, needs_proofs: bool) -> CheckedCertificates {
        let ctx = &*self.ctx;
        let spec = &task.spec;
        let turn = async || self.verifications.acquire().await.map_err(|error| unverified(spec, error));
        // The node knows the operators and the signatures of a recent task. A queue would only break up the batches of waiting clients.
        let permit = if ctx.authority.is_old(spec) { Some(turn().await?) } else { None };
        let candidate = ctx.candidate(task).map_err(|why| refused(spec, why))?;
        let certificates: Vec<Certificate> = task.certificates.values().cloned().collect();
        // A replaced version is unloaded when its last task ends. The active version can confirm such a certificate, but not refute it.
        let logic = ctx.logic_of(spec).or_else(|| ctx.active_logic());
        let cluster = ClusterView::new(ctx);
        let verified =
            ctx.authority.verify_signatures(&candidate, &certificates, logic.as_deref(), needs_proofs, &cluster).await;
        let (parts, is_own) = verified.map_err(|why| refused(spec, why))?;
        let mut verified = Vec::new();
        if is_own && !needs_proofs {
            return Ok(verified);
        }
        let _permit = match permit {
            Some(permit) => permit,
            None => turn().await?,
        };
        let logic = logic.ok_or_else(|| unverified(spec, NOT_LOADED))?;
        for (certificate, parts) in certificates.into_iter().zip(parts) {
            let message = self.message(task, &certificate, logic.as_ref()).await?;
            if needs_proofs {
                let proof = proof(ctx, spec, parts, message).await.map_err(|error| unverified(spec, error))?;
                let Certificate { key, payload, digest, .. } = certificate;
                verified.push(ResultCertificate { key, payload, message, digest, proof });
            }
        }
        Ok(verified)
    }

    /// Returns the digest that this node's plugin derives from the certified payload, if that digest is what the operators signed.
    async fn message(
        &self,
        task: &Task,
        certificate: &Certificate,
        logic: &dyn Callbacks,
    ) -> Result<B256, ResultError> {
        let spec = &task.spec;
        match self.ctx.authority.certified_message(spec, certificate, logic).await.map_err(|why| refused(spec, why))? {
            Some(message) => return Ok(message),
            None if logic.bundle_digest() != spec.bundle_digest => return Err(unverified(spec, NOT_LOADED)),
            None => {}
        }
        let fault = certificate_fault(&self.ctx, logic, &task.trigger, spec, certificate).await;
        match fault.map_err(|error| unverified(spec, error))? {
            Some(fault) => Err(invalid(spec, fault)),
            // The signatures cover only the digest, so without this link the aggregator could have chosen any payload.
            None => Err(unverified(spec, "the plugin derives no digest from the payload alone")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_that_persists_is_cached_for_longer() {
        let seconds = [0, 1, 4, 5, u32::MAX].map(|attempts| RETRY_BACKOFF.delay(attempts).as_secs());
        assert_eq!(seconds, [1, 2, 16, 30, 30]);
    }
}
