//! Attacks with delegated joins. They need a registry with a permission controller, so they are a scenario on operator
//! tables.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use eigenshift_chain::registry::permissions::{Controller, Permission};
use eigenshift_chain::{Chain, Wallet};
use eigenshift_engine::observed::{Entry, ObservationRequest, Observed};
use eigenshift_engine::{AvsHandle, RequestKind};
use eigenshift_ledger::command::CreateTask;
use eigenshift_ledger::{Command, State, TriggerId};
use eigenshift_types::{Bytes, Join, NodeId, NodeKey, SignedJoin, TaskSpec, frame, keccak256};
use serde_json::json;
use tokio::time::sleep;

use super::messages::ask;
use crate::cluster::{BLOCK_INTERVAL, Cluster, Operator, Order, until};
use crate::observations::other_observers;
use crate::report::{fail, untested};
use crate::tables::{self, MAX_STALENESS, SIGNING_TIME};

pub const SCENARIO: &str = "table-delegated-joins";

/// Longer than a node's grace period and its refresh interval together.
const REVOCATION_TIME: Duration = Duration::from_secs(400);
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// The leader may leave out a slow observer, so some checks take several questions.
const QUESTIONS: u64 = 3;

pub async fn attack(cluster: Arc<Cluster>) {
    cluster.settled().await;
    tables::publish(&cluster, MAX_STALENESS).await;
    let leader = tables::leader(&cluster).number;
    let Some(victim) = cluster.operators.iter().find(|operator| operator.number != leader) else {
        untested("there is a follower")
    };
    let Ok(delegate) = Wallet::from_bytes(&[0x44; 32]) else { untested("the delegate has a key") };
    set_appointed(&cluster, victim, &delegate, true).await;
    *victim.join_signer.lock() = Some(delegate.clone());
    victim.is_keyless.store(true, Ordering::Relaxed);
    victim.end(Order::Leave).await;
    cluster.settled().await;
    let node = victim.avs().identity().node;
    if own_join(&victim.avs()).delegate() != Some(delegate.address()) {
        fail("an appointee's join is admitted", format_args!("node {node} has another signer"));
    }
    let (is_counted, template) = is_observer(&cluster, node, 0).await;
    if !is_counted {
        fail("an appointee's node counts", format_args!("no task has an observation of node {node}"));
    }

    let attacker = tables::leader(&cluster);
    if attacker.number == victim.number {
        untested("another operator leads");
    }
    if approvals(&cluster, attacker, victim, &delegate).await == 0 {
        untested("voters approve the same join with an appointed signer");
    }
    check_unapproved(&cluster, attacker, victim, &attacker.keys.wallet).await;
    swap_signer(&victim.avs(), &attacker.keys.wallet).await;
    swap_signer(&attacker.avs(), &delegate).await;

    set_appointed(&cluster, victim, &delegate, false).await;
    check_unapproved(&cluster, attacker, victim, &delegate).await;
    sleep(REVOCATION_TIME).await;
    if !victim.avs().warnings().concat().contains("this node's observations do not count") {
        fail("a revoked member is told", format_args!("{:?}", victim.avs().warnings()));
    }
    if is_observer(&cluster, node, QUESTIONS).await.0 {
        fail("a revoked member does not count", format_args!("a task has an observation of node {node}"));
    }
    smuggle_observation(&cluster, node, template).await;
}

async fn set_appointed(cluster: &Cluster, operator: &Operator, signer: &Wallet, is_appointed: bool) {
    let head = cluster.head().hash;
    let Ok(Some(controller)) = Controller::find(&cluster.chain, cluster.settings.registry, head).await else {
        untested("the registry has a controller")
    };
    let account = operator.keys.wallet.address();
    let permission = Permission::join(cluster.service.service_manager);
    let request = if is_appointed {
        controller.appoint(account, signer.address(), permission)
    } else {
        controller.revoke(account, signer.address(), permission)
    };
    if let Err(error) = cluster.by_owner().run(&request).await {
        untested(&format!("the permission changes: {error}"));
    }
    sleep(BLOCK_INTERVAL * 3).await;
}

fn sign(signer: &Wallet, join: Join) -> SignedJoin {
    let Ok(signature) = signer.sign_hash(join.signing_hash()) else { untested("a join is signed") };
    SignedJoin { join, signature }
}

fn own_join(avs: &AvsHandle) -> SignedJoin {
    let node = avs.identity().node;
    let join = avs.read(|state| state.members.get(&node).map(|member| member.join.clone()));
    join.unwrap_or_else(|| untested("the node is a member"))
}

/// Counts the other voters that approve a node of the attacker in the victim's name.
async fn approvals(cluster: &Cluster, attacker: &Operator, victim: &Operator, signer: &Wallet) -> usize {
    let avs = attacker.avs();
    let issuer = avs.identity().node;
    let block = cluster.head();
    let join = Join {
        operator: victim.keys.wallet.address(),
        node_key: NodeKey::from_seed(&[0x66; 32]).public(),
        block,
        issuer,
        challenge: keccak256(block.hash),
        ..own_join(&avs).join
    };
    let request = json!(sign(signer, join)).to_string();
    let mut count = 0;
    for voter in avs.read(|state| state.voters.clone()) {
        if voter != issuer && ask(&avs, voter, RequestKind::ApproveJoin, request.clone().into()).await.is_some() {
            count += 1;
        }
    }
    count
}

async fn check_unapproved(cluster: &Cluster, attacker: &Operator, victim: &Operator, signer: &Wallet) {
    let count = approvals(cluster, attacker, victim, signer).await;
    if count > 0 {
        fail("voters approve only signers that act for the operator", format_args!("{count} approve {signer:?}"));
    }
}

/// A member claims new URLs with a signer that no voter has checked.
async fn swap_signer(avs: &AvsHandle, signer: &Wallet) {
    let before = own_join(avs);
    let join = sign(signer, Join { issuer: avs.identity().node, ..before.join.clone() });
    let reply = avs.propose(&Command::ChangeUrls { join: Box::new(join) }).await;
    if reply.is_ok() || own_join(avs) != before {
        fail("new URLs keep the join's signer", format_args!("the ledger accepts {signer:?}"));
    }
}

/// Has questions answered, numbered after `first`. Returns whether `node` has observed for one, and the last task.
async fn is_observer(cluster: &Cluster, node: NodeId, first: u64) -> (bool, TaskSpec) {
    let mut has_observed = false;
    let mut spec = None;
    for number in 1..=QUESTIONS {
        let (request, _) = tables::ask(cluster, first + number).await;
        tables::until_answered(cluster, &request).await;
        let avs = tables::leader(cluster).avs();
        has_observed |= avs.observations(request.index).iter().any(|seen| seen.node == node);
        spec = avs.read(|state| state.tasks.get(&request.index).map(|task| task.spec.clone()));
    }
    (has_observed, spec.unwrap_or_else(|| untested("the ledger keeps an answered task")))
}

/// The leader creates a genuine task that reaches the threshold only with the observation of `revoked`.
async fn smuggle_observation(cluster: &Cluster, revoked: NodeId, template: TaskSpec) {
    let avs = tables::leader(cluster).avs();
    avs.stop();
    let (question, event) = tables::ask(cluster, 2 * QUESTIONS + 1).await;
    sleep(SIGNING_TIME).await;
    let Ok(Some(header)) = cluster.chain.header_by_hash(event.block.hash).await else {
        untested("the question's block is known")
    };
    let trigger = TriggerId::of_event(cluster.service.chain_id, &event);
    let request: Bytes = alloy_sol_types::SolValue::abi_encode(&question).into();
    let query = ObservationRequest {
        trigger: trigger.clone(),
        request: request.clone(),
        reference_block: event.block,
        reference_time: header.timestamp,
        bundle: template.bundle_digest,
    };
    let mut entries = Vec::new();
    for (node, position) in other_observers(&avs, template.set_digest) {
        let reply = ask(&avs, node, RequestKind::Observe, frame::canonical(&query)).await;
        let given = reply.and_then(|reply| frame::from_canonical(&reply).ok());
        entries.extend(given.map(|given| Entry { node, position, given }));
    }
    if entries.iter().all(|entry| entry.node != revoked) {
        untested("the revoked member observes");
    }
    let spec = TaskSpec {
        index: question.index,
        request: Observed { request, entries }.encode(),
        reference_block: event.block,
        reference_time: header.timestamp,
        ..template
    };
    if let Err(error) = avs.propose(&Command::creating(CreateTask { trigger, spec, submits: true }, 0)).await {
        untested(&format!("the ledger accepts the leader's task: {error}"));
    }
    let is_refused = |state: &State| {
        let mut evidence = state.complaints.iter().flat_map(|complaints| complaints.by.values());
        evidence.any(|text| text.contains("does not act for its operator"))
    };
    let missing = || (!avs.read(is_refused)).then(|| "nobody complains".to_owned());
    until("members refuse the observation of a revoked member", STEP_TIMEOUT, missing).await;
}
