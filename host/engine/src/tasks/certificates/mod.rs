//! Certificates, between aggregation and submission.
//!
//! - [`certificate`]: checks a certificate against this node's own plugin.
//! - [`own_responses`]: this node's responses, which save most of those checks.
//! - [`proofs`]: encodes certificates for the contract.

pub(crate) mod certificate;
pub(crate) mod own_responses;
pub(crate) mod proofs;
