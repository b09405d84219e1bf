//! Decides what a failure to load a bundle means: retry, wait for the operator, or refuse the bundle for good.

use std::path::PathBuf;
use std::time::Duration;

use eigenshift_engine::logic::versions::LoadFailure;
use eigenshift_env::Clock;
use eigenshift_plugin::{GoldenError, LoadError};
use eigenshift_types::logic::CallError;

use crate::NodeError;
use crate::quarantine::MAX_DEATHS;

/// The backoff before each retry of a load. A hostile bundle can cause a shortage each time, so the retries must end.
const RETRY_DELAYS: [Duration; 4] =
    [Duration::from_secs(2), Duration::from_secs(15), Duration::from_secs(60), Duration::from_secs(240)];

/// Why a bundle does not load on this node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BundleError {
    #[error(transparent)]
    Plugin(#[from] LoadError),
    #[error("chain {0} has no endpoint: add `[[avs.chain]]` with `id = {0}`")]
    NoSourceChain(u64),
    /// With the path of its marker.
    #[error("{}", NodeError::Quarantined(.0.clone()))]
    Quarantined(PathBuf),
}

impl BundleError {
    pub fn code(&self) -> &'static str {
        match self {
            Self::Plugin(error) => error.code(),
            Self::NoSourceChain(id) => NodeError::NoSourceChain(*id).code(),
            Self::Quarantined(marker) => NodeError::Quarantined(marker.clone()).code(),
        }
    }

    /// See [`load_failure`].
    pub fn failure(&self) -> LoadFailure {
        match self {
            Self::Plugin(error) => load_failure(error),
            Self::Quarantined(_) => LoadFailure::Waiting(format!(
                "it is quarantined, because the node died {MAX_DEATHS} times while loading it: `eigenshift plugin approve` releases it"
            )),
            Self::NoSourceChain(_) => LoadFailure::Waiting(format!("{self}, then run `eigenshift plugin approve`")),
        }
    }
}

impl From<BundleError> for NodeError {
    fn from(error: BundleError) -> Self {
        match error {
            BundleError::Plugin(error) => Self::Plugin(error),
            BundleError::NoSourceChain(id) => Self::NoSourceChain(id),
            BundleError::Quarantined(marker) => Self::Quarantined(marker),
        }
    }
}

/// Retries one load while the machine is short of processor time or memory.
#[derive(Default)]
pub(crate) struct Retries {
    used: usize,
}

impl Retries {
    /// Waits for the next attempt. Returns false at once if `error` is no shortage, or if no retry is left.
    pub async fn back_off(&mut self, clock: &dyn Clock, error: &LoadError) -> bool {
        let Some(delay) = self.next_delay(error) else { return false };
        tracing::warn!(code = error.code(), "plugin not loaded yet, retrying in {} s: {error}", delay.as_secs());
        clock.sleep(delay).await;
        true
    }

    fn next_delay(&mut self, error: &LoadError) -> Option<Duration> {
        let delay = *RETRY_DELAYS.get(self.used).filter(|_| error.is_shortage())?;
        self.used += 1;
        Some(delay)
    }
}

/// Classifies an error. The cluster publishes the reason for a wait, so it holds only names from the bundle's manifest: no value and no
/// path of this node.
pub(crate) fn load_failure(error: &LoadError) -> LoadFailure {
    let wait = |what: &str| LoadFailure::Waiting(format!("{what}, then run `eigenshift plugin approve`"));
    let raise = |key: &str| {
        LoadFailure::Waiting(format!("compiling exceeds `{key}`: raise it under `[node]`, then restart the node"))
    };
    match error {
        LoadError::SecretMissing { name } => wait(&format!("the secret `{name}` is not set: add it to `secrets`")),
        LoadError::Config { key, fix } => wait(&format!("the configuration value `{key}` {fix}")),
        LoadError::ImportNotGranted { import } => {
            wait(&format!("the import `{import}` is not granted: add it to `grants`"))
        }
        LoadError::NoStore => wait("the AVS has no key-value store: add `keyvalue` to `grants`"),
        // A rule can be long, and the ledger cuts the reason, so the fix comes first.
        LoadError::TransactionsNotGranted { rule } => LoadFailure::Waiting(format!(
            "its transactions are not allowed: add them to `[[avs.transactions]]`, then run `eigenshift plugin approve` ({rule})"
        )),
        LoadError::LimitNotGranted { limit: "time", wanted, .. } => {
            wait(&format!("its calls may take {wanted} s: raise `max-time`"))
        }
        LoadError::CompileTooSlow { .. } => raise("compile-cpu-time"),
        LoadError::CompileTooMuchMemory { .. } => raise("compile-memory-bytes"),
        LoadError::CompilerLacksTime { .. } => {
            wait("the machine was too busy to compile: give the node more processor time")
        }
        LoadError::Describe(CallError::Deadline) => wait("`describe` took too long: give the node more processor time"),
        LoadError::Golden { why: GoldenError::Call(CallError::Deadline), .. } => {
            wait("a golden task took too long: give the node more processor time")
        }
        LoadError::CompilerLacksMemory { .. } | LoadError::CompilerKilled => {
            wait("the machine had too little memory to compile: raise the node's memory limit")
        }
        LoadError::CompilerCrashed(_) => wait("the compiler crashed: check the node's log and free memory"),
        LoadError::CompilerUnusable(_) => {
            LoadFailure::Waiting("the compiler cannot be used: check the node's log, and restart the node".to_owned())
        }
        LoadError::Internal(_) => LoadFailure::NotNow(error.to_string()),
        LoadError::Describe(call) | LoadError::Golden { why: GoldenError::Call(call), .. }
            if matches!(call, CallError::Busy | CallError::Internal(_)) =>
        {
            LoadFailure::NotNow(error.to_string())
        }
        // Only the publisher can fix these. The limits among them are the same on all nodes.
        LoadError::Manifest(_)
        | LoadError::TriggerWithoutSource
        | LoadError::ChainTriggerWithoutEvents
        | LoadError::StateMismatch
        | LoadError::SourceChainIsOwn { .. }
        | LoadError::ObserveWithoutObserver
        | LoadError::ObserverWithoutObserve
        | LoadError::AgreeWithoutBase
        | LoadError::TooLarge { .. }
        | LoadError::NotWasm
        | LoadError::CoreModule
        | LoadError::Precompiled
        | LoadError::TooComplex { .. }
        | LoadError::Malformed(_)
        | LoadError::LimitNotGranted { .. }
        | LoadError::MissingExport { .. }
        | LoadError::OtherTrack { .. }
        | LoadError::UnknownImport { .. }
        | LoadError::WrongTypes(_)
        | LoadError::Compile(_)
        | LoadError::CodeTooLarge { .. }
        | LoadError::Describe(_)
        | LoadError::Golden { .. } => LoadFailure::Refused(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_plugin::Import;

    use super::*;

    #[test]
    fn what_an_operator_can_fix_waits_and_the_reason_names_the_fix_but_no_path() {
        for (error, fix) in [
            (LoadError::SecretMissing { name: "api-key".to_owned() }, "`api-key` is not set: add it to `secrets`"),
            (LoadError::Config { key: "region".to_owned(), fix: "has no default: set it" }, "`region` has no default"),
            (LoadError::ImportNotGranted { import: Import::Http }, "`http` is not granted: add it to `grants`"),
            (LoadError::TransactionsNotGranted { rule: "x".repeat(300) }, "[[avs.transactions]]"),
            (LoadError::NoStore, "`keyvalue`"),
            (LoadError::CompilerLacksMemory { free_mib: 44 }, "memory limit"),
            (LoadError::CompilerKilled, "memory limit"),
            (LoadError::CompilerLacksTime { time: Duration::ZERO }, "too busy"),
            (LoadError::CompileTooSlow { time: Duration::ZERO, cpu: Duration::ZERO }, "`compile-cpu-time`"),
            (LoadError::CompileTooMuchMemory { max: 1 }, "`compile-memory-bytes`"),
            (LoadError::LimitNotGranted { limit: "time", wanted: 90, granted: 60 }, "90 s: raise `max-time`"),
            (LoadError::CompilerCrashed("/home/operator".to_owned()), "memory"),
            (LoadError::CompilerUnusable("/home/operator".to_owned()), "restart"),
        ] {
            let LoadFailure::Waiting(why) = load_failure(&error) else { panic!("{error}") };
            let published: String = why.chars().take(256).collect();
            assert!(published.contains(fix) && !why.contains("/home"), "{why}");
        }
    }

    #[test]
    fn only_shortages_are_retried_and_a_hostile_bundle_ends_up_waiting() {
        for (error, expected) in [
            (LoadError::CompilerLacksTime { time: Duration::ZERO }, 4),
            (LoadError::CompilerLacksMemory { free_mib: 44 }, 4),
            (LoadError::CompilerKilled, 4),
            (LoadError::Describe(CallError::Deadline), 4),
            (LoadError::CompileTooSlow { time: Duration::ZERO, cpu: Duration::ZERO }, 0),
            (LoadError::CompileTooMuchMemory { max: 1 }, 0),
            (LoadError::CompilerCrashed(String::new()), 0),
        ] {
            let mut retries = Retries::default();
            assert_eq!((0..100).filter_map(|_| retries.next_delay(&error)).count(), expected, "{error}");
            assert_eq!(NodeError::Plugin(error.clone()).is_transient(), expected > 0, "{error}");
            assert!(matches!(load_failure(&error), LoadFailure::Waiting(_)), "{error}");
        }
    }

    #[test]
    fn a_bundle_whose_source_chain_has_no_endpoint_waits_and_names_the_table() {
        let failure = BundleError::NoSourceChain(10).failure();
        assert!(
            matches!(&failure, LoadFailure::Waiting(why) if why.contains("`[[avs.chain]]` with `id = 10`")),
            "{failure}"
        );
    }

    #[test]
    fn a_busy_host_retries_and_a_faulty_bundle_is_refused() {
        let golden = |call| LoadError::Golden { number: 0, why: GoldenError::Call(call) };
        for error in [LoadError::Describe(CallError::Busy), golden(CallError::Busy)] {
            assert!(matches!(load_failure(&error), LoadFailure::NotNow(_)), "{error}");
        }
        for error in [LoadError::NotWasm, LoadError::Describe(CallError::OutOfFuel), golden(CallError::OutOfFuel)] {
            assert!(matches!(load_failure(&error), LoadFailure::Refused(_)), "{error}");
        }
    }
}
