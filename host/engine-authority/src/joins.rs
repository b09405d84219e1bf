//! Pins the node key of each operator. A join's signature stays valid after the operator has replaced its node, so the ledger could
//! otherwise revive a leaked key.
//!
//! A pin does not depend on whether the operator has retired the account that signed its join. Otherwise a node that was offline until
//! then would refuse an observer that its leader accepts.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_engine_reads::delegations::{Credential, GRACE_PERIOD, Purpose};
use eigenshift_types::{Address, ClusterId, CollectTree, Join, NodeId, NodePublicKey};
use serde::{Deserialize, Serialize};

use super::Authority;
use super::candidate::Claims;
use super::pins::{Record, TermsError};
use super::refusal::NoResponse;

/// Four times the members that a cluster can have at once.
const MAX_PINNED_JOINS: usize = 4096;
/// Beyond this many pins, those of former operators are dropped. That of a registered operator never is: forged joins could evict it.
const EVICTION_THRESHOLD: usize = MAX_PINNED_JOINS / 4 * 3;

/// A node key, and the block that orders its join among those of its operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PinnedJoin {
    key: NodePublicKey,
    block: u64,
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

    fn admits(&self, join: &Credential) -> bool {
        match self.joins.get(&join.operator) {
            Some(pinned) => pinned.key != join.key && pinned.block <= join.block,
            None => self.joins.len() < MAX_PINNED_JOINS,
        }
    }

    fn pin(&mut self, join: &Credential, head: u64) {
        if self.admits(join) {
            let former = self.joins.get(&join.operator).map_or(0, |pinned| pinned.block);
            // A block beyond the head would bar the operator's later joins.
            self.joins.insert(join.operator, PinnedJoin { key: join.key, block: join.block.min(head).max(former) });
        }
    }

    fn is_crowded(&self) -> bool {
        self.joins.len() > EVICTION_THRESHOLD
    }

    /// Keeps the pins of `operators`. Returns `None` if that changes nothing.
    fn without_others(mut self, operators: &BTreeSet<Address>) -> Option<Self> {
        let before = self.joins.len();
        self.joins.retain(|operator, _| operators.contains(operator));
        (self.joins.len() < before).then_some(self)
    }
}

/// Each operator's join with the highest node id. `members` may include former ones.
fn newest(members: &BTreeMap<NodeId, Credential>) -> impl Iterator<Item = (&NodeId, &Credential)> {
    let mut operators = BTreeSet::new();
    members.iter().rev().filter(move |(_, join)| operators.insert(join.operator))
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
    pub(crate) fn start_block(&self, claims: &Claims) -> u64 {
        self.read_cluster(|pinned| pinned.start_block).unwrap_or_default().max(claims.start_block)
    }

    /// Pins the start block and the members as this node first finds them.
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
        newest(&members()).for_each(|(_, join)| first.pin(join, self.head_number()));
        let lacks_pin = |record: &Record| record.cluster.as_ref().is_none_or(|pinned| pinned.id != id);
        self.pins.change(&|record| Some(Record { cluster: Some(first.clone()), ..record.filter(lacks_pin)? })).await
    }

    /// Once there are many pins, drops those of accounts that are neither registered nor `members`. Where registration is open, an attacker
    /// could otherwise use up the pins by joining and leaving.
    #[eigenshift_env::boxed]
    pub async fn evict_pins(&self, claims: &Claims, members: &BTreeMap<NodeId, Credential>) -> Result<(), NoResponse> {
        if !self.read_cluster(PinnedCluster::is_crowded)? {
            return Ok(());
        }
        let quorums = self.pins.requirement(&claims.terms.quorums).await?.quorums;
        let set = self.newest_set(&quorums, claims).await?;
        let registered = set.operators.iter().map(|record| record.address);
        let kept = registered.chain(members.values().map(|join| join.operator)).collect_tree();
        let evict = |record: Option<Record>| {
            let record = record?;
            Some(Record { cluster: Some(record.cluster?.without_others(&kept)?), ..record })
        };
        Ok(self.pins.change(&evict).await?)
    }

    /// Whether this node has pinned a later join of the same operator.
    pub fn is_superseded(&self, join: &Join) -> bool {
        let is_later = |pinned: &PinnedJoin| pinned.key != join.node_key && pinned.block > join.block.number;
        self.read_cluster(|pinned| pinned.joins.get(&join.operator).is_some_and(is_later)) == Ok(true)
    }

    /// Pins the new joins among `members`, and returns the members whose keys do not count. A replaced key counts for a grace period, so
    /// that open tasks finish.
    #[eigenshift_env::boxed]
    pub async fn pin_joins(&self, members: &BTreeMap<NodeId, Credential>) -> Result<BTreeSet<NodeId>, TermsError> {
        let mut new: BTreeMap<NodeId, Credential> = self.read_cluster(|pinned| {
            newest(members).filter(|(_, join)| pinned.admits(join)).map(|(node, join)| (*node, *join)).collect_tree()
        })?;
        // Anybody can sign a join as a delegate.
        let unauthorized = self.own.reads.delegations.uncounted(&new, Purpose::Accept).await;
        new.retain(|node, _| !unauthorized.contains_key(node));
        let now = self.now();
        let pin = |record: Option<Record>| {
            let mut record = record?;
            let pinned = record.cluster.as_mut()?;
            for join in new.values() {
                if let Some(former) = pinned.key_of(join.operator).filter(|_| pinned.admits(join)) {
                    self.replaced_keys.put((join.operator, former), now);
                }
                pinned.pin(join, self.head_number());
            }
            Some(record)
        };
        if !new.is_empty() {
            self.pins.change(&pin).await?;
        }
        let is_in_grace = |join: &Credential| {
            self.replaced_keys.get(&(join.operator, join.key)).is_some_and(|at| now < at + GRACE_PERIOD)
        };
        self.read_cluster(|pinned| {
            let counts = |join: &Credential| pinned.key_of(join.operator) == Some(join.key) || is_in_grace(join);
            members.iter().filter(|(_, join)| !counts(join)).map(|(node, _)| *node).collect_tree()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A join of the same operator for each seed of a key, and block.
    fn sample((seed, block): (u8, u64)) -> Credential {
        let signed = eigenshift_testing::ledger::Sim::empty().join(0, Default::default());
        let mut join = Credential::of(&signed, &signed.join.service, signed.join.cluster_id).unwrap();
        join.key = eigenshift_types::NodeKey::from_seed(&[seed; 32]).public();
        join.operator = Address::ZERO;
        join.block = block;
        join
    }

    #[test]
    fn a_join_replaces_only_an_earlier_one_and_a_future_block_bars_no_later_join() {
        let [old, current, future, next] = [(1, 10), (2, 20), (3, 1 << 40), (4, 31)].map(sample);
        let mut pinned = PinnedCluster { id: ClusterId(Default::default()), start_block: 0, joins: BTreeMap::new() };
        let mut key_after = |join: &Credential| {
            pinned.pin(join, 30);
            pinned.key_of(join.operator).unwrap()
        };
        let keys = [&old, &current, &old, &future, &current, &next].map(&mut key_after);
        assert_eq!(keys, [old, current, current, future, future, next].map(|join| join.key));
    }

    #[test]
    fn former_operators_make_room_and_a_registered_one_keeps_its_pin() {
        let [old, current] = [(1, 10), (2, 20)].map(sample);
        let of = |account: usize| {
            let mut join = current;
            join.operator = Address::left_padding_from(&account.to_be_bytes());
            join
        };
        let mut pinned = PinnedCluster { id: ClusterId(Default::default()), start_block: 0, joins: BTreeMap::new() };
        (0..MAX_PINNED_JOINS).for_each(|account| pinned.pin(&of(account), 30));
        let newcomer = of(MAX_PINNED_JOINS);
        assert!(pinned.is_crowded() && !pinned.admits(&newcomer));

        let registered = BTreeSet::from([current.operator, newcomer.operator]);
        let pinned = pinned.without_others(&registered).unwrap();
        assert!(pinned.admits(&newcomer) && !pinned.admits(&old) && !pinned.is_crowded());
        assert_eq!(pinned.without_others(&registered), None);
    }
}
