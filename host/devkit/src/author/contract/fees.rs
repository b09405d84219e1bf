//! Pays a question's fee, and has the operators refunded, if the contract inherits `Fees`.

use alloy_primitives::{Address, U256};
use alloy_sol_types::{SolCall, SolError, sol};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{Error as ChainError, TransactionRequest};

use super::{CONTRACT_ADDRESS, Contract};

sol! {
    error InsufficientFee(uint256 sent, uint256 needed);
    function setRefundable(address sender, bool refundable);
}

/// The gas cap of a transaction (EIP-7825), and so the most gas that a useful fee covers.
const MAX_ANSWER_GAS: u128 = 1 << 24;

/// Adds the fee that the contract demands for exactly this question, with its callback and its size. A question that is
/// free, or that fails for another reason, stays as it is.
pub async fn with_fee(asker: &Setup<'_>, request: TransactionRequest) -> TransactionRequest {
    // This only simulates the question: the signed transaction is dropped.
    let Err(ChainError::Reverted(data)) = asker.chain.prepare(asker.wallet, &request, 0, 0).await else {
        return request;
    };
    let Ok(quote) = InsufficientFee::abi_decode(&data) else { return request };
    // A simulation runs at a base fee of zero, but the real fee covers twice the base fee. The excess is returned.
    let margin = asker.chain.base_fee().unwrap_or(0).saturating_mul(2 * MAX_ANSWER_GAS);
    TransactionRequest { value: quote.needed.saturating_add(U256::from(margin)), ..request }
}

impl Contract {
    /// Lists the accounts that send answers, as `team launch` does. Does nothing without `Fees`, or if another account
    /// owns the contract.
    pub async fn list_senders(&self, owner: &Setup<'_>, senders: &[Address]) -> Result<(), ChainError> {
        if !self.abi().functions().any(|function| function.signature() == setRefundableCall::SIGNATURE) {
            return Ok(());
        }
        for &sender in senders {
            let call = setRefundableCall { sender, refundable: true };
            match owner.send(CONTRACT_ADDRESS, call.abi_encode()).await {
                Ok(_) | Err(ChainError::Reverted(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
