//! Reads who earned on each day of a period, and who signed.
//!
//! Amounts depend only on contract state, which an endpoint either serves or refuses. Missing events could pass unnoticed.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use eigenshift_chain::pages::{Direction, Pager};
use eigenshift_chain::registry::table::{self, Table};
use eigenshift_chain::source::search::{self, Boundary};
use eigenshift_chain::{Chain, Error, Header, LogFilter};
use eigenshift_types::{Address, B256, OperatorRecord, U256};

use super::coordinator::operator_set;
use super::day::Day;
use super::error::RewardsError;
use super::participation::{Checked, Participation, TOPICS, Tally};
use super::plan::Terms;
use super::shares::Roster;
use crate::calls as abi;
use crate::team::read;

/// Blocks in one page of a scan for certificates. A page with too many events is read in smaller ones.
const PAGE_BLOCKS: u64 = 2_000;

/// Finds the blocks around the start of the second `time`. `high` must not be older than it, and `low` must be.
pub(super) async fn blocks_around(
    chain: &dyn Chain,
    time: u32,
    low: Option<Header>,
    high: Header,
) -> Result<Boundary, RewardsError> {
    let found = search::boundary(chain, u64::from(time).saturating_sub(1), low, high).await;
    found.map_err(|error| RewardsError::of_history(chain.chain_id(), error))
}

/// Returns the last finalized block, if it is after the day.
async fn finalized_after(chain: &dyn Chain, day: Day) -> Result<Header, RewardsError> {
    let finalized = chain.finalized().await?;
    if finalized.timestamp < u64::from(day.end()) {
        return Err(RewardsError::NotOver { chain_id: chain.chain_id(), day });
    }
    Ok(finalized)
}

pub(super) struct History<'a> {
    chain: &'a dyn Chain,
    source: &'a dyn Chain,
    terms: &'a Terms,
    finalized: Header,
    source_finalized: Header,
    /// The operators of each table, by its reference timestamp.
    tables: BTreeMap<u32, Vec<OperatorRecord>>,
}

impl<'a> History<'a> {
    pub(super) async fn open(
        chain: &'a dyn Chain,
        source: &'a dyn Chain,
        terms: &'a Terms,
    ) -> Result<Self, RewardsError> {
        let finalized = finalized_after(chain, terms.to).await?;
        let source_finalized = finalized_after(source, terms.to).await?;
        Ok(Self { chain, source, terms, finalized, source_finalized, tables: BTreeMap::new() })
    }

    /// An operator earns a day if, at its end, it is both in the newest table and in the set. EigenLayer takes its snapshots at that
    /// time, and returns the rewards of non-members to the AVS. An ejected operator stays in the table until the next one arrives.
    pub(super) async fn rosters(&mut self) -> Result<Vec<Roster>, RewardsError> {
        let registry = self.terms.operator_set.registry;
        let allocations =
            read(self.source, registry, &abi::allocationManagerCall {}, self.source_finalized.block.hash).await?;
        let mut rosters = Vec::new();
        let mut last = None;
        let mut source_last = None;
        for day in self.terms.from.through(self.terms.to) {
            last = blocks_around(self.chain, day.end(), last, self.finalized).await?.before;
            source_last = blocks_around(self.source, day.end(), source_last, self.source_finalized).await?.before;
            let stakes = match last.zip(source_last) {
                Some((at, source_at)) => self.stakes(allocations, at.block.hash, source_at.block.hash).await?,
                None => BTreeMap::new(),
            };
            rosters.push(Roster { day, stakes });
        }
        // If nobody earned, the set may not have existed yet.
        if let Some(last) = source_last.filter(|_| rosters.iter().any(|roster| !roster.stakes.is_empty())) {
            self.check_strategies(allocations, last.block.hash).await?;
        }
        Ok(rosters)
    }

    /// EigenLayer divides the stakers' part by the submission's strategies, whichever the set has.
    async fn check_strategies(&self, allocations: Address, source_at: B256) -> Result<(), RewardsError> {
        let call = abi::getStrategiesInOperatorSetCall { set: operator_set(self.terms) };
        let found = read(self.source, allocations, &call, source_at).await;
        let found = found.map_err(|error| RewardsError::of_history(self.terms.source_chain_id, error))?;
        if found.iter().collect::<BTreeSet<_>>() == self.terms.strategies.iter().collect::<BTreeSet<_>>() {
            return Ok(());
        }
        let quoted: Vec<String> = found.iter().map(|strategy| format!("\"{strategy}\"")).collect();
        Err(RewardsError::OtherStrategies { found: quoted.join(", ") })
    }

    async fn stakes(
        &mut self,
        allocations: Address,
        at: B256,
        source_at: B256,
    ) -> Result<BTreeMap<Address, U256>, RewardsError> {
        let set = self.terms.operator_set;
        let newest = table::newest(self.chain, &set, at).await.map_err(|error| self.on_chain(error))?;
        // A stale table counts, because a late transport is not the operators' fault. A disabled one may be wrong.
        let Some(table) = newest.filter(|table| !table.is_disabled) else { return Ok(BTreeMap::new()) };
        let call = abi::getMembersCall { set: abi::OperatorSet { avs: set.avs, id: set.id } };
        let members = read(self.source, allocations, &call, source_at).await;
        let members = members.map_err(|error| RewardsError::of_history(self.terms.source_chain_id, error))?;
        let members: BTreeSet<Address> = members.into_iter().collect();
        let mut stakes = BTreeMap::new();
        for operator in self.operators(&table).await? {
            let stake = operator.stakes.iter().fold(U256::ZERO, |sum, stake| sum.saturating_add(stake.get()));
            if members.contains(&operator.address) && !stake.is_zero() {
                stakes.insert(operator.address, stake);
            }
        }
        Ok(stakes)
    }

    async fn operators(&mut self, table: &Table) -> Result<&[OperatorRecord], RewardsError> {
        let operators = match self.tables.entry(table.time) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let set = table::operators(self.source, &self.terms.operator_set, table).await;
                let chain_id = self.terms.source_chain_id;
                unknown.insert(set.map_err(|error| RewardsError::of_history(chain_id, error))?.operators)
            }
        };
        Ok(operators.as_slice())
    }

    pub(super) async fn participation(&mut self) -> Result<BTreeMap<Address, Participation>, RewardsError> {
        let start = blocks_around(self.chain, self.terms.from.start(), None, self.finalized).await?;
        let end = blocks_around(self.chain, self.terms.to.end(), start.before, self.finalized).await?;
        let Some(last) = end.before else { return Ok(BTreeMap::new()) };
        let mut tally = Tally::default();
        let mut pager = Pager::new(PAGE_BLOCKS, PAGE_BLOCKS);
        pager.walk(Direction::Forward, start.after.block.number, last.block.number);
        while let Some((from, to)) = pager.page() {
            let filter = LogFilter { address: self.terms.checker, topics0: TOPICS.to_vec(), from, to };
            let logs = pager.record(self.chain.logs(&filter).await).map_err(|error| self.on_chain(error))?;
            for log in logs.iter().flatten() {
                if let Some(checked) = Checked::of(log, self.terms.service_manager) {
                    tally.add(&checked, self.operators_of_time(checked.table, last.block.hash).await?)?;
                }
            }
        }
        Ok(tally.finish())
    }

    /// A certificate's table need not be the newest one at the end of any day.
    async fn operators_of_time(&mut self, time: u32, at: B256) -> Result<&[OperatorRecord], RewardsError> {
        if !self.tables.contains_key(&time) {
            let table = table::of_time(self.chain, &self.terms.operator_set, time, at).await;
            let table = table.map_err(|error| self.on_chain(error))?;
            if let Some(table) = table.filter(|table| !table.is_disabled) {
                self.operators(&table).await?;
            }
        }
        Ok(self.tables.entry(time).or_default().as_slice())
    }

    fn on_chain(&self, error: Error) -> RewardsError {
        RewardsError::of_history(self.terms.chain_id, error)
    }
}
