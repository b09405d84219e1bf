//! Answer the claims of the contract `FlightDelay` with the delays that a web service reports.

pub mod bindings;

use bindings::{Claim, Leg, Plugin, Verdict};
use eigenshift_guest::onchain::{Context, Logic};
use eigenshift_guest::{TaskError, config, http, secrets};
use serde_json::Value;

/// A cancelled flight counts as one day late.
const CANCELLED_MINUTES: u32 = 1440;

impl Logic for Plugin {
    fn respond(claim: &Claim, _context: &Context) -> Result<Verdict, TaskError> {
        let service = config::get("service")?.ok_or_else(|| TaskError::Other("`service` is not set".to_owned()))?;
        let key = secrets::get("api-key")?;
        let mut verdict = Verdict { delays: Vec::new(), note: String::new() };
        for Leg { flight, .. } in &claim.legs {
            if !is_flight_number(flight) {
                return Err(TaskError::InvalidTask("invalid flight number".to_owned()));
            }
            let request = http::Request::get(format!("{service}/flights/{flight}"));
            let reply = request.header("x-api-key", key.trim_ascii()).send()?;
            if reply.status != 200 {
                return Err(TaskError::Other(format!("flight {flight}: status {}", reply.status)));
            }
            let invalid = || TaskError::Other(format!("flight {flight}: invalid reply"));
            let (delay, note) = delay_and_note(&reply.body).ok_or_else(invalid)?;
            verdict.delays.push(delay);
            verdict.note.push_str(&note);
        }
        Ok(verdict)
    }
}

/// Anybody may file a claim, and the text becomes part of a URL that is sent with the operator's key.
fn is_flight_number(text: &str) -> bool {
    (1..=16).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// Reads a reply such as `{"arrival":{"delay":135},"note":"fog"}`. A cancelled flight has no arrival.
fn delay_and_note(body: &[u8]) -> Option<(u32, String)> {
    let reply: Value = serde_json::from_slice(body).ok()?;
    let delay = match reply.as_object()?.get("arrival") {
        None | Some(Value::Null) => CANCELLED_MINUTES,
        Some(arrival) => u32::try_from(arrival.get("delay")?.as_u64()?).ok()?,
    };
    let note = match reply.get("note") {
        None | Some(Value::Null) => "",
        Some(note) => note.as_str()?,
    };
    Some((delay, note.to_owned()))
}

eigenshift_guest::export_onchain!(Plugin);
