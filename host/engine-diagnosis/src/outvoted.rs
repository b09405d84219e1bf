//! Notices that a task's result differs from the response that this node has computed from the same inputs.
//!
//! The result is the ledger's, and is not verified. So it leads to a warning, and must not affect the node's health or its endpoints.

use std::time::Duration;

use eigenshift_chain::EndpointStatus;
use eigenshift_env::cache::Cache;
use eigenshift_ledger::{Phase, Task};
use eigenshift_state::Step;
use eigenshift_types::{Address, B256, Certificate, Outcome, ResponseKey, SignedResponse, TaskIndex, frame, keccak256};
use parking_lot::Mutex;

/// Equals the default limit of open tasks.
const MAX_RESPONSES: usize = 256;
/// Agreeing results do not end the warning, because a faulty endpoint agrees on every step without events.
const WARNING_HOURS: u64 = 24;
/// Further losses within this time are only counted.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A task in which this operator was outvoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    task: TaskIndex,
    /// A step depends on nothing but the events, so an endpoint is the only suspect.
    is_step: bool,
}

impl Loss {
    /// The label in metrics.
    pub const fn kind(self) -> &'static str {
        if self.is_step { "step" } else { "task" }
    }
}

#[derive(Default)]
pub struct Outvoted {
    /// The payload's hash and the digest of each response, by its [`inputs`].
    computed: Cache<B256, (B256, B256), MAX_RESPONSES>,
    /// The latest warning, and when it was logged (monotonic).
    warning: Mutex<Option<(String, Duration)>>,
}

/// A retry has the same inputs, unless a reorg, a newer block or another bundle explains a different result.
fn inputs(Task { trigger, spec, .. }: &Task, key: &ResponseKey) -> B256 {
    keccak256(frame::canonical(&(trigger, spec.index, spec.reference_block, spec.bundle_digest, key)))
}

impl Outvoted {
    pub fn note_computed(&self, task: &Task, response: &SignedResponse) {
        self.computed.put(inputs(task, &response.key), (keccak256(&response.payload), response.digest));
    }

    /// None unless the task has a result, and this node has computed another one.
    pub fn loss(&self, task: &Task, service_manager: Address) -> Option<Loss> {
        // A retry may sign the same payload under another table, and a digest need not cover the whole payload.
        let differs = |result: &Certificate| {
            let own = self.computed.get(&inputs(task, &result.key));
            own.is_some_and(|(payload, digest)| digest != result.digest && payload != keccak256(&result.payload))
        };
        let has_result = matches!(task.phase, Phase::Closed(Outcome::Finalized { .. } | Outcome::Done));
        (has_result && task.certificates.values().any(differs)).then(|| Loss {
            task: task.spec.index,
            is_step: Step::of_request(&task.spec.request, service_manager).is_some(),
        })
    }

    /// Starts or renews the warning.
    pub fn warn(&self, Loss { task, is_step }: Loss, endpoints: &[EndpointStatus], now: Duration) {
        let mut warning = self.warning.lock();
        if warning.as_ref().is_some_and(|(_, since)| now < *since + LOG_INTERVAL) {
            return;
        }
        let urls: Vec<&str> = endpoints.iter().map(|endpoint| endpoint.url.as_str()).collect();
        let place = if urls.is_empty() { String::new() } else { format!(" at {}", urls.join(" or ")) };
        let advice = if is_step {
            format!(
                "its root of the shared map is not the accepted one. The endpoint{place} may omit or alter events: \
                 compare its logs with another provider's, and replace it in `rpc` if they differ"
            )
        } else {
            format!(
                "its response is not the result. Check the endpoint{place}, the plugin's configuration, and the \
                 services that it calls"
            )
        };
        let text = format!(
            "this operator was outvoted in task {task}: {advice}. This warning ends after {WARNING_HOURS} hours \
             without another such task, or when the node restarts"
        );
        tracing::warn!(task, "{text}");
        *warning = Some((text, now));
    }

    pub fn warning(&self, now: Duration) -> Option<String> {
        let (text, since) = self.warning.lock().clone()?;
        (now < since + Duration::from_secs(WARNING_HOURS * 3600)).then_some(text)
    }
}

#[cfg(test)]
mod tests {
    use alloy_sol_types::SolValue;
    use eigenshift_testing::ledger::{Sim, block, digest, key};
    use eigenshift_types::Bytes;

    use super::*;

    const CONTRACT: Address = Address::repeat_byte(7);

    /// A task whose result is 1.
    fn ended() -> Task {
        let mut sim = Sim::with(|_| ());
        sim.log_as(0, &sim.create(0, false));
        sim.log_as(0, &sim.certify(0, "k", &[0, 1, 2], 1));
        sim.state().tasks[&0].clone()
    }

    fn having_computed(task: &Task, payload: u8, message: u8) -> Outvoted {
        let outvoted = Outvoted::default();
        let response = SignedResponse {
            key: key("k"),
            payload: vec![payload].into(),
            digest: digest(message),
            extension: Bytes::new(),
            signature: Bytes::new(),
        };
        outvoted.note_computed(task, &response);
        outvoted
    }

    #[test]
    fn an_operator_is_outvoted_only_by_another_result_for_the_same_inputs() {
        let task = ended();
        assert_eq!(Outvoted::default().loss(&task, CONTRACT), None, "it has abstained, or was slow");
        for (payload, message) in [(1, 1), (1, 2), (2, 1)] {
            assert_eq!(having_computed(&task, payload, message).loss(&task, CONTRACT), None);
        }
        let outvoted = having_computed(&task, 2, 2);
        let loses = |change: fn(&mut Task)| {
            let mut changed = task.clone();
            change(&mut changed);
            outvoted.loss(&changed, CONTRACT).is_some()
        };
        assert!(loses(|_| ()));
        assert!(loses(|task| task.created_at += 1), "a retry");
        assert!(loses(|task| task.phase = Phase::Closed(Outcome::Finalized { tx: B256::ZERO, block: block(20) })));
        assert!(!loses(|task| task.phase = Phase::Closed(Outcome::Expired)), "the contract has accepted nothing");
        assert!(!loses(|task| task.spec.reference_block.hash = B256::repeat_byte(0xee)), "a reorg");
        assert!(!loses(|task| task.spec.bundle_digest = B256::ZERO), "a fix");
    }

    #[test]
    fn a_losing_root_blames_the_endpoints_until_a_day_after_the_last_loss() {
        let mut task = ended();
        let outvoted = having_computed(&task, 2, 2);
        assert_eq!(outvoted.loss(&task, CONTRACT).unwrap().kind(), "task");
        task.spec.request = (CONTRACT, 0_u32, 0_u32, 0_u64, Address::ZERO, 0_u32, Step::default()).abi_encode().into();
        let loss = outvoted.loss(&task, CONTRACT).unwrap();
        assert_eq!(loss.kind(), "step");
        let endpoints = ["https://a", "https://b:8545"]
            .map(|url| EndpointStatus { url: url.to_owned(), ..EndpointStatus::default() });
        let hours = |hours: u64| Duration::from_secs(hours * 3600);
        assert_eq!(outvoted.warning(hours(0)), None);
        for at in [0, 1] {
            outvoted.warn(loss, &endpoints, hours(at));
        }
        let text = outvoted.warning(hours(24)).unwrap();
        assert!(text.contains("at https://a or https://b:8545 may omit") && text.contains("after 24 hours"), "{text}");
        assert_eq!(outvoted.warning(hours(25)), None);
    }
}
