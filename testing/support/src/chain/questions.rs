//! The service managers of `contracts/Questions.sol`. Their constructors take the address of an `ICertificateChecker`.

use alloy_primitives::{Address, B256, U256, keccak256};
use alloy_sol_types::{SolValue, sol};

/// The compiled contract that takes batches.
pub const BATCHED: &str = include_str!("../../contracts/out/BatchedQuestions.json");
/// The compiled contract that has no batch function.
pub const PLAIN: &str = include_str!("../../contracts/out/PlainQuestions.json");

/// The gas that an answer needs for each storage slot that `ask` names.
pub const SLOT_GAS: u32 = 22_100;

/// The interface of both contracts.
pub mod abi {
    use super::sol;

    sol! {
        event Asked(uint32 indexed index);
        event Answered(uint32 indexed index, uint256 value);

        function ask(uint32 number, uint32 slots);
        function revertMinedBatches();
        function revertInBatch(uint32 index);
        function answer(uint32 index, uint256 value, bytes proof);
        function isAnswered(uint32 index) returns (bool);
    }
}

/// Equals the contracts' `digest`.
#[must_use]
pub fn digest(chain_id: u64, contract: Address, index: u32, value: U256) -> B256 {
    keccak256((U256::from(chain_id), contract, index, value).abi_encode_params())
}
