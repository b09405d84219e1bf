//! The callbacks that handle a task.

use alloy_sol_types::SolValue;

use crate::{
    AggregateKey, B256, Chain, Payload, Peer, Rejection, ResponseKey, Signable, Task, TaskError, U256, keccak256,
};

/// Returns the digest that binds a response to its whole task. `eigenshift task verify` checks it without the plugin.
///
/// In Solidity, it is `keccak256(abi.encode(block.chainid, serviceManager, index, keccak256(request), blockHash,
/// keccak256(response)))`, with the encoded request and response, and the hash of the reference block.
#[must_use]
pub fn task_digest<Q: Payload, R: Payload>(task: &Task<Q>, response: &R) -> B256 {
    let signed = (
        U256::from(task.service.chain_id),
        task.service.service_manager,
        task.index,
        keccak256(task.request.encode()),
        task.reference_block.hash,
        keccak256(response.encode()),
    );
    keccak256(signed.abi_encode())
}

/// The logic of an AVS. You have to write the types, the constants, [`on_task_request`](Self::on_task_request) and
/// [`digest`](Self::digest). The other methods have defaults, for an AVS with one response per task.
///
/// All methods except `on_task_request` must be deterministic: every node calls them and must get the same result.
pub trait Avs: Sized {
    /// The request of a task.
    type Request: Payload;
    /// One operator's response.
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

    /// Returns the digest that operators sign. Return [`task_digest`], unless a contract computes another digest: then
    /// see "What a digest must cover" in the guide.
    ///
    /// A plugin without this function does not build, because operators never sign a second digest for a task:
    ///
    /// ```compile_fail,E0080
    /// # use eigenshift_guest::{Avs, B256, Task};
    /// struct Unnamed;
    ///
    /// impl Avs for Unnamed {
    ///     type Request = Vec<u8>;
    ///     type Response = Vec<u8>;
    ///     type Extension = ();
    ///     const NAME: &'static str = "unnamed";
    ///     const VERSION: &'static str = "1.0.0";
    ///     const SCHEMA: &'static str = "bytes -> bytes";
    /// }
    /// # let digest: fn(&Task<Vec<u8>>, &Vec<u8>) -> B256 = Unnamed::digest;
    /// # std::hint::black_box(digest);
    /// ```
    fn digest(task: &Task<Self::Request>, response: &Self::Response) -> B256 {
        let _ = (task, response);
        // Unlike the compiler's error for a missing method, this one says what to write. The condition never holds. It depends on
        // `Self`, or the optimizer would evaluate it for the SDK itself.
        const {
            assert!(
                size_of::<Self::Response>() == usize::MAX,
                "write `fn digest` in `impl Avs`. Return `task_digest(task, response)`, or \
                 `keccak256(response.encode())` if your contract checks the hash of the response alone"
            );
        }
        B256::ZERO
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
