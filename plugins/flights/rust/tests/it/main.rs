//! Tests of the plugin's logic. They run without a host and without WebAssembly.

use eigenshift_guest::onchain::Logic;
use eigenshift_guest::testing::{Outside, context};
use eigenshift_guest::{Address, TaskError};
use flights::bindings::{Claim, Leg, Plugin, Verdict};

/// CX1 is cancelled, and LH400 gets the given reply.
fn respond(numbers: &[&str], status: u16, body: &str) -> Result<Verdict, TaskError> {
    let legs = numbers.iter().map(|&flight| Leg { flight: flight.to_owned(), departure: 0 }).collect();
    let claim = Claim { insurer: Address::ZERO, policy: String::new(), legs };
    let outside = Outside::new()
        .config("service", "https://api.example.org")
        .secret("api-key", "key")
        .host("https://api.example.org/flights/CX1", 200, r#"{"arrival":null}"#)
        .host("https://api.example.org/flights/LH400", status, body);
    outside.run(|| Plugin::respond(&claim, &context())).0
}

#[test]
fn each_leg_gets_its_delay_and_a_cancelled_one_a_day() {
    let verdict = respond(&["LH400", "CX1"], 200, r#"{"arrival":{"delay":135},"note":"verspätet"}"#);
    assert_eq!(verdict, Ok(Verdict { delays: vec![135, 1440], note: "verspätet".to_owned() }));
}

#[test]
fn an_invalid_flight_number_makes_the_task_invalid() {
    for flight in ["", "LH400/1", "LH400?day=1", "LÜ400", "A2345678901234567"] {
        assert!(matches!(respond(&[flight], 200, "{}"), Err(TaskError::InvalidTask(_))), "{flight}");
    }
}

#[test]
fn an_invalid_reply_is_not_a_cancellation() {
    assert!(matches!(respond(&["LH400"], 503, "{}"), Err(TaskError::Other(_))));
    for body in ["", "[]", r#"{"arrival":{}}"#, r#"{"arrival":{"delay":-1}}"#, r#"{"arrival":{"delay":4294967296}}"#] {
        assert!(matches!(respond(&["LH400"], 200, body), Err(TaskError::Other(_))), "{body}");
    }
}
