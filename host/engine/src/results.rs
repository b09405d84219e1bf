//! The results of tasks as applications see them, each with the proof that the contract checks.
//!
//! # Layout
//! - this file: [`TaskResult`], the JSON that the application listener sends and `eigenshift task verify` reads.
//! - `reader`: verifies a task's certificates on this node, and caches their proofs.
//! - `early`: completes a task before its certificates are committed.
//! - `feed`: follows all results from a [`Cursor`]. `cursor`: which task comes next.
//! - `error`: why a result is not delivered.

mod cursor;
mod early;
mod error;
mod feed;
pub(crate) mod reader;

use eigenshift_bls::Scheme;
use eigenshift_types::{
    Address, B256, BlockRef, Bytes, Registry, RegistryKind, ResponseKey, StakeRegistry, TableRegistry, TaskIndex,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use cursor::Cursor;
pub use early::ReplyWhen;
pub use error::ResultError;
pub use feed::Feed;

/// The value of [`TaskResult::format`] that this release writes.
pub const FORMAT: u32 = 1;

/// A task, its certified results, and their proofs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TaskResult {
    /// The version of this format: 1.
    pub format: u32,
    /// EIP-155 id of the AVS's chain.
    pub chain_id: u64,
    /// The address of the AVS's service manager.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^0x[0-9a-fA-F]{40}$"))]
    pub service: Address,
    /// The number of the task within its AVS.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub index: TaskIndex,
    pub state: ResultState,
    /// The task's request, in the AVS's own encoding.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^0x([0-9a-fA-F]{2})*$"))]
    pub request: Bytes,
    #[cfg_attr(feature = "openapi", schema(value_type = ResultBlock))]
    pub reference_block: BlockRef,
    /// The timestamp of the reference block, in Unix seconds.
    pub reference_time: u64,
    /// The reference timestamp of the operator table, in Unix seconds. Omitted if the registry has no tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, nullable = false))]
    pub table_time: Option<u32>,
    #[serde(serialize_with = "write_registry", deserialize_with = "read_registry")]
    #[cfg_attr(feature = "openapi", schema(value_type = ResultRegistry))]
    pub registry: Registry,
    /// The signature scheme: `bn254`, `bls12-381` or `ecdsa`.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub scheme: Scheme,
    /// The numbers of the quorums that certify the task, ascending.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<u32>))]
    pub quorums: Vec<u8>,
    /// One certificate for each certified response key. Empty while the task is open.
    pub certificates: Vec<ResultCertificate>,
}

/// How far a task has come. `open`: certificates are missing. `certified`: it has all certificates. `answered`: the contract has an
/// answer. `expired`, `failed`: it ended without an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ResultState {
    Open,
    Certified,
    Answered,
    Expired,
    Failed,
}

/// One certified result of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ResultCertificate {
    /// The response key: the subject of the result.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^0x([0-9a-fA-F]{2})*$"))]
    pub key: ResponseKey,
    /// The result, in the AVS's own encoding.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^0x([0-9a-fA-F]{2})*$"))]
    pub payload: Bytes,
    /// The digest that the plugin, and the contract, derive from the payload.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^0x[0-9a-fA-F]{64}$"))]
    pub message: B256,
    /// The digest that the operators signed: `message` within the registry's signing domain.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^0x[0-9a-fA-F]{64}$"))]
    pub digest: B256,
    /// The ABI encoding of the signatures, as the contract takes it. The plugin's `submit` gets the same bytes.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^0x([0-9a-fA-F]{2})*$"))]
    pub proof: Bytes,
}

/// The block whose state a task reads, and whose stakes count.
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ResultBlock {
    pub number: u64,
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^0x[0-9a-fA-F]{64}$"))]
    pub hash: B256,
}

/// The contracts that hold the AVS's operators and check its certificates.
// `Registry` has another shape for each kind, which generated clients handle badly.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ResultRegistry {
    /// `operator-registry`, `middleware`, `operator-set`, `ecdsa-operator-set` or `ecdsa-stake-registry`.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    kind: RegistryKind,
    /// The contract that lists the operators. For an operator set, the `CrossChainRegistry`.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^0x[0-9a-fA-F]{40}$"))]
    address: Address,
    /// Operator sets only: the certificate verifier on the AVS's chain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, nullable = false))]
    verifier: Option<Address>,
    /// Operator sets only: the address that EigenLayer knows as the AVS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, nullable = false))]
    avs: Option<Address>,
    /// Operator sets only: the number of the set within the AVS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>, nullable = false))]
    id: Option<u32>,
    /// Stake registries only: a block that is not later than the contract's deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    block: Option<u64>,
}

fn write_registry<S: Serializer>(registry: &Registry, serializer: S) -> Result<S::Ok, S::Error> {
    let set = registry.operator_set();
    let flat = ResultRegistry {
        kind: registry.kind(),
        address: registry.address(),
        verifier: registry.verifier(),
        avs: set.map(|set| set.avs),
        id: set.map(|set| set.id),
        block: if let Registry::EcdsaStakeRegistry(stakes) = registry { Some(stakes.block) } else { None },
    };
    flat.serialize(serializer)
}

fn read_registry<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Registry, D::Error> {
    let ResultRegistry { kind, address, verifier, avs, id, block } = ResultRegistry::deserialize(deserializer)?;
    let tables = || Some(TableRegistry { registry: address, verifier: verifier?, avs: avs?, id: id? });
    let registry = match kind {
        RegistryKind::OperatorRegistry => Some(Registry::OperatorRegistry(address)),
        RegistryKind::Middleware => Some(Registry::Middleware { address }),
        RegistryKind::OperatorSet => tables().map(Registry::OperatorSet),
        RegistryKind::EcdsaOperatorSet => tables().map(Registry::EcdsaOperatorSet),
        RegistryKind::StakeRegistry => avs.zip(id).map(|(avs, id)| {
            Registry::StakeRegistry(eigenshift_types::StakeSet { registry: address, follower: verifier, avs, id })
        }),
        RegistryKind::EcdsaStakeRegistry => {
            block.map(|block| Registry::EcdsaStakeRegistry(StakeRegistry { address, block }))
        }
    };
    registry.ok_or_else(|| {
        serde::de::Error::custom("an operator set needs `verifier`, `avs` and `id`, and a stake registry needs `block`")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_registry_is_an_object_that_reads_back() {
        let address = Address::repeat_byte(1);
        let set =
            TableRegistry { registry: address, verifier: Address::repeat_byte(2), avs: Address::repeat_byte(3), id: 4 };
        let registries = [
            Registry::OperatorRegistry(address),
            Registry::Middleware { address },
            Registry::OperatorSet(set),
            Registry::EcdsaOperatorSet(set),
            Registry::EcdsaStakeRegistry(StakeRegistry { address, block: 5 }),
        ];
        for registry in registries {
            let json = write_registry(&registry, serde_json::value::Serializer).unwrap();
            assert!(json["kind"].is_string() && json["address"].is_string(), "{json}");
            assert_eq!(read_registry(json).unwrap(), registry);
        }
    }
}
