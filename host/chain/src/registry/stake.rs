//! Reads the operators of an `ECDSAStakeRegistry`.
//!
//! The contract has no list of operators, but it knows their total weight. So a list is complete as soon as its weights add up to the total.
//! A [`Reader`] starts with the accounts that it already knows, and searches the contract's events, newest first, only while weight is
//! missing. Operators without weight are not in a set, so every node reads the same set, whatever it knew before.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use alloy_primitives::{Address, B256, U256};
use alloy_sol_types::{SolCall, SolEvent, sol};
use eigenshift_types::{BlockRef, CollectTree, OperatorRecord, OperatorSet, StakeRegistry};
use tokio::sync::Mutex;

use super::history::Past;
use super::{MAX_OPERATORS, ecdsa, no_registry, run_reader};
use crate::pages::{Direction, Pager};
use crate::{Chain, Error, LogFilter};

const READER: &str = include_str!("../../../../contracts/readers/out/StakeReader.json");

/// Accounts in one call, so that it stays within the gas that endpoints allow for `eth_call`.
const ACCOUNTS_PER_CALL: usize = 256;

/// The contract does not limit its operators. Beyond this number with weight, reads are refused.
const MAX_STAKED_ACCOUNTS: usize = 8 * MAX_OPERATORS;

/// The search starts with a short range, because a missing operator has usually just registered. Each step doubles the range.
const MIN_SEARCH_BLOCKS: u64 = 64;
const MAX_SEARCH_BLOCKS: u64 = 16_384;

sol! {
    struct Operator { address key; uint256 weight; }
    function stakes(address registry, address[] accounts) external view returns (Operator[] found, uint256 total);
    function stakesAt(address registry, address[] accounts, uint32 blockNumber) external view;

    event OperatorWeightUpdated(address indexed operator, uint256 oldWeight, uint256 newWeight);
}

/// The checkpoints of some accounts at one block.
#[derive(Default)]
pub(super) struct Checkpoints {
    pub(super) accounts: BTreeMap<Address, Operator>,
    pub(super) total: U256,
    /// If set, reads look this block up in the registry's history, and ignore their argument `at`.
    past: Option<Past>,
}

impl Checkpoints {
    /// Adds the accounts that are not known yet. Always reads the total.
    pub(super) async fn read(
        &mut self,
        chain: &dyn Chain,
        registry: Address,
        accounts: &BTreeSet<Address>,
        at: B256,
    ) -> Result<(), Error> {
        let new: Vec<Address> =
            accounts.iter().filter(|account| !self.accounts.contains_key(*account)).copied().collect();
        for accounts in new.chunks(ACCOUNTS_PER_CALL).chain(new.is_empty().then_some(&[][..])) {
            let output = match self.past {
                None => run_reader(chain, READER, &stakesCall { registry, accounts: accounts.to_vec() }, at).await?,
                Some(past) => {
                    let call = stakesAtCall { registry, accounts: accounts.to_vec(), blockNumber: past.number };
                    run_reader(chain, READER, &call, past.head.hash).await?
                }
            };
            let reply = stakesCall::abi_decode_returns_validate(&output)
                .ok()
                .filter(|reply| reply.found.len() == accounts.len());
            let reply = reply.ok_or_else(|| no_registry::<stakesCall>(registry))?;
            self.total = reply.total;
            self.accounts.extend(accounts.iter().copied().zip(reply.found));
        }
        Ok(())
    }

    fn sum(&self) -> U256 {
        self.accounts.values().fold(U256::ZERO, |sum, operator| sum.saturating_add(operator.weight))
    }

    fn is_complete(&self) -> bool {
        self.sum() >= self.total
    }

    /// Returns the operators with weight. If they do not fit into a set, the lightest ones count only towards the total, under the zero key.
    /// Otherwise anybody could stop the cluster by registering many accounts with dust.
    fn records(&self) -> Vec<OperatorRecord> {
        let mut staked: Vec<_> = self.staked().collect();
        staked.sort_unstable_by_key(|(account, operator)| (Reverse(operator.weight), **account));
        let lightest = staked.split_off(if staked.len() > MAX_OPERATORS { MAX_OPERATORS - 1 } else { staked.len() });
        let rest = lightest.into_iter().map(|(_, operator)| operator.weight).reduce(U256::saturating_add);
        let rows = staked.into_iter().map(|(account, operator)| (*account, operator.key, operator.weight));
        let rows = rows.chain(rest.map(|weight| (Address::ZERO, Address::ZERO, weight)));
        rows.map(|(account, key, weight)| ecdsa::record(account, key, vec![weight.into()])).collect()
    }

    fn staked(&self) -> impl Iterator<Item = (&Address, &Operator)> {
        self.accounts.iter().filter(|(_, operator)| !operator.weight.is_zero())
    }
}

/// An account with weight, its signing key and its weight.
type Row = (Address, Address, U256);

/// Reads operator sets from one stake registry. Remembers what it has found, so that most reads take one request.
#[derive(Default)]
pub struct Reader {
    /// Accounts that had weight in an earlier read.
    known: parking_lot::Mutex<BTreeSet<Address>>,
    /// The oldest block that an interrupted search has covered. The lock lets one search run at a time.
    searched: Mutex<Option<u64>>,
    /// The rows of the latest read, and the set that was built from them.
    latest: parking_lot::Mutex<Option<(Vec<Row>, OperatorSet)>>,
}

impl Reader {
    /// Reads the operators after the block `at`. `hints` are accounts that probably have weight; wrong ones cost only time.
    pub async fn operators(
        &self,
        chain: &dyn Chain,
        registry: &StakeRegistry,
        hints: impl IntoIterator<Item = Address>,
        at: BlockRef,
    ) -> Result<OperatorSet, Error> {
        let hints: Vec<Address> = hints.into_iter().collect();
        self.read(chain, registry, &hints, at, None).await
    }

    /// With `past`, this does not need the state of `at`.
    pub(super) async fn read(
        &self,
        chain: &dyn Chain,
        registry: &StakeRegistry,
        hints: &[Address],
        at: BlockRef,
        past: Option<Past>,
    ) -> Result<OperatorSet, Error> {
        let mut candidates = self.known.lock().clone();
        candidates.extend(hints);
        let mut found = Checkpoints { past, ..Checkpoints::default() };
        found.read(chain, registry.address, &candidates, at.hash).await?;
        if !found.is_complete() {
            self.search(chain, registry, &mut found, at).await?;
        }
        if found.sum() != found.total {
            return Err(Error::MissingWeight { found: found.sum(), total: found.total, block: registry.block });
        }
        self.remember(&found);
        self.set_of(&found, at)
    }

    /// Building a set hashes each operator several times, so an unchanged set is copied instead.
    fn set_of(&self, found: &Checkpoints, at: BlockRef) -> Result<OperatorSet, Error> {
        let rows: Vec<Row> =
            found.staked().map(|(account, operator)| (*account, operator.key, operator.weight)).collect();
        let unchanged = self.latest.lock().as_ref().filter(|(known, _)| *known == rows).map(|(_, set)| set.clone());
        if let Some(set) = unchanged {
            return Ok(OperatorSet { block: at, ..set });
        }
        let set = ecdsa::operator_set(found.records(), &[0], at)?;
        *self.latest.lock() = Some((rows, set.clone()));
        Ok(set)
    }

    fn remember(&self, found: &Checkpoints) {
        let mut known = self.known.lock();
        // Former operators stay, because a task may refer to an older block.
        if known.len() > 2 * MAX_STAKED_ACCOUNTS {
            known.clear();
        }
        known.extend(found.staked().map(|(account, _)| *account));
    }

    /// Searches the events until `found` is complete. A caller may time out on a long history, so the search resumes where the last one was
    /// interrupted, and checks the newer blocks last.
    async fn search(
        &self,
        chain: &dyn Chain,
        registry: &StakeRegistry,
        found: &mut Checkpoints,
        at: BlockRef,
    ) -> Result<(), Error> {
        let mut searched = self.searched.lock().await;
        // Another search may have finished while this one waited for the lock.
        let known = self.known.lock().clone();
        found.read(chain, registry.address, &known, at.hash).await?;
        let resumed = searched.and_then(|block| block.checked_sub(1)).filter(|end| *end < at.number);
        let ranges = match resumed {
            Some(end) => vec![(registry.block, end), (end + 1, at.number)],
            None => vec![(registry.block, at.number)],
        };
        let mut pruned = None;
        for (first, last) in ranges {
            let mut pager = Pager::new(MIN_SEARCH_BLOCKS, MAX_SEARCH_BLOCKS);
            pager.walk(Direction::Backward, first, last);
            while let Some((from, to)) = pager.page().filter(|_| !found.is_complete()) {
                let filter = LogFilter {
                    address: registry.address,
                    topics0: vec![OperatorWeightUpdated::SIGNATURE_HASH],
                    from,
                    to,
                };
                let events = match pager.record(chain.logs(&filter).await) {
                    Ok(Some(events)) => events,
                    Ok(None) => continue,
                    Err(Error::Refused { .. }) if from < to => continue,
                    // A resumed search still has the newer blocks to check.
                    Err(error) if error.is_pruned_logs() => {
                        pruned = Some(error);
                        break;
                    }
                    Err(error) => return Err(error),
                };
                let accounts =
                    events.iter().filter_map(|event| event.topics.get(1)).map(|topic| Address::from_word(*topic));
                found.read(chain, registry.address, &accounts.collect_tree(), at.hash).await?;
                if found.staked().count() > MAX_STAKED_ACCOUNTS {
                    return Err(Error::TooLarge { max: MAX_STAKED_ACCOUNTS, unit: "operators" });
                }
                self.remember(found);
                *searched = Some(from);
            }
        }
        *searched = None;
        pruned.filter(|_| !found.is_complete()).map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reused_set_equals_a_newly_built_one() {
        let reader = Reader::default();
        for (number, key, weight) in [(1, 1, 5_u64), (2, 1, 5), (3, 1, 6), (4, 2, 6), (5, 2, 6)] {
            let operator = Operator { key: Address::repeat_byte(key), weight: U256::from(weight) };
            let found =
                Checkpoints { accounts: [(Address::repeat_byte(9), operator)].into(), ..Checkpoints::default() };
            let at = BlockRef { number, hash: B256::ZERO };
            assert_eq!(reader.set_of(&found, at).unwrap(), ecdsa::operator_set(found.records(), &[0], at).unwrap());
        }
    }

    #[test]
    fn dust_accounts_do_not_push_heavier_operators_out_of_a_full_set() {
        let account = |number: usize| Address::from_word(U256::from(number).into());
        let row =
            |number, weight: u64| (account(number), Operator { key: account(number), weight: U256::from(weight) });
        let heavy = MAX_OPERATORS + 100;
        let found = Checkpoints {
            accounts: (1..heavy).map(|number| row(number, 1)).chain([row(heavy, 9_000)]).collect(),
            ..Checkpoints::default()
        };
        let set = ecdsa::operator_set(found.records(), &[0], BlockRef { number: 1, hash: B256::ZERO }).unwrap();
        assert_eq!(set.operators.len(), MAX_OPERATORS);
        assert_eq!(set.quorums[0].total_stake.get(), found.sum());
        assert!(set.by_address(account(heavy)).is_some());
    }
}
