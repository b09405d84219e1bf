//! Transactions that create tasks on chain.
//!
//! For each trigger, the ledger keeps a record of these transactions, called a *plan*. The leader records each
//! transaction before sending it, tracks it, and replaces it when needed.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::pace::Tolerance;
use eigenshift_chain::{Chain, Error, Receipt, SignedTransaction, revert};
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_diagnosis::failures::Failures;
use eigenshift_engine_logic::catch_panic;
use eigenshift_engine_outbox::{AllowedCall, IntentError, Outbox, PendingTx, ReplacedTx, TxStatus};
use eigenshift_ledger::TriggerId;
use eigenshift_ledger::command::{Cause, Command, PlanTask};
use eigenshift_ledger::queue::QuestionId;
use eigenshift_ledger::state::{MAX_INTENTS, PlannedTask};
use eigenshift_types::logic::{Trigger, TriggerPlan};
use eigenshift_types::{B256, NodeSignature};
use tokio::sync::watch;

use crate::context::AvsContext;
use crate::context::blocks::is_confirmed;
use crate::peers::approvals::{self, Approvals};
use crate::peers::messages;
use crate::replication::ledger::LedgerClient;
use crate::rpc::requests::RequestError;
use crate::tasks::errors::{StepError, SubmitError};
use crate::tasks::sources::assess::{Assessment, assess, find_event};
use crate::tasks::sources::slots::needs_no_plan;

/// A plan is closed after this long if the plugin still cannot produce its transaction, or if another leader's stays in the pool.
const PLAN_TIMEOUT: Tolerance = Tolerance::new(1000, Duration::from_secs(900));

/// Signs the call that creates a task on chain, records it in the ledger, and sends it.
pub(crate) async fn record_and_send(
    outbox: &Arc<Outbox>,
    cause: Cause,
    call: AllowedCall,
    replaced: Option<ReplacedTx>,
) -> Result<B256, IntentError> {
    let plan = |signed: &SignedTransaction| {
        Command::PlanTask(Box::new(PlanTask { cause, sender: signed.from, nonce: signed.nonce, tx: signed.hash }))
    };
    outbox.record_and_send(call, replaced, plan).await
}

pub(crate) struct PlanSender {
    pub ctx: Arc<AvsContext>,
    pub outbox: Arc<Outbox>,
}

/// Advances a trigger's plan whenever this node leads, until the worker is cancelled.
pub(crate) async fn follow(sender: Arc<PlanSender>, trigger: TriggerId, mut leads: watch::Receiver<bool>) {
    // A term may be shorter than the grace period. If each term started that period again, it would never end.
    let mut plan_state = PlanState::default();
    loop {
        let is_leader = *leads.borrow_and_update();
        tokio::select! {
            biased;
            changed = leads.changed() => if changed.is_err() { return },
            () = advance_each_block(&sender, &trigger, &mut plan_state), if is_leader => return,
        }
    }
}

async fn advance_each_block(sender: &PlanSender, trigger: &TriggerId, plan_state: &mut PlanState) {
    let ctx = &sender.ctx;
    let mut heads = ctx.chain.heads();
    let mut failures = Failures::new(Counter::PlanFailure, "failed to track the transaction that creates the task");
    loop {
        heads.mark_unchanged();
        if let Some(plan) = ctx.ledger.read(|state| state.plans.get(trigger).cloned()) {
            let result = advance_plan(sender, &plan, plan_state).await;
            failures.record(ctx.counters(), ctx.now(), &result);
            if result.is_err() {
                ctx.counters().add(Counter::Plan, "failed");
            }
        }
        // Nothing changes before the next block, but the endpoint may report that block late.
        tokio::select! {
            changed = heads.changed() => if changed.is_err() { return },
            () = ctx.env.clock.sleep(ctx.timeouts.retry_most) => {}
        }
    }
}

/// Closes a plan once one of its transactions is confirmed. Until then, executes the steps from [`next`].
async fn advance_plan(sender: &PlanSender, plan: &PlannedTask, plan_state: &mut PlanState) -> Result<(), SubmitError> {
    let PlanSender { ctx, outbox } = sender;
    let latest = &plan.latest;
    let trigger = &plan.latest.cause.id;
    if !outbox.has_signed(latest.tx) && is_misplanned(ctx, &latest.cause).await? {
        tracing::warn!(?trigger, "a former leader has planned a transaction for a trigger that needs a task");
        return close(ctx.ledger.clone(), trigger.clone(), Approvals::new()).await;
    }
    let mined = match receipt(&*ctx.chain, plan).await {
        // A pending transaction must be repriced even while the endpoint cannot look up receipts.
        Err(_)
            if outbox.tx_status(latest.sender, latest.nonce, outbox.has_signed(latest.tx)).await? == TxStatus::Own =>
        {
            None
        }
        mined => mined?,
    };
    if let Some(receipt) = mined {
        *plan_state = PlanState::default();
        if !is_confirmed(ctx, receipt.block).await? {
            return Ok(());
        }
        let own_approval = approve_mined(ctx, trigger);
        let approvals = approvals::collect::<messages::ApproveMined, _>(ctx, trigger, own_approval).await;
        let job_ctx = Arc::clone(ctx);
        let close_job = close(ctx.ledger.clone(), trigger.clone(), approvals.map_err(StepError::Cluster)?);
        // Closing the plan cancels this worker, so update the counter in a separate job.
        let closed = ctx.spawn(async move {
            close_job.await?;
            if !receipt.success {
                job_ctx.counters().add(Counter::Plan, "reverted");
                tracing::warn!(tx = %receipt.tx, "the transaction that creates a task reverted");
            }
            Ok(())
        });
        return closed.await.map_err(StepError::Job)?.unwrap_or(Ok(()));
    }
    let is_own_intent = outbox.has_signed(latest.tx) || outbox.may_have_planned(latest.sender, latest.nonce).await?;
    let tx_status = outbox.tx_status(latest.sender, latest.nonce, is_own_intent).await?;
    let head = ctx.chain.heads().borrow().block.number;
    let grace = ctx.setting(|settings| settings.reassign_grace);
    let replaced = match next(plan, tx_status, outbox.pending_tx(latest.tx), (head, grace), &mut plan_state.waiting) {
        PlanStep::RecordIntent(replaced) => replaced,
        PlanStep::KeepPending => return Ok(outbox.ensure_sent(latest.tx).await?),
        PlanStep::Wait if tx_status != TxStatus::Pooled => return Ok(()),
        PlanStep::Wait => {
            if head - first_seen(&mut plan_state.pooled, latest.tx, head).min(head)
                < PLAN_TIMEOUT.blocks(ctx.chain.pace())
            {
                return Ok(());
            }
            tracing::warn!(?trigger, "no task created: a former leader's transaction stays in the pool");
            return close(ctx.ledger.clone(), trigger.clone(), Approvals::new()).await;
        }
        PlanStep::Close => {
            tracing::warn!(?trigger, "no task created: none of {MAX_INTENTS} transactions was mined");
            return close(ctx.ledger.clone(), trigger.clone(), Approvals::new()).await;
        }
    };
    let call = match outbox.call_of(latest.tx) {
        Some(call) => Some(call),
        None => ask_plugin(ctx, outbox, &latest.cause).await?,
    };
    let Some(call) = call else {
        tracing::warn!(?trigger, "no task created: this node's plugin returned no transaction for the trigger");
        return close(ctx.ledger.clone(), trigger.clone(), Approvals::new()).await;
    };
    match record_and_send(outbox, latest.cause.clone(), call, replaced).await {
        // An open plan keeps its nonce, which would block all later transactions of the account.
        Err(IntentError::Chain(Error::Reverted(data))) => {
            let is_queued = outbox.pending_tx(latest.tx).is_some_and(|pending| pending.is_queued);
            if is_queued || head <= first_seen(&mut plan_state.reverting, latest.tx, head).saturating_add(grace) {
                return Ok(outbox.ensure_sent(latest.tx).await?);
            }
            let why = ctx.active_logic().map_or_else(|| revert::explain(&data), |logic| logic.explain_revert(&data));
            tracing::warn!(?trigger, "no task created: its transaction reverts in simulation: {why}");
            close(ctx.ledger.clone(), trigger.clone(), Approvals::new()).await
        }
        sent => sent.map(drop).map_err(SubmitError::Intent),
    }
}

/// Whether the plan's trigger is an event or a slot that needs no transaction, according to this node's plugin. Without this check, a
/// leader could mark it as handled by pointing to any mined transaction.
async fn is_misplanned(ctx: &AvsContext, cause: &Cause) -> Result<bool, StepError> {
    let Some(id) = QuestionId::of_trigger(&cause.id, cause.block.number) else {
        return Ok(needs_no_plan(ctx, cause).await);
    };
    let Some(event) = find_event(ctx, &id).await? else { return Ok(true) };
    // The state of the event's block may be pruned.
    let head = ctx.chain.heads().borrow().block;
    Ok(!matches!(assess(ctx, &event, head).await?, Assessment::Transacts))
}

/// Closes a plan. `approvals` holds the voters' signatures that one of its transactions is mined. If it is empty, none was mined, so the
/// trigger may be planned again.
async fn close(ledger: LedgerClient, trigger: TriggerId, approvals: Approvals) -> Result<(), SubmitError> {
    ledger.propose(&Command::ClosePlan { trigger, approvals }).await.map_err(StepError::Ledger)?;
    Ok(())
}

/// Asks this node's own plugin for the contract call. The recorded transaction cannot be trusted: a former leader could have recorded any
/// transaction, and this node's account would pay for it. Returns none if the plugin does not want the transaction, or the plugin's
/// manifest does not allow it.
async fn ask_plugin(ctx: &AvsContext, outbox: &Outbox, cause: &Cause) -> Result<Option<AllowedCall>, SubmitError> {
    let logic = ctx.active_logic().ok_or(StepError::ActiveBundleNotLoaded)?;
    let is_refused = ctx.authority.is_events_only() && matches!(cause.trigger, Trigger::Request(_));
    let Some(source) = logic.source().filter(|_| !is_refused) else { return Ok(None) };
    let timeout_blocks = PLAN_TIMEOUT.blocks(ctx.chain.pace());
    let is_recent = ctx.chain.heads().borrow().block.number.abs_diff(cause.block.number) < timeout_blocks;
    match catch_panic(source.on_trigger(cause.block, &cause.trigger)).await {
        Ok(TriggerPlan::Transact(transaction)) if transaction.value.is_zero() => {
            match outbox.allow(logic.as_ref(), transaction) {
                Err(error) if error.is_operator_policy() => Err(SubmitError::Policy(error)),
                call => Ok(call.ok()),
            }
        }
        Err(error) if error.is_transient() && is_recent => Err(error.into()),
        _ => Ok(None),
    }
}

#[derive(Debug, PartialEq, Eq)]
enum PlanStep {
    /// Leave the pending transaction to the outbox.
    KeepPending,
    RecordIntent(Option<ReplacedTx>),
    Wait,
    Close,
}

/// What this node has seen of a plan in its terms as leader.
#[derive(Default)]
struct PlanState {
    /// The plan's latest transaction and its status.
    waiting: Since<(B256, TxStatus)>,
    /// The transaction whose replacement reverts in simulation.
    reverting: Since<B256>,
    /// Another leader's transaction that was seen in the pool.
    pooled: Since<B256>,
}

/// A value, and the block number since which this node has seen no other.
type Since<T> = Option<(T, u64)>;

/// Records that `value` is seen at `head`, and returns the block number since which no other value was seen.
fn first_seen<T: PartialEq>(since: &mut Since<T>, value: T, head: u64) -> u64 {
    since.take_if(|(known, _)| *known != value);
    since.get_or_insert((value, head)).1
}

/// Decides the leader's next step while none of a plan's transactions is mined. Waits `grace` blocks for a transaction that this node
/// cannot rebroadcast.
fn next(
    plan: &PlannedTask,
    tx_status: TxStatus,
    known: Option<PendingTx>,
    (head, grace): (u64, u64),
    waiting: &mut Since<(B256, TxStatus)>,
) -> PlanStep {
    let has_waited = head >= first_seen(waiting, (plan.latest.tx, tx_status), head).saturating_add(grace.max(1));
    let replaced = match (tx_status, known) {
        (TxStatus::Own, Some(sent)) if !sent.is_stuck => return PlanStep::KeepPending,
        (TxStatus::Own, Some(sent)) => Some(sent.replaced),
        // This node recorded it before a restart, and may not have sent it.
        (TxStatus::Own, None) => Some(ReplacedTx::unknown(plan.latest.nonce, plan.txs.len())),
        // It is mined when fees fall, and a second transaction would then create the task twice.
        (TxStatus::Pooled, _) => return PlanStep::Wait,
        // Another leader's transaction may still be mined. If its nonce is used, it may already be mined without this node seeing the
        // receipt yet.
        (TxStatus::Foreign | TxStatus::Lost, _) if !has_waited => return PlanStep::Wait,
        (TxStatus::Foreign | TxStatus::Lost, _) => None,
    };
    if plan.txs.len() >= MAX_INTENTS { PlanStep::Close } else { PlanStep::RecordIntent(replaced) }
}

/// Returns the receipt of any of a plan's transactions. An older transaction may have been mined instead of its replacement.
async fn receipt(chain: &dyn Chain, plan: &PlannedTask) -> Result<Option<Receipt>, Error> {
    for tx in plan.txs.iter().rev() {
        if let Some(receipt) = chain.receipt(*tx).await? {
            return Ok(Some(receipt));
        }
    }
    Ok(None)
}

/// Signs this voter's approval if one of a plan's transactions is mined.
pub(crate) async fn approve_mined(ctx: &AvsContext, trigger: &TriggerId) -> Result<NodeSignature, RequestError> {
    let plan = ctx.ledger.read(|state| state.plans.get(trigger).cloned());
    let plan = plan.ok_or_else(|| RequestError::not_now("no transaction is planned for this trigger"))?;
    if is_misplanned(ctx, &plan.latest.cause).await? {
        return Err(RequestError::not_now("its plugin wants no transaction for this trigger"));
    }
    let receipt = receipt(&*ctx.chain, &plan).await?;
    let block = receipt.map(|receipt| receipt.block).ok_or_else(|| RequestError::not_now("no transaction is mined"))?;
    if !is_confirmed(ctx, block).await? {
        return Err(RequestError::not_now("the transaction's block is not confirmed"));
    }
    Ok(approvals::grant::<messages::ApproveMined>(ctx, trigger))
}

#[cfg(test)]
mod tests {
    use eigenshift_types::{Address, BlockRef, Bytes};

    use super::*;

    const NONCE: u64 = 4;

    fn plan() -> PlannedTask {
        let tx = B256::repeat_byte(1);
        let cause = Cause {
            id: TriggerId::Request { key: "a".to_owned() },
            trigger: Trigger::Request(Bytes::new()),
            block: BlockRef { number: 1, hash: B256::ZERO },
        };
        PlannedTask { latest: PlanTask { cause, sender: Address::ZERO, nonce: NONCE, tx }, txs: vec![tx] }
    }

    #[test]
    fn a_plans_transaction_is_kept_replaced_or_awaited() {
        let mut plan = plan();
        let known = |replacements, is_stuck| {
            Some(PendingTx { replaced: ReplacedTx { nonce: NONCE, replacements }, is_stuck, is_queued: false })
        };
        let replace = |replacements| PlanStep::RecordIntent(Some(ReplacedTx { nonce: NONCE, replacements }));
        let own_step = |known| next(&plan, TxStatus::Own, known, (10, 5), &mut None);
        assert_eq!([known(2, false), known(2, true)].map(own_step), [PlanStep::KeepPending, replace(2)]);
        assert_eq!(own_step(None), replace(1), "after a restart");
        for (tx_status, grace, end) in [(TxStatus::Foreign, 5, 15), (TxStatus::Lost, 5, 15), (TxStatus::Lost, 0, 11)] {
            let mut waiting = None;
            let steps = [10, end - 1, end].map(|head| next(&plan, tx_status, None, (head, grace), &mut waiting));
            assert_eq!(steps, [PlanStep::Wait, PlanStep::Wait, PlanStep::RecordIntent(None)]);
        }
        plan.txs = vec![plan.latest.tx; MAX_INTENTS];
        assert_eq!(next(&plan, TxStatus::Own, None, (10, 5), &mut None), PlanStep::Close);
    }

    #[test]
    fn no_transaction_is_sent_while_another_leaders_is_in_the_pool() {
        let mut waiting = None;
        let steps = [10, 15, 500].map(|head| next(&plan(), TxStatus::Pooled, None, (head, 5), &mut waiting));
        assert_eq!(steps, [PlanStep::Wait, PlanStep::Wait, PlanStep::Wait]);
    }

    /// A transaction whose nonce is used may be mined. A second transaction would create the task twice.
    #[test]
    fn each_new_transaction_or_status_restarts_the_grace_period() {
        let mut plan = plan();
        let mut waiting = None;
        let mut at = |plan: &PlannedTask, tx_status, head| next(plan, tx_status, None, (head, 5), &mut waiting);
        assert_eq!(
            [10, 15].map(|head| at(&plan, TxStatus::Foreign, head)),
            [PlanStep::Wait, PlanStep::RecordIntent(None)]
        );
        plan.latest.tx = B256::repeat_byte(2);
        assert_eq!(at(&plan, TxStatus::Foreign, 16), PlanStep::Wait);
        assert_eq!(at(&plan, TxStatus::Lost, 25), PlanStep::Wait, "it is mined, and the endpoint lacks the receipt");
        at(&plan, TxStatus::Own, 26);
        assert_eq!(at(&plan, TxStatus::Lost, 40), PlanStep::Wait, "a reorg dropped it, and it was mined again");
    }

    /// Another leader may record a transaction between two terms of this node. An earlier revert must not shorten that transaction's time.
    #[test]
    fn a_revert_counts_only_against_the_transaction_that_it_would_have_replaced() {
        let mut reverting = PlanState::default().reverting;
        let reverts = [(1, 10), (1, 14), (2, 30), (2, 33)];
        assert_eq!(reverts.map(|(tx, head)| first_seen(&mut reverting, B256::repeat_byte(tx), head)), [10, 10, 30, 30]);
    }
}
