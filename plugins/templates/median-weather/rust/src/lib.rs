//! Agree on a temperature. Each operator queries a service and may get a different value. All sign the median.

use eigenshift_guest::codec::Text;
use eigenshift_guest::{
    Avs, B256, Chain, Observe, Observed, Payload, Peer, Question, Rejection, Task, TaskError, abi_payload, http,
    median, sol, task_digest,
};

sol! {
    struct Request { uint32 station; }

    /// Contains the task's index, so that it cannot be replayed for another task.
    struct Response { uint32 taskIndex; int16 tenths; }
}
abi_payload!(Request, Response);

pub struct Weather;

impl Avs for Weather {
    type Request = Request;
    type Response = Response;
    type Extension = ();

    const NAME: &'static str = env!("CARGO_PKG_NAME");
    const VERSION: &'static str = env!("CARGO_PKG_VERSION");
    const SCHEMA: &'static str = "(uint32 station) -> (uint32 taskIndex, int16 tenths)";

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

impl Observe for Weather {
    /// Tenths of a degree Celsius.
    type Observation = Text<i16>;

    fn observe(asked: &Question<Request>, _chain: &Chain) -> Result<Text<i16>, TaskError> {
        let body = http::get(&format!("https://api.example.org/stations/{}", asked.request.station))?;
        Text::decode(&body).map_err(|why| TaskError::Other(format!("the service sent no temperature: {why}")))
    }

    fn combine(task: &Task<Request>, seen: &[Observed<Text<i16>>]) -> Result<Vec<Response>, TaskError> {
        Ok(vec![Response { taskIndex: task.index, tenths: median(seen, |tenths| tenths.0)? }])
    }
}

eigenshift_guest::export!(Weather; Observe);
