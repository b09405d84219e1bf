//! The status of open questions, and the operator's commands to retry or abandon them. A question is a contract event that becomes a task.
//! After a failed attempt it is *waiting*: the leader retries it after a backoff.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::str::FromStr;

use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_diagnosis::findings::{one_line, printable};
use eigenshift_engine_diagnosis::headline::{Situation, headline};
use eigenshift_engine_diagnosis::rules::SharedDiagnosis;
use eigenshift_ledger::queue::{Closed, Closing, QuestionId, short_reason};
use eigenshift_ledger::reply::CommandError;
use eigenshift_ledger::{Command, State, TriggerId, majority};
use eigenshift_types::{B256, CollectTree};
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::AvsHandle;
use super::examiner::{Examiner, Groups, Open};
use crate::bundles::trial::is_rollback;
use crate::peers::messages;
use crate::rpc::requests::{RequestCode, RequestError};
use crate::status::stakes::needed_operators;
use crate::status::{
    Cause, ClosedQuestion, ClosedTrigger, DeclinedQuestion, LongCallsStatus, QuestionStatus, Questions,
    QuestionsStatus, SweepStatus, WaitingTrigger,
};
use crate::tasks::create::TriggerError;

/// Maximum number of questions in [`QuestionsStatus::oldest`].
const MAX_LISTED: usize = 10;
/// Maximum length of [`Questions::open`], and of its other lists. Clients read replies of up to 4 MiB.
const MAX_OPEN: usize = 1024;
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

/// Identifies the questions to explain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    Question(QuestionName),
    /// The hash of the transaction that asked.
    Transaction(B256),
}

/// The text names no question.
#[derive(Debug, thiserror::Error)]
#[error("write a transaction's hash, an event like 21000000:3, or a task's index like 7")]
pub struct InvalidLookup;

impl fmt::Display for Lookup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transaction(tx) => write!(f, "{tx}"),
            Self::Question(QuestionName::Event(block, log_index)) => write!(f, "{block}:{log_index}"),
            Self::Question(QuestionName::Task(index)) => write!(f, "{index}"),
        }
    }
}

impl FromStr for Lookup {
    type Err = InvalidLookup;

    fn from_str(text: &str) -> Result<Self, InvalidLookup> {
        let text = text.trim();
        let event = || {
            let (block, index) = text.split_once(':')?;
            Some(QuestionName::Event(block.parse().ok()?, index.parse().ok()?))
        };
        let question = text.parse().ok().map(QuestionName::Task).or_else(event).map(Self::Question);
        question.or_else(|| text.to_lowercase().parse().ok().map(Self::Transaction)).ok_or(InvalidLookup)
    }
}

fn find_waiting(state: &State, name: QuestionName) -> Result<QuestionId, RequestError> {
    let found = state.queue.waiting.iter().find(|(id, waiting)| match name {
        QuestionName::Task(index) => waiting.task == Some(index),
        QuestionName::Event(block, log_index) => (id.position.block, id.position.log_index) == (block, log_index),
    });
    let why = "no such question is waiting; `eigenshift task questions` lists those that are. A closed question is never retried";
    found.map(|(id, _)| *id).ok_or_else(|| RequestCode::UnknownQuestion.error(why))
}

/// A request's idempotency key is not public.
fn trigger_name(trigger: &TriggerId) -> String {
    match trigger {
        TriggerId::Timer { name, start } => format!("slot {start} of {name}"),
        _ => "request".to_owned(),
    }
}

fn reason_of(verdict: &SharedDiagnosis) -> String {
    let detail = &verdict.fault.detail;
    short_reason(if detail.is_empty() { verdict.fault.cause.title() } else { detail })
}

/// One pass over the open questions. It counts all of them, and lists only the first.
#[derive(Default)]
struct Survey {
    /// Events only.
    total: usize,
    open: Vec<QuestionStatus>,
    triggers: Vec<WaitingTrigger>,
}

impl Survey {
    fn add(&mut self, avs: &AvsHandle, open: &Open<'_>, verdict: &SharedDiagnosis, age_seconds: u64, limit: usize) {
        self.total += usize::from(open.id.is_some());
        match open.id {
            Some(id) if self.open.len() < limit => self.open.push(QuestionStatus {
                id: id.to_string(),
                tx: id.tx,
                task: open.index(),
                age_seconds,
                attempts: open.attempts(),
                is_running: open.is_running(),
                reason: reason_of(verdict),
                abandoned_by: open.waiting.iter().flat_map(|waiting| &waiting.abandoned_by).copied().collect(),
                request: avs.listed_request(&open.trigger, open.task),
                diagnosis: Some(verdict.describe()),
            }),
            None if open.waiting.is_some() && self.triggers.len() < limit.min(MAX_OTHERS) => {
                self.triggers.push(WaitingTrigger {
                    name: trigger_name(&open.trigger),
                    task: open.index(),
                    attempts: open.attempts(),
                    reason: reason_of(verdict),
                    diagnosis: Some(verdict.describe()),
                });
            }
            _ => {}
        }
    }
}

/// Each question's latest closing, oldest first. Every activation reopens a declined question, which is then closed again.
fn latest_closings(closed: &VecDeque<Closed>) -> Vec<Closed> {
    let mut seen = BTreeSet::new();
    let mut latest: Vec<Closed> = closed.iter().rev().filter(|closed| seen.insert(closed.id)).copied().collect();
    latest.reverse();
    latest
}

fn sweep_status(state: &State) -> Option<SweepStatus> {
    let queue = &state.queue;
    let cursor = queue.cursor.map_or(state.start_block(), |cursor| cursor.block);
    state.deadline_ms().map(|_| SweepStatus {
        floor: queue.durable.floor.map_or(cursor, |floor| floor.block),
        next: queue.durable.sweep.map(|sweep| sweep.block),
        cursor,
    })
}

impl AvsHandle {
    /// The timestamp that a block would have now.
    pub(super) fn chain_time(&self) -> u64 {
        let age = self.health.own.lock().head_age(self.ctx.now());
        self.ctx.chain.heads().borrow().timestamp.saturating_add(age.as_secs())
    }

    /// The open questions in summary, with the diagnosis as of the last [`AvsHandle::refresh_diagnosis`].
    #[must_use]
    pub fn questions_status(&self) -> QuestionsStatus {
        self.survey_questions(MAX_LISTED).0
    }

    fn survey_questions(&self, limit: usize) -> (QuestionsStatus, Survey) {
        let now = self.chain_time();
        let unreadable_block = self.queue.unreadable_block();
        let has_pruned_logs = self.queue.pruned_logs_warning().is_some();
        let local = self.local_state(None);
        let is_halted = self.replica.halted().borrow().is_some();
        let [last_answer_seconds_ago, last_loss_seconds_ago] =
            self.ctx.diagnosis.history.latest(self.ctx.env.clock.unix_ms());
        let counts = self.ctx.counters().all().into_iter();
        let ignored = counts.filter(|((event, _), _)| *event == Counter::EventIgnored.name());
        let ignored_events: u64 = ignored.map(|(_, count)| count).sum();
        let active_why = self.bundles.reason.lock().clone();
        let tally = self.tally();
        self.read(|state| {
            let (backlog, asked_at) = self.backlog.size(state);
            let mut examiner = Examiner::new(self, state, &local);
            let mut survey = Survey::default();
            let mut groups = Groups::default();
            for open in Open::all(state, self.ctx.service.chain_id) {
                let verdict = examiner.verdict(&open);
                let age_seconds = now.saturating_sub(open.time);
                groups.add(&verdict, 1, age_seconds, || Some(open.name()));
                survey.add(self, &open, &verdict, age_seconds, limit);
            }
            let outage = examiner.outage();
            let queued = asked_at.filter(|_| backlog > 0).map(|asked_at| {
                let why = if state.is_intake_paused() {
                    "too many questions wait, so new ones stay on chain"
                } else {
                    "it waits on chain for task capacity"
                };
                let verdict = outage.clone().unwrap_or_else(|| SharedDiagnosis::plain(Cause::Queued, why));
                groups.add(&verdict, backlog, now.saturating_sub(asked_at), || None);
                (now.saturating_sub(asked_at), reason_of(&verdict))
            });
            let groups = groups.sorted();
            let outage = outage.map(|outage| outage.fault.cause);
            let situation = Situation {
                groups: &groups,
                tally: &tally,
                is_halted,
                outage,
                last_answer_seconds_ago,
                last_loss_seconds_ago,
            };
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
                reason: first.map(|(_, reason)| reason),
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
                headline: Some(headline(&situation)),
                groups,
                needed_operators: needed_operators(state, backlog),
                long_calls: (long_calls != LongCallsStatus::default()).then_some(long_calls),
                rollback: active_why.as_deref().filter(|_| is_rollback(state)).map(|why| printable(&one_line(why))),
            };
            (status, survey)
        })
    }

    /// The oldest questions that have a task or wait for a retry, and the newest that were closed without a result.
    #[must_use]
    pub fn questions(&self) -> Questions {
        let (summary, Survey { total, open, triggers }) = self.survey_questions(MAX_OPEN);
        self.read(|state| {
            let tasks: BTreeMap<_, _> =
                state.tasks.values().filter_map(|task| Some((task.question_id()?, task))).collect_tree();
            let request =
                |id: &QuestionId| self.listed_request(&id.trigger(self.ctx.service.chain_id), tasks.get(id).copied());
            let closed = latest_closings(&state.queue.closed).into_iter();
            let closed = closed.filter(|closed| !state.queue.waiting.contains_key(&closed.id));
            let closed = closed.map(|Closed { id, task, why }| ClosedQuestion {
                id: id.to_string(),
                tx: id.tx,
                task,
                why,
                request: request(&id),
            });
            let durable = &state.queue.durable;
            let rejected = durable.declined.iter().filter(|(_, declined)| declined.why == Closing::Rejected);
            let older = rejected.clone().count().saturating_sub(MAX_OTHERS);
            let declined = rejected.skip(older).map(|(id, declined)| DeclinedQuestion {
                id: id.to_string(),
                tx: id.tx,
                reason: declined.reason.clone(),
                request: request(id),
            });
            let closed_triggers = durable.closed_retries.iter().map(|(trigger, task, why)| ClosedTrigger {
                name: trigger_name(trigger),
                task: *task,
                why: *why,
            });
            Questions {
                unlisted: total - open.len(),
                open,
                closed: closed.collect(),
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
            CommandError::Refused { code, message } => RequestError::new(&code, message),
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

    use super::*;

    #[test]
    fn a_question_that_was_closed_repeatedly_is_listed_once() {
        let closed = [(1, Closing::Rejected), (2, Closing::Gone), (1, Closing::Deadline)].map(|(block, why)| {
            let id = QuestionId { position: Position::start_of(block), block_hash: B256::ZERO, tx: B256::ZERO };
            Closed { id, task: None, why }
        });
        let listed: Vec<Closing> = latest_closings(&VecDeque::from(closed)).iter().map(|closed| closed.why).collect();
        assert_eq!(listed, [Closing::Gone, Closing::Deadline]);
    }
}
