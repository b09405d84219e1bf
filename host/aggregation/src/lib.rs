//! Collect operators' signed responses until enough stake has signed one digest, and make a certificate.
//!
//! The engine's aggregator uses the service. The ledger (the Raft state machine) checks the certificates.
//!
//! # Terms
//! - A *response key* identifies one of a task's results. It is not a cryptographic key.
//! - A digest *meets the thresholds* when, in each of the task's quorums, its signers hold the required share of the stake.
//! - The *window* of a response key is the grace period after that, in which late signatures still join the certificate.
//! - A *suspect* is an operator that recently sent an invalid signature.
//!
//! # Layout
//! - [`operators`]: operator sets with decoded keys. [`operators::assemble`] makes a set.
//! - [`quorums`]: a task's quorums and thresholds, checked against an operator set.
//! - [`certificate`]: checks a certificate, and converts it for a contract.
//! - [`eigenlayer`]: converts a certificate for EigenLayer's own signature checker.
//! - [`table`]: converts a certificate for EigenLayer's verifier of operator tables.
//! - [`task`]: a task to collect responses for, and the events that the aggregator reports.
//! - [`response`]: one operator's signed response, and why it is refused.
//! - [`evidence`]: proof that an operator signed two digests for one response key.
//! - [`batch`]: verifies many responses at once.
//! - [`prepared`]: a cache of public keys that are prepared for single verifications.
//! - [`recent`]: the signatures that this process has verified last.
//! - [`core`]: the state machine. It does no I/O and reads no clock.
//! - [`service`]: the async service around the state machine.
//! - [`error`]: why an operator set, a task's quorums or a new task is refused.
//!
//! # Guarantees
//! - Each response key of a task gets at most one certificate and at most one final event, [`Event::Certified`] or
//!   [`Event::Expired`].
//! - The first digest that meets the thresholds wins. While the aggregator waits for more signers, it adds only signatures over this
//!   digest.
//! - An operator counts for one digest per response key. If it signs a second one, both signatures are kept as evidence, and the second one
//!   counts towards no certificate.
//! - A certificate adds a signature once for each quorum in which the signer has stake. Contracts that aggregate the quorums' public keys
//!   require this. With an operator table or ECDSA keys, each signature counts once.
//! - If signatures were verified only as an aggregate, either all of them count or none. A signature becomes evidence only after it was
//!   verified individually.
//! - If an operator sends an invalid signature, its next responses are verified separately, after those of the others.
//! - An invalid signature does not affect valid ones. A caller that stops waiting, a slow reader of events or a late response delays
//!   nobody. Pending responses are limited in number and bytes.
//! - [`check_certificate`] and [`operators::Operators`] are deterministic across nodes.
//!
//! # Not here
//! - Responses to tasks that are not open yet, rate limits, senders' signatures, and the plugin's check of a payload:
//!   `eigenshift-engine`.
//! - Task expiry. The ledger decides it, and the engine calls [`service::Handle::close`].
//! - Persistence of collected responses. Operators resend their responses to a new or restarted aggregator.

pub mod batch;
pub mod certificate;
pub mod core;
pub mod eigenlayer;
pub mod error;
pub mod evidence;
pub mod operators;
pub mod prepared;
pub mod quorums;
pub mod recent;
pub mod response;
pub mod service;
pub mod table;
pub mod task;

pub use certificate::{
    CertificateCheck, CertificateError, ContractParts, EcdsaSigner, check_certificate, contract_parts,
};
pub use error::Error;
pub use evidence::{ConflictingResponse, Evidence};
pub use operators::Operators;
pub use quorums::{QuorumStake, TaskQuorums};
pub use response::{Accepted, Outcome, Response, ResponseError};
pub use service::{Events, Handle, Options, Service};
pub use task::{Event, KeyProgress, KeyStage, Policy, TaskAggregation};
