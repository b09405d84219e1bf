//! The responses that this node's plugin has recently produced and validated. A certificate for one of them needs no further plugin call.

use eigenshift_env::cache::Cache;
use eigenshift_ledger::state::TaskId;
use eigenshift_types::{B256, Bytes, Certificate, ResponseKey, SignedResponse, frame, keccak256};

/// Equals the default limit of open tasks.
const MAX_RESPONSES: usize = 256;

/// The fingerprints of the responses.
#[derive(Default)]
pub(crate) struct OwnResponses(Cache<B256, (), MAX_RESPONSES>);

fn fingerprint(task: TaskId, key: &ResponseKey, payload: &Bytes, digest: B256) -> B256 {
    keccak256(frame::canonical(&(task, key, payload, digest)))
}

impl OwnResponses {
    pub fn add(&self, task: TaskId, SignedResponse { key, payload, digest, .. }: &SignedResponse) {
        self.0.put(fingerprint(task, key, payload, *digest), ());
    }

    pub fn contains(&self, task: TaskId, Certificate { key, payload, digest, .. }: &Certificate) -> bool {
        self.0.contains(&fingerprint(task, key, payload, *digest))
    }
}
