//! The ways in which chains differ for an AVS's contracts.

use alloy_primitives::{B256, U64, U256};
use serde::Deserialize;
use serde_json::json;

use super::EthereumChain;
use crate::networks::{Network, Registries};
use crate::{Chain, Error};

/// As of the newest block.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct BlockRules {
    pub gas_limit: u64,
    /// Whether new state has the prices of EIP-8037, which also lets a transaction exceed the gas cap of EIP-7825.
    pub is_amsterdam: bool,
    pub has_base_fee: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Block {
    gas_limit: U64,
    base_fee_per_gas: Option<U256>,
    block_access_list_hash: Option<B256>,
}

impl EthereumChain {
    #[eigenshift_env::boxed]
    pub async fn block_rules(&self) -> Result<BlockRules, Error> {
        let reply = self.raw_request("eth_getBlockByNumber", json!(["latest", false])).await?;
        let block: Block =
            serde_json::from_value(reply).map_err(|_| Error::malformed("the newest block is invalid"))?;
        Ok(BlockRules {
            gas_limit: block.gas_limit.to(),
            is_amsterdam: block.block_access_list_hash.is_some(),
            has_base_fee: block.base_fee_per_gas.is_some(),
        })
    }

    /// Whether contracts see another chain's block numbers, as on Arbitrum. Operator registries compare these numbers with a task's
    /// reference block; operator tables do not.
    #[eigenshift_env::boxed]
    pub async fn has_foreign_block_numbers(&self) -> bool {
        match self.number_in_contracts().await {
            // While anvil mines a block, a call at its head can see the next number. Another chain's numbers are far off.
            Ok((block, seen)) => seen.wrapping_sub(U256::from(block)) > U256::ONE,
            // Some endpoints execute only deployed code in `eth_call`.
            Err(_) => Network::of(self.chain_id()).registries == Registries::None,
        }
    }
}
