//! Compares this node's chain head with those of the other voters.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_engine_reads::pace::blocks_in;
use eigenshift_ledger::majority;
use eigenshift_types::NodePublicKey;
use futures::future::join_all;
use parking_lot::Mutex;

use super::Health;
use crate::peers::{self, messages};

/// An endpoint that lags by this many blocks is behind.
const LAG_THRESHOLD_BLOCKS: u64 = 3;
/// A node is unhealthy only if the blocks that it lacks also span this time.
const UNHEALTHY_LAG: Duration = Duration::from_secs(10);

/// Caches the chain heads that other hosts reported to any AVS on this host, so that polling does not grow with the number of AVSs that two
/// hosts share.
#[derive(Default)]
pub(crate) struct PeerHeads(Mutex<BTreeMap<(u64, NodePublicKey), PeerHead>>);

struct PeerHead {
    number: u64,
    /// When the host reported it (monotonic).
    at: Duration,
}

impl PeerHeads {
    const TTL: Duration = Duration::from_secs(1);

    /// Records a host's head block number.
    pub fn note(&self, chain_id: u64, host: NodePublicKey, number: u64, now: Duration) {
        let mut heads = self.0.lock();
        heads.retain(|_, head| now.saturating_sub(head.at) < Self::TTL);
        heads.insert((chain_id, host), PeerHead { number, at: now });
    }

    /// Returns the head that a host has reported within the last second.
    pub fn get(&self, chain_id: u64, host: NodePublicKey, now: Duration) -> Option<u64> {
        let heads = self.0.lock();
        heads.get(&(chain_id, host)).filter(|head| now.saturating_sub(head.at) < Self::TTL).map(|head| head.number)
    }
}

/// Whether an endpoint whose head is at block `own` lags behind `majority`, the block that a majority of voters has reached.
pub(super) const fn lags_behind(own: u64, majority: u64) -> bool {
    own.saturating_add(LAG_THRESHOLD_BLOCKS) <= majority
}

/// The highest block number that a majority of voters has reached. `heads` has one entry per voter, `None` if it did not reply.
fn majority_head(mut heads: Vec<Option<u64>>) -> Option<u64> {
    heads.sort_unstable_by(|a, b| b.cmp(a));
    *heads.get(majority(heads.len()) - 1)?
}

impl Health {
    /// The highest block number that a majority of voters has reached. None if too few of them reply.
    pub(super) async fn poll_majority_head(&self) -> Option<u64> {
        let ctx = &self.ctx;
        let voters = ctx.ledger.read(|state| state.voters.clone());
        let heads = voters.iter().map(async |voter| {
            if *voter == ctx.identity.node {
                return Some(ctx.chain.heads().borrow().block.number);
            }
            let chain = ctx.service.chain_id;
            let host = ctx.group.peers().get(*voter)?.key;
            if let Some(head) = self.peer_heads.get(chain, host, ctx.now()) {
                return Some(head);
            }
            let head = peers::ask::<messages::Head>(&ctx.group, *voter, &()).await.ok()?;
            self.peer_heads.note(chain, host, head, ctx.now());
            Some(head)
        });
        majority_head(join_all(heads).await)
    }

    /// Whether a majority of voters can read a source chain for the timestamp `time` of the AVS's chain. This node counts as unable.
    pub async fn majority_reads_source(&self, chain_id: u64, time: u64) -> bool {
        let ctx = &self.ctx;
        let voters = ctx.ledger.read(|state| state.voters.clone());
        let reads = |voter| async move {
            voter != ctx.identity.node
                && peers::ask::<messages::ReadsSource>(&ctx.group, voter, &(chain_id, time)).await.unwrap_or(false)
        };
        peers::poll::majority_agrees(voters, reads).await
    }

    /// Whether this node's endpoint is too far behind the block `majority` to lead or aggregate. None if it does not
    /// reply. Sends no request while the polled head keeps up.
    pub(super) async fn is_far_behind(&self, majority: u64) -> Option<bool> {
        let chain = &*self.ctx.chain;
        let polled = chain.heads().borrow().block.number;
        if !lags_behind(polled, majority) {
            return Some(false);
        }
        let head = chain.head().await.ok()?;
        let own = head.block.number;
        Some(
            lags_behind(own, majority)
                && majority.saturating_sub(own) >= blocks_in(chain, head, UNHEALTHY_LAG).await.unwrap_or(0),
        )
    }

    /// Whether this node's chain lags behind the majority of voters. If so, data that is missing at its endpoint may still exist on chain.
    pub async fn is_behind(&self) -> bool {
        let majority = self.poll_majority_head().await;
        let own = self.ctx.chain.head().await;
        own.map_or(true, |own| majority.is_some_and(|majority| lags_behind(own.block.number, majority)))
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::NodeKey;

    use super::*;

    #[test]
    fn an_endpoint_is_behind_when_it_lacks_three_blocks_that_most_voters_have() {
        assert_eq!(
            majority_head(vec![Some(7), Some(u64::MAX), Some(9)]),
            Some(9),
            "one Byzantine voter cannot move it"
        );
        assert_eq!(majority_head(vec![Some(7), None, Some(9), Some(8)]), Some(7));
        assert_eq!(majority_head(vec![Some(7), None, Some(9), None]), None);
        assert_eq!([6, 7].map(|own| lags_behind(own, 9)), [true, false]);
    }

    #[test]
    fn a_reported_chain_head_is_cached_for_one_second() {
        let heads = PeerHeads::default();
        let host = NodeKey::from_seed(&[1; 32]).public();
        let at = Duration::from_millis;
        heads.note(1, host, 70, at(500));
        assert_eq!([at(500), at(1499), at(1500)].map(|now| heads.get(1, host, now)), [Some(70), Some(70), None]);
        assert_eq!(heads.get(2, host, at(500)), None, "another chain");
        heads.note(1, NodeKey::from_seed(&[2; 32]).public(), 71, at(2000));
        assert_eq!(heads.0.lock().len(), 1, "old entries are removed");
    }
}
