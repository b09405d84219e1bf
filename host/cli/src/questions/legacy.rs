//! Assembles a question's story from the routes of release 0.3. It has no diagnosis, attempts or request.

use std::collections::BTreeMap;

use eigenshift_engine::answers::Answer;
use eigenshift_engine::avs::questions::{Lookup, QuestionName};
use eigenshift_engine::http::PostError;
use eigenshift_engine::status::{
    Explanation, OperatorOutcome, OperatorState, QuestionKind, QuestionRow, QuestionState, Questions, Story, TaskStatus,
};
use eigenshift_ledger::queue::Closing;
use eigenshift_types::{B256, NodeId, Outcome, TaskIndex};

use super::source::Source;
use crate::plugin::View;

pub(super) async fn explain(
    source: &Source,
    url: &str,
    view: &View,
    subject: Lookup,
) -> Result<Explanation, PostError> {
    let mut rows = rows(source.get(url, "questions").await?);
    let name = subject.to_string();
    rows.retain(|row| match subject {
        Lookup::Transaction(tx) => row.tx == Some(tx),
        Lookup::Question(QuestionName::Task(index)) => row.task == Some(index),
        Lookup::Question(QuestionName::Event(..)) => row.id == name,
    });
    let mut rows = rows.into_iter();
    let listed = rows.next();
    let index = match (&listed, subject) {
        (Some(row), _) => row.task,
        (None, Lookup::Question(QuestionName::Task(index))) => Some(index),
        (None, Lookup::Question(QuestionName::Event(..))) => None,
        // Answered questions are not listed.
        (None, Lookup::Transaction(tx)) => {
            let newest: Vec<TaskStatus> = source.get(url, "tasks").await?;
            newest.iter().find(|task| task.event_tx == Some(tx)).map(|task| task.index)
        }
    };
    let task = match index {
        Some(index) => match source.get::<TaskStatus>(url, &format!("tasks/{index}")).await {
            Err(PostError::Refused { status: 404, .. }) => None,
            reply => Some(reply?),
        },
        None => None,
    };
    let answers: BTreeMap<NodeId, Answer> = match &task {
        Some(task) => source.get(url, &format!("tasks/{}/answers", task.index)).await?,
        None => BTreeMap::new(),
    };
    let story = listed.or_else(|| task.as_ref().map(row_of_task)).map(|question| Story {
        question,
        reference_block: task.as_ref().map(|task| task.reference_block),
        reference_time: None,
        request: None,
        is_running: task.as_ref().is_some_and(|task| task.outcome.is_none()),
        attempts: Vec::new(),
        operators: answers.into_iter().filter_map(|(node, answer)| outcome(view, node, answer)).collect(),
        certificates: task.as_ref().map(|task| task.certificates.clone()).unwrap_or_default(),
        decoded_request: None,
        decoded_results: Vec::new(),
    });
    Ok(Explanation { story, others: rows.collect() })
}

fn open_row(id: String, tx: Option<B256>, task: Option<TaskIndex>) -> QuestionRow {
    QuestionRow {
        id,
        kind: if tx.is_some() { QuestionKind::Event } else { QuestionKind::Request },
        tx,
        task,
        state: QuestionState::Open,
        ending: None,
        age_seconds: None,
        failed_attempts: 0,
        bundle: None,
        version: None,
        latency_ms: None,
        answer_tx: None,
        diagnosis: None,
        request: None,
        result: None,
    }
}

/// Open questions come first.
fn rows(questions: Questions) -> Vec<QuestionRow> {
    let open = questions.open.into_iter().map(|open| QuestionRow {
        age_seconds: Some(open.age_seconds),
        failed_attempts: open.attempts,
        ..open_row(open.id, Some(open.tx), open.task)
    });
    let closed = questions.closed.into_iter().map(|closed| QuestionRow {
        state: if closed.why == Closing::Answered { QuestionState::Answered } else { QuestionState::Closed },
        ending: Some(closed.why.to_string()),
        ..open_row(closed.id, Some(closed.tx), closed.task)
    });
    open.chain(closed).collect()
}

fn row_of_task(task: &TaskStatus) -> QuestionRow {
    let row = open_row(task.index.to_string(), task.event_tx, Some(task.index));
    let (state, ending, answer_tx) = match &task.outcome {
        None => return row,
        Some(Outcome::Finalized { tx, .. }) => (QuestionState::Answered, None, Some(*tx)),
        Some(Outcome::Done) => (QuestionState::Answered, None, None),
        Some(Outcome::Failed { reason }) if task.phase == "answered" => {
            (QuestionState::Answered, Some(reason.clone()), None)
        }
        Some(Outcome::Failed { reason }) => (QuestionState::Closed, Some(reason.clone()), None),
        Some(Outcome::Expired) => (QuestionState::Closed, Some("its task has expired".to_owned()), None),
    };
    QuestionRow { state, ending, answer_tx, ..row }
}

/// None if the node is not a member.
fn outcome(view: &View, node: NodeId, answer: Answer) -> Option<OperatorOutcome> {
    let operator = view.members.iter().find(|member| member.node == node)?.operator?;
    let (state, detail, responses) = match answer {
        Answer::Signed { responses, refused } => (OperatorState::Signed, refused, responses),
        Answer::Missing { why } => (OperatorState::Missing, Some(why), Vec::new()),
        Answer::Unknown { why } => (OperatorState::Unknown, Some(why), Vec::new()),
    };
    Some(OperatorOutcome {
        node: Some(node),
        operator,
        stake_percent: None,
        state,
        cause: None,
        detail,
        responses,
        decoded_responses: Vec::new(),
    })
}
