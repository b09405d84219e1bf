//! `tasks.toml`: recorded tasks. Each has a request, the replies of the chain and of HTTP hosts, and the plugin's result.
//!
//! The header comment of `plugins/templates/incredible-squaring/rust/tasks.toml` explains every key. Each new project
//! gets this file.

mod question;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use eigenshift_chain::{Chain, Header};
use eigenshift_config::toml::TomlError;
use eigenshift_env::files::{file_error, read_text};
use eigenshift_plugin::SecretError;
use eigenshift_plugin::manifest::{ConfigValue, Golden};
use eigenshift_types::ids::InvalidId;
use eigenshift_types::logic::{Signable, Task};
use eigenshift_types::{Address, B256, BlockRef, Bytes, EventLog, Service};
use serde::Deserialize;
use toml_edit::{Table, value};

use self::question::RecordedQuestion;
pub use self::question::{DEFAULT_TIME, QuestionCall};
use super::anchor::Anchor;
pub use super::bytes::{InvalidHex, TextOrHex};
use super::chain::{RecordedChain, synthetic_hash};
use super::error::AuthorError;
use super::event::{Event, Submission};
use super::exchange::Exchange;
use super::learned::{CapturedReads, chain_table, number};
use super::schema::Schema;
use super::secrets::SecretValues;

/// A single recorded HTTP response may have several MiB.
pub(super) const MAX_FILE_BYTES: u64 = 32 * 1024 * 1024;
const MAX_TASKS: usize = 256;
/// Maximum number of contract calls per task. The same limit applies to its HTTP requests.
const MAX_READS: usize = 256;
/// Maximum number of logs, and of headers, per task. A replayed step of shared state has thousands.
const MAX_LOGS: usize = 65_536;
const MAX_NAME_BYTES: usize = 64;

/// Why a `tasks.toml` is invalid.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TasksFileError {
    #[error(transparent)]
    Toml(#[from] TomlError),
    #[error("there are {0} tasks: at most {MAX_TASKS} are allowed")]
    TooManyTasks(usize),
    #[error("two tasks have the name {0:?}: give each its own")]
    DuplicateName(String),
    #[error("a [[question]] needs a contract: set `artifact` in contract.toml to the path of the compiler's JSON")]
    QuestionWithoutContract,
    #[error("the secret `{name}`: {source}")]
    Secret { name: String, source: SecretError },
}

/// Why a `[[task]]` table is invalid. The TOML parser adds the line.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TaskTableError {
    #[error("a task's name has 1 to {MAX_NAME_BYTES} bytes and no control characters")]
    Name,
    #[error("{task:?} has more than {MAX_READS} calls or HTTP requests, or more than {MAX_LOGS} headers or logs")]
    TooManyReads { task: String },
    #[error("each call of {task:?} needs either `returns` or `reverts`")]
    CallResult { task: String },
    #[error("{task:?} has responses and `refused`: keep one of them")]
    ResponsesAndRefusal { task: String },
    #[error("{task:?} needs either `request` or [task.event]")]
    RequestOrEvent { task: String },
    #[error("{task:?} has [task.submission], which needs [task.event]")]
    SubmissionWithoutEvent { task: String },
    #[error(
        "the event of {task:?} has `block`, which needs `chain`: an event of the AVS's chain is in the task's block"
    )]
    EventBlockWithoutChain { task: String },
    #[error("{task:?} has two anchors of chain {chain}: keep one of them")]
    DuplicateAnchor { task: String, chain: u64 },
    #[error(transparent)]
    AvsId(#[from] InvalidId),
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Call {
    /// The id of a source chain. `None` for the AVS's chain, as in [`Block`] and [`Log`].
    pub chain: Option<u64>,
    #[serde(with = "eigenshift_config::text")]
    pub to: Address,
    pub data: TextOrHex,
    /// `None` for the task's reference block, or for the source chain's anchor.
    pub block: Option<u64>,
    pub returns: Option<TextOrHex>,
    pub reverts: Option<TextOrHex>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Block {
    pub chain: Option<u64>,
    pub block: u64,
    pub time: u64,
}

impl Call {
    /// Converts the call to its entry in `tasks.toml`.
    pub fn table(&self) -> Table {
        let mut table = chain_table(self.chain);
        table.insert("to", value(self.to.to_string()));
        table.insert("data", value(self.data.0.to_string()));
        if let Some(block) = self.block {
            table.insert("block", number(block));
        }
        for (name, data) in [("returns", &self.returns), ("reverts", &self.reverts)] {
            if let Some(TextOrHex(data)) = data {
                table.insert(name, value(data.to_string()));
            }
        }
        table
    }
}

impl Block {
    /// Converts the block to its entry in `tasks.toml`.
    pub fn table(self) -> Table {
        let mut table = chain_table(self.chain);
        table.insert("block", number(self.block));
        table.insert("time", number(self.time));
        table
    }
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Log {
    pub chain: Option<u64>,
    #[serde(with = "eigenshift_config::text")]
    pub address: Address,
    #[serde(default, with = "eigenshift_config::text")]
    pub topics: Vec<B256>,
    #[serde(default)]
    pub data: TextOrHex,
    pub block: u64,
    /// `None` for a hash that is derived from the block's number.
    #[serde(default, with = "eigenshift_config::text")]
    pub tx: Option<B256>,
    /// `None` for the event's position in the reply.
    pub log_index: Option<u32>,
}

/// `[[task.response]]`: one response that the operator would sign.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Response {
    /// Names the subject of the response, for example a price source.
    pub key: TextOrHex,
    pub payload: TextOrHex,
    /// The 32 bytes that the operator signs.
    #[serde(with = "eigenshift_config::text")]
    pub digest: B256,
}

impl From<&Signable> for Response {
    fn from(item: &Signable) -> Self {
        let key = Bytes::copy_from_slice(item.key.as_bytes());
        Self { key: TextOrHex(key), payload: TextOrHex(item.payload.clone()), digest: item.digest }
    }
}

/// A request as written in the file, and its bytes.
#[derive(Debug, Default, Deserialize)]
#[serde(try_from = "String")]
struct Request {
    text: String,
    bytes: Bytes,
}

impl TryFrom<String> for Request {
    type Error = InvalidHex;

    fn try_from(text: String) -> Result<Self, InvalidHex> {
        text.parse().map(|TextOrHex(bytes)| Self { text, bytes })
    }
}

/// `[[task]]`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct TaskTable {
    name: String,
    request: Option<Request>,
    /// Whether `request` has the values of the request's fields. Without it, the text of a task with a recorded result is tried as it is
    /// first.
    #[serde(default)]
    typed: bool,
    event: Option<Event>,
    submission: Option<Submission>,
    #[serde(default)]
    index: u32,
    #[serde(default)]
    time: u64,
    #[serde(default)]
    block: u64,
    #[serde(default, with = "eigenshift_config::text")]
    block_hash: Option<B256>,
    #[serde(default)]
    chain_id: u64,
    #[serde(default, with = "eigenshift_config::text")]
    service_manager: Address,
    #[serde(default, rename = "anchor")]
    anchors: Vec<Anchor>,
    #[serde(default, rename = "call")]
    calls: Vec<Call>,
    #[serde(default, rename = "header")]
    headers: Vec<Block>,
    #[serde(default, rename = "log")]
    logs: Vec<Log>,
    #[serde(default, rename = "http")]
    exchanges: Vec<Exchange>,
    #[serde(default, rename = "response")]
    responses: Vec<Response>,
    refused: Option<String>,
    #[serde(default)]
    observations: Vec<TextOrHex>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TasksFile {
    #[serde(default)]
    config: BTreeMap<String, ConfigValue>,
    #[serde(default)]
    secrets: BTreeMap<String, String>,
    #[serde(default, rename = "task")]
    tasks: Vec<RecordedTask>,
    #[serde(default, rename = "question")]
    questions: Vec<RecordedQuestion>,
}

/// The result of a plugin's work on one task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskResult {
    /// The responses to sign, in the plugin's order.
    Responses(Vec<Response>),
    /// The code of the error that the plugin returned.
    Refused(String),
}

#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "TaskTable")]
pub struct RecordedTask {
    pub name: String,
    /// The request as human-readable values, until it is encoded with the plugin's schema.
    request_text: Option<String>,
    /// Whether `request_text` is known to hold field values.
    pub(super) is_typed: bool,
    /// If there is an event, the plugin derives the task's request and index from it.
    pub(super) event: Option<Event>,
    /// For a `[[question]]`: the call that emits the event.
    pub question: Option<QuestionCall>,
    /// The expected transaction, for a task with an event.
    pub(super) submission: Option<Submission>,
    /// The plugin's input.
    pub task: Task,
    /// The values for `combine`, one for each operator. If there are none, `observe` runs.
    pub observations: Vec<Bytes>,
    /// `None` until a result is recorded.
    pub expected: Option<TaskResult>,
    /// The chain's newest block, if the file specifies no block and the plugin reads a real chain.
    pub newest: Option<Header>,
    pub(super) reads: Arc<RecordedReads>,
}

impl RecordedTask {
    /// Makes a recorded task from a `[[golden]]` task in `avs.toml`. It has no expected result: the plugin host checks
    /// the digest when it loads the plugin.
    pub fn golden(number: usize, golden: &Golden) -> Option<Self> {
        let task = Task {
            index: golden.index,
            request: golden.request.clone(),
            service: service(0, Address::ZERO).ok()?,
            reference_block: BlockRef::default(),
            reference_time: 0,
        };
        let name = format!("golden {number}");
        Some(Self {
            name,
            request_text: None,
            is_typed: false,
            event: None,
            question: None,
            submission: None,
            task,
            observations: Vec::new(),
            expected: None,
            newest: None,
            reads: Arc::default(),
        })
    }

    /// Whether the plugin creates this task from an event.
    pub const fn has_event(&self) -> bool {
        self.event.is_some() || self.question.is_some()
    }

    /// Returns the task's event, and the id of its chain if that is a source chain.
    pub(super) fn event_log(&self) -> Option<(EventLog, Option<u64>)> {
        let event = self.event.as_ref()?;
        let Some(chain) = event.chain else { return Some((event.log(self.task.reference_block), None)) };
        let anchor = self.reads.anchors.iter().find(|anchor| anchor.chain == chain).map(Anchor::block_ref);
        let block =
            anchor.filter(|anchor| event.block.is_none_or(|number| number == anchor.number)).unwrap_or_else(|| {
                let number = event.block.unwrap_or_default();
                BlockRef { number, hash: synthetic_hash(number) }
            });
        Some((event.log(block), Some(chain)))
    }

    /// Encodes a request that the file has as text. A task with a recorded result keeps its bytes, unless it is marked as `typed`.
    pub fn encode(&mut self, schema: &Schema) {
        let Some(text) = self.request_text.as_ref().filter(|_| self.is_typed || self.expected.is_none()) else {
            return;
        };
        match schema.encode(text) {
            Ok(request) => self.set_encoded(request),
            // Not an error: authors record how the plugin refuses an invalid request.
            Err(why) => eprintln!("warning: task {:?}: {why}; the plugin gets the text as it is", self.name),
        }
    }

    /// Replaces the request's text with its encoding.
    pub(super) fn set_encoded(&mut self, request: Bytes) {
        self.is_typed |= request != self.task.request;
        self.task.request = request;
    }

    /// Encodes the text request of a task that already has recorded responses. Such a task exists if the user edited the request after
    /// recording, or if the plugin reads plain text.
    pub fn reencode_request(&self, schema: &Schema) -> Option<Bytes> {
        let text = self.request_text.as_ref().filter(|_| matches!(self.expected, Some(TaskResult::Responses(_))))?;
        schema.encode(text).ok().filter(|request| *request != self.task.request)
    }

    /// Sets the task's reference block to `newest`, unless the file names a block.
    pub fn set_default_block(&mut self, newest: Header) {
        if self.task.reference_block.number == 0 && self.question.is_none() {
            self.task.reference_block = newest.block;
            self.task.reference_time = newest.timestamp;
            self.newest = Some(newest);
        }
    }

    /// Returns a chain that replays the recorded reads, and falls back to `real`.
    pub fn chain(&self, real: Option<Arc<dyn Chain>>) -> RecordedChain {
        let Task { reference_block, reference_time, .. } = self.task;
        RecordedChain::new(reference_block, reference_time, Arc::clone(&self.reads), real)
    }
}

/// A file of recorded tasks, with the configuration and the secrets that the plugin receives.
#[derive(Debug, Default)]
pub struct Tasks {
    pub config: BTreeMap<String, String>,
    pub secrets: SecretValues,
    pub tasks: Vec<RecordedTask>,
}

/// The name of the AVS that the plugin sees while it runs recorded tasks.
pub const RECORDED: &str = "recorded";

pub(super) fn service(chain_id: u64, service_manager: Address) -> Result<Service, InvalidId> {
    Ok(Service { avs: RECORDED.parse()?, chain_id, service_manager })
}

/// The recorded replies of the chain and of HTTP hosts for one task.
#[derive(Debug, Default)]
pub(super) struct RecordedReads {
    pub anchors: Vec<Anchor>,
    pub calls: Vec<Call>,
    pub headers: Vec<Block>,
    pub logs: Vec<Log>,
    pub exchanges: Vec<Exchange>,
    /// Replies captured from a real chain and real HTTP servers.
    pub captured: CapturedReads,
}

impl RecordedReads {
    pub fn has_staged_reply(&self) -> bool {
        self.exchanges.iter().any(|exchange| exchange.is_staged)
    }
}

impl TaskTable {
    fn check(&self) -> Result<(), TaskTableError> {
        let name = &self.name;
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || name.chars().any(char::is_control) {
            return Err(TaskTableError::Name);
        }
        if self.calls.len().max(self.exchanges.len()) > MAX_READS || self.headers.len().max(self.logs.len()) > MAX_LOGS
        {
            return Err(TaskTableError::TooManyReads { task: name.clone() });
        }
        if self.calls.iter().any(|call| call.returns.is_some() == call.reverts.is_some()) {
            return Err(TaskTableError::CallResult { task: name.clone() });
        }
        if self.request.is_some() == self.event.is_some() {
            return Err(TaskTableError::RequestOrEvent { task: name.clone() });
        }
        if self.submission.is_some() && self.event.is_none() {
            return Err(TaskTableError::SubmissionWithoutEvent { task: name.clone() });
        }
        if self.event.as_ref().is_some_and(|event| event.block.is_some() && event.chain.is_none()) {
            return Err(TaskTableError::EventBlockWithoutChain { task: name.clone() });
        }
        let mut chains = BTreeSet::new();
        if let Some(anchor) = self.anchors.iter().find(|anchor| !chains.insert(anchor.chain)) {
            return Err(TaskTableError::DuplicateAnchor { task: name.clone(), chain: anchor.chain });
        }
        if self.refused.is_some() && !self.responses.is_empty() {
            return Err(TaskTableError::ResponsesAndRefusal { task: name.clone() });
        }
        Ok(())
    }
}

impl TryFrom<TaskTable> for RecordedTask {
    type Error = TaskTableError;

    fn try_from(table: TaskTable) -> Result<Self, TaskTableError> {
        table.check()?;
        let expected = match table.refused {
            Some(code) => Some(TaskResult::Refused(code)),
            None if table.responses.is_empty() => None,
            None => Some(TaskResult::Responses(table.responses)),
        };
        let hash = table.block_hash.unwrap_or_else(|| synthetic_hash(table.block));
        let request = table.request.unwrap_or_default();
        let task = Task {
            index: table.index,
            request: request.bytes,
            service: service(table.chain_id, table.service_manager)?,
            reference_block: BlockRef { number: table.block, hash },
            reference_time: table.time,
        };
        let reads = RecordedReads {
            anchors: table.anchors,
            calls: table.calls,
            headers: table.headers,
            logs: table.logs,
            exchanges: table.exchanges,
            captured: CapturedReads::default(),
        };
        let request_text = Some(request.text).filter(|text| table.event.is_none() && !text.starts_with("0x"));
        let observations = table.observations.into_iter().map(|TextOrHex(value)| value).collect();
        Ok(Self {
            name: table.name,
            request_text,
            is_typed: table.typed,
            event: table.event,
            question: None,
            submission: table.submission,
            task,
            observations,
            expected,
            newest: None,
            reads: reads.into(),
        })
    }
}

/// Parses the text of a `tasks.toml`. An error gives the line number and the expected format.
pub fn parse(text: &str) -> Result<Tasks, TasksFileError> {
    let mut file: TasksFile = eigenshift_config::toml::from_str(text)?;
    file.tasks.extend(file.questions.into_iter().map(|question| question.0));
    if file.tasks.len() > MAX_TASKS {
        return Err(TasksFileError::TooManyTasks(file.tasks.len()));
    }
    if let Some(error) = eigenshift_config::mistyped_addresses(text).into_iter().next() {
        return Err(error.into());
    }
    let mut names = BTreeSet::new();
    if let Some(duplicate) = file.tasks.iter().find(|task| !names.insert(&task.name)) {
        return Err(TasksFileError::DuplicateName(duplicate.name.clone()));
    }
    let mut secrets = SecretValues::default();
    for (name, text) in file.secrets {
        secrets.insert(&name, text.into_bytes()).map_err(|source| TasksFileError::Secret { name, source })?;
    }
    Ok(Tasks {
        config: file.config.into_iter().map(|(key, value)| (key, value.to_string())).collect(),
        secrets,
        tasks: file.tasks,
    })
}

/// Like [`parse`], with an error that names the file.
pub(super) fn parse_file(path: &Path, text: &str) -> Result<Tasks, AuthorError> {
    parse(text).map_err(|why| AuthorError::Tasks(file_error(path, why)))
}

/// Reads a `tasks.toml`, and returns its text too. Returns `None` if there is no such file. Blocks the thread.
pub fn read(path: &Path) -> Result<Option<(Tasks, String)>, AuthorError> {
    if !path.exists() {
        return Ok(None);
    }
    let text = read_text(path, MAX_FILE_BYTES)?;
    Ok(Some((parse_file(path, &text)?, text)))
}

#[cfg(test)]
mod tests;
