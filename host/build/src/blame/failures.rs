//! Find the dependency that made `cargo build` fail.
//!
//! Cargo reports a failed build script only as text, even with `--message-format=json`. If its wording changes, authors
//! get cargo's messages without an explanation.

use super::dependencies::Dependencies;
use crate::error::{BuildError, USE_WASI};
use crate::target::Target;

/// The name of a crate follows each of these.
const FAILURE_PREFIXES: [&str; 2] = ["could not compile `", "failed to run custom build command for `"];
/// What the crate `cc` prints when the C compiler is missing, or rejects the code.
const C_FAILURES: [&str; 2] = ["error occurred in cc-rs", "error occurred: Failed to find tool"];
/// Crates that exist only to open or to encrypt sockets.
const SOCKET_CRATES: [&str; 4] = ["mio", "native-tls", "openssl-sys", "socket2"];

const WITHOUT_SYSTEM: &str = "turn off its features that need sockets, threads or files, or use another crate";

/// What cargo's messages say about failed crates.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    /// The first crate that failed. Cargo starts no other after it.
    name: Option<String>,
    /// Whether another crate has failed since. The following lines are about that one.
    is_complete: bool,
    is_in_c_code: bool,
}

impl Failures {
    /// Takes the next line of cargo's standard error.
    pub(crate) fn read(&mut self, line: &str) {
        let failed = FAILURE_PREFIXES.iter().find_map(|prefix| line.split_once(prefix)?.1.split(['`', ' ']).next());
        match (failed, &self.name) {
            (Some(name), None) => self.name = Some(name.to_owned()),
            (Some(_), Some(_)) => self.is_complete = true,
            (None, _) => self.is_in_c_code |= !self.is_complete && C_FAILURES.iter().any(|text| line.contains(text)),
        }
    }

    /// Returns `None` if no dependency is at fault, but for example the author's own code.
    pub(crate) fn explain(self, target: Target, dependencies: impl FnOnce() -> Dependencies) -> Option<BuildError> {
        let name = self.name?;
        let dependencies = dependencies();
        let culprit = dependencies.culprit(&name);
        if self.is_in_c_code {
            return Some(BuildError::NeedsCompiler { culprit });
        }
        dependencies.is_external(&name).then(|| match target {
            _ if SOCKET_CRATES.contains(&name.as_str()) => BuildError::NeedsSockets { culprit },
            Target::Unknown if name == "getrandom" => BuildError::NeedsWasi { culprit, what: "random bytes" },
            Target::Unknown => BuildError::Unsupported { culprit, target: target.triple(), advice: USE_WASI },
            Target::Wasip2 => BuildError::Unsupported { culprit, target: target.triple(), advice: WITHOUT_SYSTEM },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::dependencies::tests::example;
    use super::*;

    fn explain(target: Target, messages: &str) -> Option<BuildError> {
        let mut failures = Failures::default();
        messages.lines().for_each(|line| failures.read(line));
        failures.explain(target, example)
    }

    fn failed(name: &str) -> String {
        format!("\u{1b}[1m\u{1b}[91merror\u{1b}[0m: could not compile `{name}` (lib) due to 1 previous error\n")
    }

    #[test]
    fn a_failed_dependency_is_named_with_its_path_and_the_fix() {
        let c_code = "error: failed to run custom build command for `ring v0.17.14`\n\
            error occurred in cc-rs: failed to find tool \"clang\"\n";
        for (target, messages, code, path, fix) in [
            (Target::Unknown, failed("getrandom"), "crate-needs-wasi", "rand_core -> getrandom", "wasm32-wasip2"),
            (Target::Unknown, failed("getrandom") + c_code, "crate-needs-wasi", "-> getrandom", "wasm32-wasip2"),
            (Target::Unknown, failed("rand"), "crate-unsupported", "my-avs -> rand", "wasm32-wasip2"),
            (Target::Wasip2, failed("signer"), "crate-unsupported", "my-avs -> signer", "features"),
            (Target::Wasip2, failed("socket2"), "crate-needs-sockets", "signer -> socket2", "wasi:http"),
            (Target::Wasip2, c_code.to_owned(), "crate-needs-c", "signer -> ring", "wasi-sdk"),
        ] {
            let error = explain(target, &messages).unwrap();
            let text = error.to_string();
            assert!(error.code() == code && text.contains(path) && text.contains(fix), "{messages}: {text}");
        }
    }

    #[test]
    fn no_dependency_is_blamed_for_the_authors_own_errors() {
        for messages in [failed("my-avs"), failed("eigenshift-guest"), "error: no matching package".to_owned()] {
            assert!(explain(Target::Wasip2, &messages).is_none(), "{messages}");
        }
    }
}
