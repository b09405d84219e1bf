//! What other members may ask about this operator's signatures.
//!
//! - [`batch_relay`]: carries batches to outbound-only members.
//! - [`batch_signer`]: admits requests to sign a batch.
//! - [`lock_status`]: what this operator's guard allows for a question.

pub(crate) mod batch_relay;
pub(crate) mod batch_signer;
pub(crate) mod lock_status;
