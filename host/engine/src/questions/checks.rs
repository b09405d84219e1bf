//! Decides whether a question, slot or request is closed without a result from this cluster. The leader and the voters run
//! the same checks.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_logic::catch_panic;
use eigenshift_engine_logic::triggers::{MAX_EARLY_MS, Period, schedule_of};
use eigenshift_engine_reads::confirmed::final_number;
use eigenshift_engine_reads::delegations::Purpose;
use eigenshift_engine_reads::feed::Event;
use eigenshift_engine_reads::operator_sets::missing_stake;
use eigenshift_ledger::queue::{Closing, Intake, QuestionId, QueueChange, short_reason};
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{State, Task, TriggerId};
use eigenshift_types::logic::{Blame, SubmissionDecision};
use eigenshift_types::{BlockRef, NodeId};
use tokio::sync::OnceCell;

use super::Queue;
use crate::context::AvsContext;
use crate::context::blocks::{confirmed_number, is_far_ahead};
use crate::context::claims::scope_of;
use crate::context::refusals::Refusal;
use crate::peers::{self, messages};
use crate::tasks::certificates::certificate::certificate_fault;
use crate::tasks::certificates::proofs::certificates;
use crate::tasks::errors::StepError;
use crate::tasks::signer::lock_status::lock_status;
use crate::tasks::sources::assess::{Assessment, assess, block_time, is_answered};
use crate::tasks::sources::feeds::feeds;
use crate::tasks::sources::slots::{SlotClock, newest_slot, slot_at};
use crate::tasks::submit::is_disposable;
use crate::tasks::validate::check::{check_index, dry_answer, task_of_event};

/// If no deadline is configured, an event waits at least this long for its task to be created.
const MIN_CREATION_TIMEOUT: Duration = Duration::from_secs(1800);
/// The leader waits for a voter during its dry run.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads a question's event once for all its checks. An event may have megabytes.
struct Lookup<'a> {
    id: &'a QuestionId,
    found: OnceCell<Option<Event>>,
}

impl<'a> Lookup<'a> {
    fn new(id: &'a QuestionId) -> Self {
        Self { id, found: OnceCell::new() }
    }

    /// The event, if it is on the canonical chain.
    async fn event(&self, ctx: &AvsContext) -> Result<Option<&Event>, StepError> {
        let feeds = feeds(ctx).await?;
        let found =
            self.found.get_or_try_init(|| ctx.reads.events.find(&*ctx.chain, &feeds, self.id, ctx.now())).await?;
        Ok(found.as_ref())
    }

    /// The event, if it also matches the active plugin's filters.
    async fn selected(&self, ctx: &AvsContext) -> Result<Option<&Event>, StepError> {
        let feeds = feeds(ctx).await?;
        Ok(self.event(ctx).await?.filter(|event| event.is_selected(&feeds)))
    }
}

/// Why a question should be closed. None if it should get another attempt. Fails if no reason applies and at least one reason could not be
/// checked.
pub(super) async fn reason(ctx: &Arc<AvsContext>, id: &QuestionId) -> Result<Option<Closing>, StepError> {
    let lookup = Lookup::new(id);
    let mut failure = None;
    for why in [Closing::Gone, Closing::Answered, Closing::Rejected, Closing::Deadline] {
        match check(ctx, &lookup, why).await {
            Ok(true) => return Ok(Some(why)),
            Ok(false) => {}
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    failure.map_or(Ok(None), Err)
}

/// Whether `why` is a valid reason to close the question.
pub(super) async fn holds(ctx: &Arc<AvsContext>, id: &QuestionId, why: Closing) -> Result<bool, StepError> {
    check(ctx, &Lookup::new(id), why).await
}

async fn check(ctx: &Arc<AvsContext>, lookup: &Lookup<'_>, why: Closing) -> Result<bool, StepError> {
    let id = lookup.id;
    let task = ctx.ledger.read(|state| state.task_of(id).cloned());
    match why {
        Closing::Gone => is_gone(ctx, lookup).await,
        Closing::Answered => {
            let Some(seen) = confirmed_answer(ctx, lookup, task.as_ref()).await? else { return Ok(false) };
            Box::pin(may_forget(ctx, lookup, task.as_ref(), seen)).await
        }
        Closing::Rejected => is_rejected(ctx, lookup, task.as_ref()).await,
        Closing::Deadline => has_run_out(ctx, id).await,
        // The ledger applies these reasons itself, so voters never approve them.
        Closing::Abandoned | Closing::Overflow => Ok(false),
    }
}

/// [`is_over`] by this node's endpoint, because the timestamp in the ledger comes from the leader.
async fn has_run_out(ctx: &AvsContext, id: &QuestionId) -> Result<bool, StepError> {
    let asked_at = block_time(ctx, id.block()).await?;
    let now = ctx.chain.heads().borrow().timestamp;
    Ok(ctx.ledger.read(|state| is_over(state, id, asked_at, now)))
}

/// Whether a question has run out of time, and gets no further attempt. `asked_at` is the timestamp of its event's block, and `now` is the
/// timestamp of the chain head.
pub(super) fn is_over(state: &State, id: &QuestionId, asked_at: u64, now: u64) -> bool {
    if state.deadline_ms().is_some() {
        return state.is_past_deadline(asked_at, now);
    }
    // If no deadline is configured, a question gets a single attempt. If it has no task yet, it waits a limited time for one.
    let expiry = match state.settings.as_ref().map(|settings| settings.expiry) {
        Some(Expiry::Ms(ms)) => Duration::from_millis(ms),
        _ => Duration::ZERO,
    };
    state.queue.waiting.get(id).is_some_and(|waiting| match waiting.task {
        Some(task) => !state.unsettled.contains(&task),
        None => now.saturating_sub(asked_at) >= expiry.max(MIN_CREATION_TIMEOUT).as_secs(),
    })
}

/// Whether the question's event is missing from the canonical chain.
async fn is_gone(ctx: &Arc<AvsContext>, lookup: &Lookup<'_>) -> Result<bool, StepError> {
    let id = lookup.id;
    let chain = &*ctx.chain;
    let head = *chain.heads().borrow();
    match chain.header_by_number(id.position.block).await? {
        // The header may have been cached before a reorg.
        Some(header) if header.block != id.block() => Ok(!chain.is_canonical(id.block()).await?),
        Some(header) => {
            let feeds = feeds(ctx).await?;
            // The active bundle may no longer list the event's chain.
            if !feeds.iter().any(|feed| feed.may_have(id)) {
                return Ok(false);
            }
            let found = lookup.event(ctx).await?;
            // An endpoint may know a new block before its receipts.
            Ok(found.is_none()
                && id.position.block.saturating_add(2) < head.block.number
                && header.timestamp.saturating_add(2) < head.timestamp)
        }
        None => Ok(is_far_ahead(chain, head, id.position.block).await?),
    }
}

/// The newest confirmed block, if the contract has an answer as of that block.
async fn confirmed_answer(
    ctx: &Arc<AvsContext>,
    lookup: &Lookup<'_>,
    task: Option<&Task>,
) -> Result<Option<BlockRef>, StepError> {
    let Some(number) = confirmed_number(ctx).await? else { return Ok(None) };
    let Some(header) = ctx.chain.header_by_number(number).await? else { return Ok(None) };
    Ok(has_answer(ctx, lookup, task, header.block).await?.then_some(header.block))
}

/// Whether the contract has an answer as of block `at`. Checks the event rather than the task, whose request a leader may have fabricated.
async fn has_answer(
    ctx: &Arc<AvsContext>,
    lookup: &Lookup<'_>,
    task: Option<&Task>,
    at: BlockRef,
) -> Result<bool, StepError> {
    let Some(event) = lookup.selected(ctx).await? else { return Ok(false) };
    match (assess(ctx, event, at).await, task) {
        (Ok(Assessment::Answered), _) => Ok(true),
        // If the cluster assigns the indexes, the index is known only from the task.
        (_, Some(task)) => {
            // A former bundle's `is-answered` may be the bug that the active one fixes.
            if has_former_bundle(ctx, task) {
                let active = ctx.active_logic().ok_or(StepError::ActiveBundleNotLoaded)?;
                if !is_answered(active.as_ref(), &ctx.task(&task.spec), at).await? {
                    return Ok(false);
                }
            }
            let logic = ctx.logic_of(&task.spec).ok_or(StepError::BundleNotLoaded)?;
            let is_answered = is_answered(logic.as_ref(), &ctx.task(&task.spec), at).await?;
            Ok(is_answered && has_own_index(ctx, task).await?)
        }
        (assessed, None) => assessed.map(|_| false).map_err(StepError::Plugin),
    }
}

/// Whether a question that has an answer as of the block `seen` may be closed. No scan finds one behind the cursor again, so its answer
/// must be final.
async fn may_forget(
    ctx: &Arc<AvsContext>,
    lookup: &Lookup<'_>,
    task: Option<&Task>,
    seen: BlockRef,
) -> Result<bool, StepError> {
    let id = lookup.id;
    if !ctx.ledger.read(|state| state.queue.has_passed(id) && !state.is_intake_paused()) {
        return Ok(true);
    }
    let sightings = &ctx.sightings.answers;
    let first = match sightings.get(id) {
        Some(first) if ctx.chain.is_canonical(first).await? => first,
        _ => seen,
    };
    sightings.put(*id, first);
    let last_final = final_number(&*ctx.chain).await?;
    if first.number <= last_final || has_run_out(ctx, id).await? {
        return Ok(true);
    }
    // The endpoint may have pruned this block's state. The sighting then decides, once it is final.
    let at = ctx.chain.header_by_number(last_final).await?.ok_or(StepError::UnknownFinalBlock)?.block;
    Ok(has_answer(ctx, lookup, task, at).await.unwrap_or(false))
}

/// Whether the verdicts of a task's bundle no longer count.
fn has_former_bundle(ctx: &AvsContext, task: &Task) -> bool {
    ctx.ledger.read(|state| task.spec.bundle_digest != state.bundle)
}

/// Whether a reason is a bundle's verdict, which the next bundle may contradict.
pub(super) const fn is_verdict(why: Closing) -> bool {
    matches!(why, Closing::Rejected | Closing::Answered)
}

/// What the ledger must record about a checked question. `time` is that of its block, and `closing` comes with the count of
/// activations before the check.
pub(super) fn change_for(
    state: &State,
    id: QuestionId,
    time: Option<u64>,
    closing: Option<(u64, Closing)>,
    failure: Option<String>,
) -> Option<QueueChange> {
    let Some((activations, why)) = closing else {
        return Some(QueueChange::Defer { id, time: time?, reason: short_reason(&failure?) });
    };
    if !why.leaves_unanswered() && state.intake(&id) == Intake::New {
        return None;
    }
    if !is_verdict(why) {
        return Some(QueueChange::Close { id, why });
    }
    let reason =
        failure.or_else(|| Some(state.queue.waiting.get(&id)?.reason.clone())).unwrap_or_else(|| why.to_string());
    Some(QueueChange::Decline { activations, id, why, time: time?, reason: short_reason(&reason) })
}

/// Why the active bundle has no result for a trigger.
pub(super) fn refusal(ctx: &AvsContext, trigger: &TriggerId) -> Option<Refusal> {
    ctx.refusals.under(ctx.ledger.read(|state| state.bundle), trigger).map(|(_, refusal)| refusal)
}

/// Whether a task's index can belong to its event. A leader may have reused the index of an answered question.
async fn has_own_index(ctx: &AvsContext, task: &Task) -> Result<bool, StepError> {
    let index = task.spec.index;
    let block = task.spec.reference_block;
    let logic = ctx.logic_of(&task.spec).ok_or(StepError::BundleNotLoaded)?;
    let Ok(Some(new)) = task_of_event(ctx, &task.trigger, block, logic.as_ref()).await else { return Ok(false) };
    Ok(new.index.is_none_or(|contract_index| contract_index == index) && check_index(ctx, &task.spec).await.is_ok())
}

async fn is_rejected(ctx: &Arc<AvsContext>, lookup: &Lookup<'_>, task: Option<&Task>) -> Result<bool, StepError> {
    let id = lookup.id;
    if is_called_invalid(ctx, id).await? {
        return Ok(true);
    }
    match task {
        Some(task) if !has_former_bundle(ctx, task) => Ok(is_result_refused(ctx, task).await?
            && has_own_index(ctx, task).await?
            && !Box::pin(awaits_unlock(ctx, task)).await
            // A plugin may refuse because somebody else has answered. The question then waits until that is final.
            && !matches!(Box::pin(confirmed_answer(ctx, lookup, Some(task))).await, Ok(Some(_)))),
        Some(task) if task.is_unsettled() || !task.certificates.is_empty() => Ok(false),
        // The queue may also hold events that only an earlier plugin bundle subscribed to. Those count as rejected.
        _ => match lookup.selected(ctx).await? {
            Some(event) => {
                let head = ctx.chain.heads().borrow().block;
                Ok(assess(ctx, event, head).await? == Assessment::Unwanted)
            }
            None => {
                let feeds = feeds(ctx).await?;
                let is_listed = feeds.iter().any(|feed| feed.may_have(id));
                Ok(!is_listed || lookup.event(ctx).await?.is_some())
            }
        },
    }
}

/// Whether this operator signed under a former bundle, and the task's bundle may give another answer than the certified
/// one. The question must then stay open, because an unlock covers no declined question.
async fn awaits_unlock(ctx: &AvsContext, task: &Task) -> bool {
    if !ctx.ledger.read(|state| is_disposable(state, task)) {
        return false;
    }
    let spec = &task.spec;
    let Ok(own) = lock_status(ctx, task).await else { return true };
    if own.is_unlocked || !own.is_locked || own.bundle == Some(spec.bundle_digest) {
        return own.is_unlocked;
    }
    // This check repeats every few seconds, and a long call may cost money.
    if !ctx.response_time(spec.bundle_digest).is_zero() {
        return true;
    }
    let Some(logic) = ctx.logic_of(spec) else { return true };
    let call = dry_answer(ctx, logic.as_ref(), &task.trigger, spec);
    match ctx.env.timeout(DRY_RUN_TIMEOUT, call).await {
        Some(Ok(responses)) => responses.iter().any(|new| {
            let digest = ctx.signing_domain(spec).signed_digest(new.digest);
            task.certificates.get(&new.key).is_none_or(|certificate| certificate.digest != digest)
        }),
        Some(Err(error)) => error.is_transient(),
        None => true,
    }
}

/// Whether operators whose stake meets the thresholds reject a question as invalid. This node asks each member directly.
async fn is_called_invalid(ctx: &Arc<AvsContext>, id: &QuestionId) -> Result<bool, StepError> {
    let trigger = id.trigger(ctx.service.chain_id);
    let own = refusal(ctx, &trigger);
    // A leader polls the others only if its own plugin has refused the question.
    if own.is_none() && ctx.leads() {
        return Ok(false);
    }
    let counted = ctx.counted_members(Purpose::Accept).await;
    let (members, settings) = ctx.ledger.read(|state| {
        let up = state.members.iter().filter(|(node, member)| !member.down && counted.contains_key(*node));
        (up.map(|(node, member)| (*node, member.operator())).collect(), state.settings.clone())
    });
    let settings = settings.ok_or(StepError::NoSettings)?;
    // The polled head lets all questions share one read.
    let head = *ctx.chain.heads().borrow();
    let set = match ctx.reads.operator_sets.at(&scope_of(&settings), &head).await {
        Err(_) if own != Some(Refusal::Invalid) => return Ok(false),
        operators => operators?.set,
    };
    let trigger = &trigger;
    let rejects = |(node, _): (NodeId, _)| async move {
        if node == ctx.identity.node {
            return own == Some(Refusal::Invalid);
        }
        peers::ask::<messages::Rejects>(&ctx.group, node, trigger).await.unwrap_or(false)
    };
    let poll = peers::poll::enough_agree(members, rejects, |rejecting| {
        !rejecting.is_empty()
            && missing_stake(&set, &settings.quorums, rejecting.iter().map(|(_, operator)| *operator)).is_none()
    });
    Ok(poll.await)
}

/// Whether the plugin's `submit` returns a failure for a complete and valid result, or returns a transaction that the plugin's manifest
/// forbids.
async fn is_result_refused(ctx: &Arc<AvsContext>, task: &Task) -> Result<bool, StepError> {
    let logic = ctx.logic_of(&task.spec).ok_or(StepError::BundleNotLoaded)?;
    let is_complete = task.certificates.len() >= task.spec.keys_expected as usize;
    // The next attempt restores a set that the ledger has dropped.
    let has_set = ctx.ledger.read(|state| state.sets.contains_key(&task.spec.set_digest));
    let Some(submission) = logic.submission().filter(|_| is_complete && has_set) else { return Ok(false) };
    for certificate in task.certificates.values() {
        if certificate_fault(ctx, logic.as_ref(), &task.trigger, &task.spec, certificate).await?.is_some() {
            return Ok(false);
        }
    }
    let certificates = certificates(ctx, task).await?;
    let head = ctx.chain.heads().borrow().block;
    Ok(match catch_panic(submission.submit(&ctx.task(&task.spec), &certificates, true, head)).await? {
        SubmissionDecision::Fail(_) => true,
        SubmissionDecision::NotYet => false,
        SubmissionDecision::Submit(call) => {
            logic.check_transaction(&call).is_err_and(|error| !error.is_operator_policy())
        }
    })
}

/// Why a slot or request gets no further attempt. Unless `is_thorough`, the ledger's timestamp can rule out the deadline.
pub(super) async fn trigger_reason(queue: &Queue, id: TaskId, is_thorough: bool) -> Result<Option<Closing>, StepError> {
    let ctx = &queue.ctx;
    let waiting = ctx.ledger.read(|state| {
        let task = state.tasks.get(&id.0).filter(|task| task.id() == id && !task.is_unsettled())?;
        let waiting = state.queue.durable.retries.get(&task.trigger)?;
        Some((task.trigger.clone(), task.spec.reference_block, waiting.time, task.spec.bundle_digest == state.bundle))
    });
    let Some((trigger, block, claimed_time, has_active_bundle)) = waiting else { return Ok(None) };
    if is_slot_early(queue, &trigger) {
        return Ok(Some(Closing::Abandoned));
    }
    if ctx.ledger.read(State::deadline_ms).is_none() || is_slot_over(queue, &trigger).await {
        return Ok(Some(Closing::Deadline));
    }
    let now = ctx.chain.heads().borrow().timestamp;
    let is_overdue = |asked_at: u64| ctx.ledger.read(|state| state.is_past_deadline(asked_at, now));
    if is_thorough || is_overdue(claimed_time) {
        match block_time(ctx, block).await {
            Ok(asked_at) if is_overdue(asked_at) => return Ok(Some(Closing::Deadline)),
            Ok(_) => {}
            Err(StepError::UnknownBlock(_)) => return Ok(Some(Closing::Gone)),
            Err(error) => return Err(error),
        }
    }
    // A fix may accept the request. But invalid payloads must not fill the quota until their deadline.
    let is_invalid = has_active_bundle && queue.rejects(&trigger) && ctx.ledger.read(State::is_request_quota_tight);
    Ok((is_invalid && trigger.application_key().is_some()).then_some(Closing::Rejected))
}

/// Whether no honest leader can have used this slot yet. It must be given up, so that it can fire when it is due.
fn is_slot_early(queue: &Queue, trigger: &TriggerId) -> bool {
    let unix_ms = queue.health.agreed_time();
    let head = queue.ctx.chain.heads().borrow().block.number;
    let progress = SlotClock { unix_ms, head, pace: queue.ctx.chain.pace(), ready_block: None };
    match queue.ctx.active_logic().and_then(|logic| schedule_of(logic.source()?, trigger)) {
        Some((schedule, start)) => start > progress.horizon(&schedule),
        None => unix_ms.is_some_and(|now| trigger.begins_after(now.saturating_add(MAX_EARLY_MS))),
    }
}

/// Whether the next slot has begun, by this node's own plugin and clock.
async fn is_slot_over(queue: &Queue, trigger: &TriggerId) -> bool {
    let ctx = &queue.ctx;
    let TriggerId::Timer { name, start } = trigger else { return false };
    let Some(logic) = ctx.active_logic() else { return false };
    let unix_ms = queue.health.agreed_time();
    let schedule = logic.source().and_then(|source| schedule_of(source, trigger)).map(|(schedule, _)| schedule);
    let timer = logic.source().and_then(|source| source.timers().into_iter().find(|timer| timer.name == *name));
    let ready_block = SlotClock::read(ctx, schedule.as_slice(), unix_ms).await.ready_block;
    let current = match (schedule.as_ref().map(Period::of), timer) {
        (Some(Period::Cron(schedule)), _) => {
            unix_ms.and_then(|now| schedule.last_firing(now / 1000)).map(|time| time.saturating_mul(1000))
        }
        (Some(Period::Blocks(every)), _) => ready_block.map(|ready| ready - ready % every.max(1)),
        (None, Some(timer)) => unix_ms.map(|now| slot_at(timer.every, now).1),
        // Only the node whose configuration has this timer knows its period.
        (None, None) => ctx.ledger.read(|state| newest_slot(state, name)),
    };
    current > Some(*start)
}

/// Whether a task still needs its answer, by this node's own plugin, endpoint and clock.
pub(super) async fn needs_reopening(queue: &Queue, id: TaskId) -> Result<bool, StepError> {
    let ctx = &queue.ctx;
    let task = ctx
        .ledger
        .read(|state| state.tasks.get(&id.0).filter(|task| task.id() == id && state.may_reopen(task)).cloned());
    let Some(task) = task else { return Ok(false) };
    let logic = ctx.active_logic().ok_or(StepError::ActiveBundleNotLoaded)?;
    let Some(submission) = logic.submission() else { return Ok(false) };
    let head = *ctx.chain.heads().borrow();
    let is_overdue = ctx.ledger.read(|state| state.is_past_deadline(task.spec.reference_time, head.timestamp));
    if is_overdue || is_slot_over(queue, &task.trigger).await {
        return Ok(false);
    }
    let plugin_task = ctx.task(&task.spec);
    let is_answered = catch_panic(submission.is_answered(&plugin_task, head.block)).await;
    match is_answered {
        Err(error) if error.blame() == Blame::Node => Err(error.into()),
        verdict => Ok(verdict == Ok(false)),
    }
}
