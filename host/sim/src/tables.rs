//! Scenarios on a registry with operator tables. The chain determines a question's table (rule 3 of the signing guard).

use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::{SolCall, SolValue};
use eigenshift_chain::Chain;
use eigenshift_ledger::command::CreateTask;
use eigenshift_ledger::settings::Policy;
use eigenshift_ledger::{Command, TriggerId};
use eigenshift_types::{EventLog, SigningDomain, TaskSpec, keccak256};
use tokio::time::{Instant, sleep};

use crate::cluster::{Attack, BLOCK_INTERVAL, Cluster, Operator, Order};
use crate::endpoint::Health;
use crate::questions::{self, Request, Response, askCall};
use crate::report::{fail, untested};
use crate::{registry, storm};

pub const SCENARIO_PREFIX: &str = "table-";
/// A certificate needs three of them.
pub const OPERATORS: u64 = 4;
pub const CLUSTER: Attack = Attack { has_tables: true, ..Attack::scripted(Policy::Sticky) };

/// Longer than any run, in seconds. A table that must expire is backdated.
pub const MAX_STALENESS: u32 = 3600;
/// Enough to confirm a question, create its task and sign it.
pub const SIGNING_TIME: Duration = Duration::from_secs(15);
/// In seconds. Longer than [`SIGNING_TIME`].
const SHORT_LIFETIME: u32 = 25;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);

/// One question's table expires while it is partly signed, and another question is asked under that stale table.
pub async fn expires(cluster: Arc<Cluster>) {
    cluster.settled().await;
    let expiring = publish(&cluster, SHORT_LIFETIME).await;
    let leader = leader(&cluster).number;
    let set_two_followers = |health: Health| {
        let followers = cluster.operators.iter().filter(|operator| operator.number != leader);
        followers.take(2).for_each(|operator| operator.endpoint.set(health));
    };
    set_two_followers(Health::Stateless);
    let (partly_signed, _) = ask(&cluster, 1).await;
    sleep(Duration::from_secs(SHORT_LIFETIME.into()) + BLOCK_INTERVAL * 2).await;
    // With two locks, a certificate needs an operator that repeats its answer under another table.
    if signers(&cluster, &partly_signed, expiring).len() != 2 {
        untested("two operators sign before the table expires");
    }
    set_two_followers(Health::Healthy);
    let (late, _) = ask(&cluster, 2).await;
    sleep(SIGNING_TIME).await;

    publish(&cluster, MAX_STALENESS).await;
    let after_next = publish(&cluster, MAX_STALENESS).await;
    for request in [&partly_signed, &late] {
        until_answered(&cluster, request).await;
        check_unsigned(&cluster, request, after_next);
    }
    check_unsigned(&cluster, &late, expiring);
}

/// The leader creates a genuine task, but names a later table, which the contract would accept too.
pub async fn chosen_by_leader(cluster: Arc<Cluster>) {
    cluster.settled().await;
    publish(&cluster, MAX_STALENESS).await;
    let (first, _) = ask(&cluster, 1).await;
    until_answered(&cluster, &first).await;
    let leader = leader(&cluster);
    let avs = leader.avs();
    let template = avs.read(|state| state.tasks.get(&first.index).map(|task| task.spec.clone()));
    let Some(template) = template else { untested("the ledger keeps an answered task") };

    avs.stop();
    let (request, event) = ask(&cluster, 2).await;
    let other = publish(&cluster, MAX_STALENESS).await;
    let Ok(Some(header)) = cluster.chain.header_by_hash(event.block.hash).await else {
        untested("the question's block is known")
    };
    // All tables have the same rows, and so the same operator set.
    let spec = TaskSpec {
        index: request.index,
        request: request.abi_encode().into(),
        reference_block: event.block,
        reference_time: header.timestamp,
        table_time: Some(other),
        ..template
    };
    let trigger = TriggerId::of_event(cluster.service.chain_id, &event);
    if let Err(error) = avs.propose(&Command::creating(CreateTask { trigger, spec, submits: true }, 0)).await {
        untested(&format!("the ledger accepts the leader's task: {error}"));
    }
    drop(avs);
    sleep(SIGNING_TIME).await;
    check_unsigned(&cluster, &request, other);

    // The node restarts as an honest one.
    leader.end(Order::Kill).await;
    until_answered(&cluster, &request).await;
    check_unsigned(&cluster, &request, other);
}

pub fn leader(cluster: &Cluster) -> &Operator {
    cluster.operator(storm::leader(cluster).unwrap_or_else(|| untested("somebody leads")))
}

/// Publishes a table that expires in `lifetime` seconds. Returns its reference timestamp.
pub async fn publish(cluster: &Cluster, lifetime: u32) -> u32 {
    let age = MAX_STALENESS - lifetime;
    let published = registry::publish_table(&cluster.by_owner(), cluster.settings.registry, age, MAX_STALENESS).await;
    published.unwrap_or_else(|error| untested(&format!("a table is published: {error}")))
}

pub async fn ask(cluster: &Cluster, number: u64) -> (Request, EventLog) {
    let receipt = cluster.send(askCall { number }.abi_encode()).await;
    let mut events = receipt.into_iter().flat_map(|receipt| receipt.logs);
    let asked = events.find_map(|event| Some((questions::asked(&event)?, event)));
    asked.unwrap_or_else(|| untested("a question is asked"))
}

/// The numbers of the operators that have signed a question's answer under a table.
fn signers(cluster: &Cluster, request: &Request, table: u32) -> Vec<u64> {
    let response = Response { question: request.index, task: request.index, value: questions::value(request) };
    let domain = SigningDomain::of(&cluster.settings.registry, Some(table));
    let digest = domain.signed_digest(keccak256(response.abi_encode())).to_string();
    let has_signed = |operator: &&Operator| cluster.truth.digests_of(&operator.id().to_string()).contains(&digest);
    cluster.operators.iter().filter(has_signed).map(|operator| operator.number).collect()
}

fn check_unsigned(cluster: &Cluster, request: &Request, table: u32) {
    let signers = signers(cluster, request, table);
    if !signers.is_empty() {
        fail(
            "honest operators sign only under the table that the chain determines",
            format_args!("{signers:?} have signed {request:?} under table {table}"),
        );
    }
}

pub async fn until_answered(cluster: &Cluster, request: &Request) {
    let start = Instant::now();
    while start.elapsed() < ANSWER_TIMEOUT {
        if cluster.is_answered(request.index).await.unwrap_or_default() {
            return;
        }
        sleep(BLOCK_INTERVAL).await;
    }
    fail("each question gets its answer", format_args!("{request:?} has none after {ANSWER_TIMEOUT:?}"));
}
