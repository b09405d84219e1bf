//! Ethereum's BLS scheme over BLS12-381: keys in G1, signatures in G2, the proof-of-possession ciphersuite.
//!
//! Key aggregation is safe against rogue-key attacks only if each operator has given a proof of possession. The registry
//! contract requires one.
//!
//! The arithmetic is blst's and runs on the calling thread. `encode` and `decode` use the encoding of ZCash: big-endian, with three flags
//! in the top bits of the first byte (compressed, identity, larger y). Contracts use the encoding of EIP-2537, for which points have
//! separate `*_eip2537` methods.

mod eip2537;
mod points;
mod secret;
mod verify;

use alloy_primitives::keccak256;
use eigenshift_types::OperatorId;

pub use points::{PublicKey, Signature};
pub use secret::SecretKey;
pub use verify::{verify, verify_each};

/// Domain separation tag of signatures.
const SIGNATURE_DST: &[u8] = b"BLS_SIG_BLS12381G2_XMD:SHA-256_SSWU_RO_POP_";

/// Returns the id of the operator that has this key: keccak256 of the uncompressed key, which has 96 bytes.
#[must_use]
pub fn operator_id(key: &PublicKey) -> OperatorId {
    OperatorId(keccak256(key.encode()))
}
