//! Submits the answers of many tasks in one transaction, with one signature check (`contracts/avs/Batches.sol`).
//!
//! Each task is signed and certified as usual, so an answer that misses a batch, for whatever reason, goes on chain alone. A batch has no
//! durable state of its own: once its intents are in the ledger, each task's worker follows the shared transaction.
//!
//! # Layout
//! - this file: the waiting answers, and the steps that send a batch.
//! - `plan`: the pure rules for which answers form a batch, and when it leaves.
//! - [`finality`]: which answers go with a finality certificate.
//! - `round`: collects the operators' signatures over a batch.
//! - `suspension`: backs off after a reverted batch.

pub(crate) mod finality;
mod plan;
mod round;
mod suspension;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_aggregation::contract_parts;
use eigenshift_chain::{Error, batch, revert};
use eigenshift_engine_authority::batch::statement;
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_logic::catch_panic;
use eigenshift_engine_outbox::{AllowedCall, IntentError, Outbox};
use eigenshift_ledger::settings::{Expiry, Mode};
use eigenshift_ledger::{Phase, Settings, State, Task};
use eigenshift_types::logic::{ProcessError, SubmissionDecision};
use eigenshift_types::{B256, Bytes, Certificate, TaskIndex};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::context::AvsContext;
use crate::context::blocks::head_from;
use crate::peers::bodies::BatchEntry;
use crate::tasks::certificates::proofs::{logic_digest, proof, without_proofs};
use crate::tasks::errors::StepError;
use crate::tasks::signer::batch_signer::BatchSigner;
use crate::tasks::submit::intent_for;
use crate::tasks::submit::submission::expires_soon;
use plan::{Candidate, Limits, awaits_sibling, due_batches};
use round::{Round, RoundResult};
use suspension::Suspension;

/// How long an answer waits for the others of its block, if the manifest has no `wait`. With blocks of two seconds, their batch still
/// reaches the next one.
const SIBLING_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the contract's `maxSpan` is cached. A proxy may be upgraded.
const SPAN_LIFETIME: Duration = Duration::from_secs(60);
/// A batch leaves at least this long before one of its answers would have to go alone.
const ROUND_MARGIN: Duration = Duration::from_secs(2);
/// An answer stops waiting this long before its question's deadline, in seconds.
const DEADLINE_MARGIN_SECONDS: u64 = 30;

/// Why answers went alone. The operator sees the text as a warning.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fallback {
    #[error("the service manager has no batch function: it must inherit Batches.sol")]
    NoBatchFunction,
    #[error(
        "with empty proofs, the plugin returns no allowed call to the service manager without value: it must pass proofs on as bytes"
    )]
    UnsuitableCall,
    /// The calls of a batch share its gas, so one greedy callback could take the others below their floor.
    #[error("a batch cannot guarantee min-gas to each call: guarantee the gas in the contract, and remove min-gas")]
    GasFloor,
    #[error("operators with enough stake did not sign a batch: they are slow, down, or disagree")]
    TooFewSignatures,
    #[error("a batch needs {0} gas, more than a transaction may use: lower batch.size in avs.toml")]
    TooMuchGas(u64),
    #[error("the chain refused a batch: {0}; if it needs too much gas, lower batch.size in avs.toml")]
    Refused(String),
    #[error("a batch needs more gas than the endpoint estimates (BatchOutOfGas): lower batch.size in avs.toml")]
    OutOfGas,
    #[error("a mined batch reverted, so batches are suspended for a while: look for a callback whose gas use varies")]
    Suspended,
    #[error("a call reverted inside a batch")]
    CallFailed,
    #[error(
        "all calls of a batch revert: they are answered or too late, or the contract does not use _checkCertificate of Batches.sol"
    )]
    AllCallsFailed,
    /// The cause may be transient.
    #[error("a batch was not sent: {0}")]
    Failed(String),
}

impl Fallback {
    const fn code(&self) -> &'static str {
        match self {
            Self::NoBatchFunction => "no-batch-function",
            Self::UnsuitableCall => "unsuitable-call",
            Self::GasFloor => "gas-floor",
            Self::TooFewSignatures => "too-few-signatures",
            Self::TooMuchGas(_) | Self::OutOfGas => "too-much-gas",
            Self::Suspended => "batch-reverted",
            Self::Refused(_) => "refused",
            Self::CallFailed => "call-failed",
            Self::AllCallsFailed => "all-calls-failed",
            Self::Failed(_) => "failed",
        }
    }

    fn failed(error: impl std::fmt::Display) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<IntentError> for Fallback {
    fn from(error: IntentError) -> Self {
        match error {
            IntentError::TooMuchGas(gas) => Self::TooMuchGas(gas),
            IntentError::Chain(Error::Reverted(data)) if batch::have_all_calls_failed(&data) => Self::AllCallsFailed,
            IntentError::Chain(Error::Reverted(data)) if batch::is_out_of_gas(&data) => Self::OutOfGas,
            IntentError::Chain(Error::Reverted(data)) => Self::Refused(revert::explain(&data)),
            IntentError::Chain(Error::Refused { message, .. }) => Self::Refused(message),
            error => Self::failed(error),
        }
    }
}

/// Returns why a cluster with these settings sends no batches.
#[must_use]
pub fn blocker(settings: &Settings) -> Option<&'static str> {
    if settings.rotation.mode != Mode::Assignment {
        Some("batches need rotation-mode = \"assignment\", which only a new cluster can choose")
    } else if settings.max_open_tasks < 2 {
        Some("batches need a cluster setting max-open-tasks of at least batch.size")
    } else {
        None
    }
}

/// Whether the last moment for sending a task's answer alone comes within `margin`, or within the task's age if that is shorter.
fn expires_within(ctx: &AvsContext, task: &Task, expiry: Option<Expiry>, margin: Duration) -> bool {
    let age = ctx.age(task.id());
    let head = ctx.chain.heads().borrow().block.number;
    expiry.is_some_and(|expiry| expires_soon(task, expiry, age + margin.min(age), head, ctx.timeouts.final_call))
}

/// What became of an answer that was offered for a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Batched {
    /// The ledger has the intent of its batch.
    Sent,
    /// The plugin waits for more certificates.
    NotYet,
    /// The endpoint or the plugin failed, or fees are too high. That may be transient.
    Later,
    Alone,
}

/// A batch's statement, and the proof of its signatures in the registry's encoding.
type SignedBatch = (batch::Statement, Bytes);

struct Answer {
    task: Task,
    entry: BatchEntry,
    call: AllowedCall,
    /// Monotonic time until which it waits for others.
    waits_until: Duration,
    /// Whether it waits only for the answers of its own block.
    is_by_block: bool,
    /// Dropping this makes the task's worker send the answer alone.
    sent: oneshot::Sender<()>,
}

impl Answer {
    /// Whether the task's worker still waits, and the ledger would accept its intent.
    fn is_current(&self, state: &State) -> bool {
        let known = state.unsettled_task(self.task.id());
        !self.sent.is_closed()
            && known
                .is_some_and(|known| known.phase == Phase::Open && known.assignment_epoch == self.task.assignment_epoch)
    }
}

pub(crate) struct Batcher {
    ctx: Arc<AvsContext>,
    outbox: Arc<Outbox>,
    pub signer: BatchSigner,
    /// Lock order: take this lock inside a ledger read, or while holding no other lock.
    waiting: Mutex<Vec<Answer>>,
    /// The contract's `maxSpan`, and when it was read (monotonic).
    span: Mutex<Option<(Option<u32>, Duration)>>,
    /// The last reason for a fallback since a batch was sent.
    fallback: Mutex<Option<Fallback>>,
    suspension: Mutex<Suspension>,
}

impl Batcher {
    pub fn new(ctx: Arc<AvsContext>, outbox: Arc<Outbox>) -> Self {
        Self {
            signer: BatchSigner::new(Arc::clone(&ctx)),
            ctx,
            outbox,
            waiting: Mutex::default(),
            span: Mutex::default(),
            fallback: Mutex::default(),
            suspension: Mutex::default(),
        }
    }

    /// Says why answers go alone although the active bundle asks for batches.
    pub fn warning(&self) -> Option<String> {
        let ctx = &self.ctx;
        ctx.active_logic()?.batch()?;
        let why = ctx.setting(blocker).map(str::to_owned);
        let why = why.or_else(|| self.fallback.lock().as_ref().map(ToString::to_string))?;
        Some(format!("answers go on chain alone, not in batches: {why}"))
    }

    pub fn note_fallback(&self, why: Fallback) {
        self.ctx.counters().add(Counter::Batch, why.code());
        if self.fallback.lock().replace(why.clone()).is_none_or(|before| before.code() != why.code()) {
            tracing::warn!("answers go on chain alone: {why}");
        }
    }

    /// Whether a task's answer has no other to wait for, so that it need not be offered.
    pub fn is_lone(&self, task: &Task) -> bool {
        let ctx = &self.ctx;
        ctx.logic_of(&task.spec).is_some_and(|logic| logic.batches_by_block()) && {
            let events = ctx.reads.events.seen_in(task.spec.reference_block);
            !ctx.ledger.read(|state| awaits_sibling(state, task, &events, |_| false))
        }
    }

    /// Records that one of this node's batches was mined and reverted, and has left a question unanswered.
    pub fn note_revert(&self) {
        if self.suspension.lock().start(self.ctx.now()) {
            self.note_fallback(Fallback::Suspended);
        }
    }

    /// Offers a task's answer for a batch, and waits for the outcome. Cancelling the call withdraws an answer that still waits.
    pub async fn offer(self: &Arc<Self>, task: &Task) -> Batched {
        let ctx = &self.ctx;
        let batching = ctx.logic_of(&task.spec).and_then(|logic| Some((logic.batch()?, logic.batches_by_block())));
        let Some((settings, is_by_block)) = batching else { return Batched::Alone };
        let wait = if is_by_block { SIBLING_TIMEOUT } else { settings.wait };
        if self.outbox.funds.is_over_fee_limit() {
            return Batched::Later;
        }
        if self.suspension.lock().is_active(ctx.now()) {
            return Batched::Alone;
        }
        let (sent, mut outcome) = oneshot::channel();
        let prepared = async { Ok((self.span().await?, self.answer(task, wait, is_by_block, sent).await?)) };
        let (span, waits_until) = match prepared.await {
            Ok((span, Some(answer))) => {
                let waits_until = answer.waits_until;
                self.waiting.lock().push(answer);
                (span, waits_until)
            }
            Ok((_, None)) => return Batched::NotYet,
            Err(Fallback::Failed(why)) if ctx.age(task.id()) < wait.min(ctx.timeouts.final_call) => {
                tracing::debug!("the answer is not ready for a batch yet: {why}");
                return Batched::Later;
            }
            Err(why) => {
                self.note_fallback(why);
                return Batched::Alone;
            }
        };
        loop {
            let left = waits_until.saturating_sub(ctx.now());
            let delay = if left.is_zero() { ctx.timeouts.tick } else { left.min(ctx.timeouts.tick) };
            let size = task.batch_size.min(ctx.setting(|settings| settings.max_open_tasks));
            for batch in self.take_due(Limits { size: size as usize, span }) {
                ctx.spawn(Arc::clone(self).send(batch));
            }
            if expires_within(
                ctx,
                task,
                ctx.setting(|settings| Some(ctx.expiry_of(task, settings.expiry))),
                Duration::ZERO,
            ) && outcome.is_empty()
            {
                return Batched::Alone;
            }
            if let Some(outcome) = ctx.env.timeout(delay, &mut outcome).await {
                return match outcome {
                    Ok(()) => Batched::Sent,
                    Err(_) if self.outbox.funds.is_over_fee_limit() => Batched::Later,
                    Err(_) => Batched::Alone,
                };
            }
        }
    }

    async fn span(&self) -> Result<u64, Fallback> {
        let ctx = &self.ctx;
        let cached = self.span.lock().filter(|(_, at)| ctx.now().saturating_sub(*at) < SPAN_LIFETIME);
        let span = match cached {
            Some((span, _)) => span,
            None => {
                let head = ctx.chain.heads().borrow().block.hash;
                let span = batch::max_span(&*ctx.chain, ctx.service.service_manager, head).await;
                self.span.lock().insert((span.map_err(Fallback::failed)?, ctx.now())).0
            }
        };
        span.map(u64::from).ok_or(Fallback::NoBatchFunction)
    }

    /// Asks the plugin for its call with empty proofs. `None` if it waits for more certificates.
    async fn answer(
        &self,
        task: &Task,
        wait: Duration,
        is_by_block: bool,
        sent: oneshot::Sender<()>,
    ) -> Result<Option<Answer>, Fallback> {
        let ctx = &self.ctx;
        let logic = ctx.logic_of(&task.spec).ok_or_else(|| Fallback::failed(StepError::BundleNotLoaded))?;
        let submission = logic.submission().ok_or(Fallback::UnsuitableCall)?;
        let certificates = without_proofs(task);
        let head = head_from(ctx, task.spec.reference_block).await.map_err(Fallback::failed)?;
        let transaction = match catch_panic(submission.submit(&ctx.task(&task.spec), &certificates, false, head)).await
        {
            Ok(SubmissionDecision::NotYet) => return Ok(None),
            Ok(SubmissionDecision::Submit(call)) if call.to == ctx.service.service_manager && call.value.is_zero() => {
                call
            }
            Err(error) if error.is_transient() => return Err(Fallback::failed(error)),
            _ => return Err(Fallback::UnsuitableCall),
        };
        let call = self.outbox.allow(logic.as_ref(), transaction).map_err(|_| Fallback::UnsuitableCall)?;
        if call.has_gas_floor() {
            return Err(Fallback::GasFloor);
        }
        let entry = match finality::due(ctx, logic.as_ref(), task).await.map_err(Fallback::failed)? {
            Some(finality) => {
                BatchEntry { task: task.id(), digests: finality.digests, final_for: Some(call.receiver()) }
            }
            None => BatchEntry { task: task.id(), digests: self.messages(task).await?, final_for: None },
        };
        Ok(Some(Answer { task: task.clone(), entry, call, waits_until: ctx.now() + wait, is_by_block, sent }))
    }

    async fn messages(&self, task: &Task) -> Result<Vec<B256>, Fallback> {
        let mut digests = Vec::with_capacity(task.certificates.len());
        for certificate in task.certificates.values() {
            digests.push(logic_digest(&self.ctx, task, certificate).await.map_err(|error| match error {
                StepError::Payload(ProcessError::Rejected { .. }) => Fallback::UnsuitableCall,
                error => Fallback::failed(error),
            })?);
        }
        Ok(digests)
    }

    /// Wraps a call with empty proofs in a batch of its own, which says that the task's block is final.
    #[eigenshift_env::boxed]
    pub async fn as_final(&self, task: &Task, digests: Vec<B256>, call: AllowedCall) -> Result<AllowedCall, Fallback> {
        let entry = BatchEntry { task: task.id(), digests, final_for: Some(call.receiver()) };
        let (statement, proof) = self.certify(task, &[entry]).await?.map_err(|_| Fallback::TooFewSignatures)?;
        Ok(call.in_own_batch(statement, &task.spec.quorums.numbers, proof))
    }

    /// Removes the batches that must leave now from the waiting answers.
    fn take_due(&self, limits: Limits) -> Vec<Vec<Answer>> {
        let ctx = &self.ctx;
        let now = ctx.now();
        let head = *ctx.chain.heads().borrow();
        ctx.ledger.read(|state| {
            let mut waiting = self.waiting.lock();
            waiting.retain(|answer| answer.is_current(state));
            let has_arrived = |task: &Task| waiting.iter().any(|answer| answer.task.id() == task.id());
            let is_block_complete =
                |task: &Task| !awaits_sibling(state, task, &ctx.reads.events.seen_in(task.spec.reference_block), has_arrived);
            let is_due = |Answer { task, waits_until, is_by_block, .. }: &Answer| {
                let expiry = state.settings.as_ref().map(|settings| ctx.expiry_of(task, settings.expiry));
                now >= *waits_until
                    || (*is_by_block && is_block_complete(task))
                    // This includes a node that shuts down.
                    || !state.is_healthy(ctx.identity.node)
                    || expiry.is_some_and(|expiry| expiry.is_half_over(task.spec.reference_block.number, ctx.age(task.id()), head.block.number))
                    || expires_within(ctx, task, expiry, ROUND_MARGIN)
                    || state.is_past_deadline(task.spec.reference_time, head.timestamp.saturating_add(DEADLINE_MARGIN_SECONDS))
            };
            let candidates = waiting.iter().map(|answer| Candidate {
                spec: &answer.task.spec,
                digests: answer.entry.digests.len(),
                calldata_bytes: answer.call.calldata().len(),
                is_due: is_due(answer),
                is_by_block: answer.is_by_block,
            });
            let due = due_batches(&candidates.collect::<Vec<_>>(), limits);
            let mut slots: Vec<Option<Answer>> = waiting.drain(..).map(Some).collect();
            let take = |positions: Vec<usize>| positions.iter().filter_map(|at| slots.get_mut(*at)?.take()).collect();
            let batches = due.into_iter().map(take).collect();
            waiting.extend(slots.into_iter().flatten());
            batches
        })
    }

    async fn send(self: Arc<Self>, answers: Vec<Answer>) {
        let mut batches = vec![answers];
        while let Some(mut answers) = batches.pop() {
            match self.try_send(&mut answers).await {
                Ok(false) => {}
                Ok(true) => {
                    self.ctx.counters().add(Counter::Batch, "sent");
                    *self.fallback.lock() = None;
                    for answer in answers {
                        // The worker may have been cancelled.
                        answer.sent.send(()).ok();
                    }
                }
                Err(_) if self.outbox.funds.is_over_fee_limit() => {}
                Err(Fallback::TooMuchGas(_) | Fallback::OutOfGas) if answers.len() > 2 => {
                    self.ctx.counters().add(Counter::Batch, "split");
                    let newer = answers.split_off(answers.len() / 2);
                    batches.extend([newer, answers]);
                }
                Err(why) => self.note_fallback(why),
            }
        }
    }

    /// Sends a batch of `answers`, which ascend by reference block, after removing those that too few operators have signed. Returns
    /// false if fewer than two are left.
    async fn try_send(&self, answers: &mut Vec<Answer>) -> Result<bool, Fallback> {
        let Some(signed) = self.sign(answers).await? else { return Ok(false) };
        let ctx = &self.ctx;
        let mut heads = ctx.chain.heads();
        heads.mark_unchanged();
        match self.record_and_send(answers, signed.clone()).await {
            // Registries refuse the current block as a reference, and an endpoint may lack the pending state.
            Err(IntentError::Chain(Error::Reverted(_)))
                if answers
                    .last()
                    .is_some_and(|last| last.task.spec.reference_block.number >= heads.borrow().block.number) =>
            {
                ctx.env.timeout(ctx.timeouts.final_call / 2, heads.changed()).await;
                Ok(self.record_and_send(answers, signed).await?)
            }
            sent => Ok(sent?),
        }
    }

    /// Leaves out the answers that were reassigned or have ended meanwhile. The signature stays valid, because it covers only digests.
    async fn record_and_send(
        &self,
        answers: &mut Vec<Answer>,
        (statement, proof): SignedBatch,
    ) -> Result<bool, IntentError> {
        self.ctx.ledger.read(|state| answers.retain(|answer| answer.is_current(state)));
        let Some(first) = answers.first() else { return Ok(false) };
        let calls = answers.iter().map(|answer| &answer.call);
        let call = AllowedCall::batch(statement, &first.task.spec.quorums.numbers, proof, calls);
        let tasks = answers.iter().map(|answer| (answer.task.spec.index, answer.task.assignment_epoch)).collect();
        self.outbox.record_and_send(call, None, intent_for(tasks)).await.map(|_| true)
    }

    /// Collects the operators' signatures. `None` if fewer than two answers are left.
    async fn sign(&self, answers: &mut Vec<Answer>) -> Result<Option<SignedBatch>, Fallback> {
        for _ in 0..2 {
            let [_, .., newest] = answers.as_slice() else { return Ok(None) };
            let entries: Vec<BatchEntry> = answers.iter().map(|answer| answer.entry.clone()).collect();
            match self.certify(&newest.task, &entries).await? {
                Ok(signed) => return Ok(Some(signed)),
                Err(tasks) => {
                    self.ctx.counters().add(Counter::Batch, "shrunk");
                    answers.retain(|answer| !tasks.contains(&answer.task.spec.index));
                }
            }
        }
        Err(Fallback::TooFewSignatures)
    }

    /// Runs one round. `task` has the newest block. The inner error lists the tasks without which enough operators would sign.
    #[eigenshift_env::boxed]
    async fn certify(
        &self,
        task: &Task,
        entries: &[BatchEntry],
    ) -> Result<Result<SignedBatch, BTreeSet<TaskIndex>>, Fallback> {
        let ctx = &self.ctx;
        let listed = entries.iter().map(|entry| (entry.digests.as_slice(), entry.final_for));
        let statement = statement(&ctx.service, &task.spec, listed);
        let statement = statement.ok_or(Fallback::failed("the block number is too high"))?;
        let message = statement.digest();
        let digest = ctx.signing_domain(&task.spec).signed_digest(message);
        let round = Round::new(&self.signer, &task.spec).await.map_err(Fallback::failed)?;
        let (signers, signature) = match round.run(entries, digest).await {
            RoundResult::Signed { signers, signature } => (signers, signature),
            RoundResult::Without(tasks) => return Ok(Err(tasks)),
            RoundResult::Failed => return Err(Fallback::TooFewSignatures),
        };
        let of_task = task.certificates.values().next().ok_or(Fallback::UnsuitableCall)?;
        let certificate = Certificate { digest, signers, signature, ..of_task.clone() };
        let quorums = task.spec.quorums.clone();
        let parts = ctx.pools.bls.run(move || contract_parts(&round.operators, &quorums, &certificate)).await;
        let parts = parts.map_err(Fallback::failed)?.map_err(Fallback::failed)?;
        let proof = proof(ctx, &task.spec, parts, message).await.map_err(Fallback::failed)?;
        Ok(Ok((statement, proof)))
    }
}
