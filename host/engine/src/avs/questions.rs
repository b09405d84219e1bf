//! The status of open questions, and the operator's commands to retry or abandon them. A question is a contract event that becomes a task.
//! After a failed attempt it is *waiting*: the leader retries it after a backoff.

use std::collections::BTreeMap;

use eigenshift_ledger::queue::{Closed, Closing, QuestionId, Waiting, short_reason};
use eigenshift_ledger::{Command, Phase, State, TriggerId, majority};
use eigenshift_types::TaskIndex;
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::AvsHandle;
use super::unlock::{BlockedQuestion, UnlockScope};
use crate::peers::messages;
use crate::replication::ledger::CommandError;
use crate::rpc::requests::{RequestCode, RequestError};
use crate::status::blockers::{Stakes, of_reason};
use crate::status::{
    BlockedStatus, Cause, ClosedQuestion, ClosedTrigger, DeclinedQuestion, LongCallsStatus, QuestionStatus, Questions,
    QuestionsStatus, SweepStatus, WaitingTrigger,
};
use crate::tasks::create::TriggerError;
use crate::tasks::create::admission::{lacks_funds, lacks_stake};
use crate::telemetry::counters::Counter;

/// Maximum number of questions in [`QuestionsStatus::oldest`].
const MAX_LISTED: usize = 10;
/// Maximum length of [`Questions::open`], and of its other lists. Clients read replies of up to 4 MiB.
const MAX_OPEN: usize = 2048;
const MAX_OTHERS: usize = 256;
/// Each vote to abandon a question is a log entry.
const MAX_VOTES_PER_CALL: usize = 256;
const MAX_CONCURRENT_VOTES: usize = 8;

/// Identifies a waiting question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum QuestionName {
    /// The index of the question's task.
    Task(u32),
    /// The event's block number and log index.
    Event(u64, u32),
}

fn find_waiting(state: &State, name: QuestionName) -> Result<QuestionId, RequestError> {
    let found = state.queue.waiting.iter().find(|(id, waiting)| match name {
        QuestionName::Task(index) => waiting.task == Some(index),
        QuestionName::Event(block, log_index) => (id.position.block, id.position.log_index) == (block, log_index),
    });
    let why = if !state.rules().has_question_queue() {
        "questions wait only on ledger version 4 or later: run `eigenshift cluster upgrade`"
    } else {
        "no such question is waiting; `eigenshift task questions` lists those that are. A closed question is never retried"
    };
    found.map(|(id, _)| *id).ok_or_else(|| RequestCode::UnknownQuestion.error(why))
}

/// The questions whose first attempt is running, described like waiting ones.
fn first_attempts(state: &State) -> Vec<(QuestionId, Waiting)> {
    let questions = state.unsettled_tasks().filter_map(|task| {
        let id = QuestionId::of_task(task).filter(|id| !state.queue.waiting.contains_key(id))?;
        let reason = match task.phase {
            Phase::Open if task.certificates.is_empty() => "its task waits for signatures",
            Phase::Open => "its result waits for a transaction",
            _ => "its transaction waits for confirmation",
        };
        let time = task.spec.reference_time;
        Some((id, Waiting { time, task: Some(task.spec.index), reason: reason.to_owned(), ..Waiting::default() }))
    });
    questions.collect()
}

/// A request's idempotency key is not public.
fn trigger_name(trigger: &TriggerId) -> String {
    match trigger {
        TriggerId::Timer { name, start } => format!("slot {start} of {name}"),
        _ => "request".to_owned(),
    }
}

/// One pass over the open questions. It counts all of them, and lists only the first.
#[derive(Default)]
struct Survey {
    total: usize,
    open: Vec<QuestionStatus>,
    triggers: Vec<WaitingTrigger>,
    blocked: BTreeMap<Cause, BlockedStatus>,
}

impl Survey {
    /// `guarded` is what this node's guard refuses. `obstacle` says why this node could not start an attempt.
    fn of<'a>(
        state: &'a State,
        stakes: &Stakes<'a>,
        guarded: &[BlockedQuestion],
        obstacle: impl Fn(&QuestionId) -> Option<String>,
        now: u64,
        limit: usize,
    ) -> Self {
        let guarded: BTreeMap<TaskIndex, _> = guarded.iter().map(|blocked| (blocked.task, blocked)).collect();
        let of_task = |index: TaskIndex| {
            if let Some(remedy) = stakes.departed(state.tasks.get(&index)?) {
                return Some((Cause::DepartedStake, remedy));
            }
            let blocked = *guarded.get(&index)?;
            let cause = match blocked.scope {
                Some(UnlockScope::From(_)) => Cause::LockedAnswer,
                Some(UnlockScope::Table(_)) => Cause::DepartedStake,
                Some(UnlockScope::LostGuard) => Cause::LostGuard,
                None => of_reason(&blocked.reason).map_or(Cause::Other, |(cause, _)| cause),
            };
            Some((cause, blocked.remedy.as_str()))
        };
        let first = first_attempts(state);
        let mut all: Vec<_> =
            state.queue.waiting.iter().chain(first.iter().map(|entry| (&entry.0, &entry.1))).collect();
        all.sort_by_key(|(id, _)| *id);
        let mut survey = Self { total: all.len(), ..Self::default() };
        for (id, waiting) in all {
            let is_running = waiting.task.is_some_and(|task| state.unsettled.contains(&task));
            let obstacle = obstacle(id).filter(|_| !is_running);
            let reason = obstacle.as_deref().unwrap_or(&waiting.reason);
            let blocker = waiting.task.and_then(of_task).or_else(|| of_reason(reason).filter(|_| !is_running));
            survey.count(blocker, || id.to_string());
            if survey.open.len() < limit {
                let refusal = waiting.task.and_then(|task| guarded.get(&task));
                survey.open.push(QuestionStatus {
                    id: id.to_string(),
                    tx: id.tx,
                    task: waiting.task,
                    age_seconds: now.saturating_sub(waiting.time),
                    attempts: waiting.attempts,
                    is_running,
                    reason: short_reason(refusal.map_or(reason, |refusal| refusal.reason.as_str())),
                    abandoned_by: waiting.abandoned_by.iter().copied().collect(),
                    cause: blocker.map(|(cause, _)| cause),
                    remedy: blocker.map(|(_, remedy)| remedy.to_owned()),
                });
            }
        }
        for (trigger, waiting) in &state.queue.durable.retries {
            let blocker = waiting.task.and_then(of_task);
            survey.count(blocker, || format!("task {}", waiting.task.unwrap_or_default()));
            if survey.triggers.len() < limit.min(MAX_OTHERS) {
                survey.triggers.push(WaitingTrigger {
                    name: trigger_name(trigger),
                    task: waiting.task,
                    attempts: waiting.attempts,
                    reason: waiting.reason.clone(),
                    cause: blocker.map(|(cause, _)| cause),
                    remedy: blocker.map(|(_, remedy)| remedy.to_owned()),
                });
            }
        }
        survey
    }

    fn count(&mut self, blocker: Option<(Cause, &str)>, name: impl FnOnce() -> String) {
        let Some((cause, remedy)) = blocker else { return };
        let new = || BlockedStatus { cause, count: 0, oldest: name(), remedy: remedy.to_owned() };
        self.blocked.entry(cause).or_insert_with(new).count += 1;
    }
}

fn sweep_status(state: &State) -> Option<SweepStatus> {
    let queue = &state.queue;
    let cursor = queue.cursor.map_or(state.start_block(), |cursor| cursor.block);
    (state.rules().sweeps_on_activation() && state.deadline_ms().is_some()).then(|| SweepStatus {
        floor: queue.durable.floor.map_or(cursor, |floor| floor.block),
        next: queue.durable.sweep.map(|sweep| sweep.block),
        cursor,
    })
}

/// Describes a cause that blocks all questions (too few funds or too little stake), if the ledger shows one.
fn common_blocker(state: &State) -> Option<String> {
    let up = state.members.values().filter(|member| !member.down).map(|member| member.operator());
    lacks_funds(state).or_else(|| lacks_stake(state, state.sets.get(&state.latest_set?)?, &up.collect()))
}

impl AvsHandle {
    /// The timestamp that a block would have now.
    fn chain_time(&self) -> u64 {
        let age = self.health.own.lock().head_age(self.ctx.now());
        self.ctx.chain.heads().borrow().timestamp.saturating_add(age.as_secs())
    }

    pub(super) fn questions_status(&self) -> QuestionsStatus {
        self.survey_questions(MAX_LISTED).0
    }

    fn survey_questions(&self, limit: usize) -> (QuestionsStatus, Survey) {
        let now = self.chain_time();
        let unreadable_block = self.queue.unreadable_block();
        let has_pruned_logs = self.queue.pruned_logs_warning().is_some();
        let guarded = self.blocked_questions();
        let counts = self.ctx.counters.all().into_iter();
        let ignored = counts.filter(|((event, _), _)| *event == Counter::EventIgnored.name());
        let ignored_events: u64 = ignored.map(|(_, count)| count).sum();
        self.read(|state| {
            let (backlog, asked_at) = self.backlog.size(state);
            let stakes = Stakes::of(state, backlog);
            let survey = Survey::of(state, &stakes, &guarded, |id| self.queue.obstacle(id), now, limit);
            let queued = asked_at
                .map(|asked_at| (now.saturating_sub(asked_at), "it waits on chain for task capacity".to_owned()));
            let first = survey.open.first().map(|first| (first.age_seconds, first.reason.clone())).max(queued);
            let durable = &state.queue.durable;
            let (running, queued) = self.ctx.long_calls.counts();
            let limit_seconds = self.ctx.extra_time(state.bundle).as_secs();
            let long_calls = LongCallsStatus { running, queued, limit_seconds };
            let status = QuestionsStatus {
                open: survey.total + backlog,
                waiting: state.queue.waiting.len(),
                backlog,
                oldest_age_seconds: first.as_ref().map(|(age, _)| *age),
                reason: first.map(|(_, reason)| common_blocker(state).unwrap_or(reason)),
                oldest: survey.open.iter().take(MAX_LISTED).cloned().collect(),
                deadline_ms: state.deadline_ms(),
                unreadable_block,
                sweep: sweep_status(state),
                is_intake_paused: state.is_intake_paused(),
                has_pruned_logs,
                ignored_events,
                declined: durable.declined.values().filter(|declined| declined.why == Closing::Rejected).count()
                    + durable.rejected_marks.len(),
                waiting_triggers: durable.retries.len(),
                blocked: survey.blocked.values().cloned().collect(),
                needed_operators: stakes.needed.into_values().collect(),
                long_calls: (long_calls != LongCallsStatus::default()).then_some(long_calls),
            };
            (status, survey)
        })
    }

    /// The oldest questions that have a task or wait for a retry, and the newest that were closed without a result.
    #[must_use]
    pub fn questions(&self) -> Questions {
        let (summary, Survey { total, open, triggers, .. }) = self.survey_questions(MAX_OPEN);
        let closed = |&Closed { id, task, why }: &Closed| ClosedQuestion { id: id.to_string(), tx: id.tx, task, why };
        self.read(|state| {
            let durable = &state.queue.durable;
            let rejected = durable.declined.iter().filter(|(_, declined)| declined.why == Closing::Rejected);
            let older = rejected.clone().count().saturating_sub(MAX_OTHERS);
            let declined = rejected.skip(older).map(|(id, declined)| DeclinedQuestion {
                id: id.to_string(),
                tx: id.tx,
                reason: declined.reason.clone(),
            });
            let closed_triggers = durable.closed_retries.iter().map(|(trigger, task, why)| ClosedTrigger {
                name: trigger_name(trigger),
                task: *task,
                why: *why,
            });
            Questions {
                unlisted: total - open.len(),
                open,
                closed: state.queue.closed.iter().map(closed).collect(),
                declined: declined.collect(),
                triggers,
                closed_triggers: closed_triggers.collect(),
                summary,
            }
        })
    }

    /// Makes the leader skip the backoff of the named question, or of all waiting questions if `name` is `None`. Returns the number of
    /// affected questions.
    #[eigenshift_env::boxed]
    pub async fn retry_questions(&self, name: Option<QuestionName>) -> Result<usize, RequestError> {
        let id = name.map(|name| self.read(|state| find_waiting(state, name))).transpose()?;
        self.at_leader::<messages::Retry, _, _>(&id, || async { self.retry_locally(id) }).await
    }

    pub(super) fn retry_locally(&self, id: Option<QuestionId>) -> Result<usize, RequestError> {
        if self.ctx.leads() { Ok(self.queue.retry_now(id)) } else { Err(TriggerError::NotLeader.into()) }
    }

    /// Records that this node's operator wants to abandon a question. Returns how many more voters must agree.
    #[eigenshift_env::boxed]
    pub async fn abandon_question(&self, name: QuestionName) -> Result<usize, RequestError> {
        let id = self.read(|state| find_waiting(state, name))?;
        self.vote_to_abandon(id).await
    }

    /// Votes to abandon up to 256 waiting questions of earlier blocks that lack this node's vote. Returns the number of
    /// votes cast, and how many more voters must agree.
    #[eigenshift_env::boxed]
    pub async fn abandon_questions_before(&self, block: u64) -> Result<(usize, usize), RequestError> {
        let own = self.ctx.identity.node;
        let ids: Vec<QuestionId> = self.read(|state| {
            let earlier = state.queue.waiting.iter().take_while(|(id, _)| id.position.block < block);
            let due = earlier.filter(|(_, waiting)| !waiting.abandoned_by.contains(&own));
            due.map(|(id, _)| *id).take(MAX_VOTES_PER_CALL).collect()
        });
        let mut voters_missing = 0_usize;
        for chunk in ids.chunks(MAX_CONCURRENT_VOTES) {
            let votes: Vec<_> = chunk.iter().map(|id| self.vote_to_abandon(*id)).collect();
            for (vote, id) in join_all(votes).await.into_iter().zip(chunk) {
                // The question may have ended meanwhile.
                if self.read(|state| state.queue.waiting.contains_key(id)) {
                    voters_missing = voters_missing.max(vote?);
                }
            }
        }
        Ok((ids.len(), voters_missing))
    }

    async fn vote_to_abandon(&self, id: QuestionId) -> Result<usize, RequestError> {
        self.propose(&Command::Abandon(id)).await.map_err(|error| match error {
            CommandError::Refused { code, message } => RequestError { code, message },
            error => RequestError::not_now(error),
        })?;
        Ok(self.read(|state| {
            let needed = majority(state.voters.len());
            state.queue.waiting.get(&id).map_or(0, |waiting| needed.saturating_sub(waiting.abandoned_by.len()))
        }))
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::queue::Position;
    use eigenshift_types::B256;

    use super::*;

    #[test]
    fn a_full_queue_gets_a_bounded_list_and_its_unlisted_blockers_are_named() {
        let mut state = State::default();
        for block in 0..16_000 {
            let id = QuestionId { position: Position::start_of(block), block_hash: B256::ZERO, tx: B256::ZERO };
            let reason = if block < 15_000 { "\"".repeat(256) } else { "index-taken: 7".to_owned() };
            state.queue.waiting.insert(id, Waiting { reason, ..Waiting::default() });
        }
        let survey = Survey::of(&state, &Stakes::of(&state, 0), &[], |_| None, 0, MAX_OPEN);
        assert_eq!((survey.total, survey.open.len()), (16_000, MAX_OPEN));
        assert!(serde_json::to_vec(&survey.open).unwrap().len() < 2 << 20);
        let blocked = &survey.blocked[&Cause::IndexTaken];
        assert_eq!((blocked.count, blocked.oldest.as_str()), (1000, "15000:0"));
    }
}
