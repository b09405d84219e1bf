//! Transactions that create tasks on chain. The leader announces them, follows them, and replaces them when needed.

use std::sync::Arc;

use eigenshift_chain::{Chain, Error, Receipt, SignedTransaction, revert};
use eigenshift_ledger::TriggerId;
use eigenshift_ledger::command::{Cause, Claim, Command, PlanTask};
use eigenshift_ledger::state::{MAX_ANNOUNCED, PlannedTask};
use eigenshift_types::logic::{Trigger, TriggerPlan};
use eigenshift_types::{B256, NodeSignature};

use crate::context::blocks::is_confirmed;
use crate::context::{AvsContext, text};
use crate::leader::approvals::{self, Approvals};
use crate::logic::caught;
use crate::outbox::{AllowedCall, AnnounceError, Known, Outbox, Prospect, Replaced};
use crate::replication::ledger::LedgerClient;
use crate::rpc::requests::{self, RequestError};
use crate::tasks::common::assess::{Assessment, assess, find_event};
use eigenshift_ledger::queue::QuestionId;

/// Blocks after which a plan ends if the plugin still cannot say what to send.
const PATIENCE: u64 = 1000;

/// Signs the call that creates a task on chain, announces it in the ledger, and sends it.
pub(crate) async fn announce(
    outbox: &Arc<Outbox>,
    cause: Cause,
    call: AllowedCall,
    replaced: Option<Replaced>,
) -> Result<B256, AnnounceError> {
    let plan = |signed: &SignedTransaction| {
        Command::PlanTask(Box::new(PlanTask { cause, sender: signed.from, nonce: signed.nonce, tx: signed.hash }))
    };
    outbox.announce(call, replaced, plan).await
}

/// Looks at a trigger's plan after each block.
pub(crate) async fn follow(outbox: Arc<Outbox>, trigger: TriggerId) {
    let ctx = &outbox.ctx;
    let mut heads = ctx.chain.heads();
    let mut memory = Memory::default();
    loop {
        heads.mark_unchanged();
        if let Some(plan) = ctx.ledger.read(|state| state.plans.get(&trigger).cloned())
            && let Err(why) = act(&outbox, &plan, &mut memory).await
        {
            ctx.counters.count("plan", "failed");
            tracing::debug!(?trigger, "cannot follow the task's transaction now: {why}");
        }
        // Nothing changes before the next block. The endpoint may tell of it late.
        tokio::select! {
            changed = heads.changed() => if changed.is_err() { return },
            () = ctx.env.clock.sleep(ctx.timeouts.retry_most) => {}
        }
    }
}

/// Closes a plan when one of its transactions is confirmed. Until then, does what [`next`] says.
async fn act(outbox: &Arc<Outbox>, plan: &PlannedTask, memory: &mut Memory) -> Result<(), String> {
    let ctx = &outbox.ctx;
    let latest = &plan.latest;
    let trigger = &plan.latest.cause.id;
    if outbox.known(latest.tx).is_none() && is_misplanned(ctx, &latest.cause).await? {
        tracing::warn!(?trigger, "a former leader has planned a transaction for an event that needs a task");
        return close(ctx.ledger.clone(), trigger.clone(), Approvals::new()).await;
    }
    if let Some(receipt) = receipt(&*ctx.chain, plan).await? {
        *memory = Memory::default();
        if !is_confirmed(ctx, receipt.block).await.map_err(text)? {
            return Ok(());
        }
        let here = approve_mined(ctx, trigger);
        let approvals = approvals::collect(ctx, Claim::Mined(trigger), requests::APPROVE_MINED, trigger, here).await;
        let own = Arc::clone(ctx);
        let closing = close(ctx.ledger.clone(), trigger.clone(), approvals.map_err(text)?);
        // This worker ends with its plan, and the count must not.
        let closed = ctx.spawn(async move {
            closing.await?;
            if !receipt.success {
                own.counters.count("plan", "reverted");
                tracing::warn!(tx = %receipt.tx, "the transaction that creates a task reverted");
            }
            Ok(())
        });
        return closed.await.map_err(text)?.unwrap_or(Ok(()));
    }
    let is_announcer = outbox.known(latest.tx).is_some()
        || outbox.may_have_planned(latest.sender, latest.nonce).await.map_err(text)?;
    let prospect = outbox.prospect(latest.sender, latest.nonce, is_announcer).await.map_err(text)?;
    let head = ctx.chain.heads().borrow().block.number;
    let grace = ctx.setting(|settings| settings.reassign_grace);
    let replaced = match next(plan, prospect, outbox.known(latest.tx), (head, grace), &mut memory.waiting) {
        Step::Announce(replaced) => replaced,
        Step::Send => return outbox.send_again(latest.tx).await.map_err(text),
        Step::Wait => return Ok(()),
        Step::Close => {
            tracing::warn!(?trigger, "no task: none of {MAX_ANNOUNCED} transactions was mined");
            return close(ctx.ledger.clone(), trigger.clone(), Approvals::new()).await;
        }
    };
    let call = match outbox.call_of(latest.tx) {
        Some(call) => Some(call),
        None => ask_plugin(outbox, &latest.cause).await?,
    };
    let Some(call) = call else {
        tracing::warn!(?trigger, "no task: this node's plugin gives no transaction for the trigger");
        return close(ctx.ledger.clone(), trigger.clone(), Approvals::new()).await;
    };
    match announce(outbox, latest.cause.clone(), call, replaced).await {
        // A plan that stays open keeps its nonce, and all later transactions of the account would wait.
        Err(AnnounceError::Chain(Error::Reverted(data))) => {
            if head <= memory.refused_since.get_or_insert(head).saturating_add(grace) {
                return outbox.send_again(latest.tx).await.map_err(text);
            }
            tracing::warn!(?trigger, "no task: the contract refuses its transaction: {}", revert::explain(&data));
            close(ctx.ledger.clone(), trigger.clone(), Approvals::new()).await
        }
        announced => announced.map(|_| memory.refused_since = None).map_err(text),
    }
}

/// Whether a plan is for an event for which the plugin wants no transaction. With any mined transaction, a leader could use the event up.
async fn is_misplanned(ctx: &AvsContext, cause: &Cause) -> Result<bool, String> {
    let Some(id) = QuestionId::of_trigger(&cause.id, cause.block.number) else { return Ok(false) };
    let Some(event) = find_event(ctx, &id).await? else { return Ok(true) };
    Ok(!matches!(assess(ctx, &event, event.block).await.map_err(text)?, Assessment::Transacts))
}

/// Without approvals, the trigger may make another plan: no transaction of this one is mined.
async fn close(ledger: LedgerClient, trigger: TriggerId, approvals: Approvals) -> Result<(), String> {
    ledger.propose(&Command::ClosePlan { trigger, approvals }).await.map(drop).map_err(text)
}

/// Asks this node's own plugin for the call. A former leader may have logged anything, and this node's account pays.
/// Returns none if the plugin does not want the transaction, or its manifest does not list it.
async fn ask_plugin(outbox: &Outbox, cause: &Cause) -> Result<Option<AllowedCall>, String> {
    let logic = outbox.ctx.active_logic().ok_or("the active bundle is not loaded here yet")?;
    let is_refused = outbox.ctx.events_only && matches!(cause.trigger, Trigger::Request(_));
    let Some(source) = logic.source().filter(|_| !is_refused) else { return Ok(None) };
    let is_new = outbox.ctx.chain.heads().borrow().block.number.abs_diff(cause.block.number) < PATIENCE;
    match caught(source.on_trigger(cause.block, &cause.trigger)).await {
        Ok(TriggerPlan::Transact(transaction)) if transaction.value.is_zero() => {
            match outbox.allow(logic.as_ref(), transaction) {
                Err(error) if error.is_operators() => Err(text(error)),
                call => Ok(call.ok()),
            }
        }
        Err(error) if error.may_pass() && is_new => Err(text(error)),
        _ => Ok(None),
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Send the known transaction again.
    Send,
    Announce(Option<Replaced>),
    Wait,
    Close,
}

/// What the leader remembers of a plan. Numbers are those of the head at that moment.
#[derive(Default)]
struct Memory {
    waiting: Waiting,
    /// When the contract first refused a new transaction in a simulation.
    refused_since: Option<u64>,
}

/// A transaction that this node cannot send again, its prospect, and since when it has had that.
type Waiting = Option<((B256, Prospect), u64)>;

/// What the leader does with a plan while none of its transactions is mined. It waits `grace` blocks for one that it cannot send again.
fn next(
    plan: &PlannedTask,
    prospect: Prospect,
    known: Option<Known>,
    (head, grace): (u64, u64),
    waiting: &mut Waiting,
) -> Step {
    let fact = (plan.latest.tx, prospect);
    waiting.take_if(|(known, _)| *known != fact);
    let has_waited = head >= waiting.get_or_insert((fact, head)).1.saturating_add(grace.max(1));
    let replaced = match (prospect, known) {
        (Prospect::Own, Some(sent)) if !sent.is_stuck => return Step::Send,
        (Prospect::Own, Some(sent)) => Some(sent.replaced),
        // An earlier process announced it, and may not have sent it.
        (Prospect::Own, None) => Some(Replaced::unknown(plan.latest.nonce, plan.txs.len())),
        // Another leader's transaction may still be mined. If its nonce is used, it may be mined already, and this node does not see
        // the receipt yet.
        (Prospect::Foreign | Prospect::Lost, _) if !has_waited => return Step::Wait,
        (Prospect::Foreign | Prospect::Lost, _) => None,
    };
    if plan.txs.len() >= MAX_ANNOUNCED { Step::Close } else { Step::Announce(replaced) }
}

/// Looks for a mined transaction of a plan. An older one may have been mined before its replacement.
async fn receipt(chain: &dyn Chain, plan: &PlannedTask) -> Result<Option<Receipt>, String> {
    for tx in plan.txs.iter().rev() {
        if let Some(receipt) = chain.receipt(*tx).await.map_err(text)? {
            return Ok(Some(receipt));
        }
    }
    Ok(None)
}

/// Confirms as a voter that a transaction of a plan is mined.
pub(crate) async fn approve_mined(ctx: &AvsContext, trigger: &TriggerId) -> Result<NodeSignature, RequestError> {
    let plan = ctx.ledger.read(|state| state.plans.get(trigger).cloned());
    let plan = plan.ok_or_else(|| RequestError::not_now("no transaction is planned for this trigger"))?;
    if is_misplanned(ctx, &plan.latest.cause).await.map_err(RequestError::not_now)? {
        return Err(RequestError::not_now("its plugin wants no transaction for this event"));
    }
    let receipt = receipt(&*ctx.chain, &plan).await.map_err(RequestError::not_now)?;
    let block = receipt.map(|receipt| receipt.block).ok_or_else(|| RequestError::not_now("no transaction is mined"))?;
    if !is_confirmed(ctx, block).await.map_err(RequestError::not_now)? {
        return Err(RequestError::not_now("the transaction's block is not confirmed"));
    }
    Ok(approvals::sign(ctx, Claim::Mined(trigger)))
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
    fn a_plans_transaction_is_sent_again_replaced_or_given_time() {
        let mut plan = plan();
        let known =
            |replacements, is_stuck| Some(Known { replaced: Replaced { nonce: NONCE, replacements }, is_stuck });
        let replace = |replacements| Step::Announce(Some(Replaced { nonce: NONCE, replacements }));
        let own = |known| next(&plan, Prospect::Own, known, (10, 5), &mut None);
        assert_eq!([known(2, false), known(2, true)].map(own), [Step::Send, replace(2)]);
        assert_eq!(own(None), replace(1), "after a restart");
        for (prospect, grace, end) in [(Prospect::Foreign, 5, 15), (Prospect::Lost, 5, 15), (Prospect::Lost, 0, 11)] {
            let mut waiting = None;
            let steps = [10, end - 1, end].map(|head| next(&plan, prospect, None, (head, grace), &mut waiting));
            assert_eq!(steps, [Step::Wait, Step::Wait, Step::Announce(None)]);
        }
        plan.txs = vec![plan.latest.tx; MAX_ANNOUNCED];
        assert_eq!(next(&plan, Prospect::Own, None, (10, 5), &mut None), Step::Close);
    }

    /// A transaction whose nonce is used may be mined. A second one would create the task twice.
    #[test]
    fn each_transaction_that_seems_lost_gets_its_own_time() {
        let mut plan = plan();
        let mut waiting = None;
        let mut at = |plan: &PlannedTask, prospect, head| next(plan, prospect, None, (head, 5), &mut waiting);
        assert_eq!([10, 15].map(|head| at(&plan, Prospect::Foreign, head)), [Step::Wait, Step::Announce(None)]);
        plan.latest.tx = B256::repeat_byte(2);
        assert_eq!(at(&plan, Prospect::Foreign, 16), Step::Wait);
        assert_eq!(at(&plan, Prospect::Lost, 25), Step::Wait, "it is mined, and the endpoint lacks the receipt");
        at(&plan, Prospect::Own, 26);
        assert_eq!(at(&plan, Prospect::Lost, 40), Step::Wait, "a reorganisation took it back, and it is mined again");
    }
}
