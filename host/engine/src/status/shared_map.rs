//! Shared state, as operators and users see it.

#[cfg(feature = "openapi")]
use eigenshift_types::schemas;
use eigenshift_types::{B256, Bytes, NodeId};
use serde::{Deserialize, Serialize};

/// The map that the operators share, as of the contract's checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StateStatus {
    /// Zero for the empty map.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub root: B256,
    /// The block of the first event that the map does not include.
    pub next_block: u64,
    /// That event's log index.
    pub next_log: u32,
    /// The distance from `next_block` to the newest block.
    pub blocks_behind: u64,
    /// None if this node does not have the map.
    pub keys: Option<u64>,
    /// The size of the map. None if this node does not have it.
    pub bytes: Option<u64>,
    /// The active bundle's `state.bytes`.
    pub max_bytes: u64,
    /// The size of all versions on this node's disk.
    pub disk_bytes: u64,
    /// The members that say they have the map, including this node. A large cluster is polled in turns, so some may be missing.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<u64>))]
    pub holders: Vec<NodeId>,
    /// Why this node cannot read the checkpoint, or get or store the map.
    pub problem: Option<String>,
}

impl StateStatus {
    /// With fewer copies, one failure and one false claim can lose the map.
    pub const MIN_COPIES: usize = 3;

    /// Warns if too few copies remain without the member `leaving`.
    #[must_use]
    pub fn leave_warning(&self, leaving: NodeId) -> Option<String> {
        let remaining = self.holders.iter().filter(|node| **node != leaving).count();
        (!self.root.is_zero() && remaining < Self::MIN_COPIES).then(|| {
            format!(
                "without node {leaving}, the number of members known to have the shared map is {remaining}: its operator \
                 should keep the folder `state` in the AVS's directory until more members have the map"
            )
        })
    }
}

/// An entry of the shared map, with the proof that the contract's `stateContains` and OpenZeppelin's `MerkleProof` take.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StateProof {
    /// The contract accepts the proof only while it has this root.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub root: B256,
    /// The block of the first event that the map does not include.
    pub next_block: u64,
    /// That event's log index.
    pub next_log: u32,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex))]
    pub key: Bytes,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex))]
    pub value: Bytes,
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<schemas::Hex32>))]
    pub proof: Vec<B256>,
    /// The key as text, if it matches the manifest's `key-type`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decoded_key: Option<String>,
    /// The value as text, if it matches the manifest's `value-type`. A long text is cut.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decoded_value: Option<String>,
}

/// Consecutive entries of one version of the shared map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StatePage {
    /// The version. Pass it with `cursor`.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub root: B256,
    /// The Solidity type of the keys, if the manifest declares it.
    pub key_type: Option<String>,
    /// The Solidity type of the values, if the manifest declares it.
    pub value_type: Option<String>,
    /// In ascending order of their keys' bytes.
    pub entries: Vec<StateEntry>,
    /// Selects the next page, on any member. None on the last page.
    pub cursor: Option<u32>,
}

/// A key of the shared map, and its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StateEntry {
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex))]
    pub key: Bytes,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex))]
    pub value: Bytes,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaving_warns_only_if_fewer_than_three_copies_of_a_nonempty_map_remain() {
        let warns = |root, holders: u64, leaving| {
            let holders = (1..=holders).map(NodeId).collect();
            let status = StateStatus { root: B256::repeat_byte(root), holders, ..StateStatus::default() };
            status.leave_warning(NodeId(leaving)).is_some()
        };
        assert_eq!([warns(1, 4, 1), warns(1, 3, 1), warns(1, 3, 4), warns(0, 1, 1)], [false, true, false, false]);
    }
}
