//! Proposes and approves the later attempts of a question.

use std::sync::Arc;

use eigenshift_engine_authority::refusal::NoResponse;
use eigenshift_engine_diagnosis::reason::Reason;
use eigenshift_engine_logic::numbering::cluster_flag;
use eigenshift_ledger::command::{Attempt, Command, CreateTask};
use eigenshift_ledger::reply::CommandError;
use eigenshift_ledger::state::{MAX_INDEX_STEP, TaskId};
use eigenshift_ledger::{Task, TriggerId};
use eigenshift_types::{BlockRef, Bytes, NodeSignature, OperatorSet, TaskIndex, TaskSpec};

use super::admission::lacks_stake;
use super::error::LedgerRefusal;
use super::terms::{self, NoTerms, Terms};
use super::{CAPACITY_TIMEOUT, INDEX_TAKEN, TaskCreator, TriggerError};
use crate::peers::{approvals, messages};
use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::observe::carry_over::carry_over;
use crate::tasks::observe::parked;
use crate::tasks::validate::view::ClusterView;

fn explain(why: impl Into<NoTerms>) -> Reason {
    why.into().into()
}

impl TaskCreator {
    /// Starts the attempt that follows the trigger's former one. Returns its index.
    #[eigenshift_env::boxed]
    pub(crate) async fn next_attempt(&self, trigger: &TriggerId, block: BlockRef) -> Result<TaskIndex, TriggerError> {
        let ctx = &self.ctx;
        let Terms { mut attempt, set, is_unchanged, needs_observations, renewable_request, is_parked, needs_index } =
            terms::derive(self, trigger, block).await.map_err(explain).map_err(TriggerError::NotNow)?;
        let spec = &mut attempt.create.spec;
        if is_unchanged {
            self.propose_set(&set, block).await?;
            self.repeat((spec.index, attempt.previous)).await?;
            return Ok(spec.index);
        }
        let up = ctx.reachable_operators();
        let missing = ctx.ledger.read(|state| lacks_stake(state, &set, &up));
        if let Some(missing) = missing.filter(|_| !attempt.keeps_certificates) {
            return Err(TriggerError::NoOperators(missing));
        }
        let mut kept_request = None;
        if let Some(request) = renewable_request {
            let unobserved = TaskSpec { request, ..spec.clone() };
            let renewed = self.observe_again(trigger, &unobserved, &set).await?;
            kept_request = renewed.map(|request| std::mem::replace(&mut spec.request, request));
        }
        if needs_observations || needs_index {
            let logic = ctx.logic_of(spec).ok_or_else(|| TriggerError::not_now("the bundle is not loaded here yet"))?;
            if let Some(observer) = logic.observer().filter(|_| needs_observations) {
                let signed = if is_parked {
                    let signed = parked::signed_request(ctx, logic.as_ref(), observer, trigger, spec, &set).await;
                    signed.map_err(explain).map_err(TriggerError::NotNow)?
                } else {
                    None
                };
                spec.request = match signed {
                    Some(request) => request,
                    None => self.gathers.observed_request(observer, trigger, None, spec, &set).await?,
                };
            }
            if needs_index {
                spec.index = self.take_index(logic.as_ref(), trigger).await?;
            }
        }
        let index = spec.index;
        let mut approvals = approvals::collect_checked::<messages::ApproveAttempt>(ctx, &attempt).await;
        // A voter that has learned of a signature approves only the kept observations.
        if let Some(request) = kept_request.filter(|_| approvals.is_err()) {
            attempt.create.spec.request = request;
            approvals = approvals::collect_checked::<messages::ApproveAttempt>(ctx, &attempt).await;
        }
        let approvals = approvals.map_err(TriggerError::not_now)?;
        self.propose_set(&set, block).await?;
        self.propose_attempt(Command::Attempt { attempt: Box::new(attempt), approvals }).await?;
        Ok(index)
    }

    /// Returns the request of `spec` with new observations. None if there are none: the attempt then keeps the former
    /// ones, or the question would stay with the former bundle.
    async fn observe_again(
        &self,
        trigger: &TriggerId,
        spec: &TaskSpec,
        set: &Arc<OperatorSet>,
    ) -> Result<Option<Bytes>, TriggerError> {
        let Some(logic) = self.ctx.logic_of(spec) else { return Ok(None) };
        let Some(observer) = logic.observer() else { return Ok(None) };
        let gathered = self.gathers.observed_request(observer, trigger, None, spec, set).await;
        match gathered.map_err(TriggerError::from) {
            Err(TriggerError::Observing) => Err(TriggerError::Observing),
            result => Ok(result.ok()),
        }
    }

    /// Runs a waiting task again as it is.
    pub(crate) async fn repeat(&self, (task, created_at): TaskId) -> Result<(), TriggerError> {
        self.propose_attempt(Command::RetryTask { task, created_at }).await
    }

    async fn propose_attempt(&self, command: Command) -> Result<(), TriggerError> {
        let Err(error) = self.ctx.ledger.propose(&command).await else { return Ok(()) };
        let CommandError::Refused { code, .. } = &error else { return Err(TriggerError::not_now(error)) };
        Err(match LedgerRefusal::of(code) {
            LedgerRefusal::Contention => TriggerError::NoRoom(CAPACITY_TIMEOUT),
            LedgerRefusal::NotLeader => TriggerError::NotLeader,
            LedgerRefusal::IndexUsed => TriggerError::index_taken(INDEX_TAKEN),
            _ => TriggerError::not_now(&error),
        })
    }

    /// Whether this node, as the leader, would change the terms of a waiting task.
    #[eigenshift_env::boxed]
    pub(crate) async fn would_rebind(&self, task: &Task) -> bool {
        terms::derive(self, &task.trigger, task.spec.reference_block).await.is_ok_and(|terms| {
            // The leader cannot change the terms while `observe` fails.
            let refusal = self.ctx.refusals.under(terms.attempt.create.spec.bundle_digest, &task.trigger);
            !terms.is_unchanged && (!terms.needs_observations || refusal.is_none())
        })
    }

    /// Signs an attempt if this node derives the same one.
    #[eigenshift_env::boxed]
    pub(crate) async fn approve_attempt(&self, attempt: &Attempt) -> Result<NodeSignature, RequestError> {
        let ctx = &self.ctx;
        let _check = self
            .attempt_checks
            .try_acquire()
            .map_err(|_| RequestError::not_now("it is busy checking other attempts"))?;
        let refuse = |why: NoResponse| RequestCode::NotApproved.error(explain(why));
        let CreateTask { trigger, spec, .. } = &attempt.create;
        let mut own = terms::derive(self, trigger, spec.reference_block)
            .await
            .map_err(|why| RequestCode::NotApproved.error(explain(why)))?;
        let own_spec = &mut own.attempt.create.spec;
        if let Some(request) = own.renewable_request.take().filter(|_| spec.request != own_spec.request) {
            own_spec.request = request;
            own.needs_observations = true;
        }
        if own.needs_observations || own.needs_index {
            let logic = ctx.logic_of(own_spec).ok_or_else(|| refuse(NoResponse::NotLoaded))?;
            if let Some(observer) = logic.observer().filter(|_| own.needs_observations) {
                // A poll would prove nothing here: the leader could claim the lock for its own operator.
                let is_recovered = own.is_parked
                    && carry_over(ctx, logic.as_ref(), observer, trigger, &spec.request, own_spec, &own.set)
                        .await
                        .is_ok_and(|request| request.as_ref() == Some(&spec.request));
                if !is_recovered {
                    self.observing
                        .check_new(logic.as_ref(), observer, trigger, own_spec, &spec.request, &own.set)
                        .await
                        .map_err(refuse)?;
                }
                own_spec.request = spec.request.clone();
            }
            if own.needs_index {
                let is_numbered = ClusterView::new(ctx).has_undeclared_indexes(logic.as_ref(), trigger).await;
                let flag = cluster_flag(logic.as_ref(), trigger, is_numbered).await?;
                let is_unused = ctx.ledger.read(|state| {
                    let number = state.unflagged(spec.index);
                    (state.index_floor..state.next_index.saturating_add(MAX_INDEX_STEP)).contains(&number)
                        && spec.index == (number | flag)
                        && !state.tasks.contains_key(&spec.index)
                });
                if !is_unused {
                    return Err(RequestCode::NotApproved.error("the attempt needs an unused index"));
                }
                own_spec.index = spec.index;
            }
        }
        if own.attempt != *attempt {
            return Err(RequestCode::NotApproved.error("it derives other terms for the question's next attempt"));
        }
        Ok(approvals::grant::<messages::ApproveAttempt>(ctx, attempt))
    }
}
