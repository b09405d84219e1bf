//! Keeps everybody's score in a map that the operators share. The contract `Scores` has the map's Merkle root.

pub mod bindings;

use bindings::Plugin;
use eigenshift_guest::shared_state::{Fold, Map, StateError};
use eigenshift_guest::{Address, EventLog, TaskError, U256};

eigenshift_guest::sol! {
    event Awarded(address indexed account, uint128 points);
    event Halved();
}

impl Fold for Plugin {
    type Key = Address;
    type Value = U256;

    /// Applies the contract's next events to the scores. All operators must get the same result.
    fn step(events: &[EventLog], scores: &mut Map<Address, U256>) -> Result<(), TaskError> {
        for event in events {
            if let Some(Awarded { account, points }) = event.decode_lossy() {
                let score = scores.get(&account)?.unwrap_or_default();
                set_score(scores, account, score + U256::from(points))?;
            } else if event.decode_lossy::<Halved>().is_some() {
                for entry in scores.scan() {
                    let (account, score) = entry?;
                    set_score(scores, account, score >> 1)?;
                }
            }
        }
        Ok(())
    }
}

/// A score of 0 is not stored, so that it takes no capacity.
fn set_score(scores: &mut Map<Address, U256>, account: Address, score: U256) -> Result<(), StateError> {
    if score.is_zero() { scores.remove(&account) } else { scores.set(&account, &score) }
}

eigenshift_guest::export_state!(Plugin);
