//! Certificates that this node has aggregated but that are not in its ledger yet.

use eigenshift_ledger::Task;
use eigenshift_types::Certificate;
use parking_lot::Mutex;

/// Uncommitted certificates, each with its task's assignment epoch.
///
/// The node starts submitting the result without waiting for the commit. The certificate and the transaction intent (the ledger's record of
/// the signed transaction) are therefore committed in one Raft round trip.
#[derive(Default)]
pub(crate) struct NewCertificates(Mutex<Vec<(u64, Certificate)>>);

impl NewCertificates {
    pub fn add(&self, assignment_epoch: u64, certificate: &Certificate) {
        let mut new = self.0.lock();
        if !new.iter().any(|(epoch, known)| (*epoch, known) == (assignment_epoch, certificate)) {
            new.push((assignment_epoch, certificate.clone()));
        }
    }

    /// Removes a certificate that is now in the ledger, or that its task no longer needs.
    pub fn remove(&self, certificate: &Certificate) {
        self.0.lock().retain(|(_, known)| known != certificate);
    }

    /// The new certificates of a task.
    pub fn of(&self, task: &Task) -> Vec<Certificate> {
        let is_new = |(assignment_epoch, certificate): &&(u64, Certificate)| {
            (*assignment_epoch, certificate.task) == (task.assignment_epoch, task.spec.index)
                && !task.certificates.contains_key(&certificate.key)
        };
        self.0.lock().iter().filter(is_new).map(|(_, certificate)| certificate.clone()).collect()
    }
}
