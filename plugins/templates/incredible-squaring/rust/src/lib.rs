//! Square a number. This is the smallest complete plugin, and a starting point for your own.
//!
//! Each task has one response with the exact square. When the square is too large, the plugin refuses the task. An
//! administrator sends the requests, and no contract is involved.

use eigenshift_guest::{Avs, B256, Chain, Peer, Rejection, Task, TaskError, abi_payload, sol, task_digest};

sol! {
    /// The request of a task.
    #[derive(Debug, PartialEq)]
    struct Request { uint256 numberToBeSquared; }

    /// The response of an operator. It contains the task's index, so that it cannot be replayed for another task.
    #[derive(Debug, PartialEq)]
    struct Response { uint32 taskIndex; uint256 numberSquared; }
}
abi_payload!(Request, Response);

pub struct IncredibleSquaring;

impl Avs for IncredibleSquaring {
    type Request = Request;
    type Response = Response;
    type Extension = ();
    const NAME: &'static str = env!("CARGO_PKG_NAME");
    const VERSION: &'static str = env!("CARGO_PKG_VERSION");
    const SCHEMA: &'static str = "(uint256 numberToBeSquared) -> (uint32 taskIndex, uint256 numberSquared)";

    fn on_task_request(task: &Task<Request>, _chain: &Chain) -> Result<Vec<Response>, TaskError> {
        let number = task.request.numberToBeSquared;
        let squared = number.checked_mul(number);
        let squared =
            squared.ok_or_else(|| TaskError::InvalidTask(format!("the square of {number} exceeds uint256")))?;
        Ok(vec![Response { taskIndex: task.index, numberSquared: squared }])
    }

    fn digest(task: &Task<Request>, response: &Response) -> B256 {
        task_digest(task, response)
    }

    fn check(task: &Task<Request>, _peer: &Peer<()>, response: &Response) -> Result<(), Rejection> {
        if response.taskIndex != task.index {
            return Err(Rejection::new("wrong-task", format!("the response is for task {}", response.taskIndex)));
        }
        Ok(())
    }
}

eigenshift_guest::export!(IncredibleSquaring);
