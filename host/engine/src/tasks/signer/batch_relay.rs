//! Carries a learner's batch to an outbound-only member, which connects only to voters.
//!
//! The voter in between is not trusted: the aggregator signs its request, and verifies the signature in the reply.

use eigenshift_ledger::State;
use eigenshift_types::{Identity, NodeId, NodeKey, NodePublicKey, frame};

use crate::peers::bodies::{BatchEntry, BatchReply, RelayedBatch};
use crate::peers::{self, messages};
use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::signer::batch_signer::BatchSigner;

/// Separates these signatures from all others of a node key.
const DOMAIN: &str = "eigenshift relayed batch v1";

fn message(identity: Identity, to: NodeId, entries: &[BatchEntry]) -> Vec<u8> {
    frame::canonical(&(DOMAIN, identity.cluster, identity.epoch, to, entries))
}

impl RelayedBatch {
    pub fn new(own: Identity, key: &NodeKey, to: NodeId, entries: &[BatchEntry]) -> Self {
        Self { aggregator: own.node, to, entries: entries.to_vec(), signature: key.sign(&message(own, to, entries)) }
    }

    fn is_signed_by(&self, own: Identity, key: NodePublicKey) -> bool {
        key.verifies(&message(own, self.to, &self.entries), &self.signature)
    }
}

/// The voters through which `own` must reach `to`. Empty if it can call that member itself.
pub(crate) fn relays(state: &State, own: NodeId, to: NodeId) -> Vec<NodeId> {
    if !state.is_outbound_only(to) || state.voters.contains(&own) {
        return Vec::new();
    }
    let is_up = |voter: &NodeId| state.members.get(voter).is_some_and(|member| !member.down);
    state.voters.iter().copied().filter(is_up).collect()
}

/// Signs a batch that is addressed to this node, and forwards any other.
pub(crate) async fn serve(signer: &BatchSigner, from: NodeId, batch: RelayedBatch) -> Result<BatchReply, RequestError> {
    let ctx = &signer.ctx;
    let own = ctx.identity.node;
    if batch.to == own {
        let key = ctx.ledger.read(|state| state.members.get(&batch.aggregator).map(|member| *member.key()));
        if !key.is_some_and(|key| batch.is_signed_by(ctx.identity, key)) {
            return Err(RequestCode::Malformed.error("the batch's aggregator has not signed the request"));
        }
        return signer.sign_via(from, batch.aggregator, &batch.entries).await;
    }
    if from != batch.aggregator || !ctx.ledger.read(|state| relays(state, from, batch.to).contains(&own)) {
        return Err(RequestCode::NotNow.error("only voters relay, from a learner to an outbound-only member"));
    }
    Ok(peers::ask_within::<messages::RelayBatch>(&ctx.group, batch.to, &batch, signer.timeout()).await?)
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;
    use eigenshift_types::join::OUTBOUND_RAFT_URL;
    use eigenshift_types::{B256, ClusterId, Epoch};

    use super::*;

    #[test]
    fn only_a_learner_needs_a_relay_and_only_to_an_outbound_only_member() {
        let mut state = Sim::with(|_| {}).state().clone();
        let nodes: Vec<NodeId> = state.members.keys().copied().collect();
        let [voter, dead_voter, learner, outbound] = nodes[..] else { panic!("{nodes:?}") };
        state.voters = [voter, dead_voter].into();
        state.members.get_mut(&dead_voter).unwrap().down = true;
        state.members.get_mut(&outbound).unwrap().join.join.raft_url = OUTBOUND_RAFT_URL.to_owned();
        assert_eq!(relays(&state, learner, outbound), [voter]);
        assert!(relays(&state, voter, outbound).is_empty());
        assert!(relays(&state, learner, voter).is_empty());
    }

    #[test]
    fn a_relay_cannot_change_a_request() {
        let own = Identity { node: NodeId(1), cluster: ClusterId::default(), epoch: Epoch(0) };
        let key = NodeKey::from_seed(&[1; 32]);
        let batch = RelayedBatch::new(
            own,
            &key,
            NodeId(2),
            &[BatchEntry { task: (0, 0), digests: vec![B256::ZERO], final_for: None }],
        );
        let changed = RelayedBatch { entries: Vec::new(), ..batch.clone() };
        let redirected = RelayedBatch { to: NodeId(3), ..batch.clone() };
        assert_eq!(
            [batch, changed, redirected].map(|batch| batch.is_signed_by(own, key.public())),
            [true, false, false]
        );
    }
}
