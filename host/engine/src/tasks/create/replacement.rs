//! Decides whether a new task may take the index of an event's task. The leader and the voters run the same check.

use eigenshift_engine_authority::refusal::NoResponse;
use eigenshift_engine_diagnosis::causes::Cause;
use eigenshift_engine_diagnosis::reason::Reason;
use eigenshift_ledger::Task;
use eigenshift_ledger::command::{Command, CreateTask};
use eigenshift_types::NodeSignature;
use futures::FutureExt;

use super::TriggerError;
use crate::context::AvsContext;
use crate::context::blocks::is_far_ahead;
use crate::peers::{approvals, messages};
use crate::rpc::requests::RequestError;
use crate::tasks::errors::StepError;
use crate::tasks::validate::origin::OriginChecker;

/// Returns the command that creates a task, with the voters' approvals if it replaces another one.
pub(super) async fn creating(
    ctx: &AvsContext,
    origins: &OriginChecker,
    create: CreateTask,
    batch_size: u32,
) -> Result<Command, TriggerError> {
    let contested = ctx.ledger.read(|state| {
        let (index, _) = state.contested_task(create.spec.index, &create.trigger)?;
        state.tasks.get(&index).cloned()
    });
    let Some(task) = contested else { return Ok(Command::creating(create, batch_size)) };
    let id = task.id();
    let check = is_genuine(ctx, origins, &task).boxed().shared();
    let own = check.clone().map(|is_genuine| approve_unless(ctx, &task, is_genuine?));
    match approvals::collect::<messages::ApproveReplacement, RequestError>(ctx, &id, own).await {
        Ok(approvals) => Ok(Command::ReplaceTask { create: Box::new(create), batch_size, approvals }),
        Err(_) if check.await == Ok(true) => Err(TriggerError::NotNow(index_taken(&task))),
        Err(error) => Err(TriggerError::not_now(error)),
    }
}

fn index_taken(task: &Task) -> Reason {
    let index = task.spec.index;
    Reason::new(Cause::IndexTaken, format_args!("task {index} belongs to another event that is still on the chain"))
}

/// Approves replacing a task if a reorg has dropped its block, or if it is forged.
pub(crate) async fn approve(
    ctx: &AvsContext,
    origins: &OriginChecker,
    task: &Task,
) -> Result<NodeSignature, RequestError> {
    approve_unless(ctx, task, is_genuine(ctx, origins, task).await?)
}

fn approve_unless(ctx: &AvsContext, task: &Task, is_genuine: bool) -> Result<NodeSignature, RequestError> {
    if is_genuine {
        return Err(RequestError::not_now(index_taken(task)));
    }
    Ok(approvals::grant::<messages::ApproveReplacement>(ctx, &task.id()))
}

/// Whether this node derives a task from a canonical event. Fails if it cannot tell yet.
async fn is_genuine(ctx: &AvsContext, origins: &OriginChecker, task: &Task) -> Result<bool, RequestError> {
    let reference = task.spec.reference_block;
    let head = ctx.chain.head().await?;
    if is_far_ahead(&*ctx.chain, head, reference.number).await? {
        return Ok(false);
    }
    let header = ctx.chain.header_by_number(reference.number).await?;
    let header = header.ok_or_else(|| RequestError::not_now(format_args!("block {reference} is not known")))?;
    if header.block != reference && !ctx.chain.is_canonical(reference).await? {
        return Ok(false);
    }
    let logic = ctx.logic_of(&task.spec).ok_or(StepError::BundleNotLoaded)?;
    match origins.check_request(task, logic.as_ref()).await {
        Ok(()) => Ok(true),
        Err(NoResponse::Invalid(_) | NoResponse::Unconfirmed(_)) => Ok(false),
        Err(NoResponse::Later(why, _) | NoResponse::Final(why)) => Err(RequestError::not_now(why)),
        Err(_) => Err(RequestError::not_now("the task cannot be compared with its event yet")),
    }
}
