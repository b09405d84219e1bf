//! Sign, verify and combine BLS and ECDSA signatures exactly as EigenLayer's contracts check them.
//!
//! # Layout
//! - [`any`]: keys and signatures of every scheme behind one set of types. Most callers need only this module.
//! - [`scheme`]: the [`Scheme`] that a cluster's settings choose, and how it combines a certificate's signatures.
//! - [`bn254`]: EigenLayer's scheme. Signatures and operator ids are in G1, verification keys in G2.
//! - [`bls12381`]: Ethereum's scheme. Keys are in G1, signatures in G2.
//! - [`ecdsa`]: secp256k1, where a key is known by its address.
//! - [`error`]: why decoding a point or a secret key failed.
//! - [`keystore`]: key files, which hold a secret encrypted under a password. Other tools read and write them too.
//!
//! # Guarantees
//! - Bytes decode to a point only if they are the canonical encoding of a point of the right group. Decoders of one
//!   operator's key or signature also refuse the identity.
//! - All functions, including batch verification, are deterministic across nodes. The ledger (the Raft state machine) relies on this.
//! - A secret key is zeroised on drop. `Debug` does not print it; only `to_bytes` returns it.
//! - Signing and deriving a public key have no branch and no memory index that depends on the secret key.
//! - No input causes a panic.
//!
//! # Not here
//! - Stakes, thresholds and certificates: `eigenshift-aggregation`.
//! - Reading and writing key files on disk: the callers.
//! - Constant-time handling of a key's text form. Hexadecimal and decimal digits are parsed with ordinary code, once for each key.

pub mod any;
mod batch;
pub mod bls12381;
pub mod bn254;
pub mod ecdsa;
pub mod error;
pub mod keystore;
pub mod scheme;
mod transcript;

pub use any::{ContractKey, Curve, PreparedKey, PublicKey, SecretKey, Signature};
pub use error::DecodeError;
pub use scheme::Scheme;
