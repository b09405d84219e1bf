//! Tells a publisher which permissions of a new version the operators must approve.
//!
//! Members publish the active version's permissions only as text, because its manifest may be private. So a trigger, source chain
//! or transaction that has merely narrowed counts as new here, although nodes accept it.

use std::time::Duration;

use eigenshift_config::FromText;
use eigenshift_plugin::Manifest;

use crate::logs;
use crate::plugin::text::show;

/// The key and the value of a limit.
fn limit(ask: &str) -> Option<(&str, u128)> {
    let (key, value) = ask.split_once(" = ")?;
    Some((key, value.parse().ok().or_else(|| Some(Duration::from_text(value).ok()?.as_millis()))?))
}

fn is_new(ask: &str, active: &[String]) -> bool {
    let covers = |old: &String| match limit(old).zip(limit(ask)) {
        Some(((old_key, max), (key, value))) => old_key == key && value <= max,
        None => old == ask,
    };
    !active.is_empty() && !active.iter().any(covers)
}

/// `active` is empty if no member reports the active version's permissions.
pub(super) fn print(manifest: &Manifest, active: &[String]) {
    for ask in manifest.uses() {
        let mark = if is_new(&ask.to_string(), active) { "  (new)" } else { "" };
        show(&format!("asks for         {ask}{mark}"));
    }
    let new: Vec<String> = manifest.asks().iter().map(ToString::to_string).filter(|ask| is_new(ask, active)).collect();
    if !new.is_empty() {
        logs::warn(&format!(
            "the active version does not ask for: {}; each operator must approve a version that asks for more",
            new.join(", ")
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_permission_and_a_higher_limit_are_new() {
        let active = ["the import http", "limits.fuel = 100", "limits.time = 2m"].map(str::to_owned);
        for ask in ["the import keyvalue", "limits.fuel = 101", "limits.time = 121s", "keyvalue.bytes = 1"] {
            assert!(is_new(ask, &active) && !is_new(ask, &[]), "{ask}");
        }
        for ask in ["the import http", "limits.fuel = 99", "limits.time = 90s"] {
            assert!(!is_new(ask, &active), "{ask}");
        }
    }
}
