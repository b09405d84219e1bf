//! The status of open questions, and the operator's commands to retry or abandon them. A question is a contract event that becomes a task.
//! After a failed attempt it is *waiting*: the leader retries it after a backoff.

use eigenshift_ledger::queue::{Closed, QuestionId};
use eigenshift_ledger::{Command, Phase, State, Task, majority};
use serde::{Deserialize, Serialize};

use super::AvsHandle;
use crate::peers::messages;
use crate::replication::ledger::CommandError;
use crate::rpc::requests::{RequestCode, RequestError};
use crate::status::{ClosedQuestion, QuestionStatus, Questions, QuestionsStatus};
use crate::tasks::create::TriggerError;
use crate::tasks::create::admission::{lacks_funds, lacks_stake};

/// Maximum number of questions in [`QuestionsStatus::oldest`].
const MAX_LISTED: usize = 10;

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
        "questions wait only on ledger version 4: run `eigenshift cluster upgrade`"
    } else {
        "no such question is waiting; `eigenshift task questions` lists those that are. A closed question is never retried"
    };
    found.map(|(id, _)| *id).ok_or_else(|| RequestCode::UnknownQuestion.error(why))
}

/// The ledger's open questions, oldest first. `now` is the chain's time.
fn open_questions(state: &State, now: u64) -> Vec<QuestionStatus> {
    let status = |id: &QuestionId, asked_at: u64| QuestionStatus {
        id: id.to_string(),
        tx: id.tx,
        task: None,
        age_seconds: now.saturating_sub(asked_at),
        attempts: 0,
        is_running: false,
        reason: String::new(),
        abandoned_by: Vec::new(),
    };
    let waiting = state.queue.waiting.iter().map(|(id, waiting)| {
        let status = QuestionStatus {
            task: waiting.task,
            attempts: waiting.attempts,
            is_running: waiting.task.is_some_and(|task| state.unsettled.contains(&task)),
            reason: waiting.reason.clone(),
            abandoned_by: waiting.abandoned_by.iter().copied().collect(),
            ..status(id, waiting.time)
        };
        (*id, status)
    });
    let first_attempt = |task: &Task| {
        let id = QuestionId::of_task(task).filter(|id| !state.queue.waiting.contains_key(id))?;
        let reason = match task.phase {
            Phase::Open if task.certificates.is_empty() => "its task waits for signatures",
            Phase::Open => "its result waits for a transaction",
            _ => "its transaction waits for confirmation",
        };
        let status = status(&id, task.spec.reference_time);
        Some((
            id,
            QuestionStatus { task: Some(task.spec.index), is_running: true, reason: reason.to_owned(), ..status },
        ))
    };
    let mut all: Vec<_> = waiting.chain(state.unsettled_tasks().filter_map(first_attempt)).collect();
    all.sort_by_key(|(id, _)| *id);
    all.into_iter().map(|(_, status)| status).collect()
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
        let now = self.chain_time();
        let unreadable_block = self.queue.unreadable_block();
        self.read(|state| {
            let mut oldest = open_questions(state, now);
            let (backlog, asked_at) = self.backlog.size(state);
            let queued = asked_at
                .map(|asked_at| (now.saturating_sub(asked_at), "it waits on chain for task capacity".to_owned()));
            let first = oldest.first().map(|first| (first.age_seconds, first.reason.clone())).max(queued);
            let open = oldest.len() + backlog;
            let oldest_age_seconds = first.as_ref().map(|(age, _)| *age);
            oldest.truncate(MAX_LISTED);
            QuestionsStatus {
                open,
                waiting: state.queue.waiting.len(),
                backlog,
                oldest_age_seconds,
                reason: first.map(|(_, reason)| common_blocker(state).unwrap_or(reason)),
                oldest,
                deadline_ms: state.deadline_ms(),
                unreadable_block,
            }
        })
    }

    /// The questions that have a task or are waiting for a retry, and the most recent ones that were closed without a result.
    #[must_use]
    pub fn questions(&self) -> Questions {
        let now = self.chain_time();
        let closed = |&Closed { id, task, why }: &Closed| ClosedQuestion { id: id.to_string(), tx: id.tx, task, why };
        self.read(|state| Questions {
            open: open_questions(state, now),
            closed: state.queue.closed.iter().map(closed).collect(),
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
