//! Compares a contract's open questions with the ledger, and finds out why the cluster does not work on some.

use std::collections::{BTreeMap, BTreeSet};

use alloy_sol_types::SolEvent;
use eigenshift_engine_diagnosis::counters::{Counter, EXPIRED};
use eigenshift_engine_diagnosis::tally::{MissCause, MissedQuestions};
use eigenshift_engine_reads::feed::{Event, Feed};
use eigenshift_ledger::queue::{Closing, Intake, Position, QuestionId};
use eigenshift_ledger::{Phase, State, Task};
use eigenshift_types::avs_base::Asked;
use eigenshift_types::{Address, BlockRef, Bytes, EventLog, Outcome};

use super::book::Entry;
use super::reader::Reader;
use crate::context::AvsContext;
use crate::context::blocks::polled_confirmed_number;
use crate::questions::Queue;
use crate::questions::state::Report;
use crate::tasks::errors::StepError;
use crate::tasks::sources::assess::{Assessment, assess_or_refuse, find_event};
use crate::tasks::sources::feeds::feeds;

/// Questions about which one round asks the plugin.
const MAX_ASSESSMENTS: usize = 1024;
/// After this many questions that the plugin wants, the later ones count as a backlog, which the intake has yet to read.
const MAX_WANTED: usize = 8;

/// The questions that the cluster is working on, or has rejected or given up. `head` is the block of the contract's count.
pub(super) fn accounted(state: &State, head: u64) -> impl Iterator<Item = QuestionId> {
    let queue = &state.queue;
    let is_under_way = move |task: &&Task| match &task.phase {
        Phase::Closed(Outcome::Finalized { block, .. }) => task.disputed || block.number > head,
        // Another program sends the results of this AVS.
        Phase::Closed(outcome) => *outcome == Outcome::Done,
        _ => true,
    };
    let running = state.tasks.values().filter(is_under_way).filter_map(Task::question_id);
    let rejected = queue.durable.declined.iter().filter(|(_, declined)| declined.why == Closing::Rejected);
    let given_up = queue.closed.iter().filter(|closed| closed.why.leaves_unanswered()).map(|closed| closed.id);
    running.chain(queue.waiting.keys().copied()).chain(rejected.map(|(id, _)| *id)).chain(given_up)
}

/// What [`examine`] has found.
#[derive(Default)]
pub(super) struct Examination {
    pub missed: Vec<MissedQuestions>,
    /// The first question that the cursor must not pass.
    pub hold: Option<Position>,
    /// Whether questions remain that the plugin has yet to assess.
    pub has_more: bool,
}

/// Sets the cause of each open question that is not in `accounted`.
pub(super) async fn examine(
    queue: &Queue,
    reader: &mut Reader,
    accounted: &BTreeSet<QuestionId>,
) -> Result<Examination, StepError> {
    let ctx = &queue.ctx;
    let head = reader.head;
    let (start, cursor, sweeps) = ctx.ledger.read(|state| {
        let start = Position::start_of(state.start_block());
        let sweeps = state.deadline_ms().is_some();
        (start, state.queue.cursor.unwrap_or(start), sweeps)
    });
    let mut suspects = Vec::new();
    for (index, entry) in &mut reader.book.entries {
        let is_overdue = ctx.ledger.read(|state| state.is_past_deadline(entry.asked_at, head.timestamp));
        if entry.is_open(head.timestamp) && !is_overdue && !entry.id.is_some_and(|id| accounted.contains(&id)) {
            suspects.push((*index, entry));
        } else {
            entry.cause = None;
        }
    }
    let mut found = Examination::default();
    if suspects.is_empty() {
        return Ok(found);
    }
    let feeds = feeds(ctx).await?;
    let confirmed = polled_confirmed_number(ctx).await?;
    let mut missed: BTreeMap<MissCause, Vec<u32>> = BTreeMap::new();
    let mut assessments = 0;
    let mut wanted = 0;
    for (index, entry) in suspects {
        match entry.id {
            Some(id) if is_unsubscribed(&feeds, &stand_in(reader.contract, id)) => continue,
            _ if entry.cause.is_some() || entry.confirmed_at.is_none() => {}
            _ if *entry.blocks.end() < start.block => entry.cause = Some(MissCause::BeforeStart),
            None => entry.cause = Some(MissCause::NoEvent),
            Some(id) if !stand_in(reader.contract, id).is_selected(&feeds) => entry.cause = Some(MissCause::Filtered),
            Some(id) if Some(id.position.block) > confirmed || wanted >= MAX_WANTED => {}
            Some(_) if assessments >= MAX_ASSESSMENTS => found.has_more = true,
            Some(id) => {
                entry.cause = Box::pin(verdict(queue, id, head.block)).await?;
                assessments += 1;
                wanted += usize::from(entry.cause.is_none());
            }
        }
        if let Some(cause) = entry.cause {
            missed.entry(cause).or_default().push(index);
        }
        if holds_cursor(entry, start, cursor, sweeps) {
            found.hold = found.hold.or(Some(entry.position().max(cursor)));
        }
    }
    found.missed = missed.iter().map(|(cause, indexes)| MissedQuestions::new(*cause, indexes)).collect();
    Ok(found)
}

/// Whether the cursor waits for a question that the ledger does not account for. `sweeps` says whether the next plugin version will get
/// to see the events that this one ignores. A plugin may do that on purpose, and every rescan starts at the cursor.
fn holds_cursor(entry: &Entry, start: Position, cursor: Position, sweeps: bool) -> bool {
    let last = entry.id.map_or(Position { block: *entry.blocks.end(), log_index: u32::MAX }, |id| id.position);
    last >= cursor.max(start) && !(sweeps && entry.cause == Some(MissCause::Ignored))
}

/// Raises an alert for the questions that have expired unaccounted for. They may never have been named: the node may
/// have been down, or the response window may be shorter than a round.
pub(super) async fn report_expired(ctx: &AvsContext, contract: Address, expired: &[(u32, Option<QuestionId>)]) {
    if expired.is_empty() {
        return;
    }
    let feeds = feeds(ctx).await.unwrap_or_default();
    let is_wanted = |id: &Option<QuestionId>| !id.is_some_and(|id| is_unsubscribed(&feeds, &stand_in(contract, id)));
    let indexes: Vec<u32> = expired.iter().filter(|(_, id)| is_wanted(id)).map(|(index, _)| *index).collect();
    if !indexes.is_empty() {
        indexes.iter().for_each(|_| ctx.counters().add(Counter::Question, EXPIRED));
        let names = MissedQuestions::new(MissCause::Unknown, &indexes).names();
        tracing::warn!(
            "these questions of {contract} have expired without an answer, and must be asked again: {names}"
        );
    }
}

/// As much of a question's event as filters look at.
fn stand_in(address: Address, id: QuestionId) -> Event {
    let topics = vec![Asked::SIGNATURE_HASH];
    let log =
        EventLog { address, topics, data: Bytes::new(), block: id.block(), tx: id.tx, index: id.position.log_index };
    Event { id, chain_id: None, log }
}

/// Whether the manifest's subscriptions exclude an event.
fn is_unsubscribed(feeds: &[Feed], event: &Event) -> bool {
    feeds.iter().any(|feed| feed.source.is_none() && !feed.is_in_bounds(&event.log))
}

/// Asks the plugin about a question that has no answer after the block `at`. None if it can still get a task or a record.
async fn verdict(queue: &Queue, id: QuestionId, at: BlockRef) -> Result<Option<MissCause>, StepError> {
    let ctx = &queue.ctx;
    let Some(event) = find_event(ctx, &id).await? else { return Ok(None) };
    let assessed = assess_or_refuse(ctx, &event, at).await;
    // The question may have got its task during this round.
    let is_forgotten =
        |state: &State| state.intake(&id) == Intake::Taken && !accounted(state, at.number).any(|known| known == id);
    Ok(match assessed {
        Ok(Assessment::Unwanted) => Some(MissCause::Ignored),
        Ok(Assessment::Answered) => Some(MissCause::CalledAnswered),
        _ if ctx.ledger.read(is_forgotten) => Some(MissCause::Forgotten),
        _ => {
            // The endpoint may omit the event again when the cursor's check reads it.
            if ctx.leads() && ctx.ledger.read(|state| state.intake(&id) == Intake::New && !state.is_intake_paused()) {
                queue.report(Report::Missed(None, id, "the leader's scan has missed its event".to_owned()));
            }
            None
        }
    })
}

#[cfg(test)]
mod tests {
    use eigenshift_types::B256;

    use super::*;

    #[test]
    fn the_cursor_waits_only_for_questions_that_it_could_still_lose() {
        let at = Position::start_of;
        let id = QuestionId { position: at(20), block_hash: B256::ZERO, tx: B256::ZERO };
        let known = Entry { id: Some(id), blocks: 20..=20, asked_at: 0, deadline: 0, confirmed_at: None, cause: None };
        let holds = |entry: &Entry, start, cursor, sweeps| holds_cursor(entry, at(start), at(cursor), sweeps);
        assert_eq!([20, 21].map(|cursor| holds(&known, 0, cursor, true)), [true, false]);
        assert_eq!([20, 21].map(|start| holds(&known, start, 0, true)), [true, false]);
        let omitted = Entry { id: None, blocks: 10..=30, ..known.clone() };
        assert_eq!([30, 31].map(|cursor| holds(&omitted, 0, cursor, true)), [true, false]);
        let ignored = Entry { cause: Some(MissCause::Ignored), ..known };
        assert_eq!([false, true].map(|sweeps| holds(&ignored, 0, 0, sweeps)), [true, false]);
    }
}
