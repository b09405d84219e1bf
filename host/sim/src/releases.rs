//! The AVS's logic with `--changes` or `--slow`: a series of releases for the contract `Questions`, some with a bug.
//!
//! A question is identified by its number. The contract does not know the questions of slots and applications, so their
//! transaction only logs a receipt: the question's number with the bit [`IGNORED`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::{SolCall, SolEvent, SolValue};
use async_trait::async_trait;
use eigenshift_chain::Chain;
use eigenshift_engine::logic::signer::Signer;
use eigenshift_engine::logic::{Numbering, Observer, Schedule, TaskSource, TaskSubmission};
use eigenshift_engine::{Callbacks, Timer};
use eigenshift_types::logic::{
    AggregateKey, ApplicationSettings, BatchSettings, CallError, DEFAULT_CALL_TIME, EventFilter, Observation,
    ObserveSettings, PeerResponse, ProcessError, Question, Signable, SubmissionCertificate, SubmissionDecision, Task,
    Trigger, TriggerPlan,
};
use eigenshift_types::{Address, B256, BlockRef, Bytes, TaskIndex, keccak256};
use parking_lot::Mutex;

use crate::callbacks::{bad_output, event_filter, malformed, new_task, signable, transaction, trap, unavailable, view};
use crate::contract::logs;
use crate::questions::{
    Asked, IGNORED, Request, Response, answerCall, askCall, asked, decode, isAnsweredCall, key, value,
};
use crate::report::fail;
use crate::slow_service::{Client, DEFAULT_CAPACITY, Input};
use crate::unsteady::{Service, read_or_default};

/// Bugs and [`Hold`]s affect only the questions with this bit in their number.
pub const AFFECTED: u64 = 1 << 56;
/// Bits that say where a question comes from. The first contract's events have none of them.
pub const SECOND_CONTRACT: u64 = 1 << 55;
pub const SLOT: u64 = 1 << 54;
pub const APPLICATION: u64 = 1 << 53;
/// The request of an event with this bit is padded to [`LARGE_BYTES`].
pub const LARGE: u64 = 1 << 52;
const LARGE_BYTES: usize = 60_000;

/// The period of the block schedule.
pub const SLOT_BLOCKS: u64 = 120;
/// Longer than any run.
pub const DAY: Duration = Duration::from_secs(86_400);
/// Flipped in a response's task index, which the contract ignores. That gives each question a second valid answer.
const VARIANT_BIT: TaskIndex = 1 << 30;
/// Every release's `combine` accepts it.
const WRONG_VALUE: B256 = B256::repeat_byte(0xbb);

/// The features that all releases of a run share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Manifest {
    pub is_cluster_numbered: bool,
    pub has_slots: bool,
    pub has_requests: bool,
    pub observes: bool,
    /// Whether the observed value is the answer, on which operators must agree.
    pub agrees: bool,
    pub is_off_chain: bool,
    pub batch: Option<BatchSettings>,
}

/// Only events create tasks, and the contract numbers them.
pub const EVENTS: Manifest = Manifest {
    is_cluster_numbered: false,
    has_slots: false,
    has_requests: false,
    observes: false,
    agrees: false,
    is_off_chain: false,
    batch: None,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    WrongFilter,
    NoFilter,
    TriggerIgnores,
    TriggerRefuses,
    TriggerTraps,
    /// In `observe`, or in `on-task-request` if the logic does not observe.
    WorkTraps,
    WorkRefuses,
    CombineTraps,
    /// `observe` reports [`WRONG_VALUE`], and nobody gets to sign it.
    WrongObservation,
    ClaimsAnswered,
    SubmitFails,
    SubmitTraps,
    SubmitReverts,
    WrongDigest,
    /// The response names a question that does not exist.
    WrongResponse,
}

#[derive(Clone, Debug, Default)]
pub struct Release {
    pub bug: Option<Bug>,
    pub allows_rollback: bool,
    /// Which of a question's two valid answers it gives.
    pub variant: bool,
    pub second_contract: Option<Address>,
    /// Each of these questions has a timer with one slot, which is due as soon as the release is active.
    pub timers: Vec<u64>,
    /// Whether the ledger keeps all tasks of the run. Only a retained slot or request can be reopened.
    pub are_tasks_retained: bool,
    /// Replaces the run's time limit.
    pub call_time: Option<Duration>,
}

/// An outside cause that keeps questions in a phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    ServiceDown,
    /// Only the operators up to this number can sign.
    Signers(u64),
    Submission,
    /// The logic asks to be called again after this time.
    NotYet(Duration),
    /// Transactions pass estimation and are mined, but answer nothing.
    NoEffect,
}

/// What a signature over a message would mean.
#[derive(Clone, Copy, Debug)]
pub struct Meaning {
    pub question: u64,
    pub task: TaskIndex,
    /// `None` if the contract would refuse it.
    pub variant: Option<bool>,
}

/// What the logic of all operators shares.
#[derive(Default)]
pub struct Catalogue {
    /// Keyed by bundle digest. The first release is the default one, and has no entry.
    pub releases: BTreeMap<B256, Release>,
    pub hold: Option<Hold>,
    /// How often the operators have worked on questions that it holds.
    pub held_calls: u64,
    /// If set, the answer depends on this service, and on a chain read with a fallback.
    pub service: Option<Service>,
    /// Each message that some operator's logic has derived.
    pub messages: BTreeMap<B256, Meaning>,
}

/// One operator's logic in one release.
#[derive(Clone)]
pub struct Plugin {
    pub digest: B256,
    pub release: Release,
    pub manifest: Manifest,
    pub operator: u64,
    pub contract: Address,
    pub chain: Arc<dyn Chain>,
    pub catalogue: Arc<Mutex<Catalogue>>,
    /// Only with `--slow`.
    pub client: Option<Client>,
}

pub const fn is_event(number: u64) -> bool {
    number & (SLOT | APPLICATION) == 0
}

/// The request of a slot or of an application.
pub const fn direct_request(number: u64) -> Request {
    Request { index: u32::MAX, createdBlock: 0, number }
}

impl Plugin {
    pub fn load(&self, digest: B256) -> Self {
        let release = self.catalogue.lock().releases.get(&digest).cloned().unwrap_or_default();
        Self { digest, release, ..self.clone() }
    }

    fn bug(&self, request: &Request) -> Option<Bug> {
        use Bug::{ClaimsAnswered, WrongDigest, WrongResponse};
        self.release.bug.filter(|bug| match bug {
            _ if request.number & AFFECTED == 0 => false,
            // Nothing checks the certificate of a slot or request.
            WrongDigest | WrongResponse => is_event(request.number),
            ClaimsAnswered => is_event(request.number) || self.release.are_tasks_retained,
            _ => true,
        })
    }

    fn hold(&self, request: &Request) -> Option<Hold> {
        self.catalogue.lock().hold.filter(|_| request.number & AFFECTED != 0)
    }

    fn contract_of(&self, request: &Request) -> Address {
        self.release.second_contract.filter(|_| request.number & SECOND_CONTRACT != 0).unwrap_or(self.contract)
    }

    fn work(&self, request: &[u8]) -> Result<(), CallError> {
        let request = decode(request)?;
        let hold = self.hold(&request);
        self.catalogue.lock().held_calls += u64::from(hold.is_some());
        match (self.bug(&request), hold) {
            (_, Some(Hold::NotYet(delay))) => Err(CallError::RetryAfter(delay)),
            (Some(Bug::WorkTraps), _) => Err(trap()),
            (Some(Bug::WorkRefuses), _) => Err(CallError::InvalidTask("no such place".to_owned())),
            (_, Some(Hold::ServiceDown)) => Err(CallError::Guest("the service is down".to_owned())),
            _ => Ok(()),
        }
    }

    async fn call_service(&self, request: &[u8], block: BlockRef, task: Option<TaskIndex>) -> Result<(), CallError> {
        let Some(client) = &self.client else { return Ok(()) };
        let input = Input { question: decode(request)?.number, bundle: self.digest, block: block.number, task };
        client.call(input, self.call_time()).await
    }

    /// What this operator takes for the answer.
    async fn fetch(&self, request: &[u8]) -> Result<B256, CallError> {
        let truth = value(&decode(request)?);
        let Some(service) = self.catalogue.lock().service.clone() else { return Ok(truth) };
        read_or_default(&*self.chain, service.reply(self.operator, truth)).await
    }

    fn responses(&self, task: &Task, value: B256) -> Result<Vec<Bytes>, CallError> {
        let request = decode(&task.request)?;
        let question = if self.bug(&request) == Some(Bug::WrongResponse) { !request.index } else { request.index };
        let is_variant = self.release.variant && request.number & AFFECTED != 0;
        let task = if is_variant { task.index ^ VARIANT_BIT } else { task.index };
        Ok(vec![Response { question, task, value }.abi_encode().into()])
    }

    /// Derives the message of a payload, and records its meaning.
    fn derive(&self, task: &Task, payload: &[u8]) -> Result<AggregateKey, CallError> {
        let request = decode(&task.request)?;
        let response = Response::abi_decode(payload).map_err(bad_output)?;
        let has_wrong_digest = self.bug(&request) == Some(Bug::WrongDigest);
        let digest = if has_wrong_digest { keccak256(keccak256(payload)) } else { keccak256(payload) };
        let is_variant = response.task == task.index ^ VARIANT_BIT;
        let task_index = if is_variant { task.index } else { response.task };
        if response.value == value(&request) {
            let variant = (!has_wrong_digest && response.question == request.index).then_some(is_variant);
            let meaning = Meaning { question: request.number, task: task_index, variant };
            self.catalogue.lock().messages.entry(digest).or_insert(meaning);
        }
        Ok(AggregateKey { task_index, key: key()?, digest })
    }

    fn request_of(&self, trigger: &Trigger) -> Option<Request> {
        match trigger {
            Trigger::Event(event) => asked(event).filter(|request| request.number & IGNORED == 0),
            Trigger::Timer { name, slot } if self.manifest.has_slots => {
                let number = name.parse::<u64>().ok().or((*slot > 0).then_some(SLOT | *slot));
                number.map(direct_request)
            }
            Trigger::Request(payload) if self.manifest.has_requests => decode(payload).ok(),
            _ => None,
        }
    }
}

#[async_trait]
impl Callbacks for Plugin {
    fn bundle_digest(&self) -> B256 {
        self.digest
    }

    fn max_keys(&self) -> usize {
        1
    }

    fn numbering(&self) -> Option<Numbering> {
        Some(if self.manifest.is_cluster_numbered { Numbering::Cluster } else { Numbering::Contract })
    }

    fn allows_rollback(&self) -> bool {
        self.release.allows_rollback
    }

    fn call_time(&self) -> Duration {
        self.client.as_ref().map_or(DEFAULT_CALL_TIME, |client| self.release.call_time.unwrap_or(client.limits.time))
    }

    fn long_call_capacity(&self) -> usize {
        self.client.as_ref().map_or(DEFAULT_CAPACITY, |client| client.limits.capacity)
    }

    async fn on_task_request(&self, task: &Task) -> Result<Vec<Bytes>, CallError> {
        self.call_service(&task.request, task.reference_block, Some(task.index)).await?;
        self.work(&task.request)?;
        self.responses(task, self.fetch(&task.request).await?)
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        _: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        let request = decode(&task.request)?;
        if self.bug(&request) == Some(Bug::WrongObservation)
            || matches!(self.hold(&request), Some(Hold::Signers(last)) if self.operator > last)
        {
            return Err(unavailable("this operator is overloaded"));
        }
        let sign = |payload: &Bytes| -> Result<Signable, CallError> {
            let AggregateKey { key, digest, .. } = self.derive(task, payload)?;
            Ok(signable(key, payload.clone(), digest))
        };
        responses.iter().map(sign).collect()
    }

    async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        self.derive(task, &response.payload).map_err(malformed)
    }

    fn observer(&self) -> Option<&dyn Observer> {
        self.manifest.observes.then_some(self)
    }

    fn batch(&self) -> Option<BatchSettings> {
        self.manifest.batch
    }

    fn applications(&self) -> Option<ApplicationSettings> {
        self.manifest.has_requests.then(ApplicationSettings::default)
    }

    fn source(&self) -> Option<&dyn TaskSource> {
        Some(self)
    }

    fn submission(&self) -> Option<&dyn TaskSubmission> {
        (!self.manifest.is_off_chain).then_some(self)
    }
}

#[async_trait]
impl Observer for Plugin {
    fn settings(&self) -> ObserveSettings {
        let default = ObserveSettings::default();
        ObserveSettings { wait: if self.manifest.agrees { Duration::ZERO } else { default.wait }, ..default }
    }

    fn requires_agreement(&self) -> bool {
        self.manifest.agrees
    }

    fn max_concurrent_calls(&self) -> usize {
        self.client.as_ref().map_or(64, |client| client.limits.capacity)
    }

    async fn observe(&self, question: &Question) -> Result<Bytes, CallError> {
        self.call_service(&question.request, question.reference_block, None).await?;
        self.work(&question.request)?;
        if self.bug(&decode(&question.request)?) == Some(Bug::WrongObservation) {
            return Ok(WRONG_VALUE.into());
        }
        Ok(self.fetch(&question.request).await?.into())
    }

    async fn combine(&self, task: &Task, seen: &[Observation]) -> Result<Vec<Bytes>, CallError> {
        if self.bug(&decode(&task.request)?) == Some(Bug::CombineTraps) {
            return Err(trap());
        }
        let truth = value(&decode(&task.request)?);
        // A plugin's `combine` would take any one of the values.
        if self.manifest.agrees && seen.iter().any(|seen| seen.value.as_ref() != truth.as_slice()) {
            fail("operators sign only a value that the threshold's stake has reported", format_args!("{seen:?}"));
        }
        let is_misled = seen.iter().any(|seen| seen.value.as_ref() == WRONG_VALUE.as_slice());
        self.responses(task, if is_misled { WRONG_VALUE } else { truth })
    }
}

#[async_trait]
impl TaskSource for Plugin {
    fn timers(&self) -> Vec<Timer> {
        self.release.timers.iter().map(|number| Timer { name: number.to_string(), every: DAY }).collect()
    }

    fn schedules(&self) -> Vec<Schedule> {
        let schedule = Schedule::Blocks { name: "blocks".to_owned(), every: SLOT_BLOCKS };
        self.manifest.has_slots.then_some(schedule).into_iter().collect()
    }

    fn is_reproducible(&self) -> bool {
        true
    }

    async fn event_filters(&self) -> Result<Vec<EventFilter>, CallError> {
        let topic = match self.release.bug {
            Some(Bug::NoFilter) => return Ok(Vec::new()),
            Some(Bug::WrongFilter) => keccak256("Asked()"),
            _ => Asked::SIGNATURE_HASH,
        };
        let contracts = [self.contract].into_iter().chain(self.release.second_contract);
        Ok(contracts.map(|address| event_filter(address, topic)).collect())
    }

    async fn on_trigger(&self, _: BlockRef, trigger: &Trigger) -> Result<TriggerPlan, CallError> {
        let ignore = || TriggerPlan::Ignore("not a question".to_owned());
        let Some(request) = self.request_of(trigger) else { return Ok(ignore()) };
        let index = (is_event(request.number) && !self.manifest.is_cluster_numbered).then_some(request.index);
        let mut bytes = request.abi_encode();
        if matches!(trigger, Trigger::Event(_)) && request.number & LARGE != 0 {
            bytes.resize(LARGE_BYTES, 0);
        }
        match self.bug(&request) {
            Some(Bug::TriggerIgnores) => Ok(ignore()),
            Some(Bug::TriggerRefuses) => Err(CallError::InvalidTrigger("unknown format".to_owned())),
            Some(Bug::TriggerTraps) => Err(trap()),
            _ => Ok(new_task(index, bytes)),
        }
    }
}

#[async_trait]
impl TaskSubmission for Plugin {
    async fn submit(
        &self,
        task: &Task,
        certificates: &[SubmissionCertificate],
        _: bool,
        _: BlockRef,
    ) -> Result<SubmissionDecision, CallError> {
        let Some(certificate) = certificates.first() else { return Ok(SubmissionDecision::NotYet) };
        let (Ok(request), Ok(response)) = (decode(&task.request), Response::abi_decode(&certificate.payload)) else {
            return Ok(SubmissionDecision::Fail("the request or the response is malformed".to_owned()));
        };
        let to = self.contract_of(&request);
        let data = match (self.bug(&request), self.hold(&request)) {
            (Some(Bug::SubmitFails), _) => return Ok(SubmissionDecision::Fail("unknown format".to_owned())),
            // For a slot or request, nobody asks `is-answered` while its submission succeeds.
            (Some(Bug::ClaimsAnswered), _) if !is_event(request.number) => {
                return Ok(SubmissionDecision::Fail("it has an answer".to_owned()));
            }
            (Some(Bug::SubmitTraps), _) => return Err(trap()),
            (Some(Bug::SubmitReverts), _) => vec![0xff_u8; 4],
            (_, Some(Hold::Submission)) => return Err(unavailable("the endpoint is overloaded")),
            (_, Some(Hold::NoEffect)) => isAnsweredCall { index: request.index }.abi_encode(),
            _ if !is_event(request.number) => askCall { number: request.number | IGNORED }.abi_encode(),
            _ => answerCall { request, response, proof: certificate.proof.clone() }.abi_encode(),
        };
        Ok(SubmissionDecision::Submit(transaction(to, data)))
    }

    async fn is_answered(&self, task: &Task, block: BlockRef) -> Result<bool, CallError> {
        let Ok(request) = decode(&task.request) else { return Ok(false) };
        let address = self.contract_of(&request);
        if self.bug(&request) == Some(Bug::ClaimsAnswered) {
            return Ok(true);
        }
        if !is_event(request.number) {
            let events = logs(self.chain.as_ref(), address, vec![Asked::SIGNATURE_HASH], block.number).await;
            let events = events.map_err(unavailable)?;
            return Ok(events.iter().filter_map(asked).any(|receipt| receipt.number == request.number | IGNORED));
        }
        let call = isAnsweredCall { index: request.index }.abi_encode();
        let reply = view(self.chain.as_ref(), address, call, block).await?;
        isAnsweredCall::abi_decode_returns(&reply).map_err(unavailable)
    }
}
