//! Passes certificates that this node has verified, but that are not committed yet, to the requests that wait for them.

use std::collections::BTreeMap;

use eigenshift_ledger::state::TaskId;
use eigenshift_types::{Certificate, ResponseKey};
use parking_lot::Mutex;
use tokio::sync::watch;

/// For one attempt. The signature does not cover the response key, so an aggregator could repeat a certificate under many.
const MAX_PREVIEWS: usize = 16;

pub(crate) type Certificates = BTreeMap<ResponseKey, Certificate>;

/// Holds nothing for an attempt that nobody watches.
#[derive(Default)]
pub(crate) struct Previews(Mutex<BTreeMap<TaskId, watch::Sender<Certificates>>>);

impl Previews {
    pub fn watch(&self, task: TaskId) -> watch::Receiver<Certificates> {
        let mut watched = self.0.lock();
        watched.retain(|_, sender| !sender.is_closed());
        watched.entry(task).or_default().subscribe()
    }

    pub fn offer(&self, task: TaskId, certificate: &Certificate) {
        if let Some(sender) = self.0.lock().get(&task).filter(|sender| sender.borrow().len() < MAX_PREVIEWS) {
            sender.send_modify(|known| drop(known.insert(certificate.key.clone(), certificate.clone())));
        }
    }
}
