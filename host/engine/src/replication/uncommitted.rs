//! The certificates that this node has built or verified, but that are not in its ledger yet.
//!
//! The aggregator submits its own without waiting for the commit, so that certificate and intent share one round trip. `apply` does not
//! verify them again. A request may get its result early from any of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use eigenshift_ledger::Task;
use eigenshift_ledger::state::TaskId;
use eigenshift_types::{Certificate, ResponseKey};
use parking_lot::Mutex;
use tokio::sync::watch;

/// For one attempt. The signature does not cover the response key, so another aggregator could repeat a certificate under many.
const MAX_FOREIGN: usize = 16;

struct Entry {
    certificate: Certificate,
    /// The assignment epoch under which this node is proposing it.
    own_epoch: Option<u64>,
    /// Whether `apply` must still learn that it is valid.
    is_news: bool,
}

type Entries = BTreeMap<ResponseKey, Entry>;

/// Holds nothing for an attempt without a [`Watch`]. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Uncommitted(Arc<Mutex<BTreeMap<TaskId, watch::Sender<Entries>>>>);

impl Uncommitted {
    pub fn watch(&self, task: TaskId) -> Watch {
        Watch { all: self.clone(), task, entries: Some(self.0.lock().entry(task).or_default().subscribe()), own: None }
    }

    /// Adds a certificate that this node has built, and is proposing until it drops the result.
    pub fn add_own(&self, task: TaskId, assignment_epoch: u64, certificate: &Certificate) -> Watch {
        let mut watch = self.watch(task);
        watch.own = Some(certificate.key.clone());
        let entry = Entry { certificate: certificate.clone(), own_epoch: Some(assignment_epoch), is_news: true };
        if let Some(sender) = self.0.lock().get(&task) {
            sender.send_modify(|entries| drop(entries.insert(certificate.key.clone(), entry)));
        }
        watch
    }

    /// Adds a certificate that this node has verified while its entry is replicated.
    pub fn add_verified(&self, task: TaskId, certificate: &Certificate) {
        let all = self.0.lock();
        let Some(sender) = all.get(&task) else { return };
        sender.send_if_modified(|entries| {
            let is_own = entries.get(&certificate.key).is_some_and(|known| known.own_epoch.is_some());
            let is_added = !is_own && entries.len() < MAX_FOREIGN;
            if is_added {
                let entry = Entry { certificate: certificate.clone(), own_epoch: None, is_news: false };
                entries.insert(certificate.key.clone(), entry);
            }
            is_added
        });
    }

    /// This node's own certificates that no earlier call has returned.
    pub fn take_news(&self) -> Vec<(TaskId, Certificate)> {
        let mut news = Vec::new();
        for (task, sender) in &*self.0.lock() {
            sender.send_if_modified(|entries| {
                for entry in entries.values_mut().filter(|entry| entry.is_news) {
                    entry.is_news = false;
                    news.push((*task, entry.certificate.clone()));
                }
                false
            });
        }
        news
    }
}

/// Follows the certificates of one attempt.
pub(crate) struct Watch {
    all: Uncommitted,
    task: TaskId,
    /// None only while it is dropped.
    entries: Option<watch::Receiver<Entries>>,
    /// The key of the certificate whose proposal holds this.
    own: Option<ResponseKey>,
}

impl Watch {
    /// Waits for a certificate that was added after the last call.
    pub async fn changed(&mut self) {
        if let Some(entries) = &mut self.entries {
            entries.changed().await.ok();
        }
    }

    fn select(&self, is_selected: impl Fn(&Entry) -> bool) -> Vec<Certificate> {
        let Some(entries) = &self.entries else { return Vec::new() };
        entries.borrow().values().filter(|entry| is_selected(entry)).map(|entry| entry.certificate.clone()).collect()
    }

    /// Their signatures and stakes are valid.
    pub fn verified(&self) -> Vec<Certificate> {
        self.select(|_| true)
    }

    /// Those that this node is proposing as the task's current aggregator, and that the task lacks.
    pub fn own(&self, task: &Task) -> Vec<Certificate> {
        self.select(|entry| {
            entry.own_epoch == Some(task.assignment_epoch) && !task.certificates.contains_key(&entry.certificate.key)
        })
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        self.entries = None;
        let Some(sender) = all.get(&self.task).filter(|sender| !sender.is_closed()) else {
            all.remove(&self.task);
            return;
        };
        if let Some(key) = &self.own {
            sender.send_if_modified(|entries| {
                entries.entry(key.clone()).and_modify(|entry| entry.own_epoch = None);
                false
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_certificate_is_submitted_only_while_it_is_proposed_under_the_tasks_assignment() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let task = sim.state().tasks[&0].clone();
        let certificate = sim.certificate(0, "k", &[0, 1, 2], 1);
        let uncommitted = Uncommitted::default();
        let mut submitter = uncommitted.watch(task.id());
        uncommitted.add_verified(task.id(), &certificate);
        let stale = uncommitted.add_own(task.id(), 7, &certificate);
        assert_eq!(submitter.changed().now_or_never(), Some(()));
        assert_eq!((submitter.verified().len(), submitter.own(&task).len()), (1, 0));
        drop(stale);

        let proposal = uncommitted.add_own(task.id(), task.assignment_epoch, &certificate);
        uncommitted.add_verified(task.id(), &certificate);
        assert_eq!(submitter.own(&task), [certificate]);
        assert_eq!([uncommitted.take_news().len(), uncommitted.take_news().len()], [1, 0]);
        sim.log_as(0, &sim.certify(0, "k", &[0, 1, 2], 1));
        assert!(submitter.own(&sim.state().tasks[&0]).is_empty(), "it is committed");
        drop(proposal);
        assert!(submitter.own(&task).is_empty());
        drop(submitter);
        assert!(uncommitted.0.lock().is_empty());
    }
}
