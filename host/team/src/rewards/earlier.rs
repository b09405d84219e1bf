//! Finds the AVS's earlier submissions, because the coordinator charges again for an identical one.
//!
//! Each submission raises the AVS's nonce in the coordinator. Bisecting on the nonce finds their blocks in few requests. Unlike a scan, it
//! also notices an endpoint that has lost their events, or has not indexed them yet.

use alloy_sol_types::{SolCall, SolEvent};
use eigenshift_chain::source::search;
use eigenshift_chain::{Chain, Error, Header, LogFilter};
use eigenshift_types::{B256, BlockRef, EventLog, U256};

use super::coordinator::EARLY_START;
use super::day::Day;
use super::error::RewardsError;
use super::history::blocks_around;
use super::plan::{Plan, Terms};
use crate::calls::{self as abi, OperatorDirectedOperatorSetRewardsSubmissionCreated as Created};

/// A submission for the plan's operator set and token.
pub(super) struct Earlier {
    pub(super) tx: B256,
    pub(super) block: u64,
    pub(super) from: Day,
    pub(super) to: Day,
    pub(super) description: String,
}

impl Earlier {
    fn of(log: &EventLog, terms: &Terms) -> Result<Option<Self>, Error> {
        if log.topics.first() != Some(&Created::SIGNATURE_HASH) {
            return Ok(None);
        }
        let Created { set, submission, .. } = Created::decode_raw_log(log.topics.iter().copied(), &log.data)
            .map_err(|_| Error::Malformed("a submission's event cannot be decoded".to_owned()))?;
        if set.avs != terms.operator_set.avs || set.id != terms.operator_set.id || submission.token != terms.token {
            return Ok(None);
        }
        let start = u64::from(submission.start);
        let to = Day::containing(start + u64::from(submission.duration.saturating_sub(1)));
        Ok(Some(Self {
            tx: log.tx,
            block: log.block.number,
            from: if submission.description.ends_with(EARLY_START) { to } else { Day::containing(start) },
            to,
            description: submission.description,
        }))
    }

    pub(super) fn overlaps(&self, plan: &Plan) -> bool {
        plan.segments.iter().any(|segment| segment.from <= self.to && self.from <= segment.to)
    }
}

/// Returns the number of the AVS's submissions, of all kinds, after a block.
pub(super) async fn nonce(source: &dyn Chain, terms: &Terms, at: B256) -> Result<U256, RewardsError> {
    let call = abi::submissionNonceCall { avs: terms.operator_set.avs };
    match source.call(terms.rewards_coordinator, call.abi_encode().into(), at).await {
        // Before its deployment, the coordinator replies nothing, or is a proxy that reverts.
        Ok(reply) => Ok(U256::try_from_be_slice(&reply).unwrap_or_default()),
        Err(Error::Reverted(_)) => Ok(U256::ZERO),
        Err(error) => Err(RewardsError::of_history(terms.source_chain_id, error)),
    }
}

/// Returns the submissions since the start of the period, oldest first. Older ones cannot overlap it, because a submission is made after
/// its last day. Blocks that are not finalized count too. `head_nonce` is the [`nonce`] at `head`.
pub(super) async fn find(
    source: &dyn Chain,
    terms: &Terms,
    head: Header,
    head_nonce: U256,
) -> Result<Vec<Earlier>, RewardsError> {
    let start = blocks_around(source, terms.from.start(), None, head).await?;
    let first = start.before.unwrap_or(start.after).block;
    let mut found = Vec::new();
    let mut ranges = vec![((first, nonce(source, terms, first.hash).await?), (head.block, head_nonce))];
    while let Some(((low, low_nonce), (high, high_nonce))) = ranges.pop() {
        if low_nonce == high_nonce {
            continue;
        }
        let blocks = high.number.saturating_sub(low.number);
        if blocks <= 1 {
            found.extend(in_block(source, terms, high).await?);
            continue;
        }
        let block = search::header(source, low.number + blocks / 2).await?.block;
        let middle = (block, nonce(source, terms, block.hash).await?);
        ranges.push((middle, (high, high_nonce)));
        ranges.push(((low, low_nonce), middle));
    }
    Ok(found)
}

async fn in_block(source: &dyn Chain, terms: &Terms, block: BlockRef) -> Result<Vec<Earlier>, RewardsError> {
    let chain_id = terms.source_chain_id;
    let filter =
        LogFilter { address: terms.rewards_coordinator, topics0: Vec::new(), from: block.number, to: block.number };
    let logs = source.logs(&filter).await.map_err(|error| RewardsError::of_history(chain_id, error))?;
    // The event of every kind of submission names the AVS.
    let avs = terms.operator_set.avs.into_word();
    let names_avs =
        |log: &EventLog| log.topics.contains(&avs) || log.data.chunks(32).any(|word| word == avs.as_slice());
    if !logs.iter().any(|log| log.block == block && names_avs(log)) {
        let why = format!("block {} has a submission of the AVS, but not its event", block.number);
        return Err(RewardsError::MissingHistory { chain_id, why });
    }
    let mut found = Vec::new();
    for log in &logs {
        found.extend(Earlier::of(log, terms)?);
    }
    Ok(found)
}
