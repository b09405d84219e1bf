//! The decisions that only this node's operator may take. Each of them can permit a signature that the authority would refuse.

use std::sync::Arc;

use eigenshift_types::publishers::Publishers;
use eigenshift_types::{Address, B256};

use super::Authority;
use super::pins::TermsError;
use super::terms::Terms;
use crate::guard::GuardError;
use crate::guard::locks::{Permit, Question};

/// Only [`Authority::new`] returns one. Give it to the code that serves the operator's commands, and to nothing else.
#[derive(Clone)]
pub struct OperatorControl(pub(crate) Arc<Authority>);

impl OperatorControl {
    /// Follows a change of the operator's configuration. Without a `threshold`, the former one stays.
    pub fn set_publishers(&self, accounts: Vec<Address>, threshold: Option<u32>, first_bundle: Option<B256>) {
        let mut trust = self.0.trust.lock();
        trust.publishers = Publishers { accounts, threshold: threshold.unwrap_or(trust.publishers.threshold) };
        trust.first_bundle = first_bundle;
    }

    /// Durably adds `granted` to the permits of all these questions, or of none. Blocks.
    pub fn unlock(&self, questions: &[Question], granted: Permit) -> Result<(), GuardError> {
        self.0.own.guard.unlock(questions, granted)
    }

    /// Records which proposed terms the operator approves, if any. They are pinned when the cluster adopts them.
    #[eigenshift_env::boxed]
    pub async fn consent_to(&self, proposed: Option<Terms>) -> Result<(), TermsError> {
        self.0.pins.consent_to(proposed).await
    }

    /// Pins the cluster's current terms, even over a damaged record. The bar stays for all bundles but `barred`.
    #[eigenshift_env::boxed]
    pub async fn accept(&self, current: &Terms, barred: Option<B256>) -> Result<(), TermsError> {
        self.0.pins.accept(current, barred).await
    }
}
