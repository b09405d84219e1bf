//! Task specifications, outcomes and certificates.

use alloy_primitives::{B256, Bytes};
use serde::{Deserialize, Serialize};

use crate::{BlockRef, ResponseKey, SigningDomain, TaskIndex};

/// The quorums that must certify a task. In each quorum, the signers' stake must meet the threshold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Quorums {
    /// Quorum numbers, strictly ascending.
    pub numbers: Vec<u8>,
    /// Share of each quorum's stake that must sign, in percent (1 to 100), in the order of `numbers`.
    pub thresholds: Vec<u8>,
}

/// What the leader proposes when it creates a task. It never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpec {
    /// Number of the task within its AVS.
    pub index: TaskIndex,
    /// The request, in the AVS's own encoding.
    pub request: Bytes,
    /// A task that needs no transaction is done when this many response keys are certified.
    pub keys_expected: u32,
    /// The quorums that must certify the task.
    pub quorums: Quorums,
    /// Digest of the operator set whose keys and stakes count.
    pub set_digest: B256,
    /// Chain reads for the task see the state after this block.
    pub reference_block: BlockRef,
    /// Timestamp of the reference block, in seconds since 1970.
    pub reference_time: u64,
    /// Reference timestamp of the operator table that `set_digest` identifies, in seconds since 1970. None if the registry has
    /// no tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table_time: Option<u32>,
    /// Digest of the bundle that must run the task, see [`Bundle::digest`](crate::Bundle::digest).
    pub bundle_digest: B256,
}

/// Returns the digest that operators with BLS keys sign. [`SigningDomain`] covers every scheme.
#[must_use]
pub fn signed_digest(table_time: Option<u32>, digest: B256) -> B256 {
    SigningDomain::of_bls(table_time).signed_digest(digest)
}

/// How a task ended. The outcome changes only if a majority cannot find the transaction's receipt on chain. The result is then resubmitted,
/// and the outcome records the new transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// A transaction with the result is confirmed on chain.
    Finalized {
        /// Hash of the transaction.
        #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex32))]
        tx: B256,
        /// The block that holds the transaction.
        block: BlockRef,
    },
    /// Every expected response key is certified, and the AVS does not submit results on chain.
    Done,
    /// The task was open for longer than the cluster's settings allow.
    Expired,
    /// The task cannot be finished, or need not be because it was answered elsewhere.
    Failed {
        /// Human-readable text.
        reason: String,
    },
}

/// The reason that is reserved for a task that somebody else has answered. It is stored in ledgers, so it must not change. A variant of its
/// own would break nodes and programs of release 0.2.
const ANSWERED_ELSEWHERE: &str = "the contract already has an answer";

impl Outcome {
    /// Returns the outcome of a task whose answer somebody else has put on chain.
    #[must_use]
    pub fn answered_elsewhere() -> Self {
        Self::Failed { reason: ANSWERED_ELSEWHERE.to_owned() }
    }

    /// Returns whether the contract has the task's answer from a transaction that the cluster did not record, for example from an
    /// application. Such an outcome is stored as [`Outcome::Failed`], but it is a success, which users see as `answered`.
    #[must_use]
    pub fn is_answered_elsewhere(&self) -> bool {
        matches!(self, Self::Failed { reason } if reason == ANSWERED_ELSEWHERE)
    }
}

/// A set of operators, as positions in [`OperatorSet::operators`](crate::OperatorSet::operators). Position `i` is bit
/// `i % 8` of byte `i / 8`, counted from the least significant bit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Bitmap(Bytes);

impl Bitmap {
    /// Makes a bitmap over `len` positions. It holds the positions for which `present` returns true.
    #[must_use]
    pub fn from_fn(len: usize, present: impl Fn(usize) -> bool) -> Self {
        let mut bytes = vec![0_u8; len.div_ceil(8)];
        for (index, byte) in bytes.iter_mut().enumerate() {
            for bit in 0..8 {
                let position = index * 8 + bit;
                if position < len && present(position) {
                    *byte |= 1 << bit;
                }
            }
        }
        Self(bytes.into())
    }

    /// Returns whether the set holds a position.
    #[must_use]
    pub fn contains(&self, position: usize) -> bool {
        self.0.get(position / 8).is_some_and(|byte| byte & (1 << (position % 8)) != 0)
    }

    /// Returns whether this is a canonical bitmap over `len` positions: it has exactly the required bytes, and no bit is set beyond the
    /// end.
    #[must_use]
    pub fn fits(&self, len: usize) -> bool {
        self.0.len() == len.div_ceil(8) && (len..self.0.len() * 8).all(|position| !self.contains(position))
    }

    /// Returns how many positions the set holds.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.iter().map(|byte| byte.count_ones() as usize).sum()
    }
}

/// Proof that operators with enough stake signed one digest for one response key of a task.
///
/// It holds no public key: a verifier takes the keys from the task's operator set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Certificate {
    /// The task that the certificate is for.
    #[cfg_attr(feature = "openapi", schema(value_type = u32))]
    pub task: TaskIndex,
    /// The response key: the subject of the result, for example one price source.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex))]
    pub key: ResponseKey,
    /// The certified result, in the AVS's own encoding.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex))]
    pub payload: Bytes,
    /// The digest that the operators signed.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex32))]
    pub digest: B256,
    /// The operators that signed: a bitmap over the task's operator set, lowest bit first.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex))]
    pub signers: Bitmap,
    /// BLS: the signers' aggregate signature, as an uncompressed point: in G1 for BN254, in G2 for BLS12-381. A signature is
    /// added once for each quorum of the task in which its signer has stake; if the registry uses operator tables, each signature is added
    /// only once.
    ///
    /// ECDSA: 65 bytes for each signer, in the order of the operator set.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex))]
    pub signature: Bytes,
}

/// Returns the digest that operators sign for EigenLayer's `BN254CertificateVerifier`.
///
/// `table_time` is the reference timestamp of the operator table. The digest has no domain separation by chain, AVS or task, so `message`
/// must include them.
#[must_use]
pub fn certificate_digest(table_time: u32, message: B256) -> B256 {
    SigningDomain::Bn254Table { time: table_time }.signed_digest(message)
}
