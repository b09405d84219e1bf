//! Decides what this operator does about one attempt: it checks the candidate and issues a warrant, or repeats the locked answer.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_logic::base::Binding;
use eigenshift_engine_logic::observed::plugin_task;
use eigenshift_engine_logic::triggers::schedule_of;
use eigenshift_engine_logic::{Callbacks, Schedule, catch_panic, is_slow};
use eigenshift_types::logic::{Blame, PeerResponse, ProcessError, Signable};
use eigenshift_types::{
    B256, BlockRef, OperatorSet, SignedResponse, SigningDomain, TaskIndex, TaskSpec, TriggerId, frame, keccak256,
};
use futures::FutureExt;
use futures::future::try_join;

use super::Authority;
use super::candidate::{Candidate, Cluster};
use super::keys::SigningKey;
use super::refusal::{NoResponse, Unsigned, call_failed};
use super::stakes::{check_not_alone, check_reorged_out};
use super::warrant::{Draft, Warrant};
use crate::guard::locks::{Answer, Permit, Question, Stored};
use crate::guard::{GuardError, GuardedTask};
use crate::refusal::Blocker;

/// Tracing target that logs each signed response before it is sent. The simulator uses it to detect an operator that
/// equivocates.
const SIGNED_TARGET: &str = "eigenshift_engine::signed";

const AWAITS_FINALITY: &str = "the contract logs its certificates for mirrors, so the question must be final first: set `confirmations = \"finalized\"`";

/// Long enough for the workers of one log entry to start.
const READ_LINGER: Duration = Duration::from_millis(1);

/// What the signing guard holds about a question, and the event blocks under its index.
pub(crate) type GuardRead = Result<(Stored, Vec<BlockRef>), GuardError>;

/// Responses, and their messages in the same order. The second list is empty if the messages are unknown.
pub type Signed = (Vec<SignedResponse>, Vec<B256>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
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

/// Decides what to do about an attempt.
fn next(task: &Candidate, question: &Question, stored: &Stored) -> Action {
    let bundle = task.spec.bundle_digest;
    // The leader alone answers only for a first attempt.
    let is_first = !task.is_later_attempt;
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
fn needs_canonical_block(task: &Candidate, logic: &dyn Callbacks) -> bool {
    let slot = logic.source().and_then(|source| schedule_of(source, &task.trigger));
    matches!(task.trigger, TriggerId::Event { .. }) || matches!(slot, Some((Schedule::Blocks { .. }, _)))
}

/// The locked answer, for an attempt that asks for it again.
pub enum Repeat<'a> {
    Signed(Signed),
    /// The attempt has another signing domain.
    Unsigned(Box<Draft<'a>>),
}

/// A candidate, and what the signing guard holds about its question.
pub struct Attempt<'a> {
    pub(crate) authority: &'a Authority,
    pub(crate) candidate: &'a Candidate,
    pub(crate) cluster: &'a dyn Cluster,
    pub(crate) question: Question,
    pub(crate) key: &'a SigningKey,
    stored: Stored,
    /// The blocks of the other events that this operator has answered under the task's index.
    other_blocks: Vec<BlockRef>,
    action: Action,
}

impl Authority {
    pub async fn attempt<'a>(
        &'a self,
        candidate: &'a Candidate,
        cluster: &'a dyn Cluster,
    ) -> Result<Attempt<'a>, NoResponse> {
        if self.own.guard.is_recovering() {
            return Err(NoResponse::later(GuardError::Recovering));
        }
        self.follow(&candidate.claims).await?;
        self.check_ledger_version(&candidate.claims)?;
        self.pin_cluster(&candidate.claims, || cluster.credentials()).await?;
        let question = candidate.question();
        let (stored, mut other_blocks) = self.read_guard(question, cluster).await.map_err(NoResponse::never)?;
        other_blocks.retain(|block| Some(*block) != question.task.event_block);
        let action = next(candidate, &question, &stored);
        let key = self.keys.listed(candidate.listed_key);
        Ok(Attempt { authority: self, candidate, cluster, question, key, stored, other_blocks, action })
    }

    /// Under load, the tasks that arrive together share one job. Their workers then continue together, so that the guest threads
    /// get their calls in one go, too.
    pub(crate) async fn read_guard(&self, question: Question, cluster: &dyn Cluster) -> GuardRead {
        let guard = self.own.guard.clone();
        let read = move |question: Question| Ok((guard.stored(&question)?, guard.event_blocks(question.task.index)?));
        let pool = self.own.io_pool.clone();
        if cluster.linger().is_none() {
            return pool.run(move || read(question)).await.unwrap_or(Err(GuardError::Closed));
        }
        let read_all = move |questions: Vec<Question>| {
            async move { pool.run(move || questions.into_iter().map(read).collect()).await.unwrap_or_default() }.boxed()
        };
        self.guard_reads.add((), question, 0, READ_LINGER, read_all).await.unwrap_or(Err(GuardError::Closed))
    }
}

impl Attempt<'_> {
    pub const fn action(&self) -> Action {
        self.action
    }

    pub const fn stored(&self) -> &Stored {
        &self.stored
    }

    /// The bundle of the locked answer. One from before the upgrade to locks names none.
    pub fn signed_under(&self) -> B256 {
        self.stored.bundle().unwrap_or(self.candidate.spec.bundle_digest)
    }

    /// Whether the logic's responses come from a long call. `combine` is never one.
    pub fn needs_long_call(logic: &dyn Callbacks) -> bool {
        is_slow(logic) && logic.observer().is_none()
    }

    pub fn trace(&self, (responses, messages): &Signed, has_lost_guard: bool) {
        let spec = &self.candidate.spec;
        let task = GuardedTask { trigger: None, ..self.question.task };
        let unlocked = self.stored.permit != Permit::default();
        for (at, SignedResponse { key, digest, signature, .. }) in responses.iter().enumerate() {
            tracing::trace!(
                target: SIGNED_TARGET,
                operator = %self.key.id,
                account = %self.authority.own.account,
                question = %self.question.id,
                ?task,
                %key,
                %digest,
                %signature,
                message = %messages.get(at).map(B256::to_string).unwrap_or_default(),
                table = spec.table_time.unwrap_or_default(),
                bundle = %spec.bundle_digest,
                unlocked,
                lost_guard = has_lost_guard,
            );
        }
    }

    /// Rule 7 of the signing guard. The check of the task's stakes verifies the timestamp of its block.
    pub(crate) fn may_have_forgotten(&self) -> bool {
        let guard = &self.authority.own.guard;
        guard.may_have_forgotten(&self.candidate.trigger, &self.candidate.spec)
            && self.stored.permit.cutoff != Some(guard.cutoff())
    }

    /// Checks everything that a new answer depends on.
    pub async fn authorize(&self) -> Result<Warrant<'_>, Unsigned> {
        let Self { authority, candidate, cluster, .. } = *self;
        if self.may_have_forgotten() {
            return Err(Unsigned::Blocked(Blocker::LostGuard));
        }
        let logic = authority.logic(candidate.spec.bundle_digest)?;
        authority.check_version(candidate.spec.bundle_digest, cluster)?;
        let (mut warrant, set) = self.check(&logic).await?;
        // A certificate could not go on chain before, and would only hold the task's capacity.
        let binding = catch_panic(logic.binding(&warrant.task)).await.map_err(call_failed)?;
        if binding == Binding::Finality
            && !binding.may_say_final(&*authority.own.chain, &warrant.task).await.map_err(NoResponse::later)?
        {
            return Err(NoResponse::later(AWAITS_FINALITY).into());
        }
        if let Some(observer) = logic.observer() {
            let set = set.ok_or_else(|| NoResponse::never("the task's operator set was not checked"))?;
            warrant.observations =
                authority.check_observations(candidate, logic.as_ref(), observer, &set, cluster).await?;
        }
        Ok(warrant)
    }

    /// Checks the task's index, stakes and origin. Every signature needs this. Also returns the operator set as this node has read it,
    /// unless an earlier check of a long call still holds.
    async fn check(&self, logic: &Arc<dyn Callbacks>) -> Result<(Warrant<'_>, Option<Arc<OperatorSet>>), Unsigned> {
        let Self { authority, candidate, cluster, key, .. } = *self;
        let chain = &*authority.own.chain;
        let mut is_index_taken = false;
        for block in &self.other_blocks {
            match check_reorged_out(chain, *block).await {
                Err(NoResponse::Unconfirmed(_)) if candidate.is_retry => is_index_taken = true,
                checked => checked?,
            }
        }
        let digest = Self::needs_long_call(logic.as_ref()).then(|| checked_digest(candidate));
        let is_new = digest.is_none_or(|digest| !authority.checked_tasks.contains(&digest));
        let mut origin = authority.origin_of(candidate, logic.as_ref(), cluster);
        // Only the ledger says that there was an earlier attempt. A first signature would answer the contract's question with this index.
        origin.may_keep_index &= self.stored.index == Some(candidate.spec.index);
        let stakes = Box::pin(authority.check_signer(candidate, key, cluster));
        let mut set = None;
        if is_new {
            origin.check_slot_block().await?;
            let (own, origin) = try_join(stakes, origin.check().map(Ok)).await?;
            origin?;
            if logic.shared_state().is_some() {
                check_not_alone(authority.own.service.chain_id, &own, &candidate.spec.quorums, authority.own.account)?;
            }
            set = Some(own);
        } else if candidate.spec.table_time.is_some() {
            // An operator table may expire during a long call.
            stakes.await?;
        }
        if let Some(digest) = digest {
            authority.checked_tasks.put(digest, ());
            // The leader is not at fault for a reorg during the call.
            if needs_canonical_block(candidate, logic.as_ref())
                && !chain.is_canonical(candidate.spec.reference_block).await.map_err(NoResponse::later)?
            {
                return Err(NoResponse::later("the task's reference block is not on the canonical chain").into());
            }
        }
        if is_index_taken {
            return Err(Unsigned::Blocked(Blocker::IndexTaken));
        }
        let warrant = Warrant {
            attempt: self,
            logic: Arc::clone(logic),
            task: plugin_task(&authority.own.service, &candidate.spec, logic.as_ref()),
            observations: Vec::new(),
            dropped: self.other_blocks.clone(),
            former_domains: None,
            only: None,
        };
        Ok((warrant, set))
    }

    /// Gives the stored answer again. The plugin is not asked for its answer, which might differ by now.
    pub async fn repeat(&self) -> Result<Repeat<'_>, Unsigned> {
        let Self { authority, candidate, cluster, .. } = *self;
        let spec = &candidate.spec;
        let stored = &self.stored;
        let logic = authority.logic(spec.bundle_digest);
        if let Ok(logic) = &logic {
            authority.origin_of(candidate, logic.as_ref(), cluster).recheck_signed().await?;
        }
        let domain = authority.domain(spec);
        let mut messages: Vec<B256> = stored.responses.iter().filter_map(|own| stored.message(&own.key)).collect();
        let is_unchanged = stored.bundle() == Some(spec.bundle_digest) && is_signed_in(domain, &messages, stored);
        if !is_unchanged {
            let logic = logic?;
            let blocker = Blocker::OtherAnswer(stored.bundle().unwrap_or_default());
            let responses = self.derive_stored(logic.as_ref()).await?.ok_or(Unsigned::Blocked(blocker))?;
            messages = responses.iter().map(|signable| signable.digest).collect();
            if !is_signed_in(domain, &messages, stored) {
                let answer = self.answer_of(&responses).await?;
                if stored.conflicts_with(&answer) {
                    return Err(Unsigned::Blocked(blocker));
                }
                let warrant = Warrant { former_domains: Some(answer.domains), ..self.check(&logic).await?.0 };
                return Ok(Repeat::Unsigned(Box::new(Draft { warrant, responses })));
            }
        }
        let responses = authority.complete(self.key, spec, stored.responses.clone()).await;
        Ok(Repeat::Signed((responses.map_err(NoResponse::later)?, messages)))
    }

    /// What the task's bundle derives from the stored payloads. None if it refuses one, or gives it another key or index.
    async fn derive_stored(&self, logic: &dyn Callbacks) -> Result<Option<Vec<Signable>>, NoResponse> {
        let task = plugin_task(&self.authority.own.service, &self.candidate.spec, logic);
        let mut signables = Vec::new();
        for stored in &self.stored.responses {
            let SignedResponse { key, payload, extension, .. } = stored.clone();
            let own = PeerResponse { operator_id: self.key.id, payload, extension };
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

    async fn answer_of(&self, signables: &[Signable]) -> Result<Answer, NoResponse> {
        let spec = &self.candidate.spec;
        let mut domains = Vec::new();
        // A record from before ledger version 5 does not name its table.
        if self.stored.lock.is_none() && spec.table_time.is_some() {
            let table_time = self.authority.first_table(self.candidate).await?;
            domains.push(self.authority.domain(&TaskSpec { table_time, ..spec.clone() }));
        }
        let messages = signables.iter().map(|signable| (signable.key.clone(), signable.digest)).collect();
        Ok(Answer { question: self.question, bundle: spec.bundle_digest, messages, domains, request: None })
    }
}

/// Identifies what the checks of a task's origin and stakes cover. An attempt that only repeats the task keeps it.
fn checked_digest(task: &Candidate) -> B256 {
    keccak256(frame::canonical(&(&task.trigger, &task.spec, task.first_created_at, task.submits, task.batch_size)))
}

/// Whether the stored responses sign exactly these messages in this domain.
fn is_signed_in(domain: SigningDomain, messages: &[B256], stored: &Stored) -> bool {
    messages.iter().map(|message| domain.signed_digest(*message)).eq(stored.responses.iter().map(|own| own.digest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_under_another_index_blames_the_leader_only_for_a_first_attempt() {
        let first = Candidate::sample();
        let approved = Candidate { is_later_attempt: true, ..first.clone() };
        let action = |task: &Candidate, index, bundle| {
            let stored = Stored { index, permit: Permit { bundle, ..Permit::default() }, ..Stored::default() };
            next(task, &task.question(), &stored)
        };
        assert_eq!(action(&approved, None, None), Action::Answer);
        assert_eq!(action(&approved, Some(0), None), Action::Repeat);
        assert_eq!(action(&first, Some(9), None), Action::RefuseDuplicate(9));
        assert_eq!(action(&approved, Some(9), None), Action::Report(Blocker::OtherAnswer(B256::ZERO)));
        assert_eq!(action(&approved, Some(9), Some(first.spec.bundle_digest)), Action::Answer);
    }
}
