//! `[[question]]`: a task that begins with a call of the project's contract.

use eigenshift_types::{Amount, U256};
use serde::Deserialize;

use super::{
    Anchor, Block, Call, Exchange, Log, RecordedTask, Request, Response, TaskTable, TaskTableError, TextOrHex,
};

/// In Unix seconds. Recorded digests depend on it.
pub const DEFAULT_TIME: u64 = 1_700_000_000;

/// The call that asks a question.
#[derive(Clone, Debug)]
pub struct QuestionCall {
    /// A name from `contract.toml`, with `$`. `None` is the AVS's contract.
    pub to: Option<String>,
    /// The function's name or signature.
    pub call: String,
    pub args: Vec<toml::Value>,
    /// In wei. `None` pays the contract's fee, if it demands one.
    pub value: Option<U256>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct QuestionTable {
    name: String,
    to: Option<String>,
    call: Option<String>,
    #[serde(default)]
    args: Vec<toml::Value>,
    #[serde(default, with = "eigenshift_config::text")]
    value: Option<Amount>,
    time: Option<u64>,
    #[serde(default)]
    anchor: Vec<Anchor>,
    /// What a task has under `call`.
    #[serde(default)]
    read: Vec<Call>,
    #[serde(default)]
    header: Vec<Block>,
    #[serde(default)]
    log: Vec<Log>,
    #[serde(default)]
    http: Vec<Exchange>,
    #[serde(default)]
    response: Vec<Response>,
    refused: Option<String>,
    #[serde(default)]
    observations: Vec<TextOrHex>,
}

#[derive(Debug, Deserialize)]
#[serde(try_from = "QuestionTable")]
pub(super) struct RecordedQuestion(pub RecordedTask);

impl TryFrom<QuestionTable> for RecordedQuestion {
    type Error = TaskTableError;

    fn try_from(table: QuestionTable) -> Result<Self, TaskTableError> {
        let task = RecordedTask::try_from(TaskTable {
            name: table.name,
            // The plugin derives the request from the contract's event.
            request: Some(Request::default()),
            time: table.time.unwrap_or(DEFAULT_TIME),
            anchors: table.anchor,
            calls: table.read,
            headers: table.header,
            logs: table.log,
            exchanges: table.http,
            responses: table.response,
            refused: table.refused,
            observations: table.observations,
            ..TaskTable::default()
        })?;
        let call = table.call.unwrap_or_else(|| "ask".to_owned());
        let question = QuestionCall { to: table.to, call, args: table.args, value: table.value.map(|value| value.0) };
        Ok(Self(RecordedTask { question: Some(question), request_text: None, ..task }))
    }
}
