//! Answer tasks by asking a service over HTTP. So an AVS team keeps its logic in its own language, unchanged.
//!
//! # Layout
//! - `settings`: the values under `[config]` in `avs.toml`, and requests and answers of the types that they name.
//! - `abi`: these types, and their values as bytes and as JSON.
//! - `service`: the request to the service, and its answers.
//! - `contract`: tasks from a contract's event, and answers to the contract.
//! - here: the callbacks that handle a task.
//!
//! # Guarantees
//! - Only `on-task-request` asks the service. Everybody checks answers with the types in `avs.toml` alone.
//! - An answer counts only in the bytes of `abi.encode(answer)`, and only for the task whose index it has.
//! - The digest is `keccak256(abi.encode(answer))`, as in EigenLayer's incredible-squaring example.
//! - That digest does not cover the request. With `task-hash` and `created-block` in `avs.toml`, the service gets only
//!   tasks that match the contract's record. Without `task-hash`, `on-task-request` never reads the chain.
//! - When the service is down, slow or returns an invalid answer, the host retries until the task ends.
//!
//! # Not here
//! Whether an answer is correct: it is accepted once enough stake has signed it.

pub mod abi;
pub mod contract;
pub mod service;
pub mod settings;

use eigenshift_guest::{Avs, B256, Chain, Payload, Peer, Rejection, ResponseKey, Task, TaskError, keccak256};
use settings::{Answer, Question, Settings};

pub struct HttpBridge;

impl Avs for HttpBridge {
    type Request = Question;
    type Response = Answer;
    type Extension = ();
    const NAME: &'static str = env!("CARGO_PKG_NAME");
    const VERSION: &'static str = env!("CARGO_PKG_VERSION");
    const SCHEMA: &'static str = "config.request -> config.answer";

    fn on_task_request(task: &Task<Question>, chain: &Chain) -> Result<Vec<Answer>, TaskError> {
        let settings = Settings::load().map_err(|error| TaskError::Other(error.to_string()))?;
        contract::verify_task(task, chain)?;
        service::ask(&settings, task)
    }

    fn key(_task: &Task<Question>, answer: &Answer) -> ResponseKey {
        answer.key.clone()
    }

    fn digest(_task: &Task<Question>, response: &Answer) -> B256 {
        keccak256(response.encode())
    }

    fn check(task: &Task<Question>, _peer: &Peer<()>, answer: &Answer) -> Result<(), Rejection> {
        answer.check(task.index)
    }
}

eigenshift_guest::export!(HttpBridge);
