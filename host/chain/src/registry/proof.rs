//! The proof of possession with which an operator registers its signing key.

use alloy_primitives::B256;
use eigenshift_bls::{ContractKey, PublicKey, SecretKey, Signature};

/// A public key with its signature of a registry's digest, which names the operator. It holds no secret, so another machine can send it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyProof {
    pub key: ContractKey,
    pub public: PublicKey,
    pub signature: Signature,
}

impl KeyProof {
    #[must_use]
    pub fn new(secret: &SecretKey, digest: B256) -> Self {
        Self { key: secret.contract_key(), public: secret.public_key(), signature: secret.sign(digest) }
    }
}
