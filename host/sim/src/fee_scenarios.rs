//! Scenarios about fees, blocked accounts and full nodes, judged by what the chain and the nodes' status show.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::SolCall;
use eigenshift_chain::{Bid, Chain, TransactionRequest};
use eigenshift_engine::AvsHandle;
use eigenshift_ledger::State;
use eigenshift_ledger::settings::Policy;
use eigenshift_node::local::setup;
use eigenshift_types::{Amount, Bytes, NodeId, TaskIndex, U256};
use futures::FutureExt;
use futures::future::{LocalBoxFuture, join};
use tokio::time::{Instant, sleep};

use crate::batches::{Mined, answered_within, ask, send, until_all_vote};
use crate::cluster::limits::{ETHER, FeeSettings, Limits};
use crate::cluster::{Attack, Cluster, Operator, Order, until};
use crate::endpoint::{Endpoint, Health};
use crate::fees::{cheap_bid, send_foreign, set_base_fee};
use crate::neighbour::SecondAvs;
use crate::questions::{COSTLY, askCall};
use crate::registry;
use crate::report::{fail, required, untested};
use crate::scenarios::wait_for;
use crate::storm::{RECOVERY_TIMEOUT, isolate_all};

const ANSWERED: &str = "each question gets its answer";
const NAMES_CAUSE: &str = "status says why a node does not pay";
const SHOWS_SPENDING: &str = "status shows what the account has paid";

/// Shorter than the 45 seconds after which a leader reassigns a task with a stuck transaction.
const PROMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Covers the longest backoff of a waiting question, and one attempt.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(420);
const SMALL_FUNDS: u64 = ETHER / 20;

/// Four honest operators that aggregate in turn.
pub const CLUSTER: Attack = Attack::scripted(Policy::AfterTask);

const USUAL: FeeSettings = FeeSettings::with(Limits::gwei(50));
const FAST: FeeSettings = FeeSettings { block_interval: Duration::from_millis(250), ..USUAL };

pub struct Case {
    pub name: &'static str,
    pub settings: FeeSettings,
    play: for<'a> fn(&'a Arc<Cluster>) -> LocalBoxFuture<'a, ()>,
}

pub const CASES: &[Case] = &[
    Case { name: "fee-rise", settings: USUAL, play: |cluster| rise(cluster, 5).boxed_local() },
    Case { name: "fee-rise-fast-blocks", settings: FAST, play: |cluster| rise(cluster, 12).boxed_local() },
    Case { name: "fee-rise-restart", settings: USUAL, play: |cluster| restart(cluster).boxed_local() },
    Case {
        name: "fee-spike-small-balance",
        settings: FeeSettings::DEFAULT,
        play: |cluster| small_balance(cluster).boxed_local(),
    },
    Case {
        name: "fee-spike-daily-limit",
        settings: FeeSettings::with(Limits::daily(SMALL_FUNDS)),
        play: |cluster| spike(cluster, "day-limit:").boxed_local(),
    },
    Case {
        name: "fee-near-limit",
        settings: FeeSettings::with(Limits::gwei(5)),
        play: |cluster| near_limit(cluster).boxed_local(),
    },
    Case { name: "fee-above-limit", settings: USUAL, play: |cluster| above_limit(cluster, 150).boxed_local() },
    Case {
        name: "fee-above-limit-for-an-hour",
        settings: FeeSettings { block_interval: Duration::from_secs(12), ..USUAL },
        play: |cluster| above_limit(cluster, 300).boxed_local(),
    },
    Case {
        name: "daily-limit-reached",
        settings: FeeSettings::with(Limits::daily(ETHER / 500)),
        play: |cluster| daily_limit(cluster).boxed_local(),
    },
    Case {
        name: "costly-answer",
        settings: FeeSettings::with(Limits::daily(ETHER / 150)),
        play: |cluster| costly_answer(cluster).boxed_local(),
    },
    Case { name: "sender-blocked", settings: USUAL, play: |cluster| sender_blocked(cluster).boxed_local() },
    Case { name: "lost-while-indexing", settings: USUAL, play: |cluster| lost_while_indexing(cluster).boxed_local() },
    Case { name: "pruned-outage", settings: FAST, play: |cluster| pruned_outage(cluster).boxed_local() },
    Case {
        name: "fee-limits-differ",
        settings: FeeSettings { neighbour: Some(Limits::gwei(5)), ..USUAL },
        play: |cluster| limits_differ(cluster).boxed_local(),
    },
];

pub fn find(name: &str) -> Option<&'static Case> {
    CASES.iter().find(|case| case.name == name)
}

impl Case {
    /// Returns a summary.
    pub async fn run(&self, cluster: &Arc<Cluster>) -> String {
        until_all_vote(cluster).await;
        (self.play)(cluster).await;
        blocks(cluster, 2).await;
        for operator in &cluster.operators {
            let paid = Amount(operator.endpoint.bill().await.paid);
            until(SHOWS_SPENDING, PROMPT_TIMEOUT, || {
                let shown = operator.avs().status().spending.today;
                (shown != paid).then(|| format!("operator {} shows {shown}, and has paid {paid}", operator.number))
            })
            .await;
        }
        format!("{} passed", self.name)
    }
}

async fn blocks(cluster: &Cluster, count: u64) {
    let mut heads = cluster.chain.heads();
    let last = heads.borrow().block.number + count;
    drop(heads.wait_for(|head| head.block.number >= last).await);
}

/// Asks enough questions to give each operator a turn.
async fn ask_everybody(cluster: &Cluster) {
    ask(cluster, 4 * cluster.batch.map_or(2, |batch| batch.size)).await;
}

/// Waits until some operator broadcasts a new transaction.
async fn next_broadcast(cluster: &Cluster) {
    let start = Instant::now();
    while cluster.endpoints().all(|endpoint| endpoint.sent_after(start).is_none()) {
        if start.elapsed() > RECOVERY_TIMEOUT {
            untested("an operator sends a transaction");
        }
        sleep(Duration::from_millis(1)).await;
    }
}

/// The number of the operators' transactions that wait in the pool.
async fn pending(cluster: &Cluster) -> u64 {
    let mut pending = 0;
    for account in cluster.operators.iter().map(|operator| operator.keys.wallet.address()) {
        let next = required(cluster.chain.pending_count(account).await);
        pending += next.saturating_sub(required(cluster.chain.transaction_count(account).await));
    }
    pending
}

/// Raises the base fee before the next transaction is mined. Returns at the first block with the new fee.
async fn outprice_next(cluster: &Cluster, gwei: u64) {
    next_broadcast(cluster).await;
    set_base_fee(cluster, gwei).await;
    blocks(cluster, 1).await;
    if pending(cluster).await == 0 {
        untested("a transaction is pending when the base fee rises");
    }
}

/// Fails the run unless all nonces that the operators have used so far are mined within `count` blocks.
async fn mined_within(cluster: &Cluster, rule: &str, count: u64) {
    let used: Vec<Option<u64>> = cluster.operators.iter().map(|operator| operator.endpoint.last_nonce()).collect();
    blocks(cluster, count).await;
    for (operator, last) in cluster.operators.iter().zip(used) {
        let mined = required(cluster.chain.transaction_count(operator.keys.wallet.address()).await);
        if last >= Some(mined) {
            fail(rule, format_args!("nonce {mined} of operator {} is open after {count} blocks", operator.number));
        }
    }
}

/// Why a node does not pay. Empty if it does.
fn unpaid(avs: &AvsHandle) -> String {
    avs.status().spending.unpaid.unwrap_or_default()
}

/// Waits until at least `count` operators give `code` as their reason for not paying.
async fn until_named(cluster: &Cluster, code: &str, count: usize) {
    until(NAMES_CAUSE, PROMPT_TIMEOUT, || {
        let shown: Vec<String> = cluster.operators.iter().map(|operator| unpaid(&operator.avs())).collect();
        let named = shown.iter().filter(|why| why.starts_with(code)).count();
        (named < count).then(|| format!("expected {code} in {shown:?}"))
    })
    .await;
}

/// Describes why some operator is unhealthy, or does not pay.
fn health_issue(cluster: &Cluster) -> Option<String> {
    let mut reasons = cluster.handles().map(|avs| unpaid(&avs));
    reasons.find(|why| !why.is_empty()).or_else(|| cluster.problem())
}

/// Checks that all operators become healthy, that old and new questions are answered, and that no account is stuck.
async fn recovers(cluster: &Cluster) {
    until("a payment failure ends with its cause", RECOVERY_TIMEOUT, || health_issue(cluster)).await;
    answered_within(cluster, ANSWERED, BACKLOG_TIMEOUT).await;
    ask_everybody(cluster).await;
    answered_within(cluster, ANSWERED, PROMPT_TIMEOUT + cluster.fees.block_interval * 10).await;
    mined_within(cluster, "no nonce stays open", 2).await;
}

async fn check_no_reverts(cluster: &Cluster) {
    for operator in &cluster.operators {
        let bill = operator.endpoint.bill().await;
        if bill.reverted > 0 {
            fail("no answer reverts", format_args!("operator {}: {bill:?}", operator.number));
        }
    }
}

async fn balance(cluster: &Cluster, operator: &Operator) -> U256 {
    required(cluster.chain.balance(operator.keys.wallet.address()).await)
}

/// The base fee rises sixfold, and stays there.
async fn rise(cluster: &Cluster, max_blocks: u64) {
    const RULE: &str = "pending answers are repriced together";
    let mut balances = Vec::new();
    for operator in &cluster.operators {
        balances.push(balance(cluster, operator).await);
    }
    ask(cluster, 8).await;
    outprice_next(cluster, 6).await;
    mined_within(cluster, RULE, max_blocks).await;
    answered_within(cluster, ANSWERED, PROMPT_TIMEOUT).await;
    for (operator, before) in cluster.operators.iter().zip(balances) {
        let number = operator.number;
        let bill = operator.endpoint.bill().await;
        if bill.useless > 0 {
            fail(RULE, format_args!("operator {number}: {bill:?}"));
        }
        let debited = before - balance(cluster, operator).await;
        if debited != bill.paid {
            fail(SHOWS_SPENDING, format_args!("operator {number} has lost {debited} wei: {bill:?}"));
        }
    }
    let rebroadcasts: usize = cluster.endpoints().map(Endpoint::rebroadcasts).sum();
    if rebroadcasts > cluster.operators.len() {
        fail("a rebroadcast has a reason", format_args!("there were {rebroadcasts}"));
    }
}

/// An operator loses power after signing its first replacement. The seed selects how soon.
async fn restart(cluster: &Cluster) {
    ask(cluster, 8).await;
    let crash = async {
        let repricing = || cluster.operators.iter().find(|operator| operator.endpoint.replacements.lock().signed > 0);
        let victim = wait_for("an operator signs a replacement", repricing).await;
        sleep(cluster.fee_dice.between(Duration::ZERO, Duration::from_millis(30))).await;
        victim.end(Order::Crash).await;
    };
    join(outprice_next(cluster, 6), crash).await;
    recovers(cluster).await;
}

async fn small_balance(cluster: &Cluster) {
    for operator in &cluster.operators {
        let value = balance(cluster, operator).await - U256::from(SMALL_FUNDS);
        let transfer = TransactionRequest { value, ..TransactionRequest::call(cluster.owner.address(), Bytes::new()) };
        required(setup(&cluster.chain, &cluster.env, &operator.keys.wallet).run(&transfer).await);
    }
    spike(cluster, "no-funds:").await;
}

/// For 70 seconds, one answer costs more than [`SMALL_FUNDS`].
async fn spike(cluster: &Cluster, code: &str) {
    set_base_fee(cluster, 500).await;
    blocks(cluster, 1).await;
    ask(cluster, 4).await;
    join(until_named(cluster, code, 1), blocks(cluster, 70)).await;
    set_base_fee(cluster, 1).await;
    recovers(cluster).await;
    check_no_reverts(cluster).await;
}

/// The limit is above the gas price, but below twice the base fee.
async fn near_limit(cluster: &Cluster) {
    set_base_fee(cluster, 3).await;
    blocks(cluster, 1).await;
    ask(cluster, 4).await;
    answered_within(cluster, "a node offers up to its fee limit", PROMPT_TIMEOUT).await;
}

/// The aggregator of each task that has a transaction.
fn senders(state: &State) -> BTreeMap<TaskIndex, NodeId> {
    let submitted = state.tasks.values().filter(|task| !task.intents.is_empty());
    submitted.map(|task| (task.spec.index, task.aggregator)).collect()
}

/// The base fee exceeds all limits for `length` blocks. Some answers are pending, and more questions arrive.
async fn above_limit(cluster: &Cluster, length: u64) {
    const RULE: &str = "nobody is reassigned or accused while fees hold everybody up";
    let Some(witness) = cluster.operators.first() else { return };
    ask(cluster, 4).await;
    outprice_next(cluster, 200).await;
    let before = witness.avs().read(senders);
    for block in 0..length {
        if block % 50 == 25 {
            ask(cluster, 1).await;
        }
        blocks(cluster, 1).await;
        let now = witness.avs().read(senders);
        if before.iter().any(|(task, sender)| now.get(task) != Some(sender)) {
            fail(RULE, format_args!("the aggregators were {before:?}, and are {now:?}"));
        }
    }
    until_named(cluster, "fee-limit:", cluster.operators.len()).await;
    set_base_fee(cluster, 1).await;
    recovers(cluster).await;
    check_no_reverts(cluster).await;
    for operator in &cluster.operators {
        if operator.avs().counters().get("leader", "accused") > 0 {
            fail(RULE, format_args!("operator {} has accused a leader", operator.number));
        }
    }
}

/// Every operator uses up its daily limit.
async fn daily_limit(cluster: &Cluster) {
    ask(cluster, 120).await;
    blocks(cluster, 20).await;
    until_named(cluster, "day-limit:", cluster.operators.len()).await;
    // Receipts free a part of the limit, which may cover one more answer.
    blocks(cluster, 20).await;
}

/// One answer costs more than any operator may spend in a day.
async fn costly_answer(cluster: &Cluster) {
    const RULE: &str = "an unaffordable answer affects only its own question";
    ask_everybody(cluster).await;
    answered_within(cluster, ANSWERED, PROMPT_TIMEOUT).await;
    send(cluster, askCall { number: COSTLY }.abi_encode()).await;
    // Long enough for the costly question's second attempt.
    for _ in 0..4 {
        ask(cluster, 2).await;
        for _ in 0..25 {
            blocks(cluster, 1).await;
            if let Some(issue) = health_issue(cluster) {
                fail(RULE, format_args!("{issue}"));
            }
        }
        match Mined::read(cluster).await.unanswered() {
            0 => untested("nobody can afford an answer"),
            1 => {}
            open => fail(RULE, format_args!("{open} questions have no answer")),
        }
    }
    if cluster.operators.iter().all(|operator| operator.avs().status().spending.unaffordable.is_none()) {
        fail(NAMES_CAUSE, format_args!("no operator mentions the unaffordable answer"));
    }
}

/// Another program leaves a cheap transaction in the pool, from one operator's account.
async fn sender_blocked(cluster: &Cluster) {
    let Some(victim) = cluster.operators.last() else { return };
    let account = victim.keys.wallet.address();
    let nonce = required(cluster.chain.pending_count(account).await);
    required(send_foreign(cluster, victim, nonce, cheap_bid()).await);
    ask_everybody(cluster).await;
    until_named(cluster, "nonce-blocked:", 1).await;
    let why = unpaid(&victim.avs());
    if !why.contains(&format!("nonce {nonce}")) {
        fail(NAMES_CAUSE, format_args!("nonce {nonce} is blocked, and the node says {why:?}"));
    }
    answered_within(cluster, "a blocked node gives up its turn", PROMPT_TIMEOUT).await;
    // The node has time to cancel the answers that others have sent.
    blocks(cluster, 20).await;
    if required(cluster.chain.transaction_count(account).await) > nonce {
        fail("a node never replaces another program's transaction", format_args!("nonce {nonce} is mined"));
    }
    required(send_foreign(cluster, victim, nonce, Bid::default()).await);
    recovers(cluster).await;
    check_no_reverts(cluster).await;
}

/// The endpoints lose transactions, and cannot say that these have no receipts.
async fn lost_while_indexing(cluster: &Cluster) {
    for endpoint in cluster.endpoints() {
        endpoint.missing.lock().index = true;
        endpoint.set(Health::DropsTransactions);
    }
    ask(cluster, 4).await;
    next_broadcast(cluster).await;
    blocks(cluster, 3).await;
    cluster.set_endpoints(Health::Healthy);
    mined_within(cluster, "a lost transaction is rebroadcast without its receipt", 5).await;
    answered_within(cluster, ANSWERED, PROMPT_TIMEOUT).await;
    cluster.endpoints().for_each(|endpoint| endpoint.missing.lock().index = false);
    check_no_reverts(cluster).await;
}

/// Questions wait until no endpoint has their state. The latest state has other stakes.
async fn pruned_outage(cluster: &Cluster) {
    let Some(first) = cluster.operators.first() else { return };
    cluster.set_endpoints(Health::Pruned);
    isolate_all(cluster, true);
    // A node that still leads would read the stakes while they are recent.
    sleep(Duration::from_secs(10)).await;
    ask(cluster, 5).await;
    required(registry::raise_stake(&cluster.by_owner(), cluster.settings.registry, &first.keys).await);
    blocks(cluster, 140).await;
    isolate_all(cluster, false);
    answered_within(cluster, "a full node is enough", RECOVERY_TIMEOUT).await;
    check_no_reverts(cluster).await;
}

/// The second AVS has pending transactions when the base fee passes its limit. The first one must get past them.
async fn limits_differ(cluster: &Arc<Cluster>) {
    let second_avs = SecondAvs::start(cluster).await;
    blocks(cluster, 5).await;
    join(outprice_next(cluster, 6), second_avs.request_everywhere(0)).await;
    ask_everybody(cluster).await;
    answered_within(cluster, "one AVS's fee limit does not hold up another", PROMPT_TIMEOUT).await;
    until(NAMES_CAUSE, PROMPT_TIMEOUT, || {
        let mut handles = cluster.operators.iter().filter_map(|operator| second_avs.handle(operator));
        (!handles.any(|avs| unpaid(&avs).starts_with("fee-limit:"))).then(|| "the second AVS does not".to_owned())
    })
    .await;
    set_base_fee(cluster, 1).await;
    until("every task ends in time", RECOVERY_TIMEOUT, || second_avs.unfinished()).await;
    recovers(cluster).await;
    check_no_reverts(cluster).await;
}
