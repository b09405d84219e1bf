//! Blocks, contract events, and the data that identifies an AVS.

use std::fmt;

use alloy_primitives::{Address, B256, Bytes};
use serde::{Deserialize, Serialize};

use crate::AvsId;

/// Number and hash of a block. After a reorg, another block can have the same number, but not the same hash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BlockRef {
    /// Height of the block; the genesis block has 0.
    pub number: u64,
    /// keccak256 of the header.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex32))]
    pub hash: B256,
}

impl fmt::Display for BlockRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.number, self.hash)
    }
}

/// An event that a contract emitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventLog {
    /// The contract that emitted the event.
    pub address: Address,
    /// Up to four topics. The first one is usually the hash of the event's signature.
    pub topics: Vec<B256>,
    /// ABI-encoded values of the parameters that are not indexed.
    pub data: Bytes,
    /// The block that holds the event.
    pub block: BlockRef,
    /// Hash of the transaction that emitted the event.
    pub tx: B256,
    /// Position of the event among all events of the block.
    pub index: u32,
}

/// Identifies an AVS. Every operator of the AVS has the same value.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Service {
    /// Name of the AVS in the operators' configuration.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub avs: AvsId,
    /// EIP-155 id of the chain that holds the AVS's contracts.
    pub chain_id: u64,
    /// Address of the AVS's service manager contract.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Address))]
    pub service_manager: Address,
}
