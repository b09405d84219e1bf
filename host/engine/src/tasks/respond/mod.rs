//! The operator's role: validate a task, sign a response, and deliver it. Runs on every node.
//!
//! # Layout
//! - this file: retries transient failures, and reports why there is no response. [`repeats`]: spaces the retries.
//! - `prepare`: has the authority check the task, and sign the plugin's responses or the locked ones.
//! - `long_call`: gets them from a slow plugin. [`release`]: cancels the long calls that nobody needs.
//! - [`deliver`]: sends them to the aggregator until they are certified.
//! - [`prune`]: prunes the signing guard.

pub(crate) mod deliver;
mod long_call;
mod prepare;
pub(crate) mod prune;
pub(crate) mod release;
pub(crate) mod repeats;

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_authority::refusal::{Blocker, NoResponse, Unsigned, call_failed};
use eigenshift_engine_diagnosis::Event;
use eigenshift_engine_diagnosis::causes::Cause;
use eigenshift_engine_logic::Callbacks;
use eigenshift_env::Backoff;
use eigenshift_ledger::command::ComplaintKind;
use eigenshift_ledger::queue::QuestionId;
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{State, Task, TriggerId};
use eigenshift_types::NodeId;
use eigenshift_types::logic::CallError;
use tokio::sync::watch;

use crate::bundles::Bundles;
use crate::context::AvsContext;
use crate::health::rules::{Evidence, Judgment};
use crate::tasks::duties::Destination;
use crate::tasks::observe::service::ObservationService;
use crate::tasks::respond::deliver::ResponseSender;
use crate::tasks::respond::repeats::Repeats;
use crate::tasks::sources::assess::{is_answered, is_past_deadline};
use crate::tasks::submit::is_disposable;
use crate::tasks::validate::complaints::complain;
use crate::tasks::validate::origin::OriginChecker;
use crate::tasks::verify::audit::Audit;

/// The delays before the further calls of a plugin that has trapped or exceeded a limit. The failure may depend on data
/// that changes, but each call may cost a web request, so the attempt gets no more calls than these.
const PLUGIN_RETRY_DELAYS: [Duration; 3] = [Duration::ZERO, Duration::from_secs(1), Duration::from_secs(10)];
/// In later attempts, the delay after a plugin's error grows to this multiple of the longest ordinary backoff.
const MAX_ERROR_DELAY_FACTOR: u32 = 6;

pub(crate) struct Responder {
    pub ctx: Arc<AvsContext>,
    pub courier: ResponseSender,
    pub bundles: Arc<Bundles>,
    pub observing: Arc<ObservationService>,
    pub origins: Arc<OriginChecker>,
    pub audit: Arc<Audit>,
    /// Called for a question that this node's plugin considers invalid or already answered.
    pub suggest_closing: Box<dyn Fn(QuestionId) + Send + Sync>,
    pub repeats: Repeats,
}

impl Responder {
    /// Signs this operator's response, then delivers it until it is certified.
    pub(crate) async fn respond(self: Arc<Self>, id: TaskId, mut destination: watch::Receiver<Destination>) {
        let ctx = &self.ctx;
        let index = id.0;
        let task = ctx.ledger.read(|state| state.live_task(index).filter(|task| task.id() == id).cloned());
        let Some(task) = task else { return };
        let mut backoff = ctx.timeouts.backoff();
        let arrived = ctx.now();
        let creator = ctx.ledger.read(|state| state.leader);
        let mut has_accused = false;
        ctx.report(Event::Working { task: &task, what: "its plugin has not returned a response yet" });
        let mut failures = 0;
        let mut has_repeated = false;
        let signed = loop {
            let mut unlocks = ctx.authority.guard().unlocks();
            destination.mark_unchanged();
            let prepared = Box::pin(self.prepare(&task, creator)).await;
            let has_failed = matches!(prepared, Err(Unsigned::PluginFailed(_) | Unsigned::WorkFailed(_)));
            let why = match prepared {
                Ok(signed) => break signed,
                Err(Unsigned::Refused(why)) => why,
                Err(Unsigned::InvalidObservations { why, is_retry, newest }) => {
                    self.observing.refuse(&task, is_retry, &why, newest).await
                }
                Err(Unsigned::PluginFailed(error)) => after_plugin_failure(error, &mut failures),
                Err(Unsigned::WorkFailed(error)) if self.is_last_attempt(&task) => NoResponse::later(error),
                Err(Unsigned::WorkFailed(error)) => {
                    let attempts = ctx.ledger.read(|state| state.queue.waiting_for(&task).map(|known| known.attempts));
                    after_work_failure(error, attempts.unwrap_or_default(), ctx.timeouts.retry_most)
                }
                Err(Unsigned::Pending(ticket)) => match self.await_long_call(&task, ticket, arrived).await {
                    Ok(()) => continue,
                    Err(why) => why,
                },
                Err(Unsigned::Blocked(blocker)) => {
                    self.report_blocker(&task, blocker);
                    tokio::select! {
                        biased;
                        Ok(()) = unlocks.changed() => continue,
                        // The other question may move to another index, or be reorged out.
                        () = ctx.env.clock.sleep(ctx.timeouts.retry_most), if blocker == Blocker::IndexTaken => continue,
                        // A certificate may have arrived.
                        changed = destination.changed() => if changed.is_ok() { continue } else { return },
                    }
                }
            };
            self.report_no_response(&task, &why);
            has_accused = has_accused || self.accuse_if_invalid(&task, creator, arrived, &why).await;
            if !wait(ctx, &task, why, &mut backoff).await {
                return;
            }
            if has_failed && !self.is_last_attempt(&task) {
                self.repeats.wait_for_turn(&ctx.env).await;
                has_repeated = true;
            }
        };
        if has_repeated {
            self.repeats.note_success();
        }
        self.bundles.shadows.offer(ctx, &task.spec, &signed);
        self.audit.signed(&task);
        let deliveries = signed.into_iter().map(|signed| self.courier.deliver(index, signed, destination.clone()));
        futures::future::join_all(deliveries).await;
    }

    /// Reports a task that is invalid or cannot be verified. Returns whether this node has accused its creator.
    async fn accuse_if_invalid(&self, task: &Task, creator: NodeId, arrived: Duration, why: &NoResponse) -> bool {
        let ctx = &self.ctx;
        let health = &self.audit.health;
        let waited = ctx.now().saturating_sub(arrived);
        let (why, unverified_for) = match why {
            NoResponse::Invalid(why) => (why.as_str(), None),
            NoResponse::Unconfirmed(why) => (why.as_str(), Some(waited)),
            NoResponse::UnknownBlock(_) => ("its reference block is not known", Some(waited)),
            _ => return false,
        };
        let found =
            |is_behind| Evidence::InvalidTask { creator, task: task.spec.index, why, unverified_for, is_behind };
        let mut verdict = health.report(found(None));
        if verdict == Judgment::CheckEndpoint {
            let is_behind = health.is_behind().await;
            verdict = health.report(found(Some(is_behind)));
        }
        let Judgment::Accuse(_, evidence) = verdict else { return false };
        complain(ctx, ComplaintKind::InvalidTask, Some(task.spec.index), evidence).await;
        true
    }

    /// Records whether this node's plugin has produced a response to a task.
    fn note_result(&self, task: &Task, error: Option<&CallError>) {
        let ctx = &self.ctx;
        let bundle = task.spec.bundle_digest;
        ctx.report(Event::Called { task, error });
        // An overloaded node has not tried yet.
        ctx.refusals.note_work(bundle, &task.trigger, error.filter(|error| **error != CallError::Busy), ctx.now());
    }

    /// Whether giving up on this attempt may lose the question.
    fn is_last_attempt(&self, task: &Task) -> bool {
        let head_time = self.ctx.chain.heads().borrow().timestamp;
        !self.ctx.ledger.read(|state| has_next_attempt(state, task, head_time))
    }

    fn report_blocker(&self, task: &Task, blocker: Blocker) {
        let ctx = &self.ctx;
        let text = format!("{blocker}: {}", blocker.remedy(ctx.ledger.read(|state| state.bundle)));
        let is_new = ctx.refusals.blocked.note(task, blocker);
        ctx.report(Event::Blocked { task, why: &text, is_new });
        if is_new {
            tracing::warn!(task = task.spec.index, "no response: {text}");
        }
    }

    /// Checks that a question is still open, and that the plugin has not asked for a delay in an earlier attempt.
    async fn check_question(&self, id: QuestionId, task: &Task, logic: &dyn Callbacks) -> Result<(), NoResponse> {
        let ctx = &self.ctx;
        let head = *self.ctx.chain.heads().borrow();
        if let Some(delay) = ctx.refusals.delay(&task.trigger, ctx.now()) {
            return Err(call_failed(CallError::RetryAfter(delay)));
        }
        if is_past_deadline(ctx, task) {
            return Err(NoResponse::never("the question's deadline has passed"));
        }
        let note = |error: &CallError| ctx.report(Event::Called { task, error: Some(error) });
        if is_answered(logic, &ctx.task(&task.spec), head.block).await.inspect_err(note).map_err(call_failed)? {
            (self.suggest_closing)(id);
            return Err(NoResponse::Answered);
        }
        Ok(())
    }

    /// Records and logs why there is no response. Logs a warning if this node will not retry, or if its operator has to act.
    fn report_no_response(&self, task: &Task, why: &NoResponse) {
        let ctx = &self.ctx;
        let index = task.spec.index;
        let bundle = task.spec.bundle_digest;
        let refused = |state: &State| state.bundle_reports.get(&bundle)?.refused.get(&ctx.identity.node).cloned();
        let wait = self.bundles.waiting.lock().get(bundle);
        let cause = match why {
            NoResponse::NotLoaded => wait.as_ref().map_or(Cause::Unapproved, |wait| wait.fault().cause),
            NoResponse::UnknownBlock(_) | NoResponse::Later(..) => Cause::Endpoint,
            NoResponse::Answered => Cause::Confirming,
            NoResponse::Unconfirmed(_) | NoResponse::Invalid(_) | NoResponse::Final(_) => Cause::TaskRefused,
        };
        let (text, should_warn) = match why {
            NoResponse::NotLoaded if wait.as_ref().is_some_and(|wait| wait.asks.is_some()) => {
                (format!("its operator has not approved the task's bundle: `eigenshift plugin approve {bundle}`"), true)
            }
            NoResponse::NotLoaded => match (wait, ctx.ledger.read(refused)) {
                (Some(wait), _) => (format!("the task's bundle {bundle} waits: {}", wait.reason()), true),
                (None, Some(why)) => (format!("it refuses the task's bundle {bundle}: {why}"), true),
                (None, None) => (format!("it has not loaded the task's bundle {bundle} yet"), false),
            },
            NoResponse::UnknownBlock(block) => (format!("its chain endpoint does not know block {block}"), false),
            NoResponse::Answered => ("the contract already has an answer".to_owned(), false),
            NoResponse::Later(why, _) | NoResponse::Unconfirmed(why) => (why.clone(), false),
            NoResponse::Final(why) | NoResponse::Invalid(why) => (why.clone(), true),
        };
        let is_final = matches!(why, NoResponse::Final(_) | NoResponse::Invalid(_));
        ctx.report(Event::NoResponse { task, cause, why: &text, is_final });
        if should_warn {
            tracing::warn!(task = index, "no response: {text}");
        } else {
            tracing::debug!(task = index, "no response yet: {text}");
        }
    }
}

/// Whether the cluster retries a task that expires within one `expiry` of `head_time`.
fn has_next_attempt(state: &State, task: &Task, head_time: u64) -> bool {
    let Some(Expiry::Ms(ms)) = state.settings.as_ref().map(|settings| settings.expiry) else { return false };
    let is_retried = match task.trigger {
        TriggerId::Event { .. } => state.deadline_ms().is_some(),
        _ => is_disposable(state, task),
    };
    is_retried && !state.is_past_deadline(task.spec.reference_time, head_time.saturating_add(ms / 1000))
}

/// `failures` counts the deterministic failures in this attempt.
fn after_plugin_failure(error: CallError, failures: &mut usize) -> NoResponse {
    let delay = PLUGIN_RETRY_DELAYS.get(*failures).copied();
    *failures += 1;
    match call_failed(error) {
        NoResponse::Later(why, _) if delay.is_some() => NoResponse::Later(why, delay),
        NoResponse::Later(why, _) => NoResponse::Final(why),
        why => why,
    }
}

/// A timeout ends this node's part in the attempt. After another error, the backoff resumes where the failed attempts
/// have left it.
fn after_work_failure(error: CallError, failed_attempts: u32, retry_most: Duration) -> NoResponse {
    if error == CallError::Deadline {
        return NoResponse::never(error);
    }
    let backoff = Backoff::new(retry_most, retry_most.saturating_mul(MAX_ERROR_DELAY_FACTOR));
    NoResponse::Later(error.to_string(), failed_attempts.checked_sub(1).map(|earlier| backoff.delay(earlier)))
}

/// Waits until the next attempt. Returns false if no attempt can succeed.
async fn wait(ctx: &AvsContext, task: &Task, why: NoResponse, backoff: &mut Backoff) -> bool {
    match why {
        NoResponse::NotLoaded => {
            // `changes` also reports when this node has loaded a plugin bundle.
            let mut changes = ctx.ledger.changes();
            while ctx.logic_of(&task.spec).is_none() {
                if changes.changed().await.is_err() {
                    return false;
                }
            }
        }
        NoResponse::UnknownBlock(_) => {
            let mut heads = ctx.chain.heads();
            let delay = backoff.next_delay();
            tokio::select! {
                // A new block cuts the backoff short, unless the backoff has reached its maximum. A Byzantine leader may reference a
                // nonexistent block, which this node would otherwise request at every new block.
                Ok(()) = heads.changed(), if delay < ctx.timeouts.retry_most => {}
                () = ctx.env.clock.sleep(delay) => {}
            }
        }
        NoResponse::Later(_, delay) => ctx.env.clock.sleep(delay.unwrap_or_default().max(backoff.next_delay())).await,
        NoResponse::Answered => ctx.env.clock.sleep(ctx.timeouts.retry_most).await,
        NoResponse::Unconfirmed(_) => ctx.env.clock.sleep(backoff.next_delay()).await,
        NoResponse::Final(_) | NoResponse::Invalid(_) => return false,
    }
    true
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    #[test]
    fn a_timeout_is_left_to_the_next_attempt_only_if_there_is_one() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let has_next = |key: &str, expiry, deadline_ms| {
            let mut state = sim.state().clone();
            state.settings.as_mut().unwrap().expiry = expiry;
            state.queue.deadline_ms = deadline_ms;
            let task = Task { trigger: TriggerId::Request { key: key.to_owned() }, ..state.tasks[&0].clone() };
            has_next_attempt(&state, &task, task.spec.reference_time)
        };
        let minute = Expiry::Ms(60_000);
        assert_eq!([0, 60_000, 600_000].map(|ms| has_next("application/a", minute, ms)), [false, false, true]);
        assert!(!has_next("application/a", Expiry::Blocks(5), 600_000));
        assert!(!has_next("administrator", minute, 600_000));
    }

    #[test]
    fn a_timeout_is_not_retried_in_its_attempt_and_errors_back_off_across_attempts() {
        let delay = |error, attempts| match after_work_failure(error, attempts, Duration::from_secs(5)) {
            NoResponse::Later(_, delay) => Some(delay.unwrap_or_default().as_secs()),
            _ => None,
        };
        assert_eq!(delay(CallError::Deadline, 0), None);
        let delays = [0, 1, 2, 99].map(|attempts| delay(CallError::Guest(String::new()), attempts));
        assert_eq!(delays, [0, 5, 10, 30].map(Some));
    }

    #[test]
    fn a_plugin_that_fails_deterministically_is_called_four_times_in_an_attempt() {
        let mut failures = 0;
        let errors = [CallError::Trap(String::new()), CallError::OutOfFuel, CallError::Memory, CallError::OutOfFuel];
        let is_final = |error| matches!(after_plugin_failure(error, &mut failures), NoResponse::Final(_));
        assert_eq!(errors.map(is_final), [false, false, false, true]);
    }
}
