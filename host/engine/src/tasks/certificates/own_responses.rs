//! The responses that this node's plugin has recently produced and validated. A certificate for one of them needs no further plugin call.

use std::collections::VecDeque;

use eigenshift_ledger::state::TaskId;
use eigenshift_types::{B256, Bytes, Certificate, ResponseKey, frame, keccak256};
use parking_lot::Mutex;

use crate::signing::guard::SignedResponse;

/// Equals the default limit of open tasks.
const MAX_RESPONSES: usize = 256;

/// The fingerprints of the responses, newest first.
#[derive(Default)]
pub(crate) struct OwnResponses(Mutex<VecDeque<B256>>);

fn fingerprint(task: TaskId, key: &ResponseKey, payload: &Bytes, digest: B256) -> B256 {
    keccak256(frame::canonical(&(task, key, payload, digest)))
}

impl OwnResponses {
    pub fn add(&self, task: TaskId, SignedResponse { key, payload, digest, .. }: &SignedResponse) {
        let fingerprint = fingerprint(task, key, payload, *digest);
        let mut known = self.0.lock();
        known.truncate(MAX_RESPONSES - 1);
        known.push_front(fingerprint);
    }

    pub fn contains(&self, task: TaskId, Certificate { key, payload, digest, .. }: &Certificate) -> bool {
        let fingerprint = fingerprint(task, key, payload, *digest);
        self.0.lock().contains(&fingerprint)
    }
}
