//! Upgrades a local EigenLayer to the stand-ins for version 1.13 in `contracts/NewerCore.sol`.

use alloy_primitives::{Address, B256, b256};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_chain::EthereumChain;
use eigenshift_chain::deploy::Setup;
use serde_json::json;

/// The stand-in for `AllocationManager`.
pub const ALLOCATIONS: &str = include_str!("../../contracts/out/NewerAllocations.json");
/// The stand-in for `RewardsCoordinator`.
pub const REWARDS: &str = include_str!("../../contracts/out/NewerRewards.json");

/// Where a proxy stores its implementation (ERC-1967).
const IMPLEMENTATION_SLOT: B256 = b256!("0x360894a13ba1a3210667c828492db98dca3e2076cc3735a920a3ca505d382bbc");
/// Where a proxy stores its admin (ERC-1967).
const ADMIN_SLOT: B256 = b256!("0xb53127684a568b3173ae13b9f8a6016e243e63b6e8ee1178d6a717850b5d6103");

/// The new functions, as far as only the tests call them.
pub mod abi {
    use super::sol;

    sol! {
        struct OperatorSet { address avs; uint32 id; }
        function updateSlasher(OperatorSet set, address slasher);
        function migrateSlashers(OperatorSet[] sets);
        function setOptInForProtocolFee(address submitter, bool isOptedIn);
    }
}

/// Puts a stand-in between `proxy` and its implementation. `owner` is the account that deployed EigenLayer.
pub async fn upgrade(chain: &EthereumChain, owner: &Setup<'_>, proxy: Address, stand_in: &str) {
    sol! {
        function upgrade(address proxy, address implementation);
    }
    let older = stored_address(chain, proxy, IMPLEMENTATION_SLOT).await;
    let admin = stored_address(chain, proxy, ADMIN_SLOT).await;
    let implementation = owner.deploy(stand_in, &older.abi_encode()).await.unwrap();
    owner.send(admin, upgradeCall { proxy, implementation }.abi_encode()).await.unwrap();
}

async fn stored_address(chain: &EthereumChain, contract: Address, slot: B256) -> Address {
    let word = chain.raw_request("eth_getStorageAt", json!([contract, slot, "latest"])).await.unwrap();
    Address::from_word(serde_json::from_value(word).unwrap())
}
