//! Answer the questions of the contract `Weather` from a web service.
//!
//! - When a timer fires or an administrator sends a request, the leader sends a transaction that calls `ask`.
//! - The contract's event `Asked` makes each operator query the service, with its own API key.
//! - Every operator signs the median of the observations.
//! - One operator submits the answer to the contract, with the aggregate signature.

use eigenshift_guest::alloy_sol_types::{SolEvent, SolValue};
use eigenshift_guest::codec::Malformed;
use eigenshift_guest::{
    Avs, B256, BlockId, Certificate, Chain, Decision, EventFilter, EventLog, Observe, Observed, Payload, Peer, Plan,
    Question, Rejection, Service, SourceError, SubmissionError, Task, TaskError, TaskSource, TaskSubmission,
    Transaction, Trigger, U256, abi_payload, http, keccak256, median, secrets, sol,
};

/// The web service. `avs.toml` must allow it.
const SERVICE_URL: &str = "https://api.example.org";

/// The station that the timer asks about.
const TIMER_STATION: u32 = 42;

sol! {
    /// A question, as the contract stores it.
    #[derive(Debug, PartialEq)]
    struct Request { uint32 index; uint32 createdBlock; uint32 station; }

    /// The response that operators sign.
    #[derive(Debug, PartialEq)]
    struct Response { uint32 taskIndex; int16 tenths; }

    interface Weather {
        event Asked(uint32 indexed index, Request request);

        function ask(uint32 station) external returns (uint32 index);
        function answer(Request request, Response response, bytes proof) external;
        function isAnswered(uint32 index) external view returns (bool);
    }
}
abi_payload!(Request, Response);

/// Tenths of a degree Celsius. It is encoded as text, so that each operator's observation is human-readable.
#[derive(Debug, PartialEq)]
pub struct Tenths(pub i16);

impl Payload for Tenths {
    fn encode(&self) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let malformed = |_| Malformed::new("expected a whole number of tenths, like 215");
        String::from_utf8_lossy(bytes).parse().map(Self).map_err(malformed)
    }
}

pub struct OnchainWeather;

impl Avs for OnchainWeather {
    type Request = Request;
    type Response = Response;
    type Extension = ();
    const NAME: &'static str = env!("CARGO_PKG_NAME");
    const VERSION: &'static str = env!("CARGO_PKG_VERSION");
    const SCHEMA: &'static str =
        "(uint32 index, uint32 createdBlock, uint32 station) -> (uint32 taskIndex, int16 tenths)";

    /// The same digest as the contract's function `digest`.
    fn digest(task: &Task<Request>, response: &Response) -> B256 {
        let Service { chain_id, service_manager, .. } = task.service;
        let request = keccak256(task.request.abi_encode());
        keccak256((U256::from(chain_id), service_manager, request, response.clone()).abi_encode_params())
    }

    fn check(task: &Task<Request>, _peer: &Peer<()>, response: &Response) -> Result<(), Rejection> {
        if response.taskIndex != task.index {
            return Err(Rejection::new("wrong-task", format!("the response is for task {}", response.taskIndex)));
        }
        Ok(())
    }
}

impl Observe for OnchainWeather {
    type Observation = Tenths;

    /// Queries the service. Change this function first.
    fn observe(asked: &Question<Request>, _chain: &Chain) -> Result<Tenths, TaskError> {
        let station = asked.request.station;
        let key = secrets::get("api-key")?;
        let reply = http::Request::get(format!("{SERVICE_URL}/stations/{station}"))
            .header("authorization", [b"Bearer ", key.trim_ascii()].concat())
            .send()?;
        // Anybody may ask the contract. Other errors are retried, and each retry uses the operators' API quota.
        if reply.status == 404 {
            return Err(TaskError::InvalidTask(format!("the service has no station {station}")));
        }
        temperature(&reply.error_for_status()?.body)
            .ok_or_else(|| TaskError::Other("the service sent no temperature".to_owned()))
    }

    fn combine(task: &Task<Request>, seen: &[Observed<Tenths>]) -> Result<Vec<Response>, TaskError> {
        Ok(vec![Response { taskIndex: task.index, tenths: median(seen, |tenths| tenths.0)? }])
    }
}

/// Reads a reply such as `{"station":42,"tenths":215}`.
fn temperature(body: &[u8]) -> Option<Tenths> {
    let reply: serde_json::Value = serde_json::from_slice(body).ok()?;
    reply.get("tenths")?.as_i64()?.try_into().ok().map(Tenths)
}

impl TaskSource for OnchainWeather {
    fn event_filters(service: &Service) -> Vec<EventFilter> {
        vec![EventFilter { address: service.service_manager, topics0: vec![Weather::Asked::SIGNATURE_HASH] }]
    }

    fn on_trigger(
        service: &Service,
        _block: &BlockId,
        trigger: &Trigger,
        _chain: &Chain,
    ) -> Result<Plan<Request>, SourceError> {
        let station = match trigger {
            Trigger::Event(log) => return task_from_event(log),
            Trigger::Timer { .. } => TIMER_STATION,
            Trigger::Request(text) => std::str::from_utf8(text)
                .ok()
                .and_then(|text| text.trim().parse().ok())
                .ok_or_else(|| SourceError::InvalidTrigger("send a station's number, for example 42".to_owned()))?,
        };
        Ok(Plan::Transact(Transaction::call(service.service_manager, &Weather::askCall { station })))
    }
}

/// Returns the task of an `Asked` event.
fn task_from_event(log: &EventLog) -> Result<Plan<Request>, SourceError> {
    let event = Weather::Asked::decode_raw_log_validate(log.topics.iter().copied(), &log.data)
        .map_err(|_| SourceError::InvalidTrigger("the event does not have the fields of Asked".to_owned()))?;
    Ok(Plan::Create { index: Some(event.index), request: event.request, keys_expected: 1 })
}

impl TaskSubmission for OnchainWeather {
    fn submit(
        task: &Task<Request>,
        certificates: &[Certificate<Response>],
        _last: bool,
        _block: &BlockId,
        _chain: &Chain,
    ) -> Result<Decision, SubmissionError> {
        let Some(Certificate { response, proof, .. }) = certificates.first() else { return Ok(Decision::NotYet) };
        let call = Weather::answerCall {
            request: task.request.clone(),
            response: response.clone(),
            proof: proof.clone().into(),
        };
        Ok(Decision::Submit(Transaction::call(task.service.service_manager, &call)))
    }

    fn is_answered(task: &Task<Request>, _block: &BlockId, chain: &Chain) -> Result<bool, SubmissionError> {
        Ok(chain.call(task.service.service_manager, &Weather::isAnsweredCall { index: task.index })?)
    }
}

eigenshift_guest::export!(OnchainWeather; Observe, TaskSource, TaskSubmission);
