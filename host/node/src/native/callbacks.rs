//! The application's typed callbacks, and their adapter for the engine.

use std::marker::PhantomData;
use std::sync::OnceLock;
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_engine::logic::signer::{SignError, Signer};
use eigenshift_engine::logic::{Callbacks, Observer, OperatorDirectory};
use eigenshift_types::logic::{AggregateKey, CallError, DEFAULT_CALL_TIME, PeerResponse, ProcessError, Signable, Task};
use eigenshift_types::{Address, B256, BlockRef, Bytes, OperatorId, ResponseKey, Service, TaskIndex, frame};
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A type that operators can exchange, encoded as MessagePack with field names. Equal values must encode to equal bytes, so do not use a
/// `HashMap` in it.
pub trait Payload: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {}

impl<P: Serialize + DeserializeOwned + Clone + Send + Sync + 'static> Payload for P {}

/// A task with the application's request type.
#[derive(Clone, Debug)]
pub struct TaskInfo<T> {
    /// The task's index in the ledger.
    pub index: TaskIndex,
    /// The decoded request.
    pub request: T,
    /// Name, chain and service manager of the AVS.
    pub service: Service,
    /// Chain reads for the task must see the state after this block.
    pub reference_block: BlockRef,
    /// Timestamp of the reference block, in Unix seconds.
    pub reference_time: u64,
}

/// Why the aggregator rejects a response. It is sent back to the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct Rejection {
    /// Short machine-readable name in kebab-case.
    pub code: String,
    /// Human-readable: what is wrong and how to fix it.
    pub message: String,
}

/// One operator's response, in the application's type. The node attaches the signature and verifies it.
pub trait SignedResponse: Clone + Send + Sync + 'static {
    /// The payload, which the signature covers.
    type Response: Payload;

    /// Builds a response from what the aggregator received. Fails if `extension` is invalid.
    fn from_parts(response: Self::Response, extension: &[u8]) -> Result<Self, Rejection>;

    /// Returns the signed payload.
    fn response(&self) -> &Self::Response;

    /// Returns up to 1 KiB of extra bytes that are sent with the payload. The signature does not cover them.
    fn extension(&self) -> Vec<u8> {
        Vec::new()
    }
}

/// The default response type: a payload without an extension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedTaskResponse<K> {
    /// The payload, which the signature covers.
    pub response: K,
}

impl<K: Payload> SignedResponse for SignedTaskResponse<K> {
    type Response = K;

    fn from_parts(response: K, _: &[u8]) -> Result<Self, Rejection> {
        Ok(Self { response })
    }

    fn response(&self) -> &K {
        &self.response
    }
}

/// Signs responses to one task. The signing guard (the node's slashing protection) refuses a second digest for the same response key.
pub struct GuardedSigner<'a> {
    signer: &'a dyn Signer,
    signed: parking_lot::Mutex<Vec<Signable>>,
}

impl GuardedSigner<'_> {
    /// Signs a response under a response key. Returns the BLS signature, uncompressed. The node sends only responses
    /// that were signed here.
    ///
    /// Fails if the response cannot be serialized, if the operator has already signed a different digest for the key, or if
    /// `on_leader_process_task_response` returns a different digest for the response.
    pub async fn sign<S: SignedResponse>(
        &self,
        key: ResponseKey,
        response: &S,
        digest: B256,
    ) -> Result<Bytes, SignError> {
        let signable = Signable {
            key,
            payload: encode(response.response()).map_err(SignError::Call)?,
            digest,
            extension: response.extension().into(),
        };
        let signature = self.signer.sign(&signable).await?;
        self.signed.lock().push(signable);
        Ok(signature)
    }
}

/// Does the AVS's work: returns this operator's responses to a task.
pub type OnTaskRequest<T, K> = Box<dyn Fn(TaskInfo<T>) -> BoxFuture<'static, Result<Vec<K>, CallError>> + Send + Sync>;

/// Signs the responses with the given signer.
pub type OnSubmitTaskToLeader<T, K> = Box<
    dyn for<'a> Fn(TaskInfo<T>, Vec<K>, &'a GuardedSigner<'a>) -> BoxFuture<'a, Result<(), SignError>> + Send + Sync,
>;

/// Validates a response, and returns the task index, response key and digest under which it is aggregated. Must be deterministic: every
/// node must get the same result from the same arguments.
pub type OnLeaderProcessTaskResponse<T, S> =
    Box<dyn Fn(&TaskInfo<T>, OperatorId, &S) -> Result<(TaskIndex, ResponseKey, B256), Rejection> + Send + Sync>;

/// Returns whether an account is an operator of the AVS at a block.
pub type IsRegisteredOperator =
    Box<dyn Fn(BlockRef, Address) -> BoxFuture<'static, Result<bool, CallError>> + Send + Sync>;

/// Returns the URL that an operator published, if the AVS keeps such a list.
pub type FetchOperatorUrl =
    Box<dyn Fn(BlockRef, Address) -> BoxFuture<'static, Result<Option<String>, CallError>> + Send + Sync>;

/// The AVS's logic. `T` is a task's request, `K` the payload of a response, and `S` the whole response.
pub struct TaskConsensusCallbacks<T, K, S = SignedTaskResponse<K>> {
    /// Identifies this version of the logic. An operator responds only to tasks that were created for its own version.
    pub version: String,
    /// Maximum number of response keys per task.
    pub max_keys: usize,
    /// Does the AVS's work for a task.
    pub on_task_request: OnTaskRequest<T, K>,
    /// Signs the responses.
    pub on_submit_task_to_leader: OnSubmitTaskToLeader<T, K>,
    /// Validates one operator's response.
    pub on_leader_process_task_response: OnLeaderProcessTaskResponse<T, S>,
    /// Decides whether an account may join as an operator.
    pub is_registered_operator: IsRegisteredOperator,
    /// Returns the URL that an operator published.
    pub fetch_operator_url: FetchOperatorUrl,
    /// Whether the application submits results on chain itself, and reports the transactions with
    /// [`report_submitted`](super::TaskConsensusManager::report_submitted).
    pub reports_submissions: bool,
}

pub(super) struct Bridge<T, K, S> {
    callbacks: TaskConsensusCallbacks<T, K, S>,
    /// Takes the place of a plugin's bundle digest. Derived from `version` alone.
    digest: B256,
    pub observer: OnceLock<Box<dyn Observer>>,
    pub call_time: OnceLock<Duration>,
    _types: PhantomData<(T, K, S)>,
}

impl<T: Payload, K: Payload, S: SignedResponse<Response = K>> Bridge<T, K, S> {
    pub fn new(callbacks: TaskConsensusCallbacks<T, K, S>) -> Self {
        let digest = eigenshift_types::keccak256(frame::canonical(&("eigenshift native v1", &callbacks.version)));
        Self { callbacks, digest, observer: OnceLock::new(), call_time: OnceLock::new(), _types: PhantomData }
    }
}

/// Encodes a value that a callback returned. The application's `Serialize` may fail.
pub(super) fn encode<P: Payload>(value: &P) -> Result<Bytes, CallError> {
    frame::try_canonical(value).map(Bytes::from).map_err(|error| CallError::BadOutput(error.to_string()))
}

pub(super) fn decode_request<T: Payload>(request: &[u8]) -> Result<T, CallError> {
    frame::from_canonical(request).map_err(|error| CallError::InvalidTask(error.to_string()))
}

pub(super) fn info<T: Payload>(task: &Task) -> Result<TaskInfo<T>, CallError> {
    let Task { index, request, service, reference_block, reference_time } = task.clone();
    Ok(TaskInfo { index, request: decode_request(&request)?, service, reference_block, reference_time })
}

/// Why a node with native callbacks rejects a response.
#[derive(Debug, thiserror::Error)]
enum PayloadError {
    /// The payload does not decode as the application's response type.
    #[error("{0}")]
    Malformed(frame::FrameError),
    /// Decoding and encoding the payload yields different bytes. The sender is faulty, or the response type has no deterministic encoding,
    /// for example because it contains a `HashMap`.
    #[error("the response is not in its canonical encoding")]
    NonCanonical,
}

impl PayloadError {
    const fn code(&self) -> &'static str {
        match self {
            Self::Malformed(_) => "malformed",
            Self::NonCanonical => "non-canonical",
        }
    }
}

impl From<PayloadError> for ProcessError {
    fn from(error: PayloadError) -> Self {
        Self::Rejected { code: error.code().to_owned(), message: error.to_string() }
    }
}

#[async_trait]
impl<T: Payload, K: Payload, S: SignedResponse<Response = K>> Callbacks for Bridge<T, K, S> {
    fn bundle_digest(&self) -> B256 {
        self.digest
    }

    fn max_keys(&self) -> usize {
        self.callbacks.max_keys
    }

    fn call_time(&self) -> Duration {
        self.call_time.get().copied().unwrap_or(DEFAULT_CALL_TIME)
    }

    async fn on_task_request(&self, task: &Task) -> Result<Vec<Bytes>, CallError> {
        let typed_responses = (self.callbacks.on_task_request)(info(task)?).await?;
        typed_responses.iter().map(encode).collect()
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        signer: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        let decode =
            |bytes: &Bytes| frame::from_canonical(bytes).map_err(|error| CallError::BadOutput(error.to_string()));
        let typed_responses = responses.iter().map(decode).collect::<Result<Vec<K>, _>>()?;
        let guarded = GuardedSigner { signer, signed: Default::default() };
        (self.callbacks.on_submit_task_to_leader)(info(task)?, typed_responses, &guarded).await.map_err(|error| {
            match error {
                SignError::Call(error) => error,
                error => CallError::BadOutput(error.to_string()),
            }
        })?;
        Ok(guarded.signed.into_inner())
    }

    async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        let info = info(task)?;
        let payload: K = frame::from_canonical(&response.payload).map_err(PayloadError::Malformed)?;
        if encode(&payload)? != response.payload {
            return Err(PayloadError::NonCanonical.into());
        }
        let rejected = |Rejection { code, message }: Rejection| ProcessError::Rejected { code, message };
        let signed = S::from_parts(payload, &response.extension).map_err(rejected)?;
        let (task_index, key, digest) =
            (self.callbacks.on_leader_process_task_response)(&info, response.operator_id, &signed).map_err(rejected)?;
        Ok(AggregateKey { task_index, key, digest })
    }

    fn observer(&self) -> Option<&dyn Observer> {
        self.observer.get().map(AsRef::as_ref)
    }

    fn submits(&self) -> bool {
        self.callbacks.reports_submissions
    }

    fn directory(&self) -> Option<&dyn OperatorDirectory> {
        Some(self)
    }
}

#[async_trait]
impl<T: Payload, K: Payload, S: SignedResponse<Response = K>> OperatorDirectory for Bridge<T, K, S> {
    async fn is_registered_operator(&self, block: BlockRef, operator: Address) -> Result<bool, CallError> {
        (self.callbacks.is_registered_operator)(block, operator).await
    }

    async fn fetch_operator_url(&self, block: BlockRef, operator: Address) -> Result<Option<String>, CallError> {
        (self.callbacks.fetch_operator_url)(block, operator).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, serde::Serialize, serde::Deserialize)]
    enum Unserializable {
        #[serde(skip_serializing)]
        Value,
    }

    struct SignsEverything;

    #[async_trait]
    impl Signer for SignsEverything {
        async fn sign(&self, _: &Signable) -> Result<Bytes, SignError> {
            Ok(Bytes::new())
        }
    }

    #[tokio::test]
    async fn a_response_that_cannot_be_serialized_is_not_signed() {
        let guarded = GuardedSigner { signer: &SignsEverything, signed: Default::default() };
        let key = ResponseKey::new(b"key".to_vec()).unwrap();
        let signed = guarded.sign(key, &SignedTaskResponse { response: Unserializable::Value }, B256::ZERO).await;
        assert!(matches!(signed, Err(SignError::Call(CallError::BadOutput(_)))), "{signed:?}");
        assert!(guarded.signed.into_inner().is_empty());
    }
}
