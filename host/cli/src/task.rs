//! `eigenshift task`: create tasks on a running node, and verify their results.
//!
//! `file` verifies a result file without a node, against the caller's own `terms`. `messages` asks the plugin what a payload means.

mod error;
mod file;
mod messages;
mod terms;

use std::cell::RefCell;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use eigenshift_aggregation::{CertificateError, Operators, check_certificate};
use eigenshift_api::admin::TaskRequest;
use eigenshift_chain::Chain;
use eigenshift_chain::registry::{self, table};
use eigenshift_config::{FromText, verify_checksums};
use eigenshift_devkit::author::tasks::TextOrHex;
use eigenshift_devkit::author::{InputError, Schema};
use eigenshift_engine::http::PostError;
use eigenshift_engine::status::{AvsStatus, TaskStatus};
use eigenshift_engine::{TriggerError, Triggered};
use eigenshift_env::Env;
use eigenshift_service::config::AvsConfig;
use eigenshift_types::logic::CallError;
use eigenshift_types::{AvsId, B256, Bytes, Certificate, OperatorSet, Outcome, Printable, TaskIndex};

use self::error::ResultFileError;
use self::file::FileArgs;
use crate::client::{AdminClient, AvsArgs, ClientError, NodeClient};
use crate::questions::{self, QuestionCommand};
use crate::{CliError, say};

#[derive(Subcommand, Debug)]
pub enum TaskCommand {
    /// Create a task, and print its index.
    Send(SendArgs),
    /// Verify that operators with enough stake signed a result: of a task on your node, or with --rpc, of a result file. Keys and stakes
    /// are read from your own RPC endpoint.
    Verify(Box<VerifyArgs>),
    #[command(flatten)]
    Question(QuestionCommand),
}

#[derive(Args, Debug)]
pub struct SendArgs {
    #[command(flatten)]
    avs: AvsArgs,
    /// The request, as a value of the plugin's request type (such as 12 for a number) or already encoded as 0x-prefixed hexadecimal. If the
    /// plugin exports `task-source`, give the input that this interface expects instead, as text or 0x-prefixed hexadecimal.
    payload: String,
    /// Send the payload as it is, without encoding it for the plugin: 0x-prefixed hexadecimal is sent as the bytes it encodes, anything
    /// else as text.
    #[arg(long)]
    raw: bool,
    /// Idempotency key: repeating the command with the same key creates no second task [default: random]
    #[arg(long, value_parser = key)]
    key: Option<String>,
    /// Wait until the task ends, and print its result.
    #[arg(long)]
    wait: bool,
    /// How long to wait for the task to start. The same timeout then applies to waiting for its end.
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = Duration::from_text)]
    timeout: Duration,
}

impl SendArgs {
    /// Returns the payload to send, and the one to retry with if the plugin rejects the first as invalid.
    pub(crate) fn payloads(&self, schema: &Schema, has_source: bool) -> Result<(Bytes, Option<Bytes>), InputError> {
        if self.raw {
            let TextOrHex(bytes) = self.payload.parse::<TextOrHex>()?;
            return Ok((bytes, None));
        }
        payloads(schema, &self.payload, has_source)
    }
}

#[derive(Args, Debug)]
pub struct VerifyArgs {
    #[command(flatten)]
    avs: AvsArgs,
    /// Index of the task. With --rpc, a file with a result from the API for applications.
    task: PathBuf,
    #[command(flatten)]
    file: FileArgs,
}

/// Why a task was not created, has no result, or does not verify.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TaskError {
    #[error(transparent)]
    Payload(#[from] InputError),
    /// Holds the plugin's reason.
    #[error("the plugin ignored the request: {0}")]
    Ignored(String),
    #[error("after {} s, {late}: `eigenshift status` and `eigenshift avs logs` say why", limit.as_secs_f64())]
    Timeout { limit: Duration, late: &'static str },
    #[error("transaction {tx} reverted: see `eigenshift avs logs {avs}`")]
    Reverted { tx: B256, avs: AvsId },
    #[error("the task expired without a result: `eigenshift status` says why, and whether it will be retried")]
    Expired,
    /// Holds the reason recorded in the cluster's ledger (its replicated state machine).
    #[error("the task failed: {0}")]
    Failed(String),
    #[error("the cluster is not initialized yet")]
    NotInitialized,
    #[error("task {task} has no result: it is {phase}")]
    NoResult { task: TaskIndex, phase: String },
    /// Holds the node's reason.
    #[error("task {task} has a result, but the node cannot verify it: {why}")]
    Unverified { task: TaskIndex, why: String },
    #[error("the result of task {task} is not valid: {why}")]
    InvalidResult { task: TaskIndex, why: Box<InvalidResult> },
    #[error("give the index of a task, or a result file with --rpc URL and --threshold PERCENT")]
    NoIndex,
    #[error("{code}: {0}", code = .0.code())]
    File(Box<ResultFileError>),
}

/// Why a certificate does not verify against the operators on chain.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidResult {
    #[error(transparent)]
    Operators(eigenshift_aggregation::Error),
    #[error(transparent)]
    Certificate(CertificateError),
    #[error("the signature does not match the operators' keys")]
    Signature,
}

#[derive(Debug, thiserror::Error)]
#[error("write 1 to 128 ASCII characters")]
struct InvalidKey;

/// Parses an idempotency key, which must be a valid HTTP header value.
fn key(text: &str) -> Result<String, InvalidKey> {
    let is_valid =
        (1..=128).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic() || b" \t".contains(&byte));
    is_valid.then(|| text.to_owned()).ok_or(InvalidKey)
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often the node is asked again for a result that it cannot verify. Its endpoint may be slow.
const MAX_VERIFY_RETRIES: u32 = 5;

pub async fn run(command: TaskCommand) -> Result<(), CliError> {
    match command {
        TaskCommand::Send(args) => send(args).await,
        TaskCommand::Verify(args) => verify(&args).await,
        TaskCommand::Question(command) => questions::run(command).await,
    }
}

async fn send(args: SendArgs) -> Result<(), CliError> {
    let (node, avs) = args.avs.connect()?;
    let admin = args.avs.connect()?.0.admin()?;
    let AvsStatus { bundles, applied, .. } = node.get::<AvsStatus>(&format!("/v1/avs/{avs}/status")).await?;
    let schema = Schema::of(bundles.schema.as_deref().unwrap_or_default());
    let payloads = args.payloads(&schema, bundles.reads_input).map_err(TaskError::from)?;
    let key = args.key.unwrap_or_else(|| hex::encode(Env::real().random_32()));
    let task = match request_until_observed(&admin, &avs, &key, payloads, args.timeout).await? {
        Triggered::Task { index } => index,
        Triggered::Planned { tx } => {
            say(&format!("planned: transaction {tx}, or one that replaces it, starts the task when it is confirmed"));
            if !args.wait {
                return Ok(());
            }
            // The node may reach an endpoint that this command cannot. In that case only the timeout ends the wait.
            let section = node.section(&avs)?;
            let chain = section.connect(&section.rpc, None, &Env::real()).await;
            let has_reverted = async |tx| {
                let Ok(chain) = &chain else { return false };
                matches!(chain.receipt(tx).await, Ok(Some(receipt)) if !receipt.success)
            };
            let txs = RefCell::new(vec![tx]);
            let created = created(&node, &avs, &txs, applied, has_reverted);
            tokio::select! {
                task = within(args.timeout, "no task has started", created) => task?,
                never = track_replacements(&admin, &avs, tx, &txs) => match never {},
            }
        }
        Triggered::Ignored { reason } => {
            return Err(TaskError::Ignored(reason).into());
        }
        Triggered::Used => {
            say("a task was already created with this key");
            return Ok(());
        }
    };
    say(&format!("task {task}"));
    if args.wait {
        within(args.timeout, "the task has not ended", wait(&node, &avs, task, &schema)).await
    } else {
        Ok(())
    }
}

/// Returns up to two payloads for the user's input: the input encoded according to the schema, then its raw bytes if it is 0x-prefixed hex.
/// A plugin may expect different bytes than its schema declares.
pub(crate) fn payloads(schema: &Schema, text: &str, has_source: bool) -> Result<(Bytes, Option<Bytes>), InputError> {
    let raw = text.parse().ok().filter(|_| text.starts_with("0x") && verify_checksums("address", text).is_ok());
    let encoded = schema.encode_input(text, has_source).or_else(|why| raw.clone().ok_or(why))?;
    Ok((encoded.clone(), raw.filter(|raw| *raw != encoded)))
}

/// Requests a task with the first payload. Retries with the second one if the plugin rejects the first as invalid.
pub(crate) async fn request(
    admin: &AdminClient,
    avs: &AvsId,
    key: &str,
    (first, second): (Bytes, Option<Bytes>),
) -> Result<Triggered, CliError> {
    let post =
        async |payload| admin.post_idempotent(&format!("/v1/avs/{avs}/tasks"), key, &TaskRequest { payload }).await;
    let invalid_task_code = CallError::InvalidTask(String::new()).code();
    match (post(first).await, second) {
        (Err(CliError::Refused(PostError::Refused { code, .. })), Some(raw)) if code == invalid_task_code => {
            post(raw).await
        }
        (result, _) => result,
    }
}

/// Repeats the request while the operators run a slow `observe`. The node holds each request for some seconds.
async fn request_until_observed(
    admin: &AdminClient,
    avs: &AvsId,
    key: &str,
    payloads: (Bytes, Option<Bytes>),
    limit: Duration,
) -> Result<Triggered, CliError> {
    let env = Env::real();
    let deadline = env.clock.monotonic().saturating_add(limit);
    loop {
        match request(admin, avs, key, payloads.clone()).await {
            Err(CliError::Client(ClientError::OutcomeUnknown { error: PostError::Refused { code, .. }, .. }))
                if code == TriggerError::Observing.code() => {}
            reply => return reply,
        }
        eprintln!("the operators are still observing; if this command ends, continue with --key {key}");
        if env.clock.monotonic() >= deadline {
            return Err(TaskError::Timeout { limit, late: "no task has started" }.into());
        }
        env.clock.sleep(Duration::from_secs(1)).await;
    }
}

pub(crate) async fn within<T>(
    limit: Duration,
    late: &'static str,
    work: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    let env = Env::real();
    tokio::select! {
        done = work => done,
        () = env.clock.sleep(limit) => Err(TaskError::Timeout { limit, late }.into()),
    }
}

/// Adds the transactions that replace `last` to `txs`. The chain may mine any one of them.
async fn track_replacements(admin: &AdminClient, avs: &AvsId, mut last: B256, txs: &RefCell<Vec<B256>>) -> Infallible {
    // If the node stops replying, the command waits for the known transactions only.
    while let Ok(newer) = admin.get::<Vec<B256>>(&format!("/v1/avs/{avs}/replacements/{last}")).await {
        for tx in newer {
            say(&format!("transaction {tx} replaces it"));
            txs.borrow_mut().push(tx);
            last = tx;
        }
    }
    std::future::pending().await
}

/// Waits until one of the transactions in `txs` has created a task. Searches only back to the Raft log index `applied`.
pub(crate) async fn created(
    node: &NodeClient,
    avs: &AvsId,
    txs: &RefCell<Vec<B256>>,
    applied: u64,
    has_reverted: impl AsyncFn(B256) -> bool,
) -> Result<TaskIndex, CliError> {
    let mut before = TaskIndex::MAX;
    loop {
        let page: Vec<TaskStatus> = node.get(&format!("/v1/avs/{avs}/tasks?before={before}")).await?;
        if let Some(task) = page.iter().find(|task| task.event_tx.is_some_and(|tx| txs.borrow().contains(&tx))) {
            return Ok(task.index);
        }
        if let Some(oldest) = page.last().filter(|task| task.created_at > applied) {
            before = oldest.index;
            continue;
        }
        let known = txs.borrow().clone();
        for tx in known {
            if has_reverted(tx).await {
                return Err(TaskError::Reverted { tx, avs: avs.clone() }.into());
            }
        }
        before = TaskIndex::MAX;
        Env::real().clock.sleep(POLL_INTERVAL).await;
    }
}

/// Waits until a task ends, and prints its result.
pub(crate) async fn wait(node: &NodeClient, avs: &AvsId, task: TaskIndex, schema: &Schema) -> Result<(), CliError> {
    // Use the list route, which does not fail if a follower has not applied the task yet.
    let path = format!("/v1/avs/{avs}/tasks?before={}&limit=1", task.saturating_add(1));
    let mut retries = 0;
    loop {
        let status = node.get::<Vec<TaskStatus>>(&path).await?.pop().filter(|status| status.index == task);
        let (outcome, certificates, unverified) =
            status.map(|status| (status.outcome, status.certificates, status.unverified)).unwrap_or_default();
        match outcome {
            None => Env::real().clock.sleep(POLL_INTERVAL).await,
            Some(outcome) if outcome.is_answered_elsewhere() => {
                print_results(&certificates, schema);
                unverified.iter().for_each(|why| say(&format!("the node cannot verify the cluster's result: {why}")));
                say("answered on chain by somebody else");
                return Ok(());
            }
            Some(Outcome::Finalized { .. } | Outcome::Done) if unverified.is_some() && retries < MAX_VERIFY_RETRIES => {
                retries += 1;
                Env::real().clock.sleep(POLL_INTERVAL).await;
            }
            Some(Outcome::Finalized { .. } | Outcome::Done) => {
                if let Some(why) = unverified {
                    return Err(TaskError::Unverified { task, why }.into());
                }
                print_results(&certificates, schema);
                return Ok(());
            }
            Some(Outcome::Expired) => return Err(TaskError::Expired.into()),
            Some(Outcome::Failed { reason }) => return Err(TaskError::Failed(Printable::Blanked.of(&reason)).into()),
        }
    }
}

fn print_results(certificates: &[Certificate], schema: &Schema) {
    for Certificate { key, payload, .. } in certificates {
        say(&format!("{key}  {}", schema.format_response(payload)));
    }
}

async fn verify(args: &VerifyArgs) -> Result<(), CliError> {
    if let Some(rpc) = &args.file.rpc {
        let verified = file::verify(&args.task, rpc, args.avs.avs.as_deref(), &args.file).await;
        return verified.map_err(|error| TaskError::File(Box::new(error)).into());
    }
    let index = args.task.to_str().and_then(|text| text.trim().parse().ok());
    verify_on_node(&args.avs, index.ok_or(TaskError::NoIndex)?).await
}

/// Verifies a task's certificates. Only the certificates come from the node: keys and stakes are read from the chain. The node
/// withholds a certificate unless its plugin derives the digest from the payload.
async fn verify_on_node(avs: &AvsArgs, index: TaskIndex) -> Result<(), CliError> {
    let (node, id) = avs.connect()?;
    let status: AvsStatus = node.get(&format!("/v1/avs/{id}/status")).await?;
    let task: TaskStatus = node.get(&format!("/v1/avs/{id}/tasks/{index}")).await?;
    let settings = status.settings.ok_or(TaskError::NotInitialized)?;
    if let Some(why) = task.unverified.clone() {
        return Err(TaskError::Unverified { task: index, why }.into());
    }
    if task.certificates.is_empty() {
        return Err(TaskError::NoResult { task: index, phase: task.phase }.into());
    }
    let avs = node.section(&id)?;
    // Releases that do not report a task's quorums cannot change quorums either.
    let quorums = task.quorums.as_ref().unwrap_or(&settings.quorums);
    let set = operators(avs, &quorums.numbers, &task).await?;
    let failed = |why| TaskError::InvalidResult { task: index, why: Box::new(why) };
    let operators = Operators::from_set(&set).map_err(|error| failed(InvalidResult::Operators(error)))?;
    let schema = Schema::of(status.bundles.schema.as_deref().unwrap_or_default());
    for certificate in &task.certificates {
        let checked = check_certificate(&operators, quorums, certificate);
        let checked = checked.map_err(|error| failed(InvalidResult::Certificate(error)))?;
        if !checked.verifies() {
            return Err(failed(InvalidResult::Signature).into());
        }
        let stakes = checked.stakes.iter().zip(&quorums.numbers);
        let stakes: Vec<String> =
            stakes.map(|(stake, quorum)| format!("{} of {} in quorum {quorum}", stake.signed, stake.total)).collect();
        let key = &certificate.key;
        let result = schema.format_response(&certificate.payload);
        say(&format!("{key}  {result}"));
        say(&format!("  verified: the digest {} is signed by a stake of {}", certificate.digest, stakes.join(", ")));
    }
    say("The node has derived each digest from this task and the result above it, with the task's plugin.");
    say(&format!("The node named block {} and the thresholds {:?}.", task.reference_block.number, quorums.thresholds));
    Ok(())
}

/// Reads the task's operator set from the configured RPC endpoints.
async fn operators(avs: &AvsConfig, quorums: &[u8], task: &TaskStatus) -> Result<OperatorSet, CliError> {
    let env = Env::real();
    let chain = avs.connect(&avs.rpc, Some(avs.chain_id), &env).await?;
    let at = task.reference_block;
    let Some(set) = avs.registry().tables() else {
        return Ok(registry::operators(&chain, avs.registry(), avs.curve, quorums, at).await?);
    };
    let source = match &avs.source_rpc {
        Some(rpc) => avs.connect(rpc, None, &env).await?,
        None => chain.clone(),
    };
    let newest = table::newest(&chain, &set, at.hash).await?.ok_or(eigenshift_chain::Error::NoTable)?;
    Ok(table::operators(&source, &set, &newest).await?)
}
