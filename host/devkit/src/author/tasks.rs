//! `tasks.toml`: recorded tasks. Each has a request, the replies of the chain and of HTTP hosts, and the plugin's result.
//!
//! The header comment of `plugins/incredible-squaring/tasks.toml` explains every key. Each new project gets this file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use eigenshift_chain::{Chain, Header};
use eigenshift_config::toml::TomlError;
use eigenshift_env::files::{file_error, read_bounded, read_text, without_bom};
use eigenshift_plugin::manifest::{ConfigValue, Golden};
use eigenshift_plugin::{SecretError, SecretValue, Secrets};
use eigenshift_types::ids::InvalidId;
use eigenshift_types::logic::{Signable, Task};
use eigenshift_types::{Address, B256, BlockRef, Bytes, Service};
use serde::{Deserialize, Deserializer, de};
use toml_edit::{Table, value};
use zeroize::Zeroizing;

use super::chain::{RecordedChain, synthetic_hash};
use super::error::AuthorError;
use super::exchange::Exchange;
use super::learned::{CapturedReads, number};
use super::schema::Schema;

const MAX_FILE_BYTES: u64 = 1024 * 1024;
const MAX_TASKS: usize = 256;
/// Maximum number of contract calls per task. The same limit applies to its headers, logs and HTTP requests.
const MAX_READS: usize = 256;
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
    #[error("the secret `{name}`: {source}")]
    Secret { name: String, source: SecretError },
}

/// Why a `[[task]]` table is invalid. The TOML parser adds the line.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TaskTableError {
    #[error("a task's name has 1 to {MAX_NAME_BYTES} bytes and no control characters")]
    Name,
    #[error("{task:?} has more than {MAX_READS} calls, headers, logs or HTTP requests")]
    TooManyReads { task: String },
    #[error("each call of {task:?} needs either `returns` or `reverts`")]
    CallResult { task: String },
    #[error("{task:?} has responses and `refused`: keep one of them")]
    ResponsesAndRefusal { task: String },
    #[error(transparent)]
    AvsId(#[from] InvalidId),
}

/// Bytes written as text, or as 0x-prefixed hex.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TextOrHex(pub Bytes);

impl TextOrHex {
    /// Returns text if the bytes are readable text, otherwise hexadecimal.
    pub fn to_text(&self) -> String {
        match std::str::from_utf8(&self.0) {
            Ok(text) if !text.is_empty() && !text.starts_with("0x") && text.bytes().all(readable) => text.to_owned(),
            _ => self.0.to_string(),
        }
    }
}

/// Whether a TOML string may contain this character without an escape.
const fn readable(byte: u8) -> bool {
    (byte.is_ascii_graphic() || byte == b' ') && byte != b'"' && byte != b'\\'
}

/// Text that starts with `0x`, but is not hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} begins with 0x: write two digits from 0 to f for each byte")]
pub struct InvalidHex {
    text: String,
}

impl std::str::FromStr for TextOrHex {
    type Err = InvalidHex;

    fn from_str(text: &str) -> Result<Self, InvalidHex> {
        let Some(digits) = text.strip_prefix("0x") else { return Ok(Self(Bytes::copy_from_slice(text.as_bytes()))) };
        let bytes = hex::decode(digits).map_err(|_| InvalidHex { text: text.to_owned() })?;
        Ok(Self(bytes.into()))
    }
}

impl<'de> Deserialize<'de> for TextOrHex {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Call {
    #[serde(with = "eigenshift_config::text")]
    pub to: Address,
    pub data: TextOrHex,
    /// `None` for the task's reference block.
    pub block: Option<u64>,
    pub returns: Option<TextOrHex>,
    pub reverts: Option<TextOrHex>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Block {
    pub block: u64,
    pub time: u64,
}

impl Call {
    /// Converts the call to its entry in `tasks.toml`.
    pub fn table(&self) -> Table {
        let mut table = Table::new();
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
        Table::from_iter([("block", number(self.block)), ("time", number(self.time))])
    }
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Log {
    #[serde(with = "eigenshift_config::text")]
    pub address: Address,
    #[serde(default, with = "eigenshift_config::text")]
    pub topics: Vec<B256>,
    #[serde(default)]
    pub data: TextOrHex,
    pub block: u64,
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
#[derive(Debug, Deserialize)]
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
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct TaskTable {
    name: String,
    request: Request,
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
}

/// The result of a plugin's work on one task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskResult {
    /// The responses to sign, in the plugin's order.
    Responses(Vec<Response>),
    /// The code of the error that the plugin returned.
    Refused(String),
}

#[derive(Debug, Deserialize)]
#[serde(try_from = "TaskTable")]
pub struct RecordedTask {
    pub name: String,
    /// The request as human-readable values, until it is encoded with the plugin's schema.
    request_text: Option<String>,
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
            task,
            observations: Vec::new(),
            expected: None,
            newest: None,
            reads: Arc::default(),
        })
    }

    /// Encodes a request that the file has as text. A task with a recorded result keeps its bytes.
    pub fn encode(&mut self, schema: &Schema) {
        let Some(text) = self.request_text.as_ref().filter(|_| self.expected.is_none()) else { return };
        match schema.encode(text) {
            Ok(request) => self.task.request = request,
            // Not an error: authors record how the plugin refuses an invalid request.
            Err(why) => eprintln!("warning: task {:?}: {why}; the plugin gets the text as it is", self.name),
        }
    }

    /// Encodes the text request of a task that already has recorded responses. Such a task exists if the user edited the request after
    /// recording, or if the plugin reads plain text.
    pub fn reencode_request(&self, schema: &Schema) -> Option<Bytes> {
        let text = self.request_text.as_ref().filter(|_| matches!(self.expected, Some(TaskResult::Responses(_))))?;
        schema.encode(text).ok().filter(|request| *request != self.task.request)
    }

    /// Sets the task's reference block to `newest`, unless the file names a block.
    pub fn set_default_block(&mut self, newest: Header) {
        if self.task.reference_block.number == 0 {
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
    pub secrets: Secrets,
    pub tasks: Vec<RecordedTask>,
}

/// The name of the AVS that the plugin sees while it runs recorded tasks.
pub const RECORDED: &str = "recorded";

fn service(chain_id: u64, service_manager: Address) -> Result<Service, InvalidId> {
    Ok(Service { avs: RECORDED.parse()?, chain_id, service_manager })
}

/// The recorded replies of the chain and of HTTP hosts for one task.
#[derive(Debug, Default)]
pub(super) struct RecordedReads {
    pub calls: Vec<Call>,
    pub headers: Vec<Block>,
    pub logs: Vec<Log>,
    pub exchanges: Vec<Exchange>,
    /// Replies captured from a real chain and real HTTP servers.
    pub captured: CapturedReads,
}

impl TaskTable {
    fn check(&self) -> Result<(), TaskTableError> {
        let name = &self.name;
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || name.chars().any(char::is_control) {
            return Err(TaskTableError::Name);
        }
        let reads = [self.calls.len(), self.headers.len(), self.logs.len(), self.exchanges.len()];
        if reads.iter().any(|reads| *reads > MAX_READS) {
            return Err(TaskTableError::TooManyReads { task: name.clone() });
        }
        if self.calls.iter().any(|call| call.returns.is_some() == call.reverts.is_some()) {
            return Err(TaskTableError::CallResult { task: name.clone() });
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
        let task = Task {
            index: table.index,
            request: table.request.bytes,
            service: service(table.chain_id, table.service_manager)?,
            reference_block: BlockRef { number: table.block, hash },
            reference_time: table.time,
        };
        let reads = RecordedReads {
            calls: table.calls,
            headers: table.headers,
            logs: table.logs,
            exchanges: table.exchanges,
            captured: CapturedReads::default(),
        };
        let request_text = Some(table.request.text).filter(|text| !text.starts_with("0x"));
        let observations = table.observations.into_iter().map(|TextOrHex(value)| value).collect();
        Ok(Self { name: table.name, request_text, task, observations, expected, newest: None, reads: reads.into() })
    }
}

/// Parses the text of a `tasks.toml`. An error gives the line number and the expected format.
pub fn parse(text: &str) -> Result<Tasks, TasksFileError> {
    let file: TasksFile = eigenshift_config::toml::from_str(text)?;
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
    let secret = |(name, text): (String, String)| match SecretValue::new(Zeroizing::new(text.into_bytes())) {
        Ok(value) => Ok((name, value)),
        Err(source) => Err(TasksFileError::Secret { name, source }),
    };
    Ok(Tasks {
        config: file.config.into_iter().map(|(key, value)| (key, value.to_string())).collect(),
        secrets: file.secrets.into_iter().map(secret).collect::<Result<_, TasksFileError>>()?,
        tasks: file.tasks,
    })
}

impl Tasks {
    /// Adds the secrets in these files. Blocks the thread.
    pub fn add_secrets(&mut self, files: &[(String, PathBuf)]) -> Result<(), AuthorError> {
        let read = |(name, path): &(String, PathBuf)| {
            let value = read_bounded(path, MAX_FILE_BYTES)?;
            let value = SecretValue::new(Zeroizing::new(without_bom(&value).trim_ascii_end().to_vec()));
            Ok((name.clone(), value.map_err(|why| file_error(path, why))?))
        };
        let given = files.iter().map(read).collect::<Result<Vec<_>, AuthorError>>()?;
        self.secrets = self.secrets.with(given);
        Ok(())
    }
}

/// Reads a `tasks.toml`, and returns its text too. Returns `None` if there is no such file. Blocks the thread.
pub fn read(path: &Path) -> Result<Option<(Tasks, String)>, AuthorError> {
    if !path.exists() {
        return Ok(None);
    }
    let text = read_text(path, MAX_FILE_BYTES)?;
    let tasks = parse(&text).map_err(|why| AuthorError::Tasks(file_error(path, why)))?;
    Ok(Some((tasks, text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const WHOLE: &str = r#"
[config]
feed = "EUR/USD"
number = 7

[secrets]
api-key = "not-a-real-one"

[[task]]
name = "first"
request = "EUR"
index = 3
time = 12
block = 100

[[task.call]]
to = "0x2222222222222222222222222222222222222222"
data = "0x01"
returns = "0x02"

[[task.call]]
to = "0x2222222222222222222222222222222222222222"
data = "0x01"
block = 90
reverts = ""

[[task.log]]
address = "0x2222222222222222222222222222222222222222"
block = 95

[[task.http]]
method = "POST"
url = "https://api.example.org:443?q"
body = "b"
status = 404
headers = { x-own = "1" }
returns = "{}"

[[task.response]]
key = "0"
payload = "0xff"
digest = "0x0000000000000000000000000000000000000000000000000000000000000001"

[[task]]
name = "second"
request = "0x"
refused = "plugin-invalid-task"
"#;

    #[test]
    fn a_secret_file_on_the_command_line_takes_precedence() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        std::fs::write(&path, "a-secret-key\n").unwrap();
        let mut tasks = parse("[secrets]\nother = \"another-key\"").unwrap();
        tasks.add_secrets(&[("api-key".to_owned(), path.clone())]).unwrap();
        assert_eq!(format!("{:?}", tasks.secrets), r#"{"api-key", "other"}"#);
        std::fs::remove_file(&path).unwrap();
        assert!(tasks.add_secrets(&[("api-key".to_owned(), path)]).is_err());
    }

    #[test]
    fn a_whole_file_is_read() {
        let tasks = parse(WHOLE).unwrap();
        assert_eq!(tasks.config["feed"], "EUR/USD");
        assert_eq!(tasks.config["number"], "7");
        let [first, second] = tasks.tasks.as_slice() else { unreachable!() };
        assert_eq!(
            (&first.task.request[..], first.task.index, first.task.reference_block.number),
            (&b"EUR"[..], 3, 100)
        );
        assert!(matches!(&first.expected, Some(TaskResult::Responses(responses)) if responses.len() == 1));
        assert_eq!(second.expected, Some(TaskResult::Refused("plugin-invalid-task".to_owned())));
    }

    #[test]
    fn an_error_names_the_line() {
        for (from, to, expected) in [
            ("index = 3", "indx = 3", ["line 12", "indx"]),
            ("name = \"second\"", "name = \"first\"", ["two tasks", "first"]),
            ("name = \"second\"", "name = \"\"", ["line 44", "1 to 64"]),
            ("returns = \"0x02\"", "", ["line 9", "`returns` or `reverts`"]),
            ("request = \"EUR\"", "request = \"0x1\"", ["line 11", "two digits from 0 to f"]),
            ("key = \"0\"", "key = \"0\"\nother = 1", ["line 41", "other"]),
            ("time = 12", "time = -1", ["line 13", "non-negative"]),
            ("time = 12", "refused = \"x\"", ["line 9", "keep one of them"]),
            ("feed = \"EUR/USD\"", "feed = [1]", ["line 3", "write text"]),
            ("not-a-real-one", "x", ["api-key", "bytes"]),
            ("https://api", "api", ["line 31", "no scheme"]),
            ("method = \"POST\"", "method = \"PO ST\"", ["line 31", "method"]),
            ("status = 404", "status = 4", ["line 31", "status"]),
            ("x-own = \"1\"", "\"x own\" = \"1\"", ["line 31", "header"]),
            ("returns = \"{}\"", "", ["line 31", "either `returns`"]),
            ("returns = \"{}\"", "fails = true", ["line 31", "no status"]),
        ] {
            let text = WHOLE.replacen(from, to, 1);
            assert_ne!(text, WHOLE, "{from}");
            let why = parse(&text).unwrap_err().to_string();
            assert!(expected.iter().all(|part| why.contains(part)), "{to}: {why}");
        }
        let many: String = (0..257).map(|number| format!("[[task]]\nname = \"{number}\"\nrequest = \"\"\n")).collect();
        assert!(parse(&many).unwrap_err().to_string().contains("at most 256"));
    }

    #[test]
    fn the_tasks_template_documents_exactly_the_supported_keys() {
        let head = include_str!("../../../../plugins/incredible-squaring/tasks.toml");
        let head: String =
            head.lines().filter_map(|line| line.strip_prefix("#   ")).map(|line| format!("{line}\n")).collect();
        let tasks = parse(&head).unwrap();
        assert_eq!((tasks.config.len(), tasks.tasks.len()), (1, 1));
        use eigenshift_config::toml::keys;
        let sections = [
            keys::<TasksFile>(),
            keys::<TaskTable>(),
            keys::<Call>(),
            keys::<Block>(),
            keys::<Log>(),
            keys::<crate::author::exchange::ExchangeTable>(),
            keys::<Response>(),
        ];
        for key in sections.into_iter().flatten() {
            let is_explained = [format!("{key} = "), format!("[{key}]"), format!("{key}]]")];
            assert!(is_explained.iter().any(|text| head.contains(text)), "{key}");
        }
    }

    #[test]
    fn written_bytes_are_read_back_unchanged() {
        for bytes in [&b""[..], b"0", b"EUR/USD", b"0x12", b"\"", b"a\\n", b"\n", &[0xff; 3]] {
            let data = TextOrHex(Bytes::copy_from_slice(bytes));
            let text: toml::Table = format!("x = \"{}\"", data.to_text()).parse().unwrap();
            assert_eq!(text["x"].as_str().unwrap().parse(), Ok(data), "{bytes:?}");
        }
    }
}
