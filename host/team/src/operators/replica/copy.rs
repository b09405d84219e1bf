//! Finds the snapshots that the owner must post to a `RegistryCopy`.
//!
//! Each is posted under the home block of its change, because a mirror selects it by the block that the operators have signed. Only
//! finalized blocks are posted, and the relay delivers no answer sooner.

use std::collections::BTreeSet;

use alloy_primitives::aliases::{U40, U96};
use alloy_sol_types::{SolEvent, SolValue, sol};
use eigenshift_bls::Curve;
use eigenshift_chain::development::is_development_chain;
use eigenshift_chain::pages::{Direction, Pager};
use eigenshift_chain::registry::history::History;
use eigenshift_chain::registry::snapshots::abi::spanAtCall;
use eigenshift_chain::source::search::{boundary, header};
use eigenshift_chain::{Chain, Error, Header, LogFilter};
use eigenshift_types::avs_base::Asked;
use eigenshift_types::{Address, B256, Registry, U256, keccak256};

use super::{Gap, Lag, Replica};
use crate::Step;
use crate::calls as abi;
use crate::operators::snapshot::probe;
use crate::team::read;

const DAY_SECONDS: u64 = 86_400;
/// For an `operator-registry`, whose stakes do not expire at home.
const LIFETIME_SECONDS: u64 = 14 * DAY_SECONDS;
const PAGE_BLOCKS: u64 = 10_000;

sol! {
    event StakeChanged(bytes32 indexed id, uint8 indexed quorum, uint96 stake);
    event SnapshotAdded(uint32 indexed number, uint96 total);
    function totalStakeAt(uint8 quorum, uint32 blockNumber) returns (uint96);

    function post(uint32 homeBlock, uint256[2][] keys, uint96[] stakes, uint40 validUntil, uint40 previousUntil);
    function snapshotAt(uint32 homeBlock) returns (uint32);
    function posted(uint32 snapshot) returns (bytes32 contents, uint64 validUntil);
}

/// A deployed copy of release 0.6.
mod former {
    alloy_sol_types::sol! {
        function post(uint32 homeBlock, uint256[2][] keys, uint96[] stakes);
    }
}

/// The operators at the end of a home block.
struct Contents {
    keys: Vec<[U256; 2]>,
    stakes: Vec<U96>,
}

impl Contents {
    fn hash(&self) -> B256 {
        keccak256((self.keys.clone(), self.stakes.clone()).abi_encode_params())
    }
}

/// The home chain, as of one block.
struct Home<'a> {
    chain: &'a dyn Chain,
    registry: Registry,
    contract: Address,
    head: Header,
    history: History,
    /// The latest expiry that the copy may get.
    max_expiry: u64,
}

fn block_number(number: u64) -> Result<u32, Error> {
    u32::try_from(number).map_err(|_| Error::InvalidInput("a registry counts blocks with 32 bits".to_owned()))
}

impl Home<'_> {
    /// `None` while a stake registry has lapsed. It lists nobody then, but a refresh revives the same snapshot.
    async fn contents(&self, block: &Header) -> Result<Option<Contents>, Error> {
        let answer = self.history.answer(self.chain, self.registry, Curve::Bn254, &[0], block.block).await?;
        let mut contents = Contents { keys: Vec::new(), stakes: Vec::new() };
        for operator in answer.operators(block.block)?.operators {
            let key = <[U256; 2] as SolValue>::abi_decode(&operator.g1);
            contents.keys.push(key.map_err(|_| Error::Malformed("a key is no point of BN254".to_owned()))?);
            contents.stakes.push(operator.stakes.first().copied().unwrap_or_default().get().saturating_to());
        }
        let total = totalStakeAtCall { quorum: 0, blockNumber: block_number(block.block.number)? };
        let has_lapsed = contents.keys.is_empty()
            && !read(self.chain, self.registry.checker(), &total, self.head.block.hash).await?.is_zero();
        Ok((!has_lapsed).then_some(contents))
    }

    /// Returns until when the stakes of a block may count at the copy.
    async fn expiry(&self, block: u32) -> Result<u64, Error> {
        let Registry::StakeRegistry(_) = self.registry else { return Ok(self.max_expiry) };
        let call = spanAtCall { blockNumber: block };
        Ok(read(self.chain, self.registry.checker(), &call, self.head.block.hash)
            .await?
            .validUntil
            .min(self.max_expiry))
    }

    async fn blocks_with(
        &self,
        address: Address,
        topics0: &[B256],
        from: u64,
        to: u64,
    ) -> Result<BTreeSet<u64>, Error> {
        let mut blocks = BTreeSet::new();
        let mut pager = Pager::new(PAGE_BLOCKS, PAGE_BLOCKS);
        pager.walk(Direction::Forward, from, to);
        while let Some((from, to)) = pager.page() {
            let logs =
                pager.record(self.chain.logs(&LogFilter { address, topics0: topics0.to_vec(), from, to }).await)?;
            blocks.extend(logs.iter().flatten().map(|log| log.block.number));
        }
        Ok(blocks)
    }

    /// Returns the blocks after `posted` and up to `last` whose operators a mirror may need. `window` is in seconds.
    async fn needed_blocks(&self, posted: u64, last: u64, window: u64) -> Result<BTreeSet<u64>, Error> {
        // Earlier questions are past their deadline.
        let open_since = self.head.timestamp.saturating_sub(window.max(1));
        let first =
            boundary(self.chain, open_since, None, self.head).await?.before.map_or(0, |header| header.block.number);
        let from = first.max(posted + 1);
        if from >= last {
            return Ok(BTreeSet::from([last]));
        }
        let topics = [StakeChanged::SIGNATURE_HASH, SnapshotAdded::SIGNATURE_HASH];
        let mut changes = self.blocks_with(self.registry.checker(), &topics, from, last).await?;
        changes.extend((first > posted).then_some(first));
        if changes.len() > 1 {
            // Otherwise an operator could leave and return in every block, at the owner's cost.
            let span = u64::from(read(self.chain, self.contract, &abi::maxSpanCall {}, self.head.block.hash).await?);
            let asked =
                self.blocks_with(self.contract, &[Asked::SIGNATURE_HASH], from.saturating_sub(span), last).await?;
            changes = with_questions(&changes, &asked, span);
        }
        changes.insert(last);
        Ok(changes)
    }
}

/// Keeps the last change, and those whose blocks a question or its batch can name.
fn with_questions(changes: &BTreeSet<u64>, asked: &BTreeSet<u64>, span: u64) -> BTreeSet<u64> {
    let is_needed = |change: &&u64| {
        let next = changes.range(**change + 1..).next();
        next.is_none_or(|next| asked.range(change.saturating_sub(span)..*next).next().is_some())
    };
    changes.iter().filter(is_needed).copied().collect()
}

impl Replica {
    /// Also works before the copy is deployed.
    #[eigenshift_env::boxed]
    pub(crate) async fn copy_gap(&self) -> Result<Gap, Error> {
        let chain = &self.team.chain;
        let source = &self.team.source;
        let there = chain.head().await?;
        let newest = probe(chain, self.checker, &snapshotAtCall { homeBlock: u32::MAX }, there.block.hash).await?;
        let number = newest.unwrap_or_default();
        let posted = probe(chain, self.checker, &postedCall { snapshot: number }, there.block.hash).await?;
        let is_former_copy = newest.is_some() && posted.is_none();
        let home = Home {
            chain: source,
            registry: self.registry,
            contract: self.service_manager,
            head: source.head().await?,
            history: History::default(),
            max_expiry: there.timestamp.saturating_add(LIFETIME_SECONDS),
        };
        let mut hash = posted.as_ref().map(|posted| posted.contents);
        if is_former_copy && number != 0 {
            hash = match async { home.contents(&header(source, number.into()).await?).await }.await {
                Err(error) if error.is_transient() => return Err(error),
                // An endpoint without that history must not keep a team from removing an operator.
                contents => contents.ok().flatten().map(|contents| contents.hash()),
            };
        }
        let valid_until = posted.filter(|_| number != 0).map(|posted| posted.validUntil);
        let seconds_left = valid_until.map(|time| time.saturating_sub(there.timestamp));
        let mut gap = Gap { seconds_left, is_former_copy, ..Gap::default() };

        let window = read(source, self.service_manager, &abi::responseWindowCall {}, home.head.block.hash).await?;
        let last = self.last_final_block(&home).await?;
        let blocks = match number {
            _ if last <= number.into() => BTreeSet::new(),
            // A new mirror starts with the next question.
            0 => BTreeSet::from([last]),
            _ => home.needed_blocks(number.into(), last, window).await?,
        };
        let mut previous_expiry = home.expiry(number).await?;
        let mut is_due = valid_until.is_some();
        for block in blocks {
            let block = header(source, block).await?;
            let Some(contents) = home.contents(&block).await? else { continue };
            let home_block = block_number(block.block.number)?;
            let expiry = home.expiry(home_block).await?;
            let differs = hash.replace(contents.hash()) != Some(contents.hash());
            is_due &= !differs;
            let renews =
                is_due && block.block.number == last && Some(expiry.saturating_sub(DAY_SECONDS)) >= valid_until;
            if differs {
                gap.lag = Some(Lag::Outdated);
            } else {
                previous_expiry = expiry;
            }
            if differs || renews {
                let previous_until = previous_expiry.min(block.timestamp.saturating_add(window));
                let times = (!is_former_copy).then_some([expiry, previous_until]);
                gap.steps.push(self.post(home_block, contents, times));
                previous_expiry = expiry;
            }
        }
        if gap.lag.is_none() && home.contents(&home.head).await?.is_some_and(|contents| Some(contents.hash()) != hash) {
            gap.lag = Some(Lag::AwaitsFinality);
        }
        Ok(gap)
    }

    /// Zero while the launch itself is not finalized.
    async fn last_final_block(&self, home: &Home<'_>) -> Result<u64, Error> {
        if is_development_chain(home.chain.chain_id()) {
            return Ok(home.head.block.number);
        }
        let last = match home.chain.finalized().await {
            Err(Error::NotFinalized) => return Ok(0),
            last => last?.block,
        };
        let total = totalStakeAtCall { quorum: 0, blockNumber: 0 };
        // An endpoint that has pruned this state fails, and the registry's history then tells.
        let is_launched =
            !matches!(probe(&self.team.source, self.registry.checker(), &total, last.hash).await, Ok(None));
        Ok(if is_launched { last.number.min(home.head.block.number) } else { 0 })
    }

    /// `times` are the expiries of the snapshot and of its predecessor.
    fn post(&self, block: u32, Contents { keys, stakes }: Contents, times: Option<[u64; 2]>) -> Step {
        let what = format!("post the {} operators of home block {block}", keys.len());
        let chain = &self.team.chain;
        match times.map(|times| times.map(U40::saturating_from)) {
            Some([own, previous]) => {
                let call = postCall { homeBlock: block, keys, stakes, validUntil: own, previousUntil: previous };
                Step::call(what, chain, self.checker, &call)
            }
            None => Step::call(what, chain, self.checker, &former::postCall { homeBlock: block, keys, stakes }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_posted_only_if_it_lasts_or_an_answer_can_name_its_blocks() {
        let kept = |asked: &[u64]| {
            Vec::from_iter(with_questions(&[100, 200, 300].into(), &asked.iter().copied().collect(), 64))
        };
        assert_eq!(kept(&[]), [300]);
        assert_eq!([35, 36, 135, 136, 200].map(|block| kept(&[block]).len()), [1, 2, 2, 3, 2]);
        assert_eq!(kept(&[299]), [200, 300]);
    }
}
