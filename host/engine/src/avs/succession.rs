//! Plans the successor of a cluster that has lost its majority, from this node's copy of the ledger. The successor
//! is a new cluster, with a higher epoch, that inherits the settings, the active plugin bundle and the open questions (contract events that
//! are not answered on chain yet).

use std::time::Duration;

use eigenshift_engine_logic::triggers::{Period, plan_event};
use eigenshift_engine_logic::{Callbacks, Numbering, Schedule};
use eigenshift_engine_reads::event_log::{FeedPager, MergedPager};
use eigenshift_engine_reads::source_events::is_of_chain;
use eigenshift_ledger::queue::{Closing, Intake, Mark, Position, QuestionId, Queue, Waiting};
use eigenshift_ledger::state::{CLUSTER_INDEX_FLAG, first_index};
use eigenshift_ledger::{FIRST_RUNNABLE_VERSION, Phase, Settings, State, Task, majority};
use eigenshift_types::logic::{self, NewTask, TriggerPlan};
use eigenshift_types::{B256, BlockRef, CollectTree, Epoch, NodeId, Outcome, TaskIndex, TaskSpec};
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::AvsHandle;
use crate::Publication;
use crate::peers::poll::enough_agree;
use crate::peers::{self, messages};
use crate::questions::cursor::{first_open, skip_overdue};
use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::{Assessment, assess, find_event, is_answered};
use crate::tasks::sources::feeds::feeds;
use crate::tasks::sources::slots::SlotClock;

/// Maximum number of questions in each list of a report.
const MAX_LISTED: usize = 1000;
/// These two limits keep the successor's first log entry small enough. If they are exceeded, only the plugin's `is-answered` function
/// prevents the successor from reopening answered questions.
const MAX_MARKS: usize = 16_384;
const MAX_WAITING: usize = 2048;
/// The successor reads events in chain order, so each one behind the old cursor delays the new questions.
const MAX_RESCANNED_EVENTS: usize = 16_384;
const RESCAN_STEP_BLOCKS: u64 = 1_000;
/// For the search for the rescan's start. The operator's command waits meanwhile.
const RESCAN_SEARCH_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of tasks on which a recovery tests `is-answered`.
const MAX_SAMPLES: usize = 16;
/// Safety margin: how many task indices the lost members may have used beyond those that this node knows.
pub(super) const INDEX_MARGIN: TaskIndex = 1 << 23;

/// The initial state of a successor cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    pub epoch: Epoch,
    pub settings: Settings,
    pub bundle_digest: B256,
    pub publication: Option<Publication>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publisher_threshold: Option<u32>,
    pub start_block: u64,
    pub queue: Queue,
}

/// The questions that had no result when the majority was lost, as this node knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OpenAtLoss {
    /// Whether the successor will answer them. False if the plugin cannot tell which ones are already answered on chain.
    pub are_answered: bool,
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub count: usize,
    /// The oldest open questions, each as `BLOCK:LOG_INDEX` with the hash of the transaction that emitted the event.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<Vec<String>>))]
    pub oldest: Vec<(String, B256)>,
    /// The successor answers no question from before this block.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_block: Option<u64>,
}

pub(super) fn recovery_error(why: impl std::fmt::Display) -> RequestError {
    RequestCode::NoRecovery.error(why)
}

/// The ledger's queue, with each unsettled task turned into a question that waits for a new task.
fn inherited_queue(state: &State, from: Position) -> Queue {
    let mut queue = Queue { closed: Default::default(), ..state.queue.clone() };
    // The successor's scan takes over what a sweep has not checked yet.
    let mut durable = std::mem::take(&mut queue.durable);
    let mut cursor = durable.sweep.map_or(from, |sweep| sweep.min(from));
    queue.marks.append(&mut durable.history);
    for task in state.tasks.values() {
        let Some(id) = task.question_id() else { continue };
        if task.is_unsettled() {
            queue.waiting.entry(id).or_insert(Waiting { time: task.spec.reference_time, ..Waiting::default() });
        } else if !state.marks_events() && id.position >= from {
            queue.marks.insert(id.mark());
        }
    }
    // It also finds the questions that do not fit.
    while queue.waiting.len() > MAX_WAITING
        && let Some((id, _)) = queue.waiting.pop_last()
    {
        cursor = cursor.min(id.position);
        queue.marks.remove(&id.mark());
    }
    queue.cursor = Some(cursor);
    for waiting in queue.waiting.values_mut() {
        *waiting = Waiting {
            time: waiting.time,
            reason: "the cluster has lost its majority".to_owned(),
            ..Waiting::default()
        };
    }
    queue.marks = queue.marks.range((cursor.block, cursor.log_index, 0)..).take(MAX_MARKS).copied().collect_tree();
    queue
}

/// The marks behind the cursor of `queue`, except those of rejected questions.
fn earlier_marks(state: &State, queue: &Queue) -> impl DoubleEndedIterator<Item = Mark> {
    let cursor = queue.cursor.unwrap_or_default();
    let durable = &state.queue.durable;
    let marks = durable.history.range(..(cursor.block, cursor.log_index, 0));
    marks.copied().filter(move |mark| !durable.rejected_marks.contains(mark))
}

/// The earliest position from which `queue` can hold the mark of every handled question. Half of the ledger's marks
/// stay free for new questions.
fn rescan_floor(state: &State, queue: &Queue) -> Option<Position> {
    let max = MAX_MARKS.min(state.settings.as_ref()?.max_marks() / 2);
    let excess = earlier_marks(state, queue).nth_back(max.saturating_sub(queue.marks.len()));
    let fitting = excess.map(|(block, ..)| Position::start_of(block.saturating_add(1)));
    Some(state.queue.durable.floor?.max(fitting.unwrap_or_default()).min(queue.cursor?))
}

/// Moves the cursor back to `start`, at most to the [`rescan_floor`]. A successor inherits no floor: its sweeps reach
/// only the events that it has scanned itself.
fn rewind(state: &State, queue: &mut Queue, start: Position) {
    let Some(start) = rescan_floor(state, queue).map(|floor| floor.max(start)) else { return };
    let marks: Vec<Mark> =
        earlier_marks(state, queue).filter(|mark| (mark.0, mark.1) >= (start.block, start.log_index)).collect();
    queue.marks.retain(|mark| !state.queue.durable.rejected_marks.contains(mark));
    queue.marks.extend(marks);
    queue.cursor = Some(start);
}

/// The lowest start block with which no block schedule repeats a slot that it skips with `start_block`. `ready_block`
/// is the newest block whose slot can be due.
pub(super) fn first_without_repeated_slot(schedules: &[Schedule], ready_block: u64, start_block: u64) -> u64 {
    let slots = schedules.iter().filter_map(|schedule| match Period::of(schedule) {
        Period::Blocks(every) => Some(ready_block - ready_block.checked_rem(every)?),
        Period::Cron(_) => None,
    });
    slots.filter(|slot| *slot < start_block).max().map_or(0, |slot| slot + 1)
}

/// The newest rejected questions that fit into `queue`, and that its scan would miss. The successor attempts and
/// declines them again, so that a fix reopens them. `now` is a block timestamp.
fn rejected_questions(state: &State, queue: &Queue, now: u64) -> Vec<(QuestionId, Waiting)> {
    let can_reopen = |asked: u64| state.deadline_ms().is_some() && !state.is_past_deadline(asked, now);
    let reason = Closing::Rejected.to_string();
    let declined = state.queue.durable.declined.iter().rev();
    declined
        .filter(|(id, known)| known.why == Closing::Rejected && queue.has_passed(id) && can_reopen(known.time))
        .map(|(id, known)| (*id, Waiting { time: known.time, reason: reason.clone(), ..Waiting::default() }))
        .take(MAX_WAITING.saturating_sub(queue.waiting.len()))
        .collect()
}

impl AvsHandle {
    /// Fails unless the cluster has lost its majority or is halted, as far as this node can tell. Returns a member that has applied more
    /// than this node, with its applied index.
    async fn poll_survivors(&self) -> Result<Option<(NodeId, u64)>, RequestError> {
        let ctx = &self.ctx;
        let own = self.ctx.identity.node;
        let (members, voters) =
            self.read(|state| (state.members.keys().copied().collect::<Vec<_>>(), state.voters.clone()));
        let applied_requests = members.into_iter().filter(|node| *node != own).map(async |node| {
            let reply = peers::ask_within::<messages::Applied>(&ctx.group, node, &(), ctx.timeouts.down_after).await;
            Some((node, reply.ok()?))
        });
        let others: Vec<(NodeId, u64)> = join_all(applied_requests).await.into_iter().flatten().collect();
        let up = others.iter().map(|(node, _)| *node).chain([own]).filter(|node| voters.contains(node)).count();
        let leader = ctx.group.leadership().borrow().leader;
        let applied = self.read(|state| state.applied);
        let mut ahead = others.into_iter().filter(|(_, theirs)| *theirs > applied);
        if up < majority(voters.len()) && !leader.is_some_and(|leader| ctx.group.follows(leader)) {
            return Ok(ahead.next());
        }
        // The member that has halted the cluster still replies, so only what more than a third of the voters say counts.
        let malicious = voters.len() / 3;
        // Voters that have moved to the successor no longer reply.
        let is_halted = |voter| ctx.group.is_halted(voter);
        let gone = voters.len() - up;
        if is_halted(own).await
            && enough_agree(voters.clone(), is_halted, |halted| halted.len() + gone > malicious).await
        {
            return Ok(ahead.filter(|(node, _)| voters.contains(node)).nth(malicious));
        }
        Err(recovery_error(format_args!(
            "the cluster has not lost its majority: {up} of {} voters reply, and too few of them have been stalled for a minute; \
             `eigenshift status` says what is wrong with it. If a malicious member controls it, add --captured",
            voters.len()
        )))
    }

    /// Checks that this node may leave its cluster for a successor with this epoch.
    #[eigenshift_env::boxed]
    pub async fn check_successor(&self, epoch: Epoch) -> Result<(), RequestError> {
        self.poll_survivors().await?;
        if epoch <= self.ctx.identity.epoch {
            return Err(recovery_error(
                "that node is not in a successor of this cluster: its operator must run `eigenshift cluster recover --bootstrap`",
            ));
        }
        if first_index(epoch).is_none_or(|first| first < self.read(|state| state.next_index)) {
            return Err(recovery_error(
                "the successor would reuse task indices that this node may have signed: recover from this node instead",
            ));
        }
        Ok(())
    }

    /// Plans a successor, without side effects.
    #[eigenshift_env::boxed]
    pub async fn plan_successor(&self) -> Result<(Succession, OpenAtLoss), RequestError> {
        let ctx = &self.ctx;
        let applied = self.read(|state| state.applied);
        if let Some((node, peer_applied)) = self.poll_survivors().await? {
            return Err(recovery_error(format_args!(
                "node {node} has applied {peer_applied} log entries, and this one {applied}: run this command there, or stop that node"
            )));
        }
        let logic =
            ctx.active_logic().ok_or_else(|| RequestError::not_now("the active bundle is not loaded here yet"))?;
        let from = first_open(ctx).await?;
        let header = ctx.chain.head().await?;
        let head = header.block;
        let known = self.read(|state| {
            let highest_used_epoch =
                u64::from(state.next_index.saturating_add(INDEX_MARGIN) >> 24).max(ctx.identity.epoch.0);
            let queue = inherited_queue(state, from);
            // Survivors may run a release that does not know the newest version.
            let ledger_version = state.version().max(FIRST_RUNNABLE_VERSION);
            Some(Succession {
                epoch: Epoch(highest_used_epoch.saturating_add(1)),
                settings: Settings { ledger_version, ..state.settings.clone()? },
                bundle_digest: state.bundle,
                publication: state.publications.get(&state.bundle).cloned(),
                publisher_threshold: state.publisher_threshold,
                start_block: queue.waiting.keys().map(|id| id.position).chain(queue.cursor).min()?.block,
                queue,
            })
        });
        let mut plan = known.ok_or_else(|| {
            recovery_error("this node has never received the cluster's settings: recover from another one")
        })?;
        let is_split = logic.numbering() == Some(Numbering::Contract);
        if first_index(plan.epoch).is_none_or(|first| is_split && first >= CLUSTER_INDEX_FLAG) {
            return Err(recovery_error(
                "the task indices are used up: deploy a new service manager, and bootstrap a new cluster",
            ));
        }
        let mut open = OpenAtLoss::default();
        let newest = self.list_open_questions(&plan.queue, head.number, &mut open).await?;
        // The successor also meets the answered questions whose marks do not fit.
        let retained = self.read(|state| state.tasks.values().rev().find_map(Task::question_id));
        let newest = newest.or_else(|| retained.filter(|_| plan.queue.marks.len() >= MAX_MARKS));
        let are_answered = self.can_detect_answered_questions(logic.as_ref(), newest, head).await?;
        open.are_answered = are_answered;
        if !are_answered {
            plan.start_block = head.number.saturating_add(1);
            plan.queue = Queue { deadline_ms: plan.queue.deadline_ms, ..Queue::default() };
        }
        // Earlier questions come last, so that they can neither fail the recovery nor displace an open question. An
        // emptied queue has no cursor, and gets none. The lost members may have answered them under a later bundle.
        let sample = self.read(|state| {
            let rejected = rejected_questions(state, &plan.queue, header.timestamp).first().map(|(id, _)| *id);
            rejected.or(retained).or_else(|| state.queue.durable.declined.keys().next_back().copied())
        });
        if let Some(mut start) = plan.queue.cursor
            && (newest.is_some()
                || self.can_detect_answered_questions(logic.as_ref(), sample, head).await.unwrap_or(false))
        {
            let search = Box::pin(self.lower_rescan_start(logic.as_ref(), &plan, head, &mut start));
            let outcome = ctx.env.timeout(RESCAN_SEARCH_TIMEOUT, search).await;
            if !matches!(outcome, Some(Ok(true))) {
                let error = outcome.and_then(Result::err).map(|error| error.to_string());
                tracing::warn!(error, "the successor rereads no event from before block {}", start.block);
            }
            self.read(|state| {
                rewind(state, &mut plan.queue, start);
                let rejected = rejected_questions(state, &plan.queue, header.timestamp);
                plan.queue.waiting.extend(rejected);
            });
            let positions = plan.queue.waiting.keys().map(|id| id.position).chain(plan.queue.cursor);
            plan.start_block = positions.map(|position| position.block).fold(plan.start_block, u64::min);
        }
        open.start_block = Some(plan.start_block);
        Ok((plan, open))
    }

    /// Lowers `start` over the events within the deadline, in steps, so that a failure keeps the progress. It stops where
    /// the successor's scan would stall: at pruned logs or state, an unreadable source chain, or too many events.
    /// Returns false in the last case.
    async fn lower_rescan_start(
        &self,
        logic: &dyn Callbacks,
        plan: &Succession,
        head: BlockRef,
        start: &mut Position,
    ) -> Result<bool, StepError> {
        let ctx = &self.ctx;
        let Some(floor) = self.read(|state| rescan_floor(state, &plan.queue)) else { return Ok(true) };
        let schedules = logic.source().map(|source| source.schedules()).unwrap_or_default();
        let ready_block = SlotClock::read(ctx, &schedules, None).await.ready_block;
        let ready_block = ready_block.unwrap_or(plan.start_block.saturating_sub(1));
        let first = first_without_repeated_slot(&schedules, ready_block, plan.start_block);
        let floor = skip_overdue(ctx, floor.max(Position::start_of(first)), 0).await?;
        let feeds = feeds(ctx).await?;
        let mut pager = MergedPager::default();
        let mut events = 0;
        while *start > floor {
            let next = Position::start_of(start.block.saturating_sub(RESCAN_STEP_BLOCKS)).max(floor);
            let mut from = next;
            while from < *start {
                let page = pager.read(&*ctx.chain, &feeds, from, start.block, false).await?;
                events += page.events.len();
                if events > MAX_RESCANNED_EVENTS {
                    return Ok(false);
                }
                if let Some(oldest) = page.events.first()
                    && let Err(error) = assess(ctx, oldest, head).await
                    && error.is_transient()
                {
                    return Err(error.into());
                }
                from = Position::start_of(page.last_block.saturating_add(1));
            }
            *start = next;
        }
        Ok(true)
    }

    /// Whether `is-answered` will work in the successor. It will not if the cluster assigns the task indices and the contract stores
    /// answers by that index: the successor uses new indices, so an answered question that this node has missed would be signed again.
    async fn can_detect_answered_questions(
        &self,
        logic: &dyn Callbacks,
        open: Option<QuestionId>,
        head: BlockRef,
    ) -> Result<bool, RequestError> {
        let ctx = &self.ctx;
        if logic.submission().is_none() || open.is_none() {
            return Ok(logic.submission().is_some());
        }
        // The contract may have an answer for a task that is still unsettled in this node's ledger.
        let samples: Vec<(QuestionId, TaskSpec)> = self.read(|state| {
            let questions = || state.tasks.values().filter_map(|task| Some((task.question_id()?, task)));
            let answered =
                questions().rfind(|(_, task)| matches!(task.phase, Phase::Closed(Outcome::Finalized { .. })));
            let samples = answered.into_iter().chain(questions()).take(MAX_SAMPLES);
            samples.map(|(id, task)| (id, task.spec.clone())).collect()
        });
        // If one question's block is unreadable, try the next question instead of failing the recovery.
        let mut unreadable_question = None;
        let candidates = open.into_iter().chain(samples.first().map(|(id, _)| *id));
        // The cluster always numbers the tasks of a source chain, so there is no need to read that chain.
        for id in candidates.filter(|id| is_of_chain(id.position.log_index, None)) {
            let event = find_event(ctx, &id).await?;
            let Some((event, source)) = event.zip(logic.source()) else { continue };
            match plan_event(source, &event).await {
                // The contract assigns the task indices.
                Ok(TriggerPlan::Create(NewTask { index: Some(_), .. }) | TriggerPlan::Transact(_)) => return Ok(true),
                Err(error) if error.is_transient() => unreadable_question = Some((id, error)),
                _ => {}
            }
        }
        for (_, spec) in &samples {
            let renumbered = logic::Task { index: TaskIndex::MAX, ..ctx.task(spec) };
            if is_answered(logic, &renumbered, head).await? {
                return Ok(true);
            }
        }
        let Some((id, error)) = unreadable_question else { return Ok(false) };
        Err(RequestError::not_now(format!(
            "the plugin cannot read question {id}: {error}; try again, with an archive endpoint in `rpc` if its block is old"
        )))
    }

    /// Lists the waiting questions, and the events up to block `to` that have no task. The plugin is asked whether an event needs a task
    /// only for the first [`MAX_LISTED`] questions. Returns the last question that was listed.
    async fn list_open_questions(
        &self,
        queue: &Queue,
        to: u64,
        open: &mut OpenAtLoss,
    ) -> Result<Option<QuestionId>, RequestError> {
        let ctx = &self.ctx;
        let mut last = None;
        let mut add = |id: QuestionId| {
            last = if open.count < MAX_LISTED { Some(id) } else { last };
            open.count += 1;
            open.oldest.extend((open.count <= MAX_LISTED).then(|| (id.to_string(), id.tx)));
            open.count
        };
        let mut count = queue.waiting.keys().copied().map(&mut add).last().unwrap_or_default();
        for feed in feeds(ctx).await?.iter().filter(|feed| !feed.is_empty()) {
            // A source chain that is down must not prevent the recovery. The successor reads its events from the cursor on.
            let Ok(Some(to)) = feed.readable(&*ctx.chain, to).await else { continue };
            let mut pager = FeedPager::default();
            let mut from = queue.cursor.unwrap_or_default();
            while from.block <= to {
                let page = match pager.read_retained(&*ctx.chain, feed, from, to).await {
                    Err(_) if feed.source.is_some() => break,
                    page => page?,
                };
                for event in page.events {
                    let head = ctx.chain.heads().borrow().block;
                    let is_open = self
                        .read(|state| state.intake(&event.id) != Intake::Taken || state.task_of(&event.id).is_some());
                    if is_open
                        && !queue.waiting.contains_key(&event.id)
                        && (count >= MAX_LISTED
                            || !matches!(
                                assess(ctx, &event, head).await,
                                Ok(Assessment::Unwanted | Assessment::Answered)
                            ))
                    {
                        count = add(event.id);
                    }
                }
                from = Position::start_of(page.last_block.saturating_add(1));
            }
        }
        Ok(last)
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::durable::{Declined, Durable};
    use eigenshift_ledger::settings::Expiry;
    use eigenshift_testing::ledger::Sim;

    use super::*;

    #[test]
    fn a_successor_inherits_the_rejected_questions_that_a_fix_could_reopen() {
        let id = |block| QuestionId { position: Position::start_of(block), block_hash: B256::ZERO, tx: B256::ZERO };
        let mut state = Sim::with(|_| {}).state().clone();
        state.settings.as_mut().unwrap().expiry = Expiry::Ms(1_000);
        state.queue.deadline_ms = 9_000;
        for block in 1..=5 {
            let why = if block == 3 { Closing::Answered } else { Closing::Rejected };
            let declined = Declined { why, time: block, reason: String::new(), former: None };
            state.queue.durable.declined.insert(id(block), declined);
        }
        let blocks = |queue: &Queue| -> Vec<u64> {
            rejected_questions(&state, queue, 10).iter().map(|(id, _)| id.position.block).collect()
        };
        let mut queue = inherited_queue(&state, Position::start_of(5));
        assert_eq!(blocks(&queue), [4, 2], "1 is overdue, 3 is answered, and the scan finds 5");
        queue.waiting = (10..).take(MAX_WAITING - 1).map(|block| (id(block), Waiting::default())).collect();
        assert_eq!(blocks(&queue), [4], "open questions come first");
        assert!(blocks(&Queue::default()).is_empty(), "the successor starts after the head");
    }

    #[test]
    fn a_successor_rereads_the_events_behind_the_cursor_whose_marks_fit() {
        let mut state = Sim::with(|settings| settings.retention = 16).state().clone();
        state.queue.durable.floor = Some(Position::start_of(100));
        state.queue.durable.history = [(150, 0, 1), (160, 0, 1)].into();
        state.queue.marks = [(2_000, 0, 1), (2_001, 0, 1)].into();
        state.queue.durable.rejected_marks = [(160, 0, 1), (2_001, 0, 1)].into();
        let rewound = |state: &State, start| {
            let mut queue = inherited_queue(state, Position::start_of(2_000));
            rewind(state, &mut queue, Position::start_of(start));
            (queue.cursor.unwrap().block, Vec::from_iter(queue.marks.iter().map(|mark| mark.0)))
        };
        assert_eq!(rewound(&state, 0), (100, vec![150, 2_000]), "the scan finds the rejected questions again");
        assert_eq!(rewound(&state, 155), (155, vec![2_000]));
        state.queue.durable.history = (1_000..2_000).map(|block| (block, 0, 1)).collect();
        assert_eq!(rewound(&state, 0), (1_490, Vec::from_iter(1_490..=2_000)), "512 of 1,024 marks stay free");
        state.queue.durable.floor = None;
        assert_eq!(rewound(&state, 0).0, 2_000, "without a floor, the marks are incomplete");
    }

    #[test]
    fn rereading_repeats_no_slot_of_a_block_schedule() {
        let first =
            |every| first_without_repeated_slot(&[Schedule::Blocks { name: String::new(), every }], 2_500, 2_400);
        assert_eq!([1_000, 10, 0].map(first), [2_001, 0, 0]);
    }

    #[test]
    fn a_successor_scans_for_the_questions_that_it_does_not_inherit() {
        let id = |block| QuestionId { position: Position::start_of(block), block_hash: B256::ZERO, tx: B256::ZERO };
        let mut state = State::default();
        state.queue.waiting = (0..3_000).map(|block| (id(block), Waiting::default())).collect();
        state.queue.durable.history = (0..=3_000).map(|block| id(block).mark()).collect();
        let queue = inherited_queue(&state, Position::start_of(4_000));
        assert_eq!(queue.waiting.len(), MAX_WAITING);
        assert_eq!(queue.cursor, Some(Position::start_of(MAX_WAITING as u64)));
        assert_eq!(queue.durable, Durable::default());
        assert_eq!(Vec::from_iter(queue.marks), [id(3_000).mark()], "only the answered question keeps its mark");
        state.queue.durable.sweep = Some(Position::start_of(7));
        assert_eq!(inherited_queue(&state, Position::start_of(4_000)).cursor, state.queue.durable.sweep);
    }
}
