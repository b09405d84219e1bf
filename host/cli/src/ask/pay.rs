//! Quotes a question's fee and gas, and sends it.

use alloy_sol_types::{SolError, sol};
use eigenshift_chain::{Bid, Chain, Error, TransactionRequest, Wallet, revert};
use eigenshift_types::{Address, Amount, B256, U256};

use super::avs::Avs;
use super::call::Call;
use super::earlier::{self, Record};
use super::error::AskingError;

/// Stands for the user in a simulation without a key.
pub(super) const ANYBODY: Address = Address::repeat_byte(0xa5);

sol! {
    error InsufficientFee(uint256 sent, uint256 needed);
}

/// A transaction with the limits that the user has seen.
pub(super) struct Offer {
    request: TransactionRequest,
    max_fee_per_gas: u128,
}

fn failure(call: &Call, error: Error) -> AskingError {
    let refused = |why: String| AskingError::Refused { function: call.function.clone(), why };
    match error {
        Error::NoFunds { account, have, need } => {
            AskingError::NoFunds { account, have: Amount(have), need: Amount(need) }
        }
        Error::Reverted(data) => refused(match InsufficientFee::abi_decode(&data) {
            Ok(InsufficientFee { needed, .. }) => format!("the fee is now {}", Amount(needed)),
            Err(_) if data.is_empty() => "it gives no reason, so it may lack this function".to_owned(),
            Err(_) => revert::explain(&data),
        }),
        other => AskingError::Chain(other),
    }
}

/// Shows the call, and returns the wei to send with it.
///
/// The contract names its fee when it refuses the question without a payment. Unlike `fee(0)`, that covers the
/// question's callback and length, and is zero for a question that is free or sponsored.
pub(super) async fn quote(avs: &Avs, from: Address, call: &Call, given: Option<Amount>) -> Result<U256, AskingError> {
    eprintln!("contract  {} on chain {}", avs.contract(), avs.descriptor.chain_id);
    eprintln!("call      {} with {}", call.function, call.arguments);
    if let Some(given) = given {
        eprintln!("fee       {given}");
        return Ok(given.0);
    }
    let unpaid = TransactionRequest::call(avs.contract(), call.data.clone());
    let Err(error) = avs.chain.call_at_gas_price(from, &unpaid).await else {
        eprintln!("fee       none");
        return Ok(U256::ZERO);
    };
    let quoted = if let Error::Reverted(data) = &error { InsufficientFee::abi_decode(data).ok() } else { None };
    let needed = quoted.ok_or_else(|| failure(call, error))?.needed;
    // The fee follows the base fee, which can rise before the question is mined.
    let value = needed.saturating_add(needed / U256::from(4));
    eprintln!("fee       {}; what the answer does not use is returned", Amount(value));
    Ok(value)
}

/// Simulates the paid question, and shows the most that its gas can cost.
pub(super) async fn offer(
    avs: &Avs,
    account: Address,
    call: &Call,
    request: TransactionRequest,
) -> Result<Offer, AskingError> {
    // An endpoint refuses to simulate a payment that exceeds the balance.
    let have = avs.chain.balance(account).await?;
    if have < request.value {
        return Err(AskingError::NoFunds { account, have: Amount(have), need: Amount(request.value) });
    }
    let (gas, fees) = avs.chain.gas_and_fees(account, &request).await.map_err(|error| failure(call, error))?;
    eprintln!("gas       at most {gas}, for at most {}", Amount(U256::from(gas) * U256::from(fees.max)));
    eprintln!("account   {account}");
    Ok(Offer { request: TransactionRequest { gas: Some(gas), ..request }, max_fee_per_gas: fees.max })
}

/// Signs, records and broadcasts the question. Returns its transaction's hash.
pub(super) async fn send(
    avs: &Avs,
    wallet: &Wallet,
    call: &Call,
    offer: &Offer,
    nonce: u64,
    record: &Record,
) -> Result<B256, AskingError> {
    let mut bid = Bid::default();
    bid.max_fee_per_gas = Some(offer.max_fee_per_gas);
    let signed =
        avs.chain.prepare_bid(wallet, &offer.request, nonce, bid).await.map_err(|error| failure(call, error))?;
    record.save(&signed);
    let command = avs.resume_command(signed.hash);
    eprintln!("transaction {}\nAfter an interruption, continue with: {command}", signed.hash);
    match avs.chain.send(&signed).await {
        Ok(()) => Ok(signed.hash),
        Err(error @ (Error::Refused { .. } | Error::NonceUsed { .. })) => {
            earlier::forget(signed.hash);
            Err(AskingError::Chain(error))
        }
        Err(error) => Err(AskingError::Interrupted { why: error.to_string(), command }),
    }
}
