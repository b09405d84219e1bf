//! Identifiers of tasks, nodes, clusters, operators and AVSs.

use std::fmt;
use std::str::FromStr;

use alloy_primitives::{B256, Bytes, U256, U512};
use serde::{Deserialize, Serialize};

/// Number of a task within its AVS. A task that was created on chain has the contract's number.
pub type TaskIndex = u32;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number!(
    /// Identifies a node of a cluster: the log index of the entry that made it a member. An id is never reused, so an
    /// operator that joins again has a new one.
    NodeId
);
number!(
    /// Counts how often a cluster was recovered after losing its majority. It is 0 at the first bootstrap. Nodes refuse messages of another
    /// epoch, so that members from before and after a recovery never mix.
    Epoch
);
number!(
    /// Number that a node assigns to a command. The ledger (the replicated state machine) applies each number at most once per node, which
    /// makes retries idempotent.
    CommandId
);

/// EigenLayer's operator id: keccak256 of the operator's BLS key in G1. The hash covers x and y, big-endian, with 32 bytes each for BN254
/// and 48 bytes each for BLS12-381.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OperatorId(pub B256);

impl fmt::Display for OperatorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Identifies a cluster: 32 random bytes, generated at bootstrap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(pub B256);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Stake in a quorum, in the unit of the registry contract: a `uint96`, or a `uint256` in operator tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stake(U256);

impl From<U256> for Stake {
    fn from(value: U256) -> Self {
        Self(value)
    }
}

impl From<u128> for Stake {
    fn from(value: u128) -> Self {
        Self(U256::from(value))
    }
}

impl Stake {
    /// The largest stake: 2^256 - 1.
    pub const MAX: Self = Self(U256::MAX);

    /// Returns the stake as a number.
    #[must_use]
    pub const fn get(self) -> U256 {
        self.0
    }

    /// Returns the sum, or `None` on overflow.
    #[must_use]
    pub fn checked_add(self, other: Self) -> Option<Self> {
        self.0.checked_add(other.0).map(Self)
    }

    /// Returns the stake times a small number, exactly.
    fn times(self, factor: u8) -> U512 {
        self.0.widening_mul(U256::from(factor))
    }

    /// Returns whether this stake is at least `threshold_percent` of `total`. Multiplies instead of dividing, as
    /// EigenLayer's contracts do, so that nothing is rounded.
    #[must_use]
    pub fn reaches(self, total: Self, threshold_percent: u8) -> bool {
        self.times(100) >= total.times(threshold_percent)
    }

    /// Returns this stake as a percentage of `total`, rounded down. Returns 0 if `total` is zero.
    #[must_use]
    pub fn percent_of(self, total: Self) -> u8 {
        self.times(100).checked_div(total.times(1)).unwrap_or_default().saturating_to()
    }
}

impl fmt::Display for Stake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

// A stake is encoded as decimal text, because a number in MessagePack has at most 64 bits.
impl Serialize for Stake {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Stake {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        // The `U256` parser would also accept an empty string, and underscores.
        if text.is_empty() || !text.bytes().all(|digit| digit.is_ascii_digit()) {
            return Err(serde::de::Error::custom("a stake is a decimal number"));
        }
        U256::from_str_radix(&text, 10).map(Self).map_err(serde::de::Error::custom)
    }
}

/// Why a string or byte sequence is not a valid identifier.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidId {
    /// The text is not an AVS id.
    #[error("{0:?} is not a valid AVS id: use 1 to 64 of a-z, 0-9 and '-', and begin with a letter")]
    Avs(String),
    /// The response key is empty or has more than 64 bytes.
    #[error("the response key has {0} bytes: use 1 to 64")]
    ResponseKey(usize),
}

/// Name of an AVS in configuration, URLs and storage: 1 to 64 characters of `a-z 0-9 -`, the first one a letter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AvsId(String);

impl AvsId {
    /// Returns the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for AvsId {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        Self::try_from(text.to_owned())
    }
}

impl TryFrom<String> for AvsId {
    type Error = InvalidId;

    fn try_from(text: String) -> Result<Self, InvalidId> {
        let starts = text.starts_with(|c: char| c.is_ascii_lowercase());
        let body = text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
        if starts && body && text.len() <= 64 { Ok(Self(text)) } else { Err(InvalidId::Avs(text)) }
    }
}

impl From<AvsId> for String {
    fn from(id: AvsId) -> Self {
        id.0
    }
}

impl fmt::Display for AvsId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Identifies one of a task's results, for example by its price source: 1 to 64 bytes. It is not a cryptographic key. The plugin chooses
/// the response key, and it must choose the same one on every operator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "Bytes", into = "Bytes")]
pub struct ResponseKey(Bytes);

impl ResponseKey {
    /// Makes a response key.
    ///
    /// # Errors
    /// [`InvalidId::ResponseKey`] unless there are 1 to 64 bytes.
    pub fn new(bytes: impl Into<Bytes>) -> Result<Self, InvalidId> {
        let bytes = bytes.into();
        if (1..=64).contains(&bytes.len()) { Ok(Self(bytes)) } else { Err(InvalidId::ResponseKey(bytes.len())) }
    }

    /// Returns the key's bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<Bytes> for ResponseKey {
    type Error = InvalidId;

    fn try_from(bytes: Bytes) -> Result<Self, InvalidId> {
        Self::new(bytes)
    }
}

impl From<ResponseKey> for Bytes {
    fn from(key: ResponseKey) -> Self {
        key.0
    }
}

impl fmt::Display for ResponseKey {
    /// Writes printable ASCII as text, and all other keys as hexadecimal.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match std::str::from_utf8(&self.0) {
            Ok(text) if text.bytes().all(|b| b.is_ascii_graphic()) => f.write_str(text),
            _ => self.0.fmt(f),
        }
    }
}

/// Marks the indexes that the cluster assigns while a contract assigns the others.
pub const CLUSTER_INDEX_FLAG: TaskIndex = 1 << 31;

/// Returns the first task index of a cluster with this epoch, which is also its first activation sequence number. A successor cluster (one
/// that replaces a cluster that lost its majority) never reuses the numbers of its predecessors, because operators may have signed them.
/// `None` if the epoch is too high.
#[must_use]
pub fn first_index(epoch: Epoch) -> Option<TaskIndex> {
    TaskIndex::try_from(epoch.0).ok()?.checked_mul(1 << 24)
}

/// Identifies a node in one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub node: NodeId,
    pub cluster: ClusterId,
    /// Recovering a cluster starts a new epoch.
    pub epoch: Epoch,
}
