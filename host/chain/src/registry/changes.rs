//! Finds the changes that a registry records only in its events.

use std::time::Duration;

use alloy_primitives::{Address, B256, keccak256};
use alloy_sol_types::SolValue;
use eigenshift_types::{BlockRef, EventLog, TableRegistry};

use crate::pace::Tolerance;
use crate::pages::{Direction, Pager};
use crate::{Chain, Error, LogFilter};

/// Blocks in one step of a search. An interrupted search keeps its finished steps.
const STEP_BLOCKS: u64 = 2_000;
/// Depth at which a search gives up: three weekly tables.
const MAX_DEPTH: Tolerance = Tolerance::new(7_500_000, Duration::from_secs(21 * 86_400));
/// The newest blocks are read again, because an endpoint may know a block before its logs.
const RESCAN: Tolerance = Tolerance::new(64, Duration::from_secs(60));
const MAX_CHANGES: usize = 65_536;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    /// The ids of keys that left a quorum of this project's registry.
    Departures(Address),
    /// The accounts for which the middleware's `BLSApkRegistry` got a G2 key after their registration.
    LateKeys(Address),
    /// The reference timestamps of a set's operator tables.
    Tables(TableRegistry),
}

impl Subject {
    fn filter(self, from: u64, to: u64) -> LogFilter {
        let (address, signatures) = match self {
            Self::Departures(registry) => (registry, vec!["StakeChanged(bytes32,uint8,uint96)"]),
            Self::LateKeys(registry) => (registry, vec!["NewG2PubkeyRegistration(address,(uint256[2],uint256[2]))"]),
            Self::Tables(set) => {
                let bn254 = "TableUpdated((address,uint32),uint32,(bytes32,uint256,(uint256,uint256),uint256[]))";
                let ecdsa = "TableUpdated((address,uint32),uint32,(address,uint256[])[])";
                (set.verifier, vec![bn254, ecdsa])
            }
        };
        LogFilter { address, topics0: signatures.into_iter().map(keccak256).collect(), from, to }
    }

    fn value(self, event: &EventLog) -> Option<B256> {
        let indexed = event.topics.get(1).copied();
        match self {
            Self::Departures(_) => indexed.filter(|_| event.data.iter().all(|byte| *byte == 0)),
            Self::LateKeys(_) => indexed,
            Self::Tables(set) => {
                let own = (set.avs, set.id).abi_encode_params();
                event.data.strip_prefix(own.as_slice())?.get(..32).map(B256::from_slice)
            }
        }
    }
}

/// All changes of one subject in the blocks `first..=last`, so that the questions of a backlog share one search.
pub(super) struct Changes {
    subject: Subject,
    first: u64,
    last: BlockRef,
    /// Block numbers and values, in chain order.
    found: Vec<(u64, B256)>,
}

impl Changes {
    /// Extends `cache` to the blocks after `block`, up to `head`. Starts afresh after a reorg, or if it has none of them.
    pub(super) async fn cover<'a>(
        cache: &'a mut Option<Self>,
        chain: &dyn Chain,
        subject: Subject,
        block: u64,
        head: BlockRef,
    ) -> Result<&'a mut Self, Error> {
        check_depth(chain, block, head)?;
        let last = cache.as_ref().filter(|known| known.subject == subject).map(|known| known.last);
        let is_useful = match last {
            Some(last) if last.number >= block => last == head || chain.is_canonical(last).await?,
            _ => false,
        };
        if !is_useful {
            *cache = None;
        }
        let first = head.number.saturating_add(1);
        let changes = cache.get_or_insert_with(|| Self { subject, first, last: head, found: Vec::new() });
        if changes.last.number < head.number {
            let from = (changes.last.number + 1).saturating_sub(RESCAN.blocks(chain.pace())).max(changes.first);
            let newer = changes.scan(chain, from, head.number).await?;
            changes.found.retain(|(number, _)| *number < from);
            changes.found.extend(newer);
            changes.last = head;
        }
        let wanted = block.saturating_add(1);
        while changes.first > wanted {
            changes.step_back(chain, wanted).await?;
        }
        Ok(changes)
    }

    pub(super) fn after(&self, block: u64) -> Vec<B256> {
        self.found.iter().filter(|(number, _)| *number > block).map(|(_, value)| *value).collect()
    }

    /// Searches for the last change in or before `block`.
    pub(super) async fn last_until(&mut self, chain: &dyn Chain, block: u64) -> Result<Option<B256>, Error> {
        let mut blocks = STEP_BLOCKS;
        loop {
            let value = self.found.iter().rfind(|(number, _)| *number <= block).map(|(_, value)| *value);
            if value.is_some() || self.first == 0 {
                return Ok(value);
            }
            check_depth(chain, self.first, self.last)?;
            match self.step_back(chain, self.first.saturating_sub(blocks)).await {
                // The change may be in the part of the range that the endpoint still has.
                Err(error) if error.is_pruned_logs() && blocks > 1 => blocks = blocks.div_ceil(2),
                stepped => stepped?,
            }
        }
    }

    /// `floor` is below `self.first`.
    async fn step_back(&mut self, chain: &dyn Chain, floor: u64) -> Result<(), Error> {
        let from = self.first.saturating_sub(STEP_BLOCKS).max(floor);
        let mut found = self.scan(chain, from, self.first - 1).await?;
        found.append(&mut self.found);
        self.found = found;
        self.first = from;
        Ok(())
    }

    async fn scan(&self, chain: &dyn Chain, first: u64, last: u64) -> Result<Vec<(u64, B256)>, Error> {
        let mut found = Vec::new();
        let mut pager = Pager::new(STEP_BLOCKS, STEP_BLOCKS);
        pager.walk(Direction::Forward, first, last);
        while let Some((from, to)) = pager.page() {
            let Some(events) = pager.record(chain.logs(&self.subject.filter(from, to)).await)? else { continue };
            found.extend(events.iter().filter_map(|event| Some((event.block.number, self.subject.value(event)?))));
            if self.found.len() + found.len() > MAX_CHANGES {
                return Err(Error::TooLarge { max: MAX_CHANGES, unit: "changes of the registry" });
            }
        }
        Ok(found)
    }
}

fn check_depth(chain: &dyn Chain, block: u64, head: BlockRef) -> Result<(), Error> {
    if head.number.saturating_sub(block) <= MAX_DEPTH.blocks(chain.pace()) {
        return Ok(());
    }
    Err(Error::Unusable(format!("block {block} is too old to search the registry's events; add an archive endpoint")))
}
