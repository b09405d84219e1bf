//! Compares the answers that the ledger records with the finalized chain, which has the last word.
//!
//! Scans skip the events that have had a task, so a late reorg or a forged outcome could lose a question. A voter therefore
//! lets the ledger evict a task only after this check. After a restart, it resumes at its last report in the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_engine_logic::catch_panic;
use eigenshift_engine_logic::triggers::plan_event;
use eigenshift_engine_reads::confirmed::final_number;
use eigenshift_ledger::queue::{Closing, DEFAULT_DEADLINE_MS, Intake, QuestionId};
use eigenshift_ledger::{Phase, State, Task};
use eigenshift_types::logic::{self, Blame, TriggerPlan};
use eigenshift_types::{BlockRef, Outcome, TaskIndex};
use futures::{StreamExt, stream};

use super::next::{Action, View};
use super::state::Report;
use super::{MAX_CONCURRENT_CHECKS, Queue};
use crate::context::AvsContext;
use crate::context::sightings::FinalEnds;
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::{block_time, find_event};

/// As many as the ledger has marks for events that are not final.
const MAX_ANSWERS: usize = 65_536;
const MAX_ANSWERS_PER_JOB: usize = 64;
/// An answer is lost if this many checks have missed it, and its task is evicted or past its deadline.
const MAX_MISSES: u8 = 3;
/// After this many checks, each further one waits for twice as many blocks.
const CHECKS_WITHOUT_BACKOFF: u8 = 16;
const MAX_BACKOFF_BLOCKS: u64 = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Answer {
    /// It is checked once this block is final: that of its receipt, or this node's head, plus any backoff.
    block: u64,
    id: QuestionId,
    index: Option<TaskIndex>,
    /// A value of `State::ends` from before its task ended. None if the answer is somebody else's.
    ends: Option<u64>,
    checks: u8,
    misses: u8,
}

impl Answer {
    fn task(self, state: &State) -> Option<&Task> {
        state.tasks.get(&self.index?).filter(|task| task.question_id() == Some(self.id))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finality {
    /// The answer is final, or there is nothing to check.
    Settled,
    Unknown,
    Missing,
}

/// The answers that this voter has seen in the ledger, but not yet in a final block.
#[derive(Default)]
pub(super) struct Unconfirmed {
    answers: BTreeSet<Answer>,
    checked: Vec<(Answer, Finality)>,
    /// How many answers have each value of [`Answer::ends`].
    held: BTreeMap<u64, usize>,
    /// The ledger's counts of ended tasks and of closed questions at the last call of `see`.
    seen: Option<(u64, u64)>,
}

/// The block of the task's receipt, if it has one.
const fn mined_in(task: &Task) -> Option<u64> {
    if let Phase::Closed(Outcome::Finalized { block, .. }) = task.phase { Some(block.number) } else { None }
}

fn is_overdue(state: &State, task: &Task, now: u64) -> bool {
    now.saturating_sub(task.spec.reference_time) >= state.deadline_ms().unwrap_or(DEFAULT_DEADLINE_MS) / 1000
}

impl Unconfirmed {
    pub fn note(&mut self, answer: Answer, finality: Finality) {
        if self.answers.remove(&answer) {
            self.checked.push((answer, finality));
        }
    }

    fn insert(&mut self, answer: Answer) {
        if self.answers.insert(answer)
            && let Some(ends) = answer.ends
        {
            *self.held.entry(ends).or_default() += 1;
        }
    }

    fn release(&mut self, answer: Answer) {
        if let Some(ends) = answer.ends
            && let Some(count) = self.held.remove(&ends).filter(|count| *count > 1)
        {
            self.held.insert(ends, count - 1);
        }
    }

    /// Up to where this voter may report ended tasks as verified. `reported` is its last report.
    pub fn final_ends(&self, reported: u64) -> FinalEnds {
        match self.held.range(reported..).next() {
            Some((ends, _)) => FinalEnds { ends: *ends, is_held: true },
            None => FinalEnds { ends: self.seen.map_or(0, |(ends, _)| ends), is_held: false },
        }
    }

    /// Adds the ledger's new answers, and returns what follows from the checks so far. Does no I/O.
    pub fn see(&mut self, state: &State, view: &View<'_>) -> Vec<Action> {
        let queue = &state.queue;
        let seen = self.seen.take();
        if view.is_voter {
            self.seen = Some((state.ends, queue.closings));
            let (ends, closings) = seen.unwrap_or((view.reported_ends, queue.closings));
            let own = state.ended_since(ends).filter(|task| seen.is_some() || !is_overdue(state, task, view.head_time));
            let own = own.filter_map(|task| {
                Some((mined_in(task)?.min(view.head), task.question_id()?, Some(task.spec.index), Some(ends)))
            });
            let closed = queue.closed.iter().rev().zip(closings..queue.closings).map(|(closed, _)| closed);
            let foreign = closed.filter(|closed| closed.why == Closing::Answered);
            for (block, id, index, ends) in own.chain(foreign.map(|closed| (view.head, closed.id, closed.task, None))) {
                self.insert(Answer { block, id, index, ends, checks: 0, misses: 0 });
            }
        }
        let mut actions = Vec::new();
        for (answer, finality) in std::mem::take(&mut self.checked) {
            self.release(answer);
            let id = answer.id;
            // An answer that is not settled may be open again, or a scan will find it.
            if finality == Finality::Settled || state.intake(&id) != Intake::Taken || state.task_of(&id).is_some() {
                continue;
            }
            let is_missing = finality == Finality::Missing;
            let misses = answer.misses.saturating_add(is_missing.into());
            let task = answer.task(state).filter(|task| mined_in(task).is_some());
            let can_be_sent = task.is_some_and(|task| !is_overdue(state, task, view.head_time));
            if misses >= MAX_MISSES && !can_be_sent {
                actions.push(Action::ReportLoss(id));
                continue;
            }
            actions.extend(task.filter(|_| is_missing).map(|task| Action::Dispute(task.spec.index)));
            let checks = answer.checks.saturating_add(1);
            let backoff = 2u64.saturating_pow(checks.saturating_sub(CHECKS_WITHOUT_BACKOFF).into());
            let block = view.head.saturating_add(backoff.min(MAX_BACKOFF_BLOCKS));
            self.insert(Answer { block, ends: answer.ends.filter(|_| can_be_sent), checks, misses, ..answer });
        }
        // Those that are due last give way, so that answers which cannot be checked do not displace new ones.
        while self.answers.len() > MAX_ANSWERS
            && let Some(answer) = self.answers.pop_last()
        {
            self.release(answer);
        }
        actions
    }

    pub fn oldest(&self) -> Option<Vec<Answer>> {
        (!self.answers.is_empty()).then(|| self.answers.iter().take(MAX_ANSWERS_PER_JOB).copied().collect())
    }
}

/// Checks those of the answers whose blocks are final. Returns the delay until the next ones are checked.
pub(super) async fn confirm(queue: &Queue, mut answers: Vec<Answer>) -> Result<Duration, StepError> {
    let ctx = &queue.ctx;
    let last_final = final_number(&*ctx.chain).await?;
    answers.retain(|answer| answer.block <= last_final);
    let mut settled = 0;
    if !answers.is_empty() {
        let at = ctx.chain.header_by_number(last_final).await?.ok_or(StepError::UnknownFinalBlock)?.block;
        let checks = stream::iter(answers)
            .map(async |answer| (answer, check(ctx, answer, at).await.unwrap_or(Finality::Unknown)));
        for (answer, finality) in checks.buffered(MAX_CONCURRENT_CHECKS).collect::<Vec<_>>().await {
            settled += usize::from(finality == Finality::Settled);
            queue.report(Report::Finality(answer, finality));
        }
    }
    Ok(if settled > MAX_ANSWERS_PER_JOB / 2 { ctx.timeouts.tick } else { ctx.timeouts.scan_interval() })
}

async fn check(ctx: &AvsContext, answer: Answer, last_final: BlockRef) -> Result<Finality, StepError> {
    let reference_block = answer.id.block();
    let spec = ctx.ledger.read(|state| Some(answer.task(state)?.spec.clone()));
    let (logic, task) = match spec.and_then(|spec| Some((ctx.logic_of(&spec)?, ctx.task(&spec)))) {
        Some(retained) => retained,
        None => {
            let logic = ctx.active_logic().ok_or(StepError::ActiveBundleNotLoaded)?;
            let Some((source, event)) = logic.source().zip(find_event(ctx, &answer.id).await?) else {
                return Ok(Finality::Settled);
            };
            let TriggerPlan::Create(new) = plan_event(source, &event).await? else { return Ok(Finality::Settled) };
            let index = new.index.or(answer.index).unwrap_or(TaskIndex::MAX);
            let reference_time = block_time(ctx, reference_block).await?;
            (
                logic,
                logic::Task {
                    index,
                    request: new.request,
                    service: ctx.service.clone(),
                    reference_block,
                    reference_time,
                },
            )
        }
    };
    let Some(submission) = logic.submission() else { return Ok(Finality::Settled) };
    let is_final = catch_panic(submission.is_answered(&task, last_final)).await;
    if is_final == Ok(true) || !ctx.chain.is_canonical(reference_block).await? {
        return Ok(Finality::Settled);
    }
    let head = ctx.chain.heads().borrow().block;
    Ok(match catch_panic(submission.is_answered(&task, head)).await {
        Ok(false) => Finality::Missing,
        Ok(true) if is_final.is_ok() => Finality::Unknown,
        Err(error) if error.blame() == Blame::Node => Finality::Unknown,
        // The endpoint has pruned the final block's state, or the plugin cannot tell.
        _ => Finality::Settled,
    })
}
