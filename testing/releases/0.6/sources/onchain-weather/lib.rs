//! Answer the questions of the contract `Weather`. Each operator queries a web service, and all sign the median.

pub mod bindings;

use bindings::{Plugin, Request, Response};
use eigenshift_guest::codec::Text;
use eigenshift_guest::onchain::{Context, Logic, Observer};
use eigenshift_guest::{Observed, TaskError, http, median, secrets};

/// The web service. `avs.toml` must allow it.
const SERVICE_URL: &str = "https://api.example.org";

impl Logic for Plugin {}

impl Observer for Plugin {
    /// Tenths of a degree Celsius.
    type Observation = Text<i16>;

    fn observe(request: &Request, _context: &Context) -> Result<Text<i16>, TaskError> {
        let station = request.station;
        let key = secrets::get("api-key")?;
        let reply = http::Request::get(format!("{SERVICE_URL}/stations/{station}"))
            .header("authorization", [b"Bearer ", key.trim_ascii()].concat())
            .send()?;
        // Anybody may ask the contract. Other errors are retried, and each retry uses the operators' API quota.
        if reply.status == 404 {
            return Err(TaskError::InvalidTask(format!("the service has no station {station}")));
        }
        let tenths = temperature(&reply.error_for_status()?.body);
        tenths.map(Text).ok_or_else(|| TaskError::Other("the service sent no temperature".to_owned()))
    }

    fn combine(_request: &Request, seen: &[Observed<Text<i16>>], _context: &Context) -> Result<Response, TaskError> {
        Ok(Response { tenths: median(seen, |tenths| tenths.0)? })
    }
}

/// Reads a reply such as `{"station":42,"tenths":215}`.
fn temperature(body: &[u8]) -> Option<i16> {
    let reply: serde_json::Value = serde_json::from_slice(body).ok()?;
    reply.get("tenths")?.as_i64()?.try_into().ok()
}

eigenshift_guest::export_onchain!(Plugin; Observe);
