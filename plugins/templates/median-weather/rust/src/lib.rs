//! Agree on a temperature. Each operator queries a service and may get a different value. All sign the median.

use eigenshift_guest::codec::Malformed;
use eigenshift_guest::{
    Avs, Chain, Observe, Observed, Payload, Peer, Question, Rejection, Task, TaskError, abi_payload, http, median, sol,
};

sol! {
    struct Request { uint32 station; }

    /// Contains the task's index, so that it cannot be replayed for another task.
    struct Response { uint32 taskIndex; int16 tenths; }
}
abi_payload!(Request, Response);

/// Tenths of a degree Celsius. It is encoded as text, so that each operator's observation is human-readable.
pub struct Tenths(pub i16);

impl Payload for Tenths {
    fn encode(&self) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let malformed = |_| Malformed::new("expected a whole number of tenths, like 215");
        String::from_utf8_lossy(bytes).trim().parse::<i16>().map(Self).map_err(malformed)
    }
}

pub struct Weather;

impl Avs for Weather {
    type Request = Request;
    type Response = Response;
    type Extension = ();

    const NAME: &'static str = env!("CARGO_PKG_NAME");
    const VERSION: &'static str = env!("CARGO_PKG_VERSION");
    const SCHEMA: &'static str = "(uint32 station) -> (uint32 taskIndex, int16 tenths)";

    fn check(task: &Task<Request>, _peer: &Peer<()>, response: &Response) -> Result<(), Rejection> {
        if response.taskIndex != task.index {
            return Err(Rejection::new("wrong-task", format!("the response is for task {}", response.taskIndex)));
        }
        Ok(())
    }
}

impl Observe for Weather {
    type Observation = Tenths;

    fn observe(asked: &Question<Request>, _chain: &Chain) -> Result<Tenths, TaskError> {
        let body = http::get(&format!("https://api.example.org/stations/{}", asked.request.station))?;
        Tenths::decode(&body).map_err(|why| TaskError::Other(format!("the service sent no temperature: {why}")))
    }

    fn combine(task: &Task<Request>, seen: &[Observed<Tenths>]) -> Result<Vec<Response>, TaskError> {
        Ok(vec![Response { taskIndex: task.index, tenths: median(seen, |tenths| tenths.0)? }])
    }
}

eigenshift_guest::export!(Weather; Observe);
