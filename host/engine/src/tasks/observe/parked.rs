//! Recovers the observations of a question whose task the ledger has dropped.
//!
//! Operators that have signed are locked to one answer, and new observations may lead to another. So the leader asks the
//! members for the request that their signing guards hold. The observers' signatures prove it, not the member's word.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use eigenshift_engine_authority::guard::locks::Question;
use eigenshift_engine_authority::refusal::NoResponse;
use eigenshift_engine_logic::{Callbacks, Observer};
use eigenshift_engine_reads::delegations::Purpose;
use eigenshift_engine_reads::operator_sets::missing_stake;
use eigenshift_ledger::TriggerId;
use eigenshift_ledger::queue::QuestionId;
use eigenshift_types::{Address, Bytes, NodeId, OperatorSet, Quorums, TaskSpec, U256};
use futures::future::join_all;

use crate::context::AvsContext;
use crate::peers::bodies::LockState;
use crate::peers::{self, messages};
use crate::rpc::requests::RequestError;
use crate::tasks::observe::carry_over::carry_over;

/// This member's reply.
pub(crate) async fn own(ctx: &AvsContext, id: QuestionId) -> Result<LockState, RequestError> {
    let guard = ctx.authority.guard().clone();
    let question = Question::of_event(&id, ctx.service.chain_id);
    let stored = ctx.pools.io.run(move || guard.stored(&question)).await?.map_err(RequestError::not_now)?;
    if stored.is_unlocked_for(ctx.ledger.read(|state| state.bundle)) {
        return Ok(LockState::Unlocked);
    }
    Ok(stored.lock.and_then(|lock| lock.request).map_or(LockState::Empty, LockState::Signed))
}

async fn ask(
    ctx: &AvsContext,
    node: NodeId,
    account: Address,
    id: QuestionId,
) -> (Address, Result<LockState, RequestError>) {
    if node == ctx.identity.node {
        return (account, own(ctx, id).await);
    }
    (account, peers::ask::<messages::LockedRequest>(&ctx.group, node, &id).await.map_err(RequestError::from))
}

/// The request of `spec` with observations that an operator has signed an answer to. None if it needs new ones.
pub(crate) async fn signed_request(
    ctx: &AvsContext,
    logic: &dyn Callbacks,
    observer: &dyn Observer,
    trigger: &TriggerId,
    spec: &TaskSpec,
    set: &Arc<OperatorSet>,
) -> Result<Option<Bytes>, NoResponse> {
    let Some(id) = QuestionId::of_trigger(trigger, spec.reference_block.number) else { return Ok(None) };
    let mut members = ctx.counted_members(Purpose::Accept).await;
    ctx.ledger.read(|state| members.retain(|node, _| state.members.get(node).is_some_and(|member| !member.down)));
    let mut pending = Vec::new();
    for (node, member) in members {
        pending.push(ask(ctx, node, member.operator, id));
    }
    let replied = join_all(pending).await.into_iter();
    let replies: BTreeMap<_, _> = replied.filter_map(|(account, lock)| Some((account, lock.ok()?))).collect();
    let max_bytes = ctx.setting(|settings| settings.max_request_bytes as usize);
    for signed in candidates(set, &spec.quorums, &replies) {
        if signed.len() <= max_bytes
            && let Some(request) = carry_over(ctx, logic, observer, trigger, &signed, spec, set).await?
        {
            return Ok(Some(request));
        }
    }
    // The silent operators may be locked, and nobody could do without them.
    match missing_stake(set, &spec.quorums, replies.into_keys()) {
        Some(missing) => Err(NoResponse::later(format!("too few operators have said what they signed: {missing}"))),
        None => Ok(None),
    }
}

/// The signed requests, the one with the most stake first. Empty once unlocks have cleared the way for another answer.
fn candidates(set: &OperatorSet, quorums: &Quorums, replies: &BTreeMap<Address, LockState>) -> Vec<Bytes> {
    let reaches = |has: fn(Option<&LockState>) -> bool| {
        let accounts = set.operators.iter().map(|record| record.address);
        missing_stake(set, quorums, accounts.filter(|account| has(replies.get(account)))).is_none()
    };
    let is_free = reaches(|lock| matches!(lock, Some(LockState::Empty | LockState::Unlocked)));
    if is_free && !reaches(|lock| !matches!(lock, Some(LockState::Unlocked))) {
        return Vec::new();
    }
    let quorum = set.quorums.iter().position(|quorum| quorums.numbers.contains(&quorum.number)).unwrap_or_default();
    let mut stakes: BTreeMap<&[u8], U256> = BTreeMap::new();
    for record in &set.operators {
        if let (Some(LockState::Signed(request)), Some(stake)) =
            (replies.get(&record.address), record.stakes.get(quorum))
        {
            let total = stakes.entry(request.as_ref()).or_default();
            *total = total.saturating_add(stake.get());
        }
    }
    let mut ranked = Vec::from_iter(stakes);
    ranked.sort_by_key(|(_, stake)| Reverse(*stake));
    ranked.into_iter().map(|(request, _)| Bytes::copy_from_slice(request)).collect()
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::LockState::{Empty, Unlocked};
    use super::*;

    #[test]
    fn one_signer_keeps_its_request_unless_more_stake_has_another_or_has_unlocked() {
        let set = Sim::with(|_| {}).set;
        let quorums = Quorums { numbers: vec![0], thresholds: vec![67] };
        let signed = |byte: u8| LockState::Signed(vec![byte].into());
        for (locks, expected) in [
            ([signed(1), Empty, Empty, Empty], vec![1_u8]),
            ([signed(1), signed(2), signed(2), Empty], vec![2, 1]),
            ([signed(1), Unlocked, Empty, Empty], vec![1]),
            ([signed(1), signed(1), Unlocked, Unlocked], vec![1]),
            ([signed(1), Unlocked, Unlocked, Empty], vec![]),
        ] {
            let replies: BTreeMap<_, _> = set.operators.iter().map(|record| record.address).zip(locks).collect();
            let found: Vec<u8> = candidates(&set, &quorums, &replies).iter().map(|request| request[0]).collect();
            assert_eq!(found, expected, "{replies:?}");
        }
    }
}
