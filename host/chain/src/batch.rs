//! The interface of `contracts/avs/Batches.sol`, with which many answers share one signature check.

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_sol_types::{SolCall, SolError, SolValue, sol};

use crate::fees::GAS_CAP;
use crate::{Chain, Error, SignedTransaction};

sol! {
    error AllCallsFailed();
    error BatchOutOfGas(uint256 position);

    function maxSpan() returns (uint32);
    function submitBatch(uint32 referenceBlock, bytes quorumNumbers, bytes32[] digests, bytes proof, bytes[] calls);
}

const TYPE: &str = "EigenShiftBatch(uint256 chainId,address serviceManager,uint32 referenceBlock,bytes32[] digests)";

/// What operators sign for a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    pub chain_id: u64,
    pub service_manager: Address,
    /// The block whose keys and stakes count.
    pub reference_block: u32,
    /// The digests that the AVS's logic derives from the responses, before the registry's signing domain is applied.
    pub digests: Vec<B256>,
}

impl Statement {
    /// Equals the contract's `batchDigest`.
    #[must_use]
    pub fn digest(&self) -> B256 {
        let list = keccak256(self.digests.concat());
        let chain_id = U256::from(self.chain_id);
        keccak256((keccak256(TYPE), chain_id, self.service_manager, self.reference_block, list).abi_encode())
    }

    /// Returns the calldata of `submitBatch`. `proof` is the signature over [`Self::digest`], in the registry's encoding.
    #[must_use]
    pub fn calldata(self, quorums: &[u8], proof: Bytes, calls: Vec<Bytes>) -> Bytes {
        let call = submitBatchCall {
            referenceBlock: self.reference_block,
            quorumNumbers: Bytes::copy_from_slice(quorums),
            digests: self.digests,
            proof,
            calls,
        };
        call.abi_encode().into()
    }
}

/// Returns by how many blocks the reference blocks in a batch may differ. `None` if the contract takes no batches.
pub async fn max_span(chain: &dyn Chain, service_manager: Address, at: B256) -> Result<Option<u32>, Error> {
    match chain.call(service_manager, maxSpanCall {}.abi_encode().into(), at).await {
        Ok(reply) => Ok(maxSpanCall::abi_decode_returns_validate(&reply).ok()),
        Err(Error::Reverted(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns whether `submitBatch` reverted with this data because none of its calls succeeded.
#[must_use]
pub fn have_all_calls_failed(revert: &[u8]) -> bool {
    revert == AllCallsFailed::SELECTOR
}

/// Returns whether `submitBatch` reverted with this data because a call had too little gas.
#[must_use]
pub fn is_out_of_gas(revert: &[u8]) -> bool {
    revert.starts_with(&BatchOutOfGas::SELECTOR)
}

/// Returns a transaction's gas limit if it is above the cap of EIP-7825. Endpoints estimate such transactions, but chains refuse them.
#[must_use]
pub fn excessive_gas(signed: &SignedTransaction) -> Option<u64> {
    let (_, gas) = signed.fees_and_gas()?;
    (gas > GAS_CAP).then_some(gas)
}
