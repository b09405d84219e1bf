//! Decides when an answer goes with a finality certificate instead of the one that is bound to its block's hash.
//!
//! The operators sign it as a batch, which may have one answer. It needs no durable state: it follows from their locks.

use eigenshift_engine_logic::base::Binding;
use eigenshift_engine_logic::{Callbacks, catch_panic};
use eigenshift_ledger::Task;
use eigenshift_types::B256;

use crate::context::AvsContext;
use crate::tasks::errors::StepError;

/// From this age on, an answer goes as final if it can. Without EIP-2935, the contract forgets a hash after [`HASH_BLOCKS`], and that
/// must not happen while the transaction is pending.
const LATE_BLOCKS: u64 = HASH_BLOCKS / 2;
const HASH_BLOCKS: u64 = 256;

/// An answer whose block is final.
pub(crate) struct Finality {
    /// The digests of its certified responses, not bound to the block.
    pub digests: Vec<B256>,
    /// Whether the contract takes no other certificate. Otherwise it may still have the hash.
    pub is_required: bool,
}

/// `None` if the task's own certificates should go on chain.
#[eigenshift_env::boxed]
pub(crate) async fn due(ctx: &AvsContext, logic: &dyn Callbacks, task: &Task) -> Result<Option<Finality>, StepError> {
    let asked = ctx.task(&task.spec);
    let binding = catch_panic(logic.binding(&asked)).await?;
    let age = ctx.chain.heads().borrow().block.number.saturating_sub(asked.reference_block.number);
    let is_required = binding == Binding::Finality;
    if task.certificates.is_empty() || !(is_required || age >= LATE_BLOCKS) {
        return Ok(None);
    }
    match binding.may_say_final(&*ctx.chain, &asked).await {
        Ok(true) => {}
        _ if !is_required => return Ok(None),
        Ok(false) => return Err(StepError::AwaitsFinality(asked.reference_block)),
        Err(error) => return Err(error.into()),
    }
    let mut digests = Vec::new();
    for certificate in task.certificates.values() {
        digests.push(catch_panic(logic.unbound_digest(&asked, &certificate.payload)).await?);
    }
    Ok(Some(Finality { digests, is_required }))
}

/// The contract's binding, if it may refuse a task's own certificates although they are valid.
#[eigenshift_env::boxed]
pub(crate) async fn refusing_binding(ctx: &AvsContext, task: &Task) -> Option<Binding> {
    let age = ctx.chain.heads().borrow().block.number.saturating_sub(task.spec.reference_block.number);
    let logic = ctx.logic_of(&task.spec)?;
    let binding = catch_panic(logic.binding(&ctx.task(&task.spec))).await.ok()?;
    (binding == Binding::Finality || (binding == Binding::BlockHash && age >= HASH_BLOCKS)).then_some(binding)
}

/// Whether an honest aggregator may be unable to submit a task's answer until its block is final.
#[eigenshift_env::boxed]
pub(crate) async fn is_awaited(ctx: &AvsContext, task: &Task) -> bool {
    let Some(binding) = refusing_binding(ctx, task).await else { return false };
    binding.may_say_final(&*ctx.chain, &ctx.task(&task.spec)).await != Ok(true)
}
