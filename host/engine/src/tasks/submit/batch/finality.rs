//! Decides when an answer goes with a finality certificate instead of the one that is bound to its block's hash.
//!
//! The operators sign it as a batch, which may have one answer. It needs no durable state: it follows from their locks.

use alloy_primitives::address;
use eigenshift_engine_logic::base::Binding;
use eigenshift_engine_logic::{Callbacks, catch_panic};
use eigenshift_ledger::Task;
use eigenshift_types::{Address, B256, BlockRef, U256};

use crate::context::AvsContext;
use crate::tasks::errors::StepError;

/// A contract has the hashes of this many blocks.
const HASH_BLOCKS: u64 = 256;
/// The same with EIP-2935, and that proposal's system contract.
const HISTORY_BLOCKS: u64 = 8191;
const HISTORY: Address = address!("0x0000F90827F1C53a10cb7A02335B175320002935");
/// From this age on, an answer goes as final if it can.
const LATE_BLOCKS: u64 = HASH_BLOCKS / 2;
/// A transaction reverts at the operator's cost if the hash expires while it is pending, so none is sent in these last blocks.
const PENDING_BLOCKS: u64 = 32;

/// An answer whose block is final.
pub(crate) struct Finality {
    /// The digests of its certified responses, not bound to the block.
    pub digests: Vec<B256>,
    /// Whether no other certificate is safe to send. Otherwise the contract still has the hash.
    pub is_required: bool,
}

/// `None` if the task's own certificates should go on chain.
#[eigenshift_env::boxed]
pub(crate) async fn due(ctx: &AvsContext, logic: &dyn Callbacks, task: &Task) -> Result<Option<Finality>, StepError> {
    let asked = ctx.task(&task.spec);
    let binding = catch_panic(logic.binding(&asked)).await?;
    let age = ctx.chain.heads().borrow().block.number.saturating_sub(asked.reference_block.number);
    let is_required = needs_finality(ctx, binding, asked.reference_block).await;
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
    let logic = ctx.logic_of(&task.spec)?;
    let binding = catch_panic(logic.binding(&ctx.task(&task.spec))).await.ok()?;
    needs_finality(ctx, binding, task.spec.reference_block).await.then_some(binding)
}

/// Whether the contract may lack the hash of `block` by the time a transaction is mined.
async fn needs_finality(ctx: &AvsContext, binding: Binding, block: BlockRef) -> bool {
    let head = ctx.chain.heads().borrow().block;
    let age = head.number.saturating_sub(block.number) + PENDING_BLOCKS;
    if binding != Binding::BlockHash || age <= HASH_BLOCKS {
        return binding == Binding::Finality;
    }
    let number = U256::from(block.number).to_be_bytes_vec().into();
    age > HISTORY_BLOCKS
        || !ctx.chain.call(HISTORY, number, head.hash).await.is_ok_and(|hash| hash.len() == B256::len_bytes())
}

/// Whether an honest aggregator may be unable to submit a task's answer until its block is final.
#[eigenshift_env::boxed]
pub(crate) async fn is_awaited(ctx: &AvsContext, task: &Task) -> bool {
    let Some(binding) = refusing_binding(ctx, task).await else { return false };
    binding.may_say_final(&*ctx.chain, &ctx.task(&task.spec)).await != Ok(true)
}
