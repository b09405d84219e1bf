//! The values under `[config]` in `avs.toml`, and what follows from them: requests and answers.

use alloy_dyn_abi::{DynSolType, DynSolValue};
use eigenshift_guest::codec::Malformed;
use eigenshift_guest::{Payload, Rejection, ResponseKey, U256, config};
use serde_json::Value;

use crate::abi;

/// Returns a value of the running call's configuration.
pub(crate) fn value(name: &str) -> Option<String> {
    config::get(name).ok().flatten()
}

/// Returns a value that must be there, even if it is empty.
pub(crate) fn text(value: impl Fn(&str) -> Option<String>, name: &str) -> Result<String, Malformed> {
    value(name).ok_or_else(|| wrong(name, "it is missing"))
}

/// The plugin's configuration. The callbacks that sign and check answers get the defaults of `avs.toml`. The others get
/// the operator's values.
#[derive(Debug)]
pub struct Settings {
    pub url: String,
    pub request: DynSolType,
    pub answer: DynSolType,
    /// Names the answer's field with the task's index.
    index: String,
    /// Names the answer's field with the response key. Empty: one answer for each task.
    key: String,
}

impl Settings {
    /// Reads the configuration of the running call.
    pub fn load() -> Result<Self, Malformed> {
        Self::read(value)
    }

    /// Reads the configuration from its values by name.
    pub fn read(value: impl Fn(&str) -> Option<String>) -> Result<Self, Malformed> {
        let text = |name| text(&value, name);
        let ty = |name| abi::parse(&text(name)?).map_err(|why| wrong(name, &why.to_string()));
        Ok(Self {
            url: text("url")?,
            request: ty("request")?,
            answer: ty("answer")?,
            index: text("index")?,
            key: value("key").unwrap_or_default(),
        })
    }

    /// Whether a task may have several answers.
    pub fn has_keys(&self) -> bool {
        !self.key.is_empty()
    }

    /// Decodes the request of a task.
    pub fn question(&self, bytes: &[u8]) -> Result<Question, Malformed> {
        let value = abi::decode(&self.request, bytes).map_err(Malformed::new)?;
        Ok(Question { bytes: bytes.to_vec(), fields: abi::to_json(&value) })
    }

    /// Decodes an answer. It may come from a malicious operator.
    pub fn answer(&self, bytes: &[u8]) -> Result<Answer, Malformed> {
        let value = abi::decode(&self.answer, bytes).map_err(Malformed::new)?;
        let index = abi::get(&value, &self.index).and_then(DynSolValue::as_uint);
        let (index, _) = index.ok_or_else(|| wrong("index", "the answer has no unsigned number with this name"))?;
        let key = if self.has_keys() { abi::get(&value, &self.key).and_then(key) } else { Some(ResponseKey::single()) };
        let key = key.ok_or_else(|| {
            wrong("key", "the answer has no text or number with this name, or it is empty or longer than 64 bytes")
        })?;
        Ok(Answer { bytes: bytes.to_vec(), index, key })
    }
}

pub(crate) fn wrong(name: &str, why: &str) -> Malformed {
    Malformed::new(format!("correct config.{name} in avs.toml: {why}"))
}

fn key(value: &DynSolValue) -> Option<ResponseKey> {
    match value {
        DynSolValue::FixedBytes(word, _) => Some(ResponseKey::trimmed(*word)),
        other => ResponseKey::new(abi::to_json(other).as_str()?),
    }
}

/// A task's request.
#[derive(Debug, Clone, PartialEq)]
pub struct Question {
    pub bytes: Vec<u8>,
    /// The same as JSON.
    pub fields: Value,
}

impl Payload for Question {
    fn encode(&self) -> Vec<u8> {
        self.bytes.clone()
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        Settings::load()?.question(bytes)
    }
}

/// An answer as the operators sign it.
#[derive(Debug, Clone, PartialEq)]
pub struct Answer {
    /// `abi.encode(answer)`.
    pub bytes: Vec<u8>,
    /// Index of the task that it answers.
    pub index: U256,
    pub key: ResponseKey,
}

impl Answer {
    /// Refuses an answer to another task.
    pub fn check(&self, task: u32) -> Result<(), Rejection> {
        if self.index != U256::from(task) {
            return Err(Rejection::new("wrong-task", format!("the answer is for task {}, not {task}", self.index)));
        }
        Ok(())
    }
}

impl Payload for Answer {
    fn encode(&self) -> Vec<u8> {
        self.bytes.clone()
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        Settings::load()?.answer(bytes)
    }
}
