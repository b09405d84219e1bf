//! Tests of the plugin's logic. They run without a host and without WebAssembly.

use eigenshift_guest::codec::Text;
use eigenshift_guest::onchain::Observer;
use eigenshift_guest::testing::{Outside, context, observed};
use eigenshift_guest::{TaskError, http};
use onchain_weather::bindings::{Plugin, Request, Response};

const REQUEST: Request = Request { station: 42 };
const URL: &str = "https://api.example.org/stations/42";

fn observe(status: u16, body: &str) -> (Result<Text<i16>, TaskError>, Outside) {
    Outside::new().secret("api-key", "key\n").host(URL, status, body).run(|| Plugin::observe(&REQUEST, &context()))
}

#[test]
fn an_operator_queries_the_service_with_its_key() {
    let (tenths, outside) = observe(200, r#"{"station":42,"tenths":-31}"#);
    assert_eq!(tenths, Ok(Text(-31)));
    assert_eq!(outside.requests(), [http::Request::get(URL).header("authorization", "Bearer key")]);
}

#[test]
fn every_failure_but_an_unknown_station_is_retried() {
    assert!(matches!(observe(404, "").0, Err(TaskError::InvalidTask(_))));
    for (status, body) in [(503, r#"{"tenths":1}"#), (200, "warm"), (200, "{}"), (200, r#"{"tenths":32768}"#)] {
        assert!(matches!(observe(status, body).0, Err(TaskError::Other(_))), "{status} {body}");
    }
}

#[test]
fn an_outlier_does_not_decide_the_response() {
    let seen = observed([-31_i16, -29, 9000, -30].map(Text));
    assert_eq!(Plugin::combine(&REQUEST, &seen, &context()), Ok(Response { tenths: -30 }));
}
