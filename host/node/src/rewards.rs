//! Sums the rewards that an AVS submits to EigenLayer for this operator.
//!
//! Only finalized blocks count, and the cursor is stored with the sums, so neither a reorg nor a crash counts a submission twice.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_api::costs::{SubmittedRewards, TokenReward};
use eigenshift_chain::pace::Tolerance;
use eigenshift_chain::pages::{Direction, Pager};
use eigenshift_chain::rewards::{self, Reward};
use eigenshift_chain::{Chain, Error};
use eigenshift_types::{Address, TableRegistry, U256};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// 50 blocks are ten minutes on Ethereum.
const SCAN_INTERVAL: Tolerance = Tolerance::new(50, Duration::from_secs(300));
const PAGE_BLOCKS: u64 = 2000;
/// Two weeks on Ethereum. A longer gap takes several scans.
const MAX_PAGES_PER_SCAN: usize = 50;
/// The AVS chooses the tokens. Further ones are ignored.
const MAX_TOKENS: usize = 16;

/// Whose rewards are summed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Earner {
    pub chain_id: u64,
    pub coordinator: Address,
    pub set: TableRegistry,
    pub operator: Address,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct TokenTotal {
    token: Address,
    amount: U256,
    decimals: Option<u8>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RewardTotals {
    earner: Earner,
    /// The last block that `tokens` includes. The first scan sets it to the finalized block.
    until_block: Option<u64>,
    tokens: Vec<TokenTotal>,
}

impl RewardTotals {
    /// Continues the stored totals, unless they are for another coordinator, set or operator.
    pub fn resume(stored: Option<Self>, earner: Earner) -> Self {
        let new = || Self { earner, until_block: None, tokens: Vec::new() };
        stored.filter(|stored| stored.earner == earner).unwrap_or_else(new)
    }

    pub fn submitted(&self) -> Option<SubmittedRewards> {
        let reward = |total: &TokenTotal| TokenReward {
            token: total.token,
            amount: total.amount.to_string(),
            decimals: total.decimals,
        };
        Some(SubmittedRewards { until_block: self.until_block?, tokens: self.tokens.iter().map(reward).collect() })
    }

    fn add_page(&mut self, found: impl Iterator<Item = Reward>, until_block: u64) {
        for Reward { token, amount } in found {
            if let Some(total) = self.tokens.iter_mut().find(|total| total.token == token) {
                total.amount = total.amount.saturating_add(amount);
            } else if self.tokens.len() < MAX_TOKENS {
                self.tokens.push(TokenTotal { token, amount, decimals: None });
            }
        }
        self.until_block = Some(until_block);
    }
}

/// Keeps `totals` up to date. `chain` is the one where operators register.
pub(crate) async fn follow(chain: Arc<dyn Chain>, totals: Arc<Mutex<RewardTotals>>) {
    let mut heads = chain.heads();
    loop {
        let due = heads.borrow().block.number.saturating_add(SCAN_INTERVAL.blocks(chain.pace()));
        match scan(chain.as_ref(), &totals).await {
            Ok(()) => read_decimals(chain.as_ref(), &totals).await,
            Err(error) if error.is_transient() => tracing::debug!("cannot read the submitted rewards yet: {error}"),
            Err(error) => tracing::warn!("cannot read the submitted rewards, so their totals are outdated: {error}"),
        }
        if heads.wait_for(|head| head.block.number >= due).await.is_err() {
            return;
        }
    }
}

async fn scan(chain: &dyn Chain, totals: &Mutex<RewardTotals>) -> Result<(), Error> {
    let finalized = chain.finalized().await?.block.number;
    let earner = totals.lock().earner;
    let until = *totals.lock().until_block.get_or_insert(finalized);
    let mut pager = Pager::new(PAGE_BLOCKS, PAGE_BLOCKS);
    pager.walk(Direction::Forward, until.saturating_add(1), finalized);
    for _ in 0..MAX_PAGES_PER_SCAN {
        let Some((from, to)) = pager.page() else { break };
        if let Some(logs) = pager.record(chain.logs(&rewards::submissions(earner.coordinator, from, to)).await)? {
            let found = logs.iter().filter_map(|log| rewards::reward_of(log, &earner.set, earner.operator));
            totals.lock().add_page(found, to);
        }
    }
    Ok(())
}

async fn read_decimals(chain: &dyn Chain, totals: &Mutex<RewardTotals>) {
    let tokens = totals.lock().tokens.clone();
    for (position, known) in tokens.into_iter().enumerate() {
        if known.decimals.is_some() {
            continue;
        }
        let head = chain.heads().borrow().block.hash;
        let decimals = rewards::decimals(chain, known.token, head).await;
        if let Some(total) = totals.lock().tokens.get_mut(position) {
            total.decimals = decimals;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EARNER: Earner = Earner {
        chain_id: 1,
        coordinator: Address::ZERO,
        set: TableRegistry { registry: Address::ZERO, verifier: Address::ZERO, avs: Address::ZERO, id: 0 },
        operator: Address::ZERO,
    };

    fn reward(token: u8, amount: U256) -> Reward {
        Reward { token: Address::repeat_byte(token), amount }
    }

    #[test]
    fn tokens_and_amounts_are_bounded_and_known_tokens_keep_counting() {
        let mut totals = RewardTotals::resume(None, EARNER);
        totals.add_page((0..100).map(|token| reward(token, U256::from(5))), 7);
        totals.add_page([reward(0, U256::from(2)), reward(1, U256::MAX)].into_iter(), 9);
        let SubmittedRewards { until_block, tokens } = totals.submitted().unwrap();
        assert_eq!((until_block, tokens.len()), (9, MAX_TOKENS));
        assert_eq!(tokens[0].amount, "7");
        assert_eq!(tokens[1].amount, U256::MAX.to_string());
    }

    #[test]
    fn stored_totals_continue_only_for_the_same_earner() {
        let mut totals = RewardTotals::resume(None, EARNER);
        totals.add_page([reward(1, U256::from(5))].into_iter(), 7);
        let stored: RewardTotals = serde_json::from_str(&serde_json::to_string(&totals).unwrap()).unwrap();
        assert_eq!(RewardTotals::resume(Some(stored.clone()), EARNER).submitted(), totals.submitted());
        let other = Earner { operator: Address::repeat_byte(1), ..EARNER };
        assert_eq!(RewardTotals::resume(Some(stored), other).submitted(), None);
    }
}
