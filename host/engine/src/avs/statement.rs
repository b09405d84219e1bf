//! Joins with a join authorization (`statement`), for operators whose key is not on the node.
//!
//! The operator signs the usual join message in a wallet, up to a week in advance. The node key in the message then signs a
//! challenge and a recent block. Only the operator's message is committed to the ledger.
//! See `docs/internals/protocol.md`, "Membership".

use std::sync::Arc;

use eigenshift_chain::Chain;
use eigenshift_ledger::State;
use eigenshift_types::{B256, BlockRef, Join, NodeId, NodeKey, NodeSignature, SignedJoin, frame};

use super::join::{JoinError, Joined, Joins};
pub use crate::peers::bodies::ProvenJoin;
use eigenshift_env::cache::Cache;

use crate::peers::{approvals, messages};

/// How long a join authorization is valid, in chain time.
const LIFETIME_SECS: u64 = 7 * 24 * 3600;
/// Number of recent joins that a member remembers, so that it can resend a lost reply.
const MAX_REPEATABLE: usize = 64;

impl ProvenJoin {
    #[must_use]
    pub fn new(statement: SignedJoin, key: &NodeKey, challenge: B256, block: BlockRef, attempt: B256) -> Self {
        let unproven = Self { statement, challenge, block, attempt, proof: NodeSignature::default() };
        Self { proof: key.sign(&unproven.signed()), ..unproven }
    }

    fn signed(&self) -> Vec<u8> {
        frame::canonical(&(
            "eigenshift join proof v1",
            self.statement.join.signing_hash(),
            self.challenge,
            self.block,
            self.attempt,
        ))
    }
}

/// The join attempts that succeeded through this node: each attempt's id, and the node id that it received.
pub(super) type Admitted = Cache<(B256, NodeId), (), MAX_REPEATABLE>;

/// Checks that the block in a join authorization is canonical, and at most seven days old.
#[eigenshift_env::boxed]
pub async fn check_age(chain: &dyn Chain, join: &Join) -> Result<(), JoinError> {
    let head = chain.head().await.map_err(JoinError::not_now)?;
    let signed = chain.header_by_number(join.block.number).await.map_err(JoinError::not_now)?;
    let signed =
        signed.ok_or_else(|| JoinError::not_now("the endpoint does not have the join authorization's block"))?;
    if signed.block != join.block {
        return Err(JoinError::OldStatement("its block is not on the chain"));
    }
    if head.timestamp.saturating_sub(signed.timestamp) > LIFETIME_SECS {
        return Err(JoinError::OldStatement("it is older than seven days"));
    }
    Ok(())
}

/// Returns why a join authorization is no longer valid, if a change in the cluster has invalidated it.
fn invalidation_reason(state: &State, join: &Join) -> Option<&'static str> {
    if state.member_of(join.operator).is_some_and(|(_, current)| current.join_block() >= join.block.number) {
        return Some("the operator's current node has a newer one");
    }
    // A node's id is the index of the entry that added it. This node may not have applied that entry yet.
    (join.issuer.0 <= state.applied && !state.members.contains_key(&join.issuer))
        .then_some("the member that it names has left")
}

impl Joins {
    /// Repeats the reply to an attempt that has already succeeded. A node that has lost its disk makes a new attempt, and must not get its
    /// old id back: it could vote twice.
    pub(super) fn repeated_reply(&self, proven: &ProvenJoin) -> Option<Joined> {
        let member = |state: &State| {
            state.members.iter().find(|(_, member)| member.join == proven.statement).map(|(node, _)| *node)
        };
        let node = self.ctx.ledger.read(member)?;
        let is_same_attempt = self.admitted.contains(&(proven.attempt, node));
        is_same_attempt.then(|| self.joined(node))
    }

    /// Verifies everything except the challenge, which only its issuer can verify.
    pub(super) async fn check_statement(&self, proven: &ProvenJoin) -> Result<(), JoinError> {
        let join = &proven.statement.join;
        self.check_cluster(join)?;
        if !join.node_key.verifies(&proven.signed(), &proven.proof) {
            return Err(JoinError::BadProof);
        }
        let used = self.is_used(join).then_some("a node has already joined with it");
        if let Some(why) = used.or_else(|| self.ctx.ledger.read(|state| invalidation_reason(state, join))) {
            return Err(JoinError::OldStatement(why));
        }
        self.check_message(&proven.statement, proven.block).await?;
        check_age(self.ctx.chain.as_ref(), join).await
    }

    /// Runs at a voter: approves a new member.
    pub(super) async fn approve_statement(&self, proven: &ProvenJoin) -> Result<NodeSignature, JoinError> {
        self.check_statement(proven).await?;
        Ok(approvals::grant::<messages::ApproveStatement>(&self.ctx, proven))
    }

    /// Runs at the leader: commits the new member once a majority of voters has verified the authorization and the proof. Continues if the
    /// caller disconnects, so that the reply can be repeated.
    pub(super) async fn admit_statement(self: &Arc<Self>, proven: ProvenJoin) -> Result<Joined, JoinError> {
        if let Some(joined) = self.repeated_reply(&proven) {
            return Ok(joined);
        }
        let joins = Arc::clone(self);
        let admitting = self.ctx.spawn(async move {
            let local = joins.approve_statement(&proven);
            let approvals = approvals::collect::<messages::ApproveStatement, _>(&joins.ctx, &proven, local).await?;
            joins
                .commit_member(proven.statement, approvals)
                .await
                .inspect(|joined| joins.admitted.put((proven.attempt, joined.node), ()))
        });
        admitting.await.ok().flatten().unwrap_or_else(|| Err(JoinError::not_now("the leader is stopping")))
    }
}
