//! The callbacks that handle a task.

use crate::{AggregateKey, B256, Chain, Payload, Peer, Rejection, ResponseKey, Signable, Task, TaskError, keccak256};

/// The logic of an AVS. You have to write the types, the constants and [`on_task_request`](Self::on_task_request). The
/// other methods have defaults, for an AVS with one response per task whose contract checks
/// `keccak256(abi.encode(response))`.
///
/// All methods except `on_task_request` must be deterministic: every node calls them and must get the same result.
pub trait Avs: Sized {
    /// The request of a task.
    type Request: Payload;
    /// One operator's response. It should contain the task's index. Otherwise an old signature could answer a new task.
    type Response: Payload;
    /// Data that an operator sends to the aggregator with its response. It is not signed. `()` when there is none.
    type Extension: Payload + Default;

    /// Name of the plugin. Operators see it.
    const NAME: &'static str;
    /// Version of the plugin. Operators see it.
    const VERSION: &'static str;
    /// A human-readable description of how requests and responses are encoded: Solidity types or a JSON schema.
    const SCHEMA: &'static str;

    /// Does the AVS's work. Every operator calls it for every task. Chain reads return the state at the task's
    /// reference block. A plugin with [`Observe`](crate::Observe) leaves it out.
    fn on_task_request(task: &Task<Self::Request>, chain: &Chain) -> Result<Vec<Self::Response>, TaskError> {
        let _ = (task, chain);
        Err(TaskError::NotApplicable("write `on_task_request`, or name `Observe` in `export!`".to_owned()))
    }

    /// Returns the subject of a response, such as the name of a price source. When a task has several responses, each
    /// needs its own key.
    fn key(task: &Task<Self::Request>, response: &Self::Response) -> ResponseKey {
        let _ = (task, response);
        ResponseKey::single()
    }

    /// Returns the digest that operators sign and that the contract computes again. It must cover chain id, contract,
    /// task index and request, and the reference block if the result depends on it. Otherwise the signature is also
    /// valid for another question. The default covers only the response: see "What a digest must cover" in the guide.
    fn digest(task: &Task<Self::Request>, response: &Self::Response) -> B256 {
        let _ = task;
        keccak256(response.encode())
    }

    /// Returns the extension that the operator sends with a response.
    fn extension(task: &Task<Self::Request>, response: &Self::Response) -> Self::Extension {
        let _ = (task, response);
        Self::Extension::default()
    }

    /// Refuses an invalid response, for example one with the index of another task or a value out of range. The
    /// response may come from a malicious operator.
    fn check(
        task: &Task<Self::Request>,
        peer: &Peer<Self::Extension>,
        response: &Self::Response,
    ) -> Result<(), Rejection> {
        let _ = (task, peer, response);
        Ok(())
    }

    /// Adds key, digest and extension to each of the operator's own responses, for the host to sign them.
    ///
    /// # Errors
    /// [`TaskError::Other`] when two responses have the same key.
    #[expect(clippy::type_complexity, reason = "an alias would hide which of the AVS's types are meant")]
    fn on_submit_task_to_leader(
        task: &Task<Self::Request>,
        responses: Vec<Self::Response>,
    ) -> Result<Vec<Signable<Self::Response, Self::Extension>>, TaskError> {
        let mut signables: Vec<Signable<_, _>> = Vec::with_capacity(responses.len());
        for response in responses {
            let key = Self::key(task, &response);
            if signables.iter().any(|earlier| earlier.key == key) {
                let key = String::from_utf8_lossy(key.as_bytes()).into_owned();
                return Err(TaskError::Other(format!("two responses have the key {key:?}: give each its own key")));
            }
            let digest = Self::digest(task, &response);
            let extension = Self::extension(task, &response);
            signables.push(Signable { key, response, digest, extension });
        }
        Ok(signables)
    }

    /// Checks a response with [`check`](Self::check) and returns the key and digest under which its signature counts.
    /// The aggregator calls it for each response it receives, every operator for its own responses before it signs
    /// them, and every node for the response in a certificate.
    fn on_leader_process_task_response(
        task: &Task<Self::Request>,
        peer: &Peer<Self::Extension>,
        response: &Self::Response,
    ) -> Result<AggregateKey, Rejection> {
        Self::check(task, peer, response)?;
        Ok(AggregateKey {
            task_index: task.index,
            key: Self::key(task, response),
            digest: Self::digest(task, response),
        })
    }
}
