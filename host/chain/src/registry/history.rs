//! Reads the operators of any block, even if the endpoint has pruned that block's state.
//!
//! A registry verifies certificates of past blocks, so its latest state holds their stakes. Events supply the rest:
//!
//! | Registry | From its state | From its events |
//! |---|---|---|
//! | this project's | stakes, keys, totals | operators that have left, if stake is missing from the totals |
//! | middleware | operators, stakes, keys, totals | G2 keys that were added later |
//! | stake registry | weights, keys, total | unknown operators, if weight is missing from the total |
//! | operator set | every table | which table was the newest |
//!
//! Both ways of reading yield the same digest, so the nodes of a cluster need not use the same one.

mod tables;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::sol;
use eigenshift_bls::Curve;
use eigenshift_types::{BlockRef, OperatorSet, Registry, StakeRegistry, TableRegistry};
use futures::future::BoxFuture;
use tokio::sync::Mutex;

use super::changes::{Changes, Subject};
use super::table::{self, Table};
use super::{Answer, bls12381, bn254, check_quorums, decode, middleware, needs_table, read, run_reader, stake};
use crate::{Chain, Error, Header};

const READER: &str = include_str!("../../../../contracts/readers/out/RegistryReader.json");

/// Depth up to which a block's own state is always tried first. geth keeps 128 states.
const RECENT_BLOCKS: u64 = 100;

mod abi {
    #![allow(missing_docs, reason = "the macro's items mirror the contracts' interfaces")]
    use super::sol;

    sol! {
        struct Query { address registry; bool isBn254; uint8[] quorums; uint32 blockNumber; bytes32[] candidates; }
        function stateAt(Query query) external view returns (bytes state);

        function blsApkRegistry() external view returns (address);
    }
}

/// Returns whether a failed call may be due to pruned state. Endpoints have no common error for that.
#[must_use]
pub const fn may_be_pruned(error: &Error) -> bool {
    matches!(error, Error::UnknownBlock(_) | Error::Refused { .. })
}

/// Returns whether an endpoint of `chain` has the state of a block.
#[eigenshift_env::boxed]
pub async fn has_state(chain: &dyn Chain, block: B256) -> Result<bool, Error> {
    // Even a call of an account without code needs the block's state.
    match chain.call(Address::ZERO, Bytes::new(), block).await {
        Ok(_) | Err(Error::Reverted(_)) => Ok(true),
        Err(error) if may_be_pruned(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

/// A past block, and a descendant in whose state it is looked up.
#[derive(Clone, Copy)]
pub(super) struct Past {
    pub(super) number: u32,
    pub(super) head: BlockRef,
}

impl Past {
    /// Histories are indexed by number, so `at` must be canonical. After a later reorg, calls at `head` fail.
    async fn of(chain: &dyn Chain, at: BlockRef) -> Result<Self, Error> {
        let head = chain.head().await?.block;
        if head.number <= at.number || !chain.is_canonical(at).await? {
            return Err(Error::UnknownBlock(at.hash));
        }
        let too_high = |_| Error::InvalidInput("a registry counts blocks with 32 bits".to_owned());
        Ok(Self { number: u32::try_from(at.number).map_err(too_high)?, head })
    }
}

/// Reads one AVS's registry at a block: from that block's state if possible, and otherwise from the registry's history.
#[derive(Default)]
pub struct History {
    /// Whether the endpoint refused the last read of old state. Old blocks then try the history first, which saves a refusal
    /// from each endpoint. Ends when the history fails and the old state can be read.
    is_pruning: AtomicBool,
    changes: Mutex<Option<Changes>>,
    stakes: stake::Reader,
}

impl History {
    /// Like [`answer`](super::answer).
    pub async fn answer(
        &self,
        chain: &dyn Chain,
        registry: Registry,
        curve: Curve,
        quorums: &[u8],
        at: BlockRef,
    ) -> Result<Answer, Error> {
        check_quorums(quorums)?;
        let direct = super::answer(chain, registry, curve, quorums, at);
        let historic = self.past_answer(chain, registry, curve, quorums, at);
        self.either(chain, at, Box::pin(direct), Box::pin(historic)).await
    }

    /// Like [`stake::Reader::operators`].
    pub async fn stakes(
        &self,
        chain: &dyn Chain,
        registry: &StakeRegistry,
        hints: Vec<Address>,
        at: BlockRef,
    ) -> Result<OperatorSet, Error> {
        let direct = self.stakes.read(chain, registry, &hints, at, None);
        let historic = async {
            let past = Past::of(chain, at).await?;
            self.stakes.read(chain, registry, &hints, at, Some(past)).await
        };
        self.either(chain, at, Box::pin(direct), Box::pin(historic)).await
    }

    /// Like [`table::usable`]. Read from the history, a table also fails if it has been disabled since.
    pub async fn table(&self, chain: &dyn Chain, registry: &Registry, at: &Header) -> Result<Table, Error> {
        table::check_usable(self.newest_table(chain, registry, at).await?, registry, at.timestamp)
    }

    /// Like [`table::newest`].
    pub async fn newest_table(
        &self,
        chain: &dyn Chain,
        registry: &Registry,
        at: &Header,
    ) -> Result<Option<Table>, Error> {
        let set = registry.tables().ok_or(Error::NoTable)?;
        let direct = table::newest(chain, &set, at.block.hash);
        let historic = self.past_table(chain, &set, at);
        self.either(chain, at.block, Box::pin(direct), Box::pin(historic)).await
    }

    /// Drops the cached events, unless a search is using them. Call it if an endpoint may have omitted some.
    pub fn forget(&self) {
        if let Ok(mut changes) = self.changes.try_lock() {
            *changes = None;
        }
    }

    async fn either<T: Send>(
        &self,
        chain: &dyn Chain,
        at: BlockRef,
        direct: BoxFuture<'_, Result<T, Error>>,
        historic: BoxFuture<'_, Result<T, Error>>,
    ) -> Result<T, Error> {
        let depth = chain.heads().borrow().block.number.saturating_sub(at.number);
        let is_old = depth > RECENT_BLOCKS;
        if is_old && self.is_pruning.load(Ordering::Relaxed) {
            let failure = match historic.await {
                Ok(found) => return Ok(found),
                Err(error) => error,
            };
            let found = direct.await.map_err(|_| failure)?;
            self.is_pruning.store(false, Ordering::Relaxed);
            return Ok(found);
        }
        match direct.await {
            Err(refusal) if depth > 0 && may_be_pruned(&refusal) => {
                self.is_pruning.fetch_or(is_old, Ordering::Relaxed);
                historic.await.map_err(|failure| if is_old { failure } else { refusal })
            }
            result => result,
        }
    }

    async fn past_answer(
        &self,
        chain: &dyn Chain,
        registry: Registry,
        curve: Curve,
        quorums: &[u8],
        at: BlockRef,
    ) -> Result<Answer, Error> {
        let past = Past::of(chain, at).await?;
        let bytes = match registry {
            Registry::OperatorRegistry(_) | Registry::StakeRegistry(_) => {
                self.past_state(chain, registry.checker(), curve, quorums, past).await?
            }
            Registry::Middleware { address } => {
                let keys = read(chain, address, &abi::blsApkRegistryCall {}, past.head.hash).await?;
                let late = self.changes_since(chain, Subject::LateKeys(keys), past).await?;
                middleware::read_past_state(chain, address, quorums.to_vec(), past, &late).await?
            }
            Registry::OperatorSet(_) | Registry::EcdsaOperatorSet(_) | Registry::EcdsaStakeRegistry(_) => {
                return Err(needs_table());
            }
        };
        Ok(Answer { registry, curve, quorums: quorums.to_vec(), bytes })
    }

    /// Rebuilds the reply of `operatorState`. A key that had stake either still has some, or has left a quorum since.
    async fn past_state(
        &self,
        chain: &dyn Chain,
        registry: Address,
        curve: Curve,
        quorums: &[u8],
        past: Past,
    ) -> Result<Bytes, Error> {
        let head = past.head.hash;
        let mut ids: BTreeSet<B256> = match curve {
            Curve::Bn254 => {
                let call = bn254::abi::operatorStateCall { quorums: quorums.to_vec() };
                read(chain, registry, &call, head).await?.operators.iter().map(|operator| operator.id).collect()
            }
            Curve::Bls12381 => {
                let call = bls12381::abi::operatorStateCall { quorums: quorums.to_vec() };
                read(chain, registry, &call, head).await?.operators.iter().map(|operator| operator.id).collect()
            }
        };
        for needs_events in [false, true] {
            if needs_events {
                ids.extend(self.changes_since(chain, Subject::Departures(registry), past).await?);
            }
            let query = abi::Query {
                registry,
                isBn254: curve == Curve::Bn254,
                quorums: quorums.to_vec(),
                blockNumber: past.number,
                candidates: ids.iter().copied().collect(),
            };
            let output = run_reader(chain, READER, &abi::stateAtCall { query }, head).await?;
            let state = decode::<abi::stateAtCall>(registry, &output)?;
            if !state.is_empty() {
                return Ok(state);
            }
        }
        self.forget();
        Err(missing_events(past))
    }

    async fn past_table(&self, chain: &dyn Chain, set: &TableRegistry, at: &Header) -> Result<Option<Table>, Error> {
        let past = Past::of(chain, at.block).await?;
        let number = at.block.number;
        let mut cache = self.changes.lock().await;
        let changes = Changes::cover(&mut cache, chain, Subject::Tables(*set), number, past.head).await?;
        // The time 0 stands for the newest table.
        let time =
            if changes.after(number).is_empty() { Some(B256::ZERO) } else { changes.last_until(chain, number).await? };
        drop(cache);
        let Some(time) = time else { return Ok(None) };
        let found = table::of_time(chain, set, U256::from_be_bytes(time.0).saturating_to(), past.head.hash).await?;
        // No table arrives before its reference timestamp.
        if found.as_ref().is_some_and(|table| u64::from(table.time) > at.timestamp) {
            self.forget();
            return Err(missing_events(past));
        }
        Ok(found)
    }

    async fn changes_since(&self, chain: &dyn Chain, subject: Subject, past: Past) -> Result<Vec<B256>, Error> {
        let number = u64::from(past.number);
        let mut cache = self.changes.lock().await;
        Ok(Changes::cover(&mut cache, chain, subject, number, past.head).await?.after(number))
    }
}

fn missing_events(past: Past) -> Error {
    Error::Unavailable(format!("the endpoint omits events of the registry after block {}", past.number))
}
