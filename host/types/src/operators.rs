//! Operator sets: the keys and stakes of an AVS's operators at one block.

use std::collections::BTreeMap;

use alloy_primitives::{Address, B256, Bytes, keccak256};
use serde::{Deserialize, Serialize};

use crate::frame;
use crate::{BlockRef, OperatorId, Stake};

/// The kind of contract that holds an AVS's operators and checks its certificates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RegistryKind {
    /// The contracts `OperatorRegistry` and `OperatorRegistry12381` of this project.
    #[default]
    OperatorRegistry,
    /// EigenLayer's middleware. The registry is its `SlashingRegistryCoordinator` (earlier: `RegistryCoordinator`).
    Middleware,
    /// An operator set in EigenLayer's core contracts. Its operator tables are transported to a `BN254CertificateVerifier`.
    OperatorSet,
    /// An operator set with ECDSA keys. Its operator tables are transported to an `ECDSACertificateVerifier`.
    EcdsaOperatorSet,
    /// The `ECDSAStakeRegistry` of EigenLayer's middleware, as the Hello World AVS uses it.
    EcdsaStakeRegistry,
    /// This project's `StakeRegistry`, which takes an operator set's BN254 keys and stakes from EigenLayer's core contracts.
    StakeRegistry,
}

impl RegistryKind {
    /// Returns whether operators sign with ECDSA keys instead of BLS keys.
    #[must_use]
    pub const fn is_ecdsa(self) -> bool {
        matches!(self, Self::EcdsaOperatorSet | Self::EcdsaStakeRegistry)
    }

    /// Returns whether the registry is an operator set, whose tables EigenLayer transports to a certificate verifier.
    #[must_use]
    pub const fn has_tables(self) -> bool {
        matches!(self, Self::OperatorSet | Self::EcdsaOperatorSet)
    }

    /// Returns whether operators register for an operator set, and allocate stake to it.
    #[must_use]
    pub const fn has_operator_set(self) -> bool {
        self.has_tables() || matches!(self, Self::StakeRegistry)
    }

    /// Returns the value of `registry-kind` in files.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::OperatorRegistry => "operator-registry",
            Self::Middleware => "middleware",
            Self::OperatorSet => "operator-set",
            Self::EcdsaOperatorSet => "ecdsa-operator-set",
            Self::EcdsaStakeRegistry => "ecdsa-stake-registry",
            Self::StakeRegistry => "stake-registry",
        }
    }
}

/// The contracts that hold an AVS's operators and check its certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Registry {
    /// See [`RegistryKind::Middleware`].
    Middleware {
        /// The registry coordinator.
        address: Address,
    },
    /// See [`RegistryKind::OperatorSet`].
    OperatorSet(TableRegistry),
    /// See [`RegistryKind::EcdsaOperatorSet`].
    EcdsaOperatorSet(TableRegistry),
    /// See [`RegistryKind::EcdsaStakeRegistry`].
    EcdsaStakeRegistry(StakeRegistry),
    /// See [`RegistryKind::StakeRegistry`].
    StakeRegistry(StakeSet),
    /// See [`RegistryKind::OperatorRegistry`]. Encoded as the bare address, for compatibility with data that predates the other kinds.
    #[serde(untagged)]
    OperatorRegistry(Address),
}

impl From<Address> for Registry {
    /// This project's own registry.
    fn from(address: Address) -> Self {
        Self::OperatorRegistry(address)
    }
}

impl Registry {
    /// Returns the kind of registry.
    #[must_use]
    pub const fn kind(&self) -> RegistryKind {
        match self {
            Self::OperatorRegistry(_) => RegistryKind::OperatorRegistry,
            Self::Middleware { .. } => RegistryKind::Middleware,
            Self::OperatorSet(_) => RegistryKind::OperatorSet,
            Self::EcdsaOperatorSet(_) => RegistryKind::EcdsaOperatorSet,
            Self::EcdsaStakeRegistry(_) => RegistryKind::EcdsaStakeRegistry,
            Self::StakeRegistry(_) => RegistryKind::StakeRegistry,
        }
    }

    /// Returns the contract that lists the operators. For an operator set, it may be on a different chain than the AVS.
    #[must_use]
    pub const fn address(&self) -> Address {
        match self {
            Self::OperatorRegistry(address) | Self::Middleware { address } => *address,
            Self::OperatorSet(set) | Self::EcdsaOperatorSet(set) => set.registry,
            Self::EcdsaStakeRegistry(registry) => registry.address,
            Self::StakeRegistry(set) => set.registry,
        }
    }

    /// Returns the contract on the AVS's chain that verifies certificates, if that is not [`Self::address`].
    #[must_use]
    pub const fn verifier(&self) -> Option<Address> {
        match self {
            Self::OperatorSet(set) | Self::EcdsaOperatorSet(set) => Some(set.verifier),
            Self::StakeRegistry(set) => set.follower,
            Self::OperatorRegistry(_) | Self::Middleware { .. } | Self::EcdsaStakeRegistry(_) => None,
        }
    }

    /// Returns the contract on the AVS's chain that has the keys and stakes which count.
    #[must_use]
    pub fn checker(&self) -> Address {
        self.verifier().unwrap_or(self.address())
    }

    /// Whether the registry's operators can have admins and appointees in EigenLayer's `PermissionController`.
    #[must_use]
    pub const fn has_permission_controller(&self) -> bool {
        matches!(self, Self::Middleware { .. }) || self.kind().has_operator_set()
    }

    /// Returns the operator set, if EigenLayer transports its tables.
    #[must_use]
    pub const fn tables(&self) -> Option<TableRegistry> {
        match self {
            Self::OperatorSet(set) | Self::EcdsaOperatorSet(set) => Some(*set),
            Self::OperatorRegistry(_)
            | Self::Middleware { .. }
            | Self::EcdsaStakeRegistry(_)
            | Self::StakeRegistry(_) => None,
        }
    }

    /// Returns the operator set, with or without tables.
    #[must_use]
    pub fn operator_set(&self) -> Option<TableRegistry> {
        match self {
            Self::StakeRegistry(set) => Some(set.contracts()),
            _ => self.tables(),
        }
    }
}

/// An operator set of EigenLayer, and the `StakeRegistry` that reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StakeSet {
    /// On the chain where operators register.
    pub registry: Address,
    /// The `FollowerRegistry` on the AVS's chain, if that is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follower: Option<Address>,
    /// The account or contract that EigenLayer knows as the AVS.
    pub avs: Address,
    /// Number of the operator set within the AVS.
    pub id: u32,
}

impl StakeSet {
    /// The `StakeRegistry` names EigenLayer's core contracts. Without a follower, it also verifies certificates.
    #[must_use]
    pub fn contracts(self) -> TableRegistry {
        let verifier = self.follower.unwrap_or(self.registry);
        TableRegistry { registry: self.registry, verifier, avs: self.avs, id: self.id }
    }
}

/// An AVS's `ECDSAStakeRegistry`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StakeRegistry {
    pub address: Address,
    /// The block in which the contract was deployed, or an earlier one. The contract has no list of operators, so nodes search its events
    /// back to this block.
    pub block: u64,
}

/// An operator set of EigenLayer, and the contracts that generate and verify its operator tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableRegistry {
    /// `CrossChainRegistry`, on the chain where operators register with EigenLayer.
    pub registry: Address,
    /// `BN254CertificateVerifier` or `ECDSACertificateVerifier`, on the AVS's chain.
    pub verifier: Address,
    /// The account or contract that EigenLayer knows as the AVS.
    pub avs: Address,
    /// Number of the operator set within the AVS.
    pub id: u32,
}

/// One quorum of an [`OperatorSet`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumRecord {
    /// Number of the quorum on chain.
    pub number: u8,
    /// Sum of the operators' stakes in the quorum.
    pub total_stake: Stake,
    /// Aggregate public key (APK) in G1 of all operators that have stake in the quorum, encoded as [`OperatorRecord::g1`]. Empty for
    /// ECDSA.
    pub aggregate_g1: Bytes,
}

/// One operator of an [`OperatorSet`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorRecord {
    /// keccak256 of `g1`. For ECDSA, keccak256 of `address` and `g1`: a stake registry lets anyone register another operator's key.
    pub id: OperatorId,
    /// The account that registered the operator's keys and signs its join authorizations.
    pub address: Address,
    /// The public key that contracts aggregate into the APK: a point in G1, uncompressed, x and y big-endian. A coordinate
    /// has 32 bytes for BN254 and 48 for BLS12-381. For ECDSA, the 20 bytes of the signing key's address.
    pub g1: Bytes,
    /// The key that verifies BN254 signatures: a point in G2, uncompressed, imaginary parts first (the order of
    /// EIP-197 and of EigenLayer's contracts).
    ///
    /// Empty for BLS12-381 and ECDSA, where `g1` verifies signatures. For BN254, it is empty if the registry does not have the key. The
    /// operator's stake then counts, but the operator cannot sign.
    pub g2: Bytes,
    /// Stake in each quorum, in the order of [`OperatorSet::quorums`].
    pub stakes: Vec<Stake>,
    /// The operator's position in the contract's operator table. None if the registry has no tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table_index: Option<u32>,
}

/// The operators that could sign at one block, with their stakes.
///
/// The ledger (the replicated state machine) accepts a set only if:
/// - quorums ascend by number and operators by id;
/// - each operator has one stake per quorum;
/// - total stakes and aggregate keys match the operators' stakes and keys;
/// - either no operator has a table index, or the table indices are distinct and consecutive from 0;
/// - `digest` is [`OperatorSet::compute_digest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorSet {
    /// Identifies the set, see [`OperatorSet::compute_digest`].
    pub digest: B256,
    /// The block at which the registry contract was read.
    pub block: BlockRef,
    /// The quorums, ascending by number.
    pub quorums: Vec<QuorumRecord>,
    /// The operators, ascending by id.
    pub operators: Vec<OperatorRecord>,
}

impl OperatorSet {
    /// Returns keccak256 over the canonical encoding of quorums and operators. The digest does not cover the block. So
    /// a set that does not change keeps its digest, and the leader proposes it only once.
    #[must_use]
    pub fn compute_digest(&self) -> B256 {
        keccak256(frame::canonical(&("eigenshift operator set v1", &self.quorums, &self.operators)))
    }

    /// Returns the position of an operator in [`OperatorSet::operators`].
    #[must_use]
    pub fn position(&self, id: OperatorId) -> Option<usize> {
        self.operators.binary_search_by(|operator| operator.id.cmp(&id)).ok()
    }

    /// Returns the operator that registered with this account.
    #[must_use]
    pub fn by_address(&self, address: Address) -> Option<&OperatorRecord> {
        self.operators.iter().find(|operator| operator.address == address)
    }

    /// Returns what [`Self::by_address`] finds for each account. Use it for many lookups, because that method scans the set.
    #[must_use]
    pub fn address_index(&self) -> BTreeMap<Address, &OperatorRecord> {
        let mut index = BTreeMap::new();
        for operator in &self.operators {
            index.entry(operator.address).or_insert(operator);
        }
        index
    }
}
