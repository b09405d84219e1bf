//! The operator's signing key, as tasks and batches use it.
//!
//! - [`batch_relay`]: carries batches to outbound-only members.
//! - [`batch_signer`]: checks and signs batches.
//! - [`keys`]: the key, and the retired ones.
//! - [`lock_status`]: what this operator's guard allows for a question.

pub(crate) mod batch_relay;
pub(crate) mod batch_signer;
pub(crate) mod keys;
pub(crate) mod lock_status;
