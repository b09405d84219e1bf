//! Attest the messages of another chain in the contract `Inbox`.
//!
//! - The event `MessageSent` of the contract `Outbox`, on a source chain, creates a task.
//! - Every operator finds the message through its own endpoint for that chain, and signs it.
//! - One operator submits the attestation to `Inbox`, on the AVS's chain.

use eigenshift_guest::alloy_sol_types::{SolEvent, SolValue};
use eigenshift_guest::{
    Avs, B256, BlockId, Certificate, Chain, ChainEvents, Decision, EventLog, Peer, Plan, Rejection, Service,
    SourceError, SubmissionError, Task, TaskError, TaskSource, TaskSubmission, Transaction, Trigger, U256, abi_payload,
    chains, keccak256, sol,
};

sol! {
    /// An event `MessageSent` of a source chain.
    #[derive(Debug, PartialEq)]
    struct Message {
        uint64 sourceChain;
        address outbox;
        uint64 sourceBlock;
        bytes32 transactionHash;
        uint32 logIndex;
        address sender;
        bytes data;
    }

    /// The response that operators sign. The stakes of `referenceBlock` count.
    #[derive(Debug, PartialEq)]
    struct Attestation { bytes32 messageHash; uint32 referenceBlock; }

    interface Outbox {
        event MessageSent(address indexed sender, bytes message);
    }

    interface Inbox {
        function attest(Message message, Attestation attestation, bytes proof) external;
        function isAttested(bytes32 id) external view returns (bool);
    }
}
abi_payload!(Message, Attestation);

impl Message {
    /// Returns `None` if the event is not a `MessageSent`.
    fn from_event(chain_id: u64, log: &EventLog) -> Option<Self> {
        let event = Outbox::MessageSent::decode_raw_log_validate(log.topics.iter().copied(), &log.data).ok()?;
        Some(Self {
            sourceChain: chain_id,
            outbox: log.address,
            sourceBlock: log.block.number,
            transactionHash: log.transaction_hash,
            logIndex: log.log_index,
            sender: event.sender,
            data: event.message,
        })
    }

    /// The same id as the contract's function `messageId`.
    pub fn id(&self) -> B256 {
        keccak256((self.sourceChain, self.transactionHash, self.logIndex).abi_encode_params())
    }
}

/// Returns `None` if the reference block's number exceeds the registry's `uint32`.
fn attestation(task: &Task<Message>) -> Option<Attestation> {
    Some(Attestation {
        messageHash: keccak256(task.request.abi_encode()),
        referenceBlock: task.reference_block.number.try_into().ok()?,
    })
}

pub struct MessageAttestor;

impl Avs for MessageAttestor {
    type Request = Message;
    type Response = Attestation;
    type Extension = ();
    const NAME: &'static str = env!("CARGO_PKG_NAME");
    const VERSION: &'static str = env!("CARGO_PKG_VERSION");
    const SCHEMA: &'static str = "(uint64 sourceChain, address outbox, uint64 sourceBlock, bytes32 transactionHash, \
        uint32 logIndex, address sender, bytes data) -> (bytes32 messageHash, uint32 referenceBlock)";

    /// Attests only what the source chain shows, however the task was created.
    fn on_task_request(task: &Task<Message>, _chain: &Chain) -> Result<Vec<Attestation>, TaskError> {
        let message = &task.request;
        let topics = [Outbox::MessageSent::SIGNATURE_HASH];
        let logs =
            chains::logs(message.sourceChain, message.outbox, &topics, message.sourceBlock, message.sourceBlock)?;
        if !logs.iter().any(|log| Message::from_event(message.sourceChain, log).as_ref() == Some(message)) {
            // `InvalidTask` could close the question for good, although the endpoint may be at fault.
            return Err(TaskError::Other("the source chain does not have this message".to_owned()));
        }
        let attestation = attestation(task);
        Ok(vec![attestation.ok_or_else(|| TaskError::InvalidTask("the block number exceeds uint32".to_owned()))?])
    }

    /// The same digest as the contract's function `digest`.
    fn digest(task: &Task<Message>, response: &Attestation) -> B256 {
        let Service { chain_id, service_manager, .. } = task.service;
        keccak256((U256::from(chain_id), service_manager, task.request.id(), response.clone()).abi_encode_params())
    }

    fn check(task: &Task<Message>, _peer: &Peer<()>, response: &Attestation) -> Result<(), Rejection> {
        if attestation(task).as_ref() != Some(response) {
            return Err(Rejection::new("wrong-task", "the attestation is for another message or block"));
        }
        Ok(())
    }
}

impl TaskSource for MessageAttestor {
    fn on_trigger(
        _service: &Service,
        _block: &BlockId,
        _trigger: &Trigger,
        _chain: &Chain,
    ) -> Result<Plan<Message>, SourceError> {
        Ok(Plan::Ignore("only the events of source chains create tasks".to_owned()))
    }
}

impl ChainEvents for MessageAttestor {
    fn on_chain_event(
        _service: &Service,
        _block: &BlockId,
        chain_id: u64,
        event: &EventLog,
        _chain: &Chain,
    ) -> Result<Plan<Message>, SourceError> {
        let request = Message::from_event(chain_id, event).ok_or_else(|| {
            SourceError::InvalidTrigger("the event does not have the fields of MessageSent".to_owned())
        })?;
        Ok(Plan::Create { index: None, request, keys_expected: 1 })
    }
}

impl TaskSubmission for MessageAttestor {
    fn submit(
        task: &Task<Message>,
        certificates: &[Certificate<Attestation>],
        _last: bool,
        _block: &BlockId,
        _chain: &Chain,
    ) -> Result<Decision, SubmissionError> {
        let Some(Certificate { response, proof, .. }) = certificates.first() else { return Ok(Decision::NotYet) };
        let call = Inbox::attestCall {
            message: task.request.clone(),
            attestation: response.clone(),
            proof: proof.clone().into(),
        };
        Ok(Decision::Submit(Transaction::call(task.service.service_manager, &call)))
    }

    /// Uses only the request: the host also asks before the event has a task, and thus an index.
    fn is_answered(task: &Task<Message>, _block: &BlockId, chain: &Chain) -> Result<bool, SubmissionError> {
        Ok(chain.call(task.service.service_manager, &Inbox::isAttestedCall { id: task.request.id() })?)
    }
}

eigenshift_guest::export!(MessageAttestor; TaskSource, ChainEvents, TaskSubmission);
