//! Signing domains: how the digest of an AVS's logic becomes the digest that an operator signs.

use alloy_primitives::{Address, B256, keccak256};

use crate::Registry;

/// The prefix of EIP-191 (version 0x45) for a message of 32 bytes.
const PERSONAL_MESSAGE_PREFIX: &[u8] = b"\x19Ethereum Signed Message:\n32";

/// What the host adds to a digest before an operator signs it. The registry's verifier expects exactly this.
///
/// An ECDSA key is also a valid Ethereum account. Its domains start with the byte 0x19, so a plugin cannot choose a digest whose signature
/// is valid for a transaction, or for EIP-712 data of another type or domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SigningDomain {
    /// The digest is signed unchanged. Only for BLS keys.
    Plain,
    /// `BN254CertificateVerifier`, for the operator table with this reference timestamp.
    Bn254Table { time: u32 },
    /// The EIP-712 domain of an `ECDSACertificateVerifier`, for the operator table with this reference timestamp.
    EcdsaTable { verifier: Address, time: u32 },
    /// A personal message of EIP-191, as AVSs pass it to an `ECDSAStakeRegistry`.
    PersonalMessage,
}

impl SigningDomain {
    /// Returns the domain of a task. `table_time` is the task's [`TaskSpec::table_time`](crate::TaskSpec::table_time).
    #[must_use]
    pub fn of(registry: &Registry, table_time: Option<u32>) -> Self {
        match registry {
            // Only a malicious leader omits the time. No table has the time 0.
            Registry::EcdsaOperatorSet(set) => {
                Self::EcdsaTable { verifier: set.verifier, time: table_time.unwrap_or(0) }
            }
            Registry::EcdsaStakeRegistry(_) => Self::PersonalMessage,
            Registry::OperatorRegistry(_)
            | Registry::Middleware { .. }
            | Registry::OperatorSet(_)
            | Registry::StakeRegistry(_) => Self::of_bls(table_time),
        }
    }

    /// Returns the domain of a task in a cluster with BLS keys.
    #[must_use]
    pub fn of_bls(table_time: Option<u32>) -> Self {
        table_time.map_or(Self::Plain, |time| Self::Bn254Table { time })
    }

    /// Returns whether an ECDSA key may sign in this domain.
    #[must_use]
    pub const fn is_ecdsa(self) -> bool {
        matches!(self, Self::EcdsaTable { .. } | Self::PersonalMessage)
    }

    /// Returns the digest that operators sign, given the `digest` that the AVS's logic computed.
    #[must_use]
    pub fn signed_digest(self, digest: B256) -> B256 {
        self.preimage(digest).map_or(digest, keccak256)
    }

    /// Returns the bytes whose Keccak-256 hash is [`Self::signed_digest`], for signers that hash messages themselves. `None` if the digest
    /// is signed unchanged.
    #[must_use]
    pub fn preimage(self, digest: B256) -> Option<Vec<u8>> {
        let certificate =
            |kind: &str, time: u32| [keccak256(kind), B256::left_padding_from(&time.to_be_bytes()), digest].concat();
        match self {
            Self::Plain => None,
            Self::Bn254Table { time } => {
                Some(certificate("BN254Certificate(uint32 referenceTimestamp,bytes32 messageHash)", time))
            }
            Self::EcdsaTable { verifier, time } => {
                let data = certificate("ECDSACertificate(uint32 referenceTimestamp,bytes32 messageHash)", time);
                Some([&[0x19, 0x01], ecdsa_domain_separator(verifier).as_slice(), keccak256(data).as_slice()].concat())
            }
            Self::PersonalMessage => Some([PERSONAL_MESSAGE_PREFIX, digest.as_slice()].concat()),
        }
    }
}

/// Returns the EIP-712 domain separator of an `ECDSACertificateVerifier` of major version 1. It has no chain id.
#[must_use]
pub fn ecdsa_domain_separator(verifier: Address) -> B256 {
    let kind = keccak256("EIP712Domain(string name,string version,address verifyingContract)");
    keccak256([kind, keccak256("EigenLayer"), keccak256("1"), verifier.into_word()].concat())
}
