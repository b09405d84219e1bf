//! Gives the holders of an ERC-20 a point for each unit and block held. They claim at the contract `Points`, with a proof.

pub mod bindings;

use bindings::Plugin;
use eigenshift_guest::shared_state::{Fold, Map, StateError};
use eigenshift_guest::{Address, EventLog, TaskError, U256};

eigenshift_guest::sol! {
    event Transfer(address indexed from, address indexed to, uint256 value);

    #[derive(Debug, Default, PartialEq, Eq)]
    struct Holder {
        uint256 balance;
        uint256 points;
        uint64 lastBlock;
    }
}

impl Fold for Plugin {
    type Key = Address;
    type Value = Holder;

    fn step(events: &[EventLog], holders: &mut Map<Address, Holder>) -> Result<(), TaskError> {
        for event in events {
            // An error here would stop all steps, so nothing that a token can emit is one.
            let Some(Transfer { from, to, value }) = event.decode_lossy() else { continue };
            let held = update(holders, from, event.block.number, |balance| balance.saturating_sub(value))?;
            // Only a mint creates units. Otherwise, those that a token creates and destroys without `Transfer` would add up.
            let credit = if from.is_zero() { value } else { value.min(held) };
            update(holders, to, event.block.number, |balance| balance.saturating_add(credit))?;
        }
        Ok(())
    }
}

/// Credits the points up to `block`, and then changes the balance. Returns the previous balance.
fn update(
    holders: &mut Map<Address, Holder>,
    account: Address,
    block: u64,
    change: impl FnOnce(U256) -> U256,
) -> Result<U256, StateError> {
    if account.is_zero() {
        return Ok(U256::ZERO);
    }
    let Holder { balance, points, lastBlock: since } = holders.get(&account)?.unwrap_or_default();
    let earned = balance.saturating_mul(U256::from(block.saturating_sub(since)));
    let holder = Holder { balance: change(balance), points: points.saturating_add(earned), lastBlock: block };
    match holders.set(&account, &holder) {
        // Anybody can create holders. Once the map is full, newcomers get no entry, and the others keep earning.
        Ok(()) | Err(StateError::Full) => Ok(balance),
        Err(error) => Err(error),
    }
}

eigenshift_guest::export_state!(Plugin);
