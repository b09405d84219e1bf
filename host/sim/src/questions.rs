//! The AVS for attacks and outages: the contract `Questions`, and logic that trusts its task without verifying it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use async_trait::async_trait;
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::source::SourceChain;
use eigenshift_chain::{Chain, Error};
use eigenshift_engine::Callbacks;
use eigenshift_engine::logic::signer::Signer;
use eigenshift_engine::logic::{Observer, TaskSource, TaskSubmission};
use eigenshift_types::logic::{
    AggregateKey, BatchSettings, CallError, EventFilter, Observation, PeerResponse, ProcessError, Question, Signable,
    SubmissionCertificate, SubmissionDecision, Task, Trigger, TriggerPlan,
};
use eigenshift_types::{Address, B256, BlockRef, Bytes, EventLog, ResponseKey, keccak256};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::callbacks::{
    bad_output, event_filter, invalid_task, malformed, new_task, signable, transaction, trap, unavailable, view,
};
use crate::contract::logs;
use crate::report::fail;
use crate::source_chain::Source;

sol! {
    #[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
    struct Request { uint32 index; uint32 createdBlock; uint64 number; }
    #[derive(Debug)]
    struct Response { uint32 question; uint32 task; bytes32 value; }

    event Asked(Request request);
    event Answered(Response response);

    function ask(uint64 number);
    function askMany(uint64 first, uint32 many);
    function answer(Request request, Response response, bytes proof);
    function isAnswered(uint32 index) view returns (bool);
}

const CODE: &str = include_str!("../contracts/out/Questions.json");

/// The answer to the question with this number needs about ten times the usual gas.
pub const COSTLY: u64 = 1 << 57;
/// Trailing calldata of that answer, which the contract ignores. Each byte costs 40 gas (EIP-7623).
const COSTLY_PADDING_BYTES: usize = 60_000;
/// A question with this bit in its number is asked on the source chain.
pub const ELSEWHERE: u64 = 1 << 58;
/// The contract accepts the answer to a question with this bit in its number only for 40 blocks.
pub const URGENT: u64 = 1 << 59;
/// Bits in a question's number that select how the logic treats it.
pub const IGNORED: u64 = 1 << 60;
pub const INVALID: u64 = 1 << 61;
pub const TRAPS: u64 = 1 << 62;
/// The response cannot be signed while the service is [`Service::Stuck`].
pub const STUCK: u64 = 1 << 63;
/// The response to the question with this number takes three seconds. The numbers below it have no flag.
pub const STRAGGLER: u64 = 1 << 56;

/// The delay that the logic requests while the service is busy.
const RETRY_DELAY: Duration = Duration::from_secs(70);

/// The state of the web service that the logic needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Service {
    #[default]
    Up,
    Down,
    /// It asks its clients to retry later.
    Busy,
    Stuck,
}

pub async fn deploy(owner: &Setup<'_>, registry: Address) -> Result<Address, Error> {
    owner.deploy(CODE, &registry.abi_encode()).await
}

/// The correct answer.
pub fn value(request: &Request) -> B256 {
    keccak256(request.number.to_be_bytes())
}

pub fn asked(event: &EventLog) -> Option<Request> {
    (event.topics.first() == Some(&Asked::SIGNATURE_HASH)).then(|| Request::abi_decode(&event.data).ok())?
}

pub fn answered(event: &EventLog) -> Option<Response> {
    (event.topics.first() == Some(&Answered::SIGNATURE_HASH)).then(|| Response::abi_decode(&event.data).ok())?
}

pub fn key() -> Result<ResponseKey, CallError> {
    ResponseKey::new(b"value".to_vec()).map_err(bad_output)
}

/// Decodes a task's request.
pub fn decode(request: &[u8]) -> Result<Request, CallError> {
    Request::abi_decode(request).map_err(invalid_task)
}

/// How the logic treats timers and requests, and who assigns its task indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// The logic ignores timers and requests, as `task-manager` does.
    Ignores,
    /// The logic creates tasks for timers and requests through the contract, as `onchain-squares` does.
    Transacts,
    /// The logic ignores timers and requests, and the cluster assigns the indices of event tasks.
    ClusterNumbered,
    /// The logic creates a task for any request. Its operators set `events-only`.
    EventsOnly,
}

impl Style {
    pub const ALL: [Self; 4] = [Self::Ignores, Self::Transacts, Self::ClusterNumbered, Self::EventsOnly];
}

/// The request behind each digest that some operator's logic has computed.
pub type Digests = Arc<Mutex<BTreeMap<B256, Request>>>;

pub struct Answerer {
    pub style: Style,
    pub contract: Address,
    pub chain: Arc<dyn Chain>,
    pub digests: Digests,
    pub observes: bool,
    pub batch: Option<BatchSettings>,
    pub batches_by_block: bool,
    /// Whether `is_answered` looks up answers only by task index.
    pub keys_by_task: bool,
    /// Whether the logic reads the contract at the task's reference block.
    pub reads_state: bool,
    pub service: Arc<Mutex<Service>>,
    /// For each question, the end of the retry delay that this process has requested.
    pub delays: Mutex<BTreeMap<Request, Instant>>,
    /// The source chain, and this process's view of it.
    pub source: Option<(Arc<Source>, Arc<SourceChain>)>,
}

impl Answerer {
    /// Asks the web service about a question.
    fn fetch(&self, request: &[u8]) -> Result<(), CallError> {
        let request = decode(request)?;
        if self.delays.lock().get(&request).is_some_and(|until| Instant::now() + Duration::from_secs(1) < *until) {
            fail("a requested delay is honoured", format_args!("the logic is called again for {request:?}"));
        }
        match *self.service.lock() {
            _ if request.number & INVALID != 0 => Err(CallError::InvalidTask("no such place".to_owned())),
            _ if request.number & TRAPS != 0 => Err(trap()),
            Service::Down => Err(CallError::Guest("the service is down".to_owned())),
            Service::Busy => {
                self.delays.lock().insert(request, Instant::now() + RETRY_DELAY);
                Err(CallError::RetryAfter(RETRY_DELAY))
            }
            Service::Up | Service::Stuck => Ok(()),
        }
    }

    /// Reads the source chain for a question that was asked there.
    async fn read_source(&self, request: &[u8], time: u64) -> Result<(), CallError> {
        match (&self.source, Request::abi_decode(request)) {
            (Some((source, view)), Ok(request)) if request.number & ELSEWHERE != 0 => {
                source.read_anchor(view, &request, time).await
            }
            _ => Ok(()),
        }
    }

    fn payloads(&self, task: &Task) -> Result<Vec<Bytes>, CallError> {
        let (request, response) = self.response(task)?;
        let payload = response.abi_encode();
        self.digests.lock().insert(keccak256(&payload), request);
        Ok(vec![payload.into()])
    }

    fn response(&self, task: &Task) -> Result<(Request, Response), CallError> {
        let request = decode(&task.request)?;
        let question = if self.style == Style::ClusterNumbered { request.index } else { task.index };
        let response = Response { question, task: task.index, value: value(&request) };
        Ok((request, response))
    }
}

#[async_trait]
impl Callbacks for Answerer {
    fn bundle_digest(&self) -> B256 {
        keccak256("questions")
    }

    fn max_keys(&self) -> usize {
        1
    }

    async fn on_task_request(&self, task: &Task) -> Result<Vec<Bytes>, CallError> {
        self.read_source(&task.request, task.reference_time).await?;
        if self.reads_state {
            self.is_answered(task, task.reference_block).await?;
        }
        self.fetch(&task.request)?;
        if decode(&task.request)?.number == STRAGGLER {
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
        self.payloads(task)
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        _: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        if *self.service.lock() == Service::Stuck && self.response(task)?.0.number & STUCK != 0 {
            return Err(CallError::Guest("not yet".to_owned()));
        }
        let sign = |payload: &Bytes| Ok(signable(key()?, payload.clone(), keccak256(payload)));
        responses.iter().map(sign).collect()
    }

    async fn on_leader_process_task_response(
        &self,
        _: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        let decoded = Response::abi_decode(&response.payload).map_err(malformed)?;
        Ok(AggregateKey { task_index: decoded.task, key: key()?, digest: keccak256(&response.payload) })
    }

    fn observer(&self) -> Option<&dyn Observer> {
        self.observes.then_some(self)
    }

    fn batch(&self) -> Option<BatchSettings> {
        self.batch
    }

    fn batches_by_block(&self) -> bool {
        self.batches_by_block
    }

    fn source_chains(&self) -> &[Arc<SourceChain>] {
        self.source.as_ref().map_or(&[], |(_, view)| std::slice::from_ref(view))
    }

    fn source(&self) -> Option<&dyn TaskSource> {
        Some(self)
    }

    fn submission(&self) -> Option<&dyn TaskSubmission> {
        Some(self)
    }
}

#[async_trait]
impl Observer for Answerer {
    async fn observe(&self, question: &Question) -> Result<Bytes, CallError> {
        self.read_source(&question.request, question.reference_time).await?;
        self.fetch(&question.request).map(|()| Bytes::from_static(b"seen"))
    }

    async fn combine(&self, task: &Task, _: &[Observation]) -> Result<Vec<Bytes>, CallError> {
        self.payloads(task)
    }
}

#[async_trait]
impl TaskSource for Answerer {
    fn is_reproducible(&self) -> bool {
        true
    }

    async fn event_filters(&self) -> Result<Vec<EventFilter>, CallError> {
        if self.source.as_ref().is_some_and(|(source, _)| source.is_only_trigger) {
            return Ok(Vec::new());
        }
        Ok(vec![event_filter(self.contract, Asked::SIGNATURE_HASH)])
    }

    fn chain_event_filters(&self, _: u64) -> Vec<EventFilter> {
        self.source.iter().map(|(source, _)| event_filter(source.contract, Asked::SIGNATURE_HASH)).collect()
    }

    async fn on_chain_event(&self, block: BlockRef, _: u64, event: &EventLog) -> Result<TriggerPlan, CallError> {
        self.on_trigger(block, &Trigger::Event(event.clone())).await
    }

    async fn on_trigger(&self, _: BlockRef, trigger: &Trigger) -> Result<TriggerPlan, CallError> {
        let ask = |number: u64| TriggerPlan::Transact(transaction(self.contract, askCall { number }.abi_encode()));
        let invalid = |why: &str| CallError::InvalidTrigger(why.to_owned());
        Ok(match (trigger, self.style) {
            (Trigger::Event(event), style) => {
                let request = asked(event).ok_or_else(|| invalid("another event"))?;
                if request.number & IGNORED != 0 {
                    return Ok(TriggerPlan::Ignore("not for this AVS".to_owned()));
                }
                new_task((style != Style::ClusterNumbered).then_some(request.index), request.abi_encode())
            }
            (Trigger::Timer { slot, .. }, Style::Transacts) => ask(*slot),
            (Trigger::Request(number), Style::Transacts) => {
                ask(u64::from_be_bytes(number.as_ref().try_into().map_err(|_| invalid("send eight bytes"))?) % URGENT)
            }
            (Trigger::Request(request), Style::EventsOnly) => new_task(None, request.clone()),
            _ => TriggerPlan::Ignore("the contract creates the tasks".to_owned()),
        })
    }
}

#[async_trait]
impl TaskSubmission for Answerer {
    async fn submit(
        &self,
        task: &Task,
        certificates: &[SubmissionCertificate],
        _: bool,
        _: BlockRef,
    ) -> Result<SubmissionDecision, CallError> {
        let Some(certificate) = certificates.first() else { return Ok(SubmissionDecision::NotYet) };
        let (Ok((request, _)), Ok(response)) = (self.response(task), Response::abi_decode(&certificate.payload)) else {
            return Ok(SubmissionDecision::Fail("the request or the response is malformed".to_owned()));
        };
        let request = match self.source {
            // The contract checks the stakes at this block, so it cannot be one of the source chain.
            Some(_) => Request { createdBlock: task.reference_block.number as u32, ..request },
            None => request,
        };
        let padding = vec![0xff_u8; if request.number == COSTLY { COSTLY_PADDING_BYTES } else { 0 }];
        let call = answerCall { request, response, proof: certificate.proof.clone() }.abi_encode();
        Ok(SubmissionDecision::Submit(transaction(self.contract, [call, padding].concat())))
    }

    async fn is_answered(&self, task: &Task, block: BlockRef) -> Result<bool, CallError> {
        let Ok((_, response)) = self.response(task) else { return Ok(false) };
        if self.keys_by_task {
            let events = logs(self.chain.as_ref(), self.contract, vec![Answered::SIGNATURE_HASH], block.number).await;
            return Ok(events.map_err(unavailable)?.iter().filter_map(answered).any(|known| known.task == task.index));
        }
        let call = isAnsweredCall { index: response.question }.abi_encode();
        let reply = view(self.chain.as_ref(), self.contract, call, block).await?;
        isAnsweredCall::abi_decode_returns(&reply).map_err(bad_output)
    }
}
