//! Pins the node key of each operator. A join's signature stays valid after the operator has replaced its node or retired the signing
//! account, so the ledger could otherwise revive a leaked key.

use std::collections::BTreeMap;

use eigenshift_chain::Error;
use eigenshift_types::{Address, ClusterId, CollectTree, NodeId, NodePublicKey};
use serde::{Deserialize, Serialize};

use super::Authority;
use super::candidate::Claims;
use super::pins::{Record, TermsError};
use crate::chain::delegations::{Credential, GRACE_PERIOD};

/// Four times the members that a cluster can have at once. A pin is never dropped, because forged joins could then evict it.
const MAX_PINNED_JOINS: usize = 4096;

/// A node key, and the block that orders its join among those of its operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PinnedJoin {
    key: NodePublicKey,
    block: u64,
}

impl PinnedJoin {
    /// A block beyond this node's `head` would bar the operator's later joins.
    fn new(credential: &Credential, head: u64) -> Self {
        Self { key: credential.key, block: credential.block.min(head) }
    }
}

/// What a node has pinned about one cluster, apart from its terms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PinnedCluster {
    pub id: ClusterId,
    /// Events before this block get no signature.
    pub start_block: u64,
    joins: BTreeMap<Address, PinnedJoin>,
}

impl PinnedCluster {
    fn key_of(&self, operator: Address) -> Option<NodePublicKey> {
        self.joins.get(&operator).map(|pinned| pinned.key)
    }

    /// Whether `join` may replace its operator's pin, provided that its signer acts for the operator.
    fn admits(&self, join: &Credential) -> bool {
        match self.joins.get(&join.operator) {
            Some(pinned) => pinned.key != join.key && pinned.block <= join.block,
            None => self.joins.len() < MAX_PINNED_JOINS,
        }
    }

    fn pin(&mut self, join: &Credential, head: u64) {
        if self.admits(join) {
            self.joins.insert(join.operator, PinnedJoin::new(join, head));
        }
    }
}

/// Each operator's join with the highest block, and among those the highest node id.
fn newest(members: &BTreeMap<NodeId, Credential>) -> impl Iterator<Item = (NodeId, Credential)> {
    let mut newest: BTreeMap<Address, (NodeId, Credential)> = BTreeMap::new();
    for (node, join) in members {
        if newest.get(&join.operator).is_none_or(|(_, known)| known.block <= join.block) {
            newest.insert(join.operator, (*node, *join));
        }
    }
    newest.into_values()
}

impl Authority {
    fn head_number(&self) -> u64 {
        self.own.chain.heads().borrow().block.number
    }

    fn read_cluster<T>(&self, read: impl FnOnce(&PinnedCluster) -> T) -> Result<T, TermsError> {
        let is_own = |pinned: &&PinnedCluster| pinned.id == self.own.identity.cluster;
        self.pins.read(|record| record.cluster.as_ref().filter(is_own).map(read))?.ok_or(TermsError::NotPinned)
    }

    /// The claimed start block, or the pinned one if that is later.
    pub(super) fn start_block(&self, claims: &Claims) -> u64 {
        self.read_cluster(|pinned| pinned.start_block).unwrap_or_default().max(claims.start_block)
    }

    /// Pins the start block and the members as this node first finds them. The chain cannot confirm a join whose signer has retired since.
    pub async fn pin_cluster(
        &self,
        claims: &Claims,
        members: impl FnOnce() -> BTreeMap<NodeId, Credential> + Send,
    ) -> Result<(), TermsError> {
        if !claims.is_member || self.read_cluster(|_| ()) != Err(TermsError::NotPinned) {
            return Ok(());
        }
        let id = self.own.identity.cluster;
        let mut first = PinnedCluster { id, start_block: claims.start_block, joins: BTreeMap::new() };
        newest(&members()).for_each(|(_, join)| first.pin(&join, self.head_number()));
        let lacks_pin = |record: &Record| record.cluster.as_ref().is_none_or(|pinned| pinned.id != id);
        self.pins.change(&|record| Some(Record { cluster: Some(first.clone()), ..record.filter(lacks_pin)? })).await
    }

    /// Pins the new joins among `members` whose signers act for their operators. Returns the members whose key is not pinned, each with
    /// the endpoint's error if that is the reason. A replaced key counts for a grace period, so that open tasks finish.
    #[eigenshift_env::boxed]
    pub async fn pin_joins(
        &self,
        members: &BTreeMap<NodeId, Credential>,
    ) -> Result<BTreeMap<NodeId, Option<Error>>, TermsError> {
        let new: Vec<_> =
            self.read_cluster(|pinned| newest(members).filter(|(_, join)| pinned.admits(join)).collect())?;
        let verdicts = new.iter().map(|(_, join)| self.own.delegations.is_authorized(*join));
        let verdicts = futures::future::join_all(verdicts).await;
        let mut failures = BTreeMap::new();
        for ((node, join), verdict) in new.into_iter().zip(verdicts) {
            match verdict {
                Ok(true) => self.replace_pin(&join).await?,
                Ok(false) => {}
                Err(error) => drop(failures.insert(node, error)),
            }
        }
        let now = self.now();
        let is_in_grace = |join: &Credential| {
            self.replaced_keys.get(&(join.operator, join.key)).is_some_and(|at| now < at + GRACE_PERIOD)
        };
        self.read_cluster(|pinned| {
            let counts = |join: &Credential| pinned.key_of(join.operator) == Some(join.key) || is_in_grace(join);
            let unpinned = members.iter().filter(|(_, join)| !counts(join));
            unpinned.map(|(node, _)| (*node, failures.remove(node))).collect_tree()
        })
    }

    async fn replace_pin(&self, join: &Credential) -> Result<(), TermsError> {
        if let Some(former) = self.read_cluster(|pinned| pinned.key_of(join.operator))? {
            self.replaced_keys.put((join.operator, former), self.now());
        }
        let head = self.head_number();
        let pin = |record: Option<Record>| {
            let mut record = record?;
            record.cluster.as_mut()?.pin(join, head);
            Some(record)
        };
        self.pins.change(&pin).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_replaces_only_an_earlier_one_and_a_future_block_bars_no_later_join() {
        let [old, current, future, next] = [(1, 10), (2, 20), (3, 1 << 40), (4, 31)].map(Credential::sample);
        let mut pinned = PinnedCluster { id: ClusterId(Default::default()), start_block: 0, joins: BTreeMap::new() };
        let mut key_after = |join: &Credential| {
            pinned.pin(join, 30);
            pinned.key_of(join.operator).unwrap()
        };
        let keys = [&old, &current, &old, &future, &current, &next].map(&mut key_after);
        assert_eq!(keys, [old, current, current, future, future, next].map(|join| join.key));
    }
}
