//! Asks the project's contract the questions of `tasks.toml`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::TransactionRequest;
use eigenshift_env::files::file_error;
use eigenshift_ledger::State;
use eigenshift_node::local::setup;
use eigenshift_types::TaskIndex;

use super::overdue::{Overdue, Subject};
use super::requests::Requests;
use super::stage::Stage;
use super::{DevArgs, awaited_task, awaits_batch};
use crate::author::AuthorError;
use crate::author::contract::{Contract, advance, sender, with_fee};
use crate::author::tasks::{TaskResult, Tasks, TasksFileError};
use crate::{Error, note};

const STEP_POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct Question {
    request: TransactionRequest,
    /// The fee is quoted each time, because the contract's terms may change.
    pays_fee: bool,
}

/// Returns the questions in the file `path`, or `None` if it has none. `--payload` and
/// `--stdin` give other arguments for the first question's function.
pub fn questions(
    args: &DevArgs,
    path: &Path,
    tasks: &Tasks,
    contract: Option<&Arc<Contract>>,
) -> Result<Option<Requests<Question>>, Error> {
    let Some(first) = tasks.tasks.iter().find_map(|task| task.question.clone()) else { return Ok(None) };
    let invalid = |why: String| AuthorError::Tasks(file_error(path, why));
    let contract = contract.ok_or_else(|| invalid(TasksFileError::QuestionWithoutContract.to_string()))?;
    let shared = Arc::clone(contract);
    let pays_fee = contract.pays_fee(&first);
    let encode = move |text: &str| {
        shared.ask_with(&first, text).map(|request| Question { request, pays_fee }).map_err(Error::Question)
    };
    if args.stdin {
        return Requests::stdin(encode).map(Some).map_err(Error::Stdin);
    }
    let mut requests = args.payloads.iter().map(String::as_str).map(encode).collect::<Result<Vec<_>, _>>()?;
    if requests.is_empty() {
        for task in tasks.tasks.iter().filter(|task| !matches!(task.expected, Some(TaskResult::Refused(_)))) {
            let Some(call) = &task.question else { continue };
            let request = contract.ask(call).map_err(|why| invalid(format!("question {:?}: {why}", task.name)))?;
            requests.push(Question { request, pays_fee: contract.pays_fee(call) });
        }
    }
    let every = args.every;
    Ok(Some(if requests.is_empty() { Requests::None } else { Requests::Timer { requests, next: 0, every } }))
}

/// Asks sequentially. If `is_fatal`, fails at the first question that gets no task.
pub async fn ask_all(stage: &Stage, mut questions: Requests<Question>, is_fatal: bool) -> Result<(), Error> {
    while let Some(question) = questions.next(&stage.cluster.env).await {
        let asked = match question {
            Ok(question) => ask(stage, question).await,
            Err(error) => Err(error),
        };
        match asked {
            Ok(()) => {}
            Err(why) if is_fatal => return Err(Error::TaskNotCreated(Box::new(why))),
            Err(why) => note(&format!("no task was created: {why}")),
        }
    }
    // A timer may keep opening further tasks.
    let last: Vec<TaskIndex> = stage.node()?.read(|state| state.tasks.keys().copied().collect());
    stage.until(|state, overdue| last.iter().all(|index| awaited_task(state, overdue, *index).is_none())).await
}

/// Sends a question, and waits until its task has ended, is overdue or awaits a batch.
async fn ask(stage: &Stage, question: Question) -> Result<(), Error> {
    let cluster = &stage.cluster;
    let node = stage.node()?;
    let known: Vec<TaskIndex> = node.read(|state| state.tasks.keys().copied().collect());
    let wallet = sender()?;
    let author = setup(cluster.chain.as_ref(), &cluster.env, &wallet);
    let Question { request, pays_fee } = question;
    let request = if pays_fee { with_fee(&author, request).await } else { request };
    let tx = author.run(&request).await?.tx;
    if node.status().state.is_some() {
        // The call has only emitted events, and the plugin's timer may be slow. Asking fails until a step is due.
        let has_new_task = || node.read(|state| state.tasks.keys().any(|index| !known.contains(index)));
        if !has_new_task()
            && let Err(why) = author.run(&advance()).await
        {
            note(&format!("waiting until the contract's next step is due; `advance()` fails: {why}"));
            while !has_new_task() && author.run(&advance()).await.is_err() {
                cluster.env.clock.sleep(STEP_POLL_INTERVAL).await;
            }
        }
    }
    let is_closed = |state: &State| state.queue.closed.iter().any(|closed| closed.id.tx == tx);
    let subject = |state: &State| {
        let waiting = state.queue.waiting.iter().find(|(id, _)| id.tx == tx);
        let new = || state.tasks.keys().copied().find(|index| !known.contains(index)).map(Subject::Task);
        waiting.map(|(id, waiting)| Subject::of(*id, waiting)).or_else(new)
    };
    let is_taken = |state: &State| (is_closed(state) || subject(state).is_some()).then_some(());
    cluster.wait_at(node, &format!("the event of transaction {tx} is answered"), is_taken).await?;
    let may_continue = |state: &State, overdue: &Overdue| match subject(state).filter(|_| !is_closed(state)) {
        Some(Subject::Task(index)) => awaited_task(state, overdue, index).is_none_or(awaits_batch),
        Some(event @ Subject::Event(_)) => overdue.contains_key(&event),
        None => true,
    };
    stage.until(may_continue).await
}
