//! Tests without a host: types, settings, and the conversation with the service.
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "a panic fails the test")]

mod abi;
mod contract;
mod service;
mod verify;

use std::collections::BTreeMap;

use http_bridge::settings::Settings;

/// The configuration of a squaring AVS, with some values changed.
fn settings(changed: &[(&str, &str)]) -> Settings {
    let mut values = BTreeMap::from([
        ("url", "http://127.0.0.1:8700/"),
        ("request", "(uint256 number)"),
        ("answer", "(uint32 taskIndex, uint256 squared)"),
        ("index", "taskIndex"),
        ("key", ""),
    ]);
    values.extend(changed.iter().copied());
    Settings::read(|name| values.get(name).map(|value| (*value).to_owned())).unwrap()
}
