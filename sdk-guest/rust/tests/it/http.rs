//! Requests in native tests.

use eigenshift_guest::http::{self, Request};
use eigenshift_guest::testing::Outside;

#[test]
fn a_prepared_response_matches_every_spelling_of_its_url() {
    let outside = Outside::new().host("https://example.org/?place=são paulo", 200, "31");
    let send = |place: &str| Request::get("https://example.org").query("place", place).send();
    let ((same, other), _) = outside.run(|| (send("são paulo"), send("sao paulo")));
    assert_eq!(same.unwrap().body, b"31");
    assert!(other.unwrap_err().why.contains("no response"));
}

#[test]
fn the_error_for_an_invalid_url_names_the_fault_and_no_secret() {
    let (result, _) = Outside::new().run(|| http::get("https://me:hunter2@example.org/?key=hunter2"));
    let why = result.unwrap_err().why;
    assert!(why.contains("password") && !why.contains("hunter2"), "{why}");
}
