//! Single checks of a task that the leader proposed, for the roles that sign nothing. The [authority](eigenshift_engine_authority) performs them.

use std::sync::Arc;

use eigenshift_engine_authority::inquiry::Inquiry;
use eigenshift_engine_authority::refusal::NoResponse;
use eigenshift_engine_authority::stakes::check_reorged_out;
use eigenshift_engine_authority::trust::BARRED;
use eigenshift_engine_logic::observed::ObservationRequest;
use eigenshift_engine_logic::signer::DryRunSigner;
use eigenshift_engine_logic::{Callbacks, answer};
use eigenshift_ledger::TriggerId;
use eigenshift_types::logic::{CallError, NewTask, Signable};
use eigenshift_types::{B256, BlockRef, OperatorSet, TaskSpec};

use crate::context::AvsContext;
use crate::rpc::requests::RequestError;
use crate::tasks::validate::view::ClusterView;

/// Checks that no later version in the ledger bars new responses under `bundle`. A plain retry needs no approval, so a leader could
/// otherwise have a faulty version answer after its fix is active.
pub(crate) fn check_not_barred(ctx: &AvsContext, bundle: B256) -> Result<(), NoResponse> {
    ctx.ledger.read(|state| {
        if ctx.is_barred(state, bundle) {
            return Err(NoResponse::never(BARRED));
        }
        if bundle != state.bundle && ctx.versions().allows_rollback(state.bundle).is_none() {
            return Err(NoResponse::later("it has not fetched the active bundle, which may have `rollback = false`"));
        }
        Ok(())
    })
}

/// Checks that this operator has not signed a response under the same task index for another event that is still canonical.
pub(crate) async fn check_index(ctx: &AvsContext, spec: &TaskSpec) -> Result<(), NoResponse> {
    let guard = ctx.authority.guard().clone();
    let index = spec.index;
    let blocks = ctx.pools.io.run(move || guard.event_blocks(index)).await.map_err(NoResponse::later)?;
    for block in blocks.map_err(NoResponse::later)?.into_iter().filter(|block| *block != spec.reference_block) {
        check_reorged_out(&*ctx.chain, block).await?;
    }
    Ok(())
}

/// Returns a task's operator set if this node reads the same set from the chain. Otherwise proposes a complaint.
pub(crate) async fn check_operator_set(ctx: &AvsContext, spec: &TaskSpec) -> Result<Arc<OperatorSet>, NoResponse> {
    ctx.authority.check_set(spec, &ctx.claims()?, &ClusterView::new(ctx)).await
}

/// Returns the task that this node's plugin derives from an event in `block`. None if the trigger is not an event.
pub(crate) async fn task_of_event(
    ctx: &AvsContext,
    trigger: &TriggerId,
    block: BlockRef,
    logic: &dyn Callbacks,
) -> Result<Option<NewTask>, NoResponse> {
    ctx.authority.task_of_event(trigger, block, logic, &ClusterView::new(ctx)).await
}

/// Makes an admitted call to the bundle that `spec` names. A delay that the plugin requests binds dry runs and attempts alike.
pub(crate) async fn dry_call<T, F: Future<Output = Result<T, CallError>>>(
    ctx: &AvsContext,
    trigger: &TriggerId,
    spec: &TaskSpec,
    call: impl FnOnce(Inquiry) -> F,
) -> Result<T, CallError> {
    let inquiry = Box::pin(inquiry(ctx, trigger, spec)).await?;
    if let Some(delay) = ctx.refusals.delay_under(spec.bundle_digest, trigger, ctx.now()) {
        return Err(CallError::RetryAfter(delay));
    }
    let result = call(inquiry).await;
    if let Err(delay @ CallError::RetryAfter(_)) = &result {
        ctx.refusals.note_under(spec.bundle_digest, trigger, Some(delay), ctx.now());
    }
    result
}

async fn inquiry(ctx: &AvsContext, trigger: &TriggerId, spec: &TaskSpec) -> Result<Inquiry, CallError> {
    let query = ObservationRequest::of(trigger, spec, ctx.task(spec).request);
    let admitted = async { ctx.authority.admit(&query, true, &ctx.claims()?, &ClusterView::new(ctx)).await };
    admitted.await.map_err(|why| match why {
        NoResponse::Invalid(why) | NoResponse::Final(why) => CallError::NotApplicable(why),
        why => CallError::Unavailable(RequestError::from(why).message),
    })
}

/// What `logic` would sign for a task. `combine` is pure, but any other call may cost money, so the task must be genuine.
pub(crate) async fn dry_answer(
    ctx: &AvsContext,
    logic: &dyn Callbacks,
    trigger: &TriggerId,
    spec: &TaskSpec,
) -> Result<Vec<Signable>, CallError> {
    if logic.observer().is_some() {
        return answer(logic, &ctx.task(spec), &ctx.observations(spec), &DryRunSigner).await;
    }
    dry_call(ctx, trigger, spec, |inquiry| async move { inquiry.answer(spec.index).await }).await
}
