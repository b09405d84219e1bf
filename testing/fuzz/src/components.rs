//! The inspection of a component, which runs in the node's own process.

use eigenshift_plugin::files::structural_error;
use eigenshift_plugin::inspect::{Limit, inspect};

pub fn check(input: &[u8]) {
    let damage = structural_error(input);
    match inspect(input) {
        Ok(report) => {
            assert_eq!(damage, None);
            assert!(Limit::ALL.into_iter().all(|limit| report.count(limit) <= limit.max()));
        }
        Err(error) => {
            let text = error.to_string();
            assert!(text.len() < 2048 && !text.contains(char::is_control), "{text:?}");
        }
    }
}
