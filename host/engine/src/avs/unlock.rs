//! Lets this node's operator make an exception to the signing guard's rules, for the questions that are open now.
//!
//! An unlock is local, durable and audited. Once enough operators have run it, two certificates may exist for one
//! question, and only the contract's refusal of a second answer protects its users.

use eigenshift_engine_authority::guard::locks::{Permit, Question, Stored};
use eigenshift_engine_authority::guard::{Guard, GuardError};
use eigenshift_engine_authority::refusal::Blocker;
use eigenshift_ledger::queue::QuestionId;
use eigenshift_ledger::{State, Task, TriggerId};
use eigenshift_types::logic::Signable;

use crate::context::claims::{guarded_question, scope_of};
#[cfg(feature = "openapi")]
use eigenshift_types::schemas;
use eigenshift_types::{B256, Bytes, SignedResponse, TaskIndex, TaskSpec};
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::AvsHandle;
use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::signer::lock_status::{has_lost_guard, predates_guard};
use crate::tasks::validate::check::dry_call;

/// Each listed question costs a plugin call.
const MAX_LISTED: usize = 20;
const MAX_QUESTIONS_PER_AUDIT_LINE: usize = 100;

/// Which questions to unlock, and for what.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum UnlockScope {
    /// Those answered under this bundle, or before ledger version 5. The active bundle may replace each answer once.
    /// If this is the active bundle itself, only the questions without a certificate, on which operators may be split.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    From(B256),
    /// Those with an older operator table. They may be signed under the table with this reference timestamp.
    Table(u32),
    /// Those that an earlier node of this operator may have answered.
    LostGuard,
}

/// A request to unlock questions on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Unlock {
    pub scope: UnlockScope,
    /// Without this, the node changes nothing and returns a preview.
    #[serde(default)]
    pub accept_two_answers: bool,
}

/// What an unlock has covered, or would cover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Unlocked {
    /// False for a preview.
    pub is_applied: bool,
    /// The active bundle, which gives the new answers.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub bundle: B256,
    /// The number of questions.
    pub total: usize,
    /// The first 20 of them.
    pub questions: Vec<UnlockedQuestion>,
}

/// A question's answers before and after an unlock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UnlockedQuestion {
    /// `BLOCK:LOG_INDEX` for an event, `NAME@START` for a slot, or a request's key.
    pub id: String,
    pub task: Option<u32>,
    /// What this node has signed.
    pub old: Vec<UnlockAnswer>,
    /// What it would sign now. A plugin that reads changing data may answer differently in the next attempt.
    pub new: Vec<UnlockAnswer>,
    /// Why `new` is empty.
    pub problem: Option<String>,
}

/// The response under one response key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UnlockAnswer {
    pub key: String,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex))]
    pub payload: Bytes,
    /// The plugin's digest. For a response from before ledger version 5, the digest that was signed.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub message: B256,
}

/// An open question that this node's signing guard holds up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BlockedQuestion {
    /// `BLOCK:LOG_INDEX` for an event, `NAME@START` for a slot, or a request's key.
    pub id: String,
    pub task: u32,
    pub reason: String,
    pub remedy: String,
    /// The unlock that would help, if any.
    pub scope: Option<UnlockScope>,
}

/// An open question that an unlock may cover.
struct Candidate {
    name: String,
    question: Question,
    /// None before its first attempt, or if its task has been evicted.
    task: Option<TaskIndex>,
    /// None without operator tables. Zero without a task, because only the chain knows its table then.
    table_time: Option<u32>,
    has_waited: bool,
    is_certified: bool,
    has_lost_guard: bool,
}

impl UnlockScope {
    fn covers(self, candidate: &Candidate, stored: &Stored) -> bool {
        match self {
            Self::From(bundle) => stored.index.is_some() && stored.bundle().is_none_or(|locked| locked == bundle),
            // The unlocks of other operators may have moved the question to that table already.
            Self::Table(time) => {
                candidate.table_time.is_some_and(|own| own < time || (own == time && candidate.has_waited))
            }
            Self::LostGuard => candidate.has_lost_guard && stored.index.is_none(),
        }
    }

    fn permit(self, active: B256) -> Permit {
        match self {
            Self::From(bundle) => Permit { bundle: Some(active), answers_again: bundle == active, ..Permit::default() },
            Self::Table(time) => Permit { table_time: Some(time), ..Permit::default() },
            Self::LostGuard => Permit { accepts_lost_guard: true, ..Permit::default() },
        }
    }
}

fn refused(why: &str) -> RequestError {
    RequestCode::UnknownQuestion.error(why)
}

fn name_of(task: &Task) -> String {
    match &task.trigger {
        TriggerId::Timer { name, start } => format!("{}@{start}", name.escape_debug()),
        TriggerId::Request { key } => key.escape_debug().to_string(),
        TriggerId::Event { .. } => task.question_id().map(|id| id.to_string()).unwrap_or_default(),
    }
}

/// Returns the candidates that `scope` covers, and what the guard holds for the first of them. Blocks.
fn select(guard: &Guard, scope: UnlockScope, all: Vec<Candidate>) -> Result<(Vec<Candidate>, Vec<Stored>), GuardError> {
    let mut selected = Vec::new();
    let mut listed = Vec::new();
    for candidate in all {
        let stored = guard.stored(&candidate.question)?;
        if scope.covers(&candidate, &stored) {
            selected.push(candidate);
            listed.extend((selected.len() <= MAX_LISTED).then_some(stored));
        }
    }
    Ok((selected, listed))
}

/// Stores and audits an unlock. Blocks, so a cancelled request cannot separate the two.
fn apply(handle: &AvsHandle, scope: UnlockScope, permit: Permit, selected: &[Candidate]) -> Result<(), GuardError> {
    // Before the workers wake, because they may find another blocker.
    selected.iter().filter_map(|candidate| candidate.task).for_each(|index| handle.ctx.refusals.blocked.clear(index));
    let questions: Vec<Question> = selected.iter().map(|candidate| candidate.question).collect();
    handle.operator.unlock(&questions, permit)?;
    let avs = handle.ctx.service.avs.as_str();
    for part in selected.chunks(MAX_QUESTIONS_PER_AUDIT_LINE) {
        let questions: Vec<&str> = part.iter().map(|candidate| candidate.name.as_str()).collect();
        let bundle = permit.bundle.map(tracing::field::display);
        tracing::info!(target: "eigenshift::audit", event = "unlock", avs, ?scope, bundle, ?questions);
    }
    Ok(())
}

impl AvsHandle {
    /// The open questions that this node's signing guard holds up, by task index. After a restart, a question is listed
    /// from its next attempt on.
    #[must_use]
    pub fn blocked_questions(&self) -> Vec<BlockedQuestion> {
        self.read(|state| {
            let describe = |(task, blocker): (&Task, Blocker)| BlockedQuestion {
                id: name_of(task),
                task: task.spec.index,
                reason: blocker.to_string(),
                remedy: blocker.remedy(state.bundle),
                scope: match blocker {
                    Blocker::OtherAnswer(bundle) | Blocker::OldAnswer(bundle) => Some(UnlockScope::From(bundle)),
                    Blocker::LostGuard => Some(UnlockScope::LostGuard),
                    Blocker::IndexTaken => None,
                },
            };
            self.ctx.refusals.blocked.list(state).into_iter().map(describe).collect()
        })
    }

    /// Previews or applies an unlock, and in the second case asks the leader to retry at once. See the
    /// [module](crate::avs::unlock) for the risk.
    #[eigenshift_env::boxed]
    pub async fn unlock(&self, unlock: Unlock) -> Result<Unlocked, RequestError> {
        let ctx = &self.ctx;
        let scope = unlock.scope;
        let (bundle, mut candidates) = self.read(|state| (state.bundle, self.unlock_candidates(state)));
        let permit = scope.permit(bundle);
        candidates.retain(|candidate| !(permit.answers_again && candidate.is_certified));
        let guard = ctx.authority.guard().clone();
        let read = ctx.pools.io.run(move || select(&guard, scope, candidates)).await?;
        let (selected, listed) = read?;
        let first = selected.first().ok_or_else(|| {
            refused(if permit.answers_again {
                "that bundle is the active one, and no question is split: deploy the fix first, then unlock the faulty bundle"
            } else {
                "no open question needs this unlock on this node: see `eigenshift task questions`"
            })
        })?;
        if let UnlockScope::Table(time) = scope {
            self.check_unlocked_table(first, time).await?;
        }
        let mut previews = Vec::new();
        for (candidate, stored) in selected.iter().zip(&listed) {
            previews.push(self.preview_unlock(scope, candidate, stored));
        }
        let questions = join_all(previews).await;
        let total = selected.len();
        if unlock.accept_two_answers {
            let handle = self.clone();
            let applied = ctx.pools.io.run(move || apply(&handle, scope, permit, &selected)).await;
            applied??;
            let handle = self.clone();
            ctx.spawn(async move {
                if let Err(error) = handle.retry_questions(None).await {
                    tracing::warn!("the unlocked questions wait for their next regular attempt: {}", error.message);
                }
            });
        }
        Ok(Unlocked { is_applied: unlock.accept_two_answers, bundle, total, questions })
    }

    fn unlock_candidates(&self, state: &State) -> Vec<Candidate> {
        let ctx = &self.ctx;
        let is_lost = |first_attempt: u64| {
            has_lost_guard(state, ctx.identity.node, ctx.authority.guard().predecessor, first_attempt)
        };
        let is_older =
            |id: QuestionId| predates_guard(state, ctx.authority.guard().created_at_block, id.position.block);
        let open = state.tasks.values().filter(|task| task.is_live() || state.queue.waiting_for(task).is_some());
        let with_task = open.map(|task| Candidate {
            name: name_of(task),
            question: guarded_question(task),
            task: Some(task.spec.index),
            table_time: task.spec.table_time,
            has_waited: task.created_at != task.first_created_at
                || task.question_id().is_some_and(|id| state.queue.waiting.contains_key(&id)),
            is_certified: task.certificates.len() >= task.spec.keys_expected as usize,
            has_lost_guard: is_lost(task.first_created_at)
                || ctx.authority.guard().may_have_forgotten(&task.trigger, &task.spec)
                || task.question_id().is_some_and(is_older),
        });
        let has_tables = state.settings.as_ref().is_some_and(|settings| settings.registry.tables().is_some());
        let deferred = state.queue.waiting.iter().filter(|(_, waiting)| waiting.task.is_none());
        let without_task = deferred.map(|(id, waiting)| Candidate {
            name: id.to_string(),
            question: Question::of_event(id, ctx.service.chain_id),
            task: None,
            table_time: has_tables.then_some(0),
            has_waited: true,
            is_certified: false,
            has_lost_guard: waiting.former.is_some_and(|former| is_lost(former.first_created_at)) || is_older(*id),
        });
        with_task.chain(without_task).collect()
    }

    async fn check_unlocked_table(&self, candidate: &Candidate, time: u32) -> Result<(), RequestError> {
        let ctx = &self.ctx;
        let header = ctx.chain.header_by_hash(candidate.question.reference_block.hash).await;
        let known = header?.zip(self.read(|state| state.settings.clone()));
        let (header, settings) = known.ok_or_else(|| RequestError::not_now("a question's block is not known"))?;
        let found = ctx.reads.operator_sets.of_table(&scope_of(&settings), &header, Some(time)).await?;
        if found.table_time != Some(time) {
            return Err(refused("the chain has no such operator table: pass a later table's reference timestamp"));
        }
        Ok(())
    }

    async fn preview_unlock(&self, scope: UnlockScope, candidate: &Candidate, stored: &Stored) -> UnlockedQuestion {
        let describe = |own: &SignedResponse| UnlockAnswer {
            key: own.key.to_string(),
            payload: own.payload.clone(),
            message: stored.message(&own.key).unwrap_or(own.digest),
        };
        let old: Vec<UnlockAnswer> = stored.responses.iter().map(describe).collect();
        let keeps_answer = matches!(scope, UnlockScope::Table(_)) && !old.is_empty();
        let new = if keeps_answer { Ok(old.clone()) } else { self.preview_answer(candidate.task).await };
        let problem = new.as_ref().err().map(|error| error.message.clone());
        UnlockedQuestion {
            id: candidate.name.clone(),
            task: candidate.task,
            old,
            new: new.unwrap_or_default(),
            problem,
        }
    }

    /// What the active bundle answers to the request of a question's latest task. Signs nothing.
    async fn preview_answer(&self, index: Option<TaskIndex>) -> Result<Vec<UnlockAnswer>, RequestError> {
        let ctx = &self.ctx;
        let task = self.read(|state| state.tasks.get(&index?).cloned());
        let task = task.ok_or_else(|| RequestError::not_now("the question has no task at the moment"))?;
        let logic = ctx.active_logic().ok_or_else(|| RequestError::not_now("the active bundle is not loaded"))?;
        if !ctx.extra_time(logic.bundle_digest()).is_zero() {
            return Err(RequestError::not_now("a slow bundle gets no preview, because each call may cost money"));
        }
        let observations = ctx.observations(&task.spec);
        let request = ctx.task(&task.spec).request;
        let spec = TaskSpec { request, bundle_digest: logic.bundle_digest(), ..task.spec };
        let index = spec.index;
        let call =
            dry_call(ctx, &task.trigger, &spec, |inquiry| async move { inquiry.dry_run(index, &observations).await });
        let output = ctx.env.timeout(ctx.timeouts.request / 2, call).await;
        let output = output.ok_or_else(|| RequestError::not_now("the plugin did not answer in time"))?;
        let describe =
            |new: Signable| UnlockAnswer { key: new.key.to_string(), payload: new.payload, message: new.digest };
        Ok(output?.into_iter().map(describe).collect())
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_engine_authority::guard::locks::Lock;
    use eigenshift_testing::ledger::block;

    use super::*;

    #[test]
    fn an_unlock_covers_only_the_questions_of_its_scope() {
        let broken = B256::repeat_byte(1);
        let candidate = Candidate {
            name: String::new(),
            question: Question { id: B256::ZERO, task: 7_u32.into(), reference_block: block(1) },
            task: Some(7),
            table_time: Some(10),
            has_waited: false,
            is_certified: false,
            has_lost_guard: true,
        };
        let lock =
            Lock { index: 7, reference_block: block(1), bundle: Some(broken), messages: Vec::new(), request: None };
        let locked = Stored { index: Some(7), lock: Some(lock), ..Stored::default() };
        for (scope, if_locked, if_unsigned) in [
            (UnlockScope::From(broken), true, false),
            (UnlockScope::From(B256::ZERO), false, false),
            (UnlockScope::Table(11), true, true),
            (UnlockScope::Table(10), false, false),
            (UnlockScope::LostGuard, false, true),
        ] {
            assert_eq!(scope.covers(&candidate, &locked), if_locked, "{scope:?}");
            assert_eq!(scope.covers(&candidate, &Stored::default()), if_unsigned, "{scope:?}");
        }
        assert_eq!(
            [broken, B256::ZERO].map(|active| UnlockScope::From(broken).permit(active).answers_again),
            [true, false]
        );
    }
}
