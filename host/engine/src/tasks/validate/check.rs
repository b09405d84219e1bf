//! Checks a task that the leader proposed, using this node's own RPC endpoint and plugin. The leader is never trusted.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_bls::Scheme;
use eigenshift_chain::{Chain, Header};
use eigenshift_ledger::command::ComplaintKind;
use eigenshift_ledger::queue::QuestionId;
use eigenshift_ledger::{Settings, State, Task, TriggerId};
use eigenshift_types::logic::{CallError, NewTask, TriggerPlan};
use eigenshift_types::{Address, B256, BlockRef, OperatorId, OperatorSet, TaskSpec};

use crate::chain::operator_sets::{OTHER_REGISTRY, is_same_registry};
use crate::chain::required_stake::RequirementError;
use crate::context::AvsContext;
use crate::logic::Callbacks;
use crate::signing::guard::locks::Question;
use crate::tasks::sources::feeds::{feeds_of, plan_event};
use crate::tasks::validate::complaints::complain;

/// Why this node has no response to a task.
pub(crate) enum NoResponse {
    /// The task's plugin bundle is not loaded yet.
    NotLoaded,
    /// This node's chain endpoint does not know the reference block yet.
    UnknownBlock(BlockRef),
    /// A transient failure, with the retry delay that the plugin asked for, if any.
    Later(String, Option<Duration>),
    /// Neither this node's RPC endpoint nor the leader has confirmed the task's data yet. If this persists, the leader fabricated the task.
    Unconfirmed(String),
    /// The contract has an answer, though a reorg may still drop it.
    Answered,
    /// No honest leader would propose this task.
    Invalid(String),
    /// A permanent failure: this node will never respond to the task.
    Final(String),
}

impl NoResponse {
    pub fn later(error: impl std::fmt::Display) -> Self {
        Self::Later(error.to_string(), None)
    }

    pub fn never(error: impl std::fmt::Display) -> Self {
        Self::Final(error.to_string())
    }

    pub fn invalid(why: impl std::fmt::Display) -> Self {
        Self::Invalid(why.to_string())
    }
}

impl From<RequirementError> for NoResponse {
    fn from(error: RequirementError) -> Self {
        match error {
            RequirementError::Chain(_) => Self::later(error),
            RequirementError::OtherQuorums { .. } => Self::never(error),
        }
    }
}

pub(crate) fn call_failed(error: CallError) -> NoResponse {
    match error {
        CallError::RetryAfter(delay) => NoResponse::Later("the plugin asked for a retry later".to_owned(), Some(delay)),
        CallError::NotApplicable(_) | CallError::InvalidTask(_) | CallError::BadOutput(_) | CallError::Unsupported => {
            NoResponse::never(error)
        }
        // The other errors may be transient: this node is busy, or the plugin traps on data that will change.
        error => NoResponse::later(error),
    }
}

/// Checks that no later version bars new responses under `bundle`. A plain retry needs no approval, so a leader could
/// otherwise have a faulty version answer after its fix is active.
pub(crate) fn check_not_barred(ctx: &AvsContext, bundle: B256) -> Result<(), NoResponse> {
    ctx.ledger.read(|state| {
        if ctx.versions.is_barred(state, bundle) {
            return Err(NoResponse::never("a version with `rollback = false` has replaced the task's bundle"));
        }
        let is_former = bundle != state.bundle && state.rules().has_durable_questions();
        if is_former && !ctx.versions.allows_rollback.contains(&state.bundle) {
            return Err(NoResponse::later("it has not fetched the active bundle, which may have `rollback = false`"));
        }
        Ok(())
    })
}

/// Checks that a reorg has dropped `block`. Call this if an event in `block` created an earlier task with the same index, and this node
/// signed a response to that task. While the block is canonical, a second response would conflict with the first.
pub(crate) async fn check_reorged_out(chain: &dyn Chain, block: BlockRef) -> Result<(), NoResponse> {
    match chain.header_by_number(block.number).await.map_err(NoResponse::later)? {
        Some(header) if header.block != block && !chain.is_canonical(block).await.map_err(NoResponse::later)? => Ok(()),
        // This node's endpoint may be behind.
        _ => Err(NoResponse::Unconfirmed(format!(
            "block {block}, for which this operator has already signed a response under the task's index, is still on the chain"
        ))),
    }
}

/// Checks that this operator has not signed a response under the same task index for another event that is still canonical.
pub(crate) async fn check_index(ctx: &AvsContext, spec: &TaskSpec) -> Result<(), NoResponse> {
    let guard = ctx.guard.clone();
    let index = spec.index;
    let blocks = ctx.io_pool.run(move || guard.event_blocks(index)).await.map_err(NoResponse::later)?;
    for block in blocks.map_err(NoResponse::later)?.into_iter().filter(|block| *block != spec.reference_block) {
        check_reorged_out(&*ctx.chain, block).await?;
    }
    Ok(())
}

/// Checks that this node's RPC endpoint has the reference block, and that its timestamp matches.
pub(crate) async fn check_block(chain: &dyn Chain, block: BlockRef, time: u64) -> Result<Header, NoResponse> {
    let header = chain.header_by_hash(block.hash).await.map_err(NoResponse::later)?;
    let header = header.ok_or(NoResponse::UnknownBlock(block))?;
    if header.block != block || header.timestamp != time {
        return Err(NoResponse::invalid(
            "the number or timestamp of the task's reference block does not match the chain",
        ));
    }
    Ok(header)
}

/// Checks the task's reference block and operator set against this node's own RPC endpoint, and that this operator is in the set. `account`
/// is the operator's account, and `scheme` and `id` are those of its signing key. Returns the set as this node has read it.
pub(crate) async fn check_against_chain(
    ctx: &AvsContext,
    task: &Task,
    scheme: Scheme,
    id: OperatorId,
    account: Address,
) -> Result<Arc<OperatorSet>, NoResponse> {
    let cluster_scheme = ctx.setting(Settings::scheme);
    if cluster_scheme != scheme {
        return Err(NoResponse::Final(format!(
            "the cluster uses {cluster_scheme}, but this node's signing key uses {scheme}: configure the operator's key for the cluster's scheme"
        )));
    }
    let set = check_attempt_set(ctx, task).await?;
    match set.by_address(account) {
        Some(record) if record.id == id => Ok(set),
        Some(record) if scheme == Scheme::Ecdsa => Err(NoResponse::Final(format!(
            "at the task's block, the registry has a different signing key for this operator, {}: if it is a former key, add it to `retired-signing-keys`",
            record.g1
        ))),
        Some(record) => Err(NoResponse::Final(format!(
            "the registry has a different BLS key for this operator, id {}: if it is a former key, add it to `retired-signing-keys`",
            record.id
        ))),
        None => Err(NoResponse::never("this operator has no stake in the task's quorums")),
    }
}

/// Like [`check_operator_set`], and checks that the task may be signed under its table now.
pub(crate) async fn check_attempt_set(ctx: &AvsContext, task: &Task) -> Result<Arc<OperatorSet>, NoResponse> {
    let spec = &task.spec;
    let (settings, header) = settings_and_header(ctx, spec).await?;
    let set = check_set(ctx, spec, &settings, &header).await?;
    if spec.table_time.is_none() {
        return Ok(set);
    }
    let chosen = ctx.operator_sets.for_attempt(&settings, &header).await.map(|chosen| chosen.table_time);
    // Rule 3 of the signing guard: several tables may be accepted at once, and their signers need not overlap.
    if chosen.as_ref().is_ok_and(|chosen| *chosen == spec.table_time) {
        return Ok(set);
    }
    let guard = ctx.guard.clone();
    let question = Question::of(task);
    let stored = ctx.io_pool.run(move || guard.stored(&question)).await.map_err(NoResponse::later)?;
    if stored.map_err(NoResponse::later)?.permit.table_time == spec.table_time {
        return Ok(set);
    }
    // The leader may be honest: nodes see a table expire at different times.
    let chosen = chosen.map_err(NoResponse::later)?.unwrap_or_default();
    let named = spec.table_time.unwrap_or_default();
    Err(NoResponse::later(format!("the task names operator table {named}, but the chain determines table {chosen}")))
}

/// The newest table at a task's reference block, if there was one.
pub(crate) async fn first_table(ctx: &AvsContext, spec: &TaskSpec) -> Result<Option<u32>, NoResponse> {
    let (settings, header) = settings_and_header(ctx, spec).await?;
    match ctx.operator_sets.of_table(&settings, &header, None).await {
        Err(error) if error.is_transient() => Err(NoResponse::later(error)),
        read => Ok(read.ok().and_then(|operators| operators.table_time)),
    }
}

/// Returns a task's operator set if this node reads the same set from the chain. Otherwise proposes a complaint. The
/// task's table may have expired, so this does not suffice for a signature.
pub(crate) async fn check_operator_set(ctx: &AvsContext, spec: &TaskSpec) -> Result<Arc<OperatorSet>, NoResponse> {
    let (settings, header) = settings_and_header(ctx, spec).await?;
    check_set(ctx, spec, &settings, &header).await
}

async fn settings_and_header(ctx: &AvsContext, spec: &TaskSpec) -> Result<(Settings, Header), NoResponse> {
    let header = check_block(&*ctx.chain, spec.reference_block, spec.reference_time).await?;
    let settings_if_set_is_known =
        |state: &State| state.sets.contains_key(&spec.set_digest).then(|| state.settings.clone())?;
    let settings = ctx.ledger.read(settings_if_set_is_known);
    let settings = settings.ok_or_else(|| NoResponse::never("the task's operator set is not in the ledger"))?;
    if !is_same_registry(&settings.registry, &ctx.registry) {
        return Err(NoResponse::never(OTHER_REGISTRY));
    }
    // An open task keeps its quorums when the settings change.
    Ok((Settings { quorums: spec.quorums.clone(), ..settings }, header))
}

async fn check_set(
    ctx: &AvsContext,
    spec: &TaskSpec,
    settings: &Settings,
    header: &Header,
) -> Result<Arc<OperatorSet>, NoResponse> {
    let mut own = ctx.operator_sets.of_table(settings, header, spec.table_time).await.map_err(NoResponse::later)?;
    if (own.set.digest, own.table_time) != (spec.set_digest, spec.table_time) {
        ctx.operator_sets.forget(header.block.hash);
        own = ctx.operator_sets.of_table(settings, header, spec.table_time).await.map_err(NoResponse::later)?;
    }
    if (own.set.digest, own.table_time) != (spec.set_digest, spec.table_time) {
        let table = |time: Option<u32>| time.map_or_else(String::new, |time| format!(" of table {time}"));
        let found = format!("{}{}", own.set.digest, table(own.table_time));
        let evidence = format!("at block {} this node reads set {found}", spec.reference_block);
        complain(ctx, ComplaintKind::OperatorSet, Some(spec.index), evidence).await;
        return Err(NoResponse::Invalid(format!(
            "the task names operator set {}{}, but this node's chain endpoint returns {found}",
            spec.set_digest,
            table(spec.table_time)
        )));
    }
    Ok(own.set)
}

pub(crate) const TASK_MISMATCH: &str = "its plugin derives a different task, or none, from the task's trigger";

/// Returns the task that this node's plugin derives from an event in `block`. None if the trigger is not an event.
pub(crate) async fn task_of_event(
    ctx: &AvsContext,
    trigger: &TriggerId,
    block: BlockRef,
    logic: &dyn Callbacks,
) -> Result<Option<NewTask>, NoResponse> {
    let Some(id) = QuestionId::of_trigger(trigger, block.number) else { return Ok(None) };
    // With a different block hash, the same event would count as an unused trigger.
    if id.block_hash != block.hash {
        return Err(NoResponse::invalid("the task's event is not in its reference block"));
    }
    let source =
        logic.source().ok_or_else(|| NoResponse::invalid("the task's bundle does not create tasks from events"))?;
    let mut feeds = feeds_of(ctx, logic).await.map_err(call_failed)?;
    feeds.retain(|feed| feed.source.is_none() || !feed.is_empty());
    let event = ctx.events.find(&*ctx.chain, &feeds, &id, ctx.now()).await.map_err(NoResponse::later)?;
    let event =
        event.ok_or_else(|| NoResponse::Unconfirmed("its chain endpoint does not have the task's event".to_owned()))?;
    if !event.is_selected(&feeds) {
        return Err(NoResponse::invalid(TASK_MISMATCH));
    }
    // A malicious leader may have created the task without calling the plugin, which would hide a trap from the trial.
    match plan_event(source, &event).await.inspect_err(|error| ctx.suspect_trigger(trigger, block.number, error)) {
        Ok(TriggerPlan::Create(new)) => Ok(Some(new)),
        Ok(_) | Err(CallError::InvalidTrigger(_)) => Err(NoResponse::invalid(TASK_MISMATCH)),
        Err(error) => Err(call_failed(error)),
    }
}
