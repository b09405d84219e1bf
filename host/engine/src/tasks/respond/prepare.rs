//! Gets this operator's responses to one attempt: new ones from the plugin, or those that the signing guard has locked.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_ledger::queue::QuestionId;
use eigenshift_ledger::state::first_index;
use eigenshift_ledger::{Task, TriggerId};
use eigenshift_types::logic::{Blame, CallError, PeerResponse, ProcessError, Signable};
use eigenshift_types::{B256, BlockRef, NodeId, OperatorSet, SigningDomain, TaskIndex, TaskSpec};
use futures::FutureExt;
use futures::future::{OptionFuture, try_join};

use super::Responder;
use super::long_call::terms_digest;
use super::sign::TaskSigner;
use crate::bundles::failures;
use crate::diagnosis::findings::Step;
use crate::logic::long_calls::Ticket;
use crate::logic::signer::SignError;
use crate::logic::{Callbacks, Schedule, answer, catch_panic};
use crate::signing::guard::blocked::Blocker;
use crate::signing::guard::locks::{Answer, Permit, Question, Stored};
use crate::signing::guard::{GuardError, GuardedTask, SignedResponse};
use crate::tasks::signer::keys::SigningKeys;
use crate::tasks::signer::lock_status::has_lost_guard;
use crate::tasks::sources::slots::schedule_of;
use crate::tasks::validate::check::{
    NoResponse, call_failed, check_against_chain, check_not_barred, check_reorged_out, first_table,
};

/// Tracing target that logs each signed response before it is sent. The simulator uses it to detect an operator that
/// equivocates.
const SIGNED_TARGET: &str = "eigenshift_engine::signed";

/// Long enough for the workers of one log entry to start.
const READ_LINGER: Duration = Duration::from_millis(1);

/// What the signing guard holds about a question, and the event blocks under its index.
pub(crate) type GuardRead = Result<(Stored, Vec<BlockRef>), GuardError>;

/// Why nothing was signed.
pub(super) enum Unsigned {
    Refused(NoResponse),
    /// With the same input, the plugin would fail again.
    PluginFailed(CallError),
    /// An ordinary `on-task-request` timed out or returned an error. A web service may have billed it.
    WorkFailed(CallError),
    /// The task's long call has no result yet.
    Pending(Ticket),
    /// The leader is not at fault.
    Blocked(Blocker),
}

impl From<NoResponse> for Unsigned {
    fn from(why: NoResponse) -> Self {
        Self::Refused(why)
    }
}

impl From<SignError> for Unsigned {
    fn from(error: SignError) -> Self {
        match error {
            SignError::Call(error) if error.blame() == Blame::Plugin => Self::PluginFailed(error),
            SignError::Call(error) => call_failed(error).into(),
            SignError::Guard(error @ GuardError::OtherBlock(_)) => NoResponse::later(error).into(),
            error => NoResponse::never(error).into(),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Action {
    /// Ask the plugin.
    Answer,
    /// Give the locked answer.
    Repeat,
    Report(Blocker),
    /// The leader has created a second task for a trigger that was answered under this index.
    RefuseDuplicate(TaskIndex),
    /// The leader has given an event the index of another one in its block.
    RefuseIndex,
}

/// Decides what to do about an attempt, on a ledger version with locks.
fn next(task: &Task, question: &Question, stored: &Stored) -> Action {
    let bundle = task.spec.bundle_digest;
    // The leader alone answers only for a first attempt.
    let is_first = task.created_at == task.first_created_at;
    if !stored.foreign.is_empty() {
        let is_forged = is_first && question.task.event_block.is_some();
        return if is_forged { Action::RefuseIndex } else { Action::Report(Blocker::IndexTaken) };
    }
    let Some(index) = stored.index.filter(|_| !stored.is_unlocked_for(bundle)) else { return Action::Answer };
    if !stored.has_moved(question) {
        Action::Repeat
    } else if is_first && index != task.spec.index && stored.bundle().is_none_or(|locked| locked == bundle) {
        Action::RefuseDuplicate(index)
    } else {
        Action::Report(Blocker::OtherAnswer(stored.bundle().unwrap_or_default()))
    }
}

/// Whether a reorg of the reference block voids the task's trigger. A request or a time slot outlives its block.
fn needs_canonical_block(task: &Task, logic: &dyn Callbacks) -> bool {
    let slot = logic.source().and_then(|source| schedule_of(source, &task.trigger));
    matches!(task.trigger, TriggerId::Event { .. }) || matches!(slot, Some((Schedule::Blocks { .. }, _)))
}

/// A task, and what this node knows about its question.
struct Attempt<'a> {
    task: &'a Task,
    /// The leader at the time when the task arrived.
    creator: NodeId,
    question: Question,
    keys: SigningKeys,
    stored: Stored,
    /// The blocks of the other events that this operator has answered under the task's index.
    other_blocks: Vec<BlockRef>,
    has_lost_guard: bool,
}

/// Responses, and their messages in the same order. The second list is empty if the messages are unknown.
type Signed = (Vec<SignedResponse>, Vec<B256>);

impl Responder {
    /// Returns this operator's signed responses, already persisted in the signing guard.
    pub(super) async fn prepare(
        &self,
        task: &Task,
        creator: NodeId,
        arrived: Duration,
    ) -> Result<Vec<SignedResponse>, Unsigned> {
        let ctx = &self.ctx;
        let question = Question::of(task);
        let (mut stored, mut other_blocks) = self.read_guard(question).await.map_err(NoResponse::never)?;
        other_blocks.retain(|block| Some(*block) != question.task.event_block);
        let locks_answers = ctx.rules().locks_answers();
        let action = if locks_answers {
            next(task, &question, &stored)
        } else {
            // Release 0.2 did not record which trigger a response belongs to.
            stored.responses.append(&mut stored.foreign);
            match stored.index.filter(|index| *index != task.spec.index) {
                Some(other) => Action::RefuseDuplicate(other),
                None if stored.responses.is_empty() => Action::Answer,
                None => Action::Repeat,
            }
        };
        let node = ctx.identity.node;
        let has_lost_guard =
            ctx.ledger.read(|state| has_lost_guard(state, node, ctx.guard.predecessor, task.first_created_at));
        let keys = self.keys.for_task(ctx, &task.spec, self.account);
        let attempt = Attempt { task, creator, question, keys, stored, other_blocks, has_lost_guard };
        let signed = match action {
            Action::Answer => self.sign_new(&attempt, arrived).await?,
            Action::Repeat => Box::pin(self.repeat(&attempt, locks_answers)).await?,
            Action::Report(blocker) => return Err(Unsigned::Blocked(blocker)),
            Action::RefuseIndex => return Err(NoResponse::invalid(Blocker::IndexTaken).into()),
            Action::RefuseDuplicate(other) => {
                let why = format!("this operator has already responded to the same trigger as task {other}");
                // The leader of a successor cluster cannot know what operators signed in the previous cluster.
                let other = ctx.ledger.read(|state| state.unflagged(other));
                let is_inherited = first_index(ctx.identity.epoch).is_some_and(|first| other < first);
                let why = if is_inherited { NoResponse::Final(why) } else { NoResponse::Invalid(why) };
                return Err(why.into());
            }
        };
        // A task keeps its former bundle if the active one derives other digests.
        let active = ctx.ledger.read(|state| state.bundle);
        // An answer from before the upgrade to locks names no bundle.
        let signed_under = attempt.stored.bundle().or(locks_answers.then_some(task.spec.bundle_digest));
        let old_bundle = signed_under.filter(|bundle| *bundle != active);
        if let Some(bundle) = old_bundle.filter(|_| action == Action::Repeat) {
            ctx.guard.blocked.note(task, Blocker::OldAnswer(bundle));
        } else {
            ctx.guard.blocked.clear(task.spec.index);
        }
        self.trace(&attempt, &signed);
        Ok(signed.0)
    }

    /// Under load, the tasks that arrive together share one job. Their workers then continue together, so that the guest threads
    /// get their calls in one go, too.
    async fn read_guard(&self, question: Question) -> GuardRead {
        let guard = self.keys.guard.clone();
        let read = move |question: Question| Ok((guard.stored(&question)?, guard.event_blocks(question.task.index)?));
        let pool = self.ctx.io_pool.clone();
        if self.ctx.ledger.linger(0).is_none() {
            return pool.run(move || read(question)).await.unwrap_or(Err(GuardError::Closed));
        }
        let read_all = move |questions: Vec<Question>| {
            async move { pool.run(move || questions.into_iter().map(read).collect()).await.unwrap_or_default() }.boxed()
        };
        self.guard_reads.add((), question, 0, READ_LINGER, read_all).await.unwrap_or(Err(GuardError::Closed))
    }

    fn trace(&self, attempt: &Attempt<'_>, (responses, messages): &Signed) {
        let spec = &attempt.task.spec;
        let task = GuardedTask { trigger: None, ..attempt.question.task };
        let unlocked = attempt.stored.permit != Permit::default();
        for (at, SignedResponse { key, digest, signature, .. }) in responses.iter().enumerate() {
            tracing::trace!(
                target: SIGNED_TARGET,
                operator = %attempt.keys.id,
                account = %self.account,
                question = %attempt.question.id,
                ?task,
                %key,
                %digest,
                %signature,
                message = %messages.get(at).map(B256::to_string).unwrap_or_default(),
                table = spec.table_time.unwrap_or_default(),
                bundle = %spec.bundle_digest,
                unlocked,
                lost_guard = attempt.has_lost_guard,
            );
        }
    }

    /// Checks the task's index, stakes and origin. Every new signature needs this. Also returns the operator set as this node has read it,
    /// unless an earlier check of a long call still holds.
    async fn checked_signer(
        &self,
        attempt: &Attempt<'_>,
        logic: &Arc<dyn Callbacks>,
    ) -> Result<(TaskSigner, Option<Arc<OperatorSet>>), Unsigned> {
        let ctx = &self.ctx;
        let task = attempt.task;
        let keys = attempt.keys.clone();
        let is_retry = task.created_at != task.first_created_at
            && ctx.ledger.read(|state| state.rules().locks_answers() && state.queue.waiting_for(task).is_some());
        let mut is_index_taken = false;
        for block in &attempt.other_blocks {
            match check_reorged_out(&*ctx.chain, *block).await {
                Err(NoResponse::Unconfirmed(_)) if is_retry => is_index_taken = true,
                checked => checked?,
            }
        }
        let terms = self.needs_long_call(logic.as_ref()).then(|| terms_digest(task));
        let is_new = terms.is_none_or(|terms| !self.checked_terms.contains(&terms));
        if is_new {
            self.origins.check_cron_block(task, logic.as_ref()).await?;
        }
        let stakes = Box::pin(check_against_chain(ctx, task, keys.bls.scheme(), keys.id, self.account));
        let origin = Box::pin(self.origins.check(task, logic.as_ref(), attempt.creator));
        let mut set = None;
        if is_new {
            let (own, origin) = try_join(stakes, origin.map(Ok)).await?;
            origin?;
            set = Some(own);
        } else if task.spec.table_time.is_some() {
            // An operator table may expire during a long call.
            stakes.await?;
        }
        if let Some(terms) = terms {
            self.checked_terms.put(terms, ());
            // The leader is not at fault for a reorg during the call.
            if needs_canonical_block(task, logic.as_ref())
                && !ctx.chain.is_canonical(task.spec.reference_block).await.map_err(NoResponse::later)?
            {
                return Err(NoResponse::later("the task's reference block is not on the canonical chain").into());
            }
        }
        if is_index_taken {
            return Err(Unsigned::Blocked(Blocker::IndexTaken));
        }
        Ok((TaskSigner::new(Arc::clone(ctx), keys, task, Arc::clone(logic), attempt.other_blocks.clone()), set))
    }

    /// The digests that a node without its former guard may sign. Only a batch needs more signatures for them.
    fn certified_digests(&self, task: &Task) -> Result<Vec<B256>, Unsigned> {
        self.ctx.ledger.read(|state| {
            if state.sets.get(&task.spec.set_digest).is_some_and(|set| set.by_address(self.account).is_none()) {
                return Err(NoResponse::never("this operator has no stake in the task's quorums").into());
            }
            // Unless the former node is among the signers, it may have signed another answer.
            let set = state.sets.get(&task.spec.set_digest);
            let own = set.and_then(|set| set.operators.iter().position(|record| record.address == self.account));
            let has_signed = |task: &&Task| {
                own.is_some_and(|own| task.certificates.values().all(|known| known.signers.contains(own)))
            };
            match state.unsettled_task(task.id()).filter(has_signed) {
                Some(task) if task.batch_size > 1 && task.certificates.len() >= task.spec.keys_expected as usize => {
                    Ok(task.certificates.values().map(|certificate| certificate.digest).collect())
                }
                _ => Err(Unsigned::Blocked(Blocker::LostGuard)),
            }
        })
    }

    /// Signs the answer of the task's bundle.
    async fn sign_new(&self, attempt: &Attempt<'_>, arrived: Duration) -> Result<Signed, Unsigned> {
        let ctx = &self.ctx;
        let task = attempt.task;
        // The unlock is saved for the attempt that drops these certificates, which may bring new observations.
        if attempt.stored.index.is_some() && task.certificates.len() >= task.spec.keys_expected as usize {
            return Err(NoResponse::never("the question is unlocked, but this attempt is certified already").into());
        }
        check_not_barred(ctx, task.spec.bundle_digest)?;
        let is_restricted =
            attempt.has_lost_guard && attempt.stored.index.is_none() && !attempt.stored.permit.accepts_lost_guard;
        let certified = is_restricted.then(|| self.certified_digests(task)).transpose()?;
        let logic = ctx.logic_of(&task.spec).ok_or(NoResponse::NotLoaded)?;
        let question = QuestionId::of_task(task);
        // The checks read the chain concurrently. Their errors rank in the order in which they are examined.
        let is_open = OptionFuture::from(question.map(|id| Box::pin(self.check_question(id, task, logic.as_ref()))));
        let ((mut signer, set), is_open) =
            try_join(Box::pin(self.checked_signer(attempt, &logic)), is_open.map(Ok)).await?;
        signer.certified = certified;
        let mut observations = Vec::new();
        if let Some(observer) = logic.observer() {
            let set = set.ok_or_else(|| NoResponse::never("the task's operator set was not checked"))?;
            observations = self.observing.check(task, observer, &set, arrived).await?;
        }
        is_open.transpose()?;
        ctx.findings.succeeded(&task.trigger, Step::Check);
        let input = ctx.task(&task.spec);
        let is_long = self.needs_long_call(logic.as_ref());
        let plugin_output = if is_long {
            let ticket = self.request_long_call(task, &logic);
            let Some(responses) = ticket.success() else { return Err(Unsigned::Pending(ticket)) };
            catch_panic(logic.on_submit_task_to_leader(&input, &responses, &signer)).await
        } else {
            answer(logic.as_ref(), &input, &observations, &signer).await
        };
        self.note_result(task, plugin_output.as_ref().err());
        if let (Some(id), Err(CallError::InvalidTask(_))) = (question, &plugin_output) {
            (self.suggest_closing)(id);
        }
        // A fix may have become active during the call.
        check_not_barred(ctx, task.spec.bundle_digest)?;
        let messages: Vec<B256> = plugin_output.iter().flatten().map(|signable| signable.digest).collect();
        let signed = match plugin_output {
            Ok(signables) => signer.sign_all(signables).await.inspect_err(|error| {
                if let SignError::Call(error) = error {
                    self.note_result(task, Some(error));
                }
            }),
            Err(error @ (CallError::Deadline | CallError::Guest(_))) if !is_long && logic.observer().is_none() => {
                return Err(Unsigned::WorkFailed(error));
            }
            Err(error) => Err(SignError::Call(error)),
        };
        if is_long {
            self.settle_long_call(task, signed.as_ref().err());
        }
        let signed = signed.inspect_err(|error| failures::report(&self.bundles, &task.spec, error))?;
        signed.iter().for_each(|response| self.audit.own_responses.add(task.id(), response));
        Ok((signed, messages))
    }

    /// Gives the stored answer again. The plugin is not asked for its answer, which might differ by now.
    async fn repeat(&self, attempt: &Attempt<'_>, locks_answers: bool) -> Result<Signed, Unsigned> {
        let ctx = &self.ctx;
        let task = attempt.task;
        let stored = &attempt.stored;
        let logic = ctx.logic_of(&task.spec);
        if let Some(logic) = &logic {
            self.origins.recheck_signed(task, logic.as_ref()).await?;
        }
        let domain = ctx.signing_domain(&task.spec);
        let mut messages: Vec<B256> = stored.responses.iter().filter_map(|own| stored.message(&own.key)).collect();
        let is_unchanged = stored.bundle() == Some(task.spec.bundle_digest) && is_signed_in(domain, &messages, stored);
        if locks_answers && !is_unchanged {
            let logic = logic.ok_or(NoResponse::NotLoaded)?;
            let blocker = Blocker::OtherAnswer(stored.bundle().unwrap_or_default());
            let signables = self.derive_stored(attempt, logic.as_ref()).await?.ok_or(Unsigned::Blocked(blocker))?;
            messages = signables.iter().map(|signable| signable.digest).collect();
            if !is_signed_in(domain, &messages, stored) {
                let answer = self.answer_of(attempt, &signables).await?;
                if stored.conflicts_with(&answer) {
                    return Err(Unsigned::Blocked(blocker));
                }
                let (mut signer, _) = self.checked_signer(attempt, &logic).await?;
                signer.former_domains = answer.domains;
                if let Some(id) = QuestionId::of_task(task) {
                    self.check_question(id, task, logic.as_ref()).await?;
                }
                return Ok((signer.sign_all(signables).await?, messages));
            }
        }
        let responses = attempt.keys.complete(ctx, &task.spec, stored.responses.clone()).await;
        Ok((responses.map_err(NoResponse::later)?, messages))
    }

    /// What the task's bundle derives from the stored payloads. None if it refuses one, or gives it another key or index.
    async fn derive_stored(
        &self,
        attempt: &Attempt<'_>,
        logic: &dyn Callbacks,
    ) -> Result<Option<Vec<Signable>>, NoResponse> {
        let task = self.ctx.task(&attempt.task.spec);
        let mut signables = Vec::new();
        for stored in &attempt.stored.responses {
            let SignedResponse { key, payload, extension, .. } = stored.clone();
            let own = PeerResponse { operator_id: attempt.keys.id, payload, extension };
            let derived = catch_panic(logic.on_leader_process_task_response(&task, &own)).await;
            let digest = match derived {
                Ok(derived) if derived.task_index == task.index && derived.key == key => derived.digest,
                Err(ProcessError::Call(error)) if error.blame() == Blame::Node => return Err(call_failed(error)),
                _ => return Ok(None),
            };
            signables.push(Signable { key, digest, payload: own.payload, extension: own.extension });
        }
        Ok(Some(signables))
    }

    async fn answer_of(&self, attempt: &Attempt<'_>, signables: &[Signable]) -> Result<Answer, NoResponse> {
        let spec = &attempt.task.spec;
        let mut domains = Vec::new();
        // A record from before ledger version 5 does not name its table.
        if attempt.stored.lock.is_none() && spec.table_time.is_some() {
            let table_time = first_table(&self.ctx, spec).await?;
            domains.push(self.ctx.signing_domain(&TaskSpec { table_time, ..spec.clone() }));
        }
        let messages = signables.iter().map(|signable| (signable.key.clone(), signable.digest)).collect();
        Ok(Answer { question: attempt.question, bundle: spec.bundle_digest, messages, domains })
    }
}

/// Whether the stored responses sign exactly these messages in this domain.
fn is_signed_in(domain: SigningDomain, messages: &[B256], stored: &Stored) -> bool {
    messages.iter().map(|message| domain.signed_digest(*message)).eq(stored.responses.iter().map(|own| own.digest))
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    #[test]
    fn a_lock_under_another_index_blames_the_leader_only_for_a_first_attempt() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let first = sim.state().tasks[&0].clone();
        let approved = Task { created_at: first.created_at + 1, ..first.clone() };
        let action = |task: &Task, index, bundle| {
            let stored = Stored { index, permit: Permit { bundle, ..Permit::default() }, ..Stored::default() };
            next(task, &Question::of(task), &stored)
        };
        assert_eq!(action(&approved, None, None), Action::Answer);
        assert_eq!(action(&approved, Some(0), None), Action::Repeat);
        assert_eq!(action(&first, Some(9), None), Action::RefuseDuplicate(9));
        assert_eq!(action(&approved, Some(9), None), Action::Report(Blocker::OtherAnswer(B256::ZERO)));
        assert_eq!(action(&approved, Some(9), Some(first.spec.bundle_digest)), Action::Answer);
    }
}
