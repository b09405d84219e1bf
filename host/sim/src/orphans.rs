//! An `AvsBase` contract accepts no answer from an orphaned block, and still accepts a late one. The cluster is that of `tally`.

use std::time::Duration;

use alloy_sol_types::{SolCall, SolEvent};
use eigenshift_chain::calls::try_call;
use eigenshift_chain::deploy::send_and_wait;
use eigenshift_chain::{Chain, SignedTransaction, TransactionRequest, Wallet};
use eigenshift_engine::RequestKind;
use eigenshift_env::sim::Dice;
use eigenshift_ledger::{State, Task};
use eigenshift_types::avs_base::{Answered, Asked, Envelope, answerCall};
use eigenshift_types::{B256, BlockRef, Bytes, EventLog, OperatorSet, U256};
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::cluster::{BLOCK_INTERVAL, Cluster, Operator};
use crate::contract::logs;
use crate::endpoint::Health;
use crate::notes::{CHECKPOINT_BYTES, advanceCall, decode, levelCall, resetStateCall, setLevelCall};
use crate::report::{fail, note, required, untested};
use crate::tally::{FINALITY_DEPTH, ask, count, reorganise};

/// For this many blocks, a contract can read a block's hash. The development chain has no EIP-2935.
const HASH_HISTORY_BLOCKS: u64 = 256;
/// Leaves more than an attempt's time in which the contract accepts no certificate that operators may sign.
pub const SLOW_FINALITY_DEPTH: u64 = HASH_HISTORY_BLOCKS + 100;
/// Covers the longest backoff after an outage, and a few attempts.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(450);
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The chain takes timestamps from the clock, so a block can be replaced by one with the same timestamp only within its second.
/// This leaves the rest of that second to the reorg.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_millis(600);
/// How many questions a run may ask until one is certified in time.
const MAX_TRIES: usize = 8;
/// Keeps scheduled blocks out of that second.
const PAUSED_BLOCK_INTERVAL: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug)]
pub enum Script {
    /// The orphaned answer is offered right after the reorg.
    OfferedAtOnce,
    /// It is offered again when the chain has forgotten the block's hash. Until then, no operator can send a transaction.
    OfferedLate,
    /// There is no reorg. All endpoints are down until the chain has forgotten the hash, from before or after the certificate.
    Outage,
    /// The same, but the block is not yet final when the outage ends.
    OutageBeforeFinality,
}

impl Script {
    /// Returns the run's summary.
    pub async fn run(self, cluster: &Cluster, dice: &Dice) -> String {
        match self {
            Self::OfferedAtOnce => {
                for _ in 0..3 {
                    let Orphan { index, offers: [offer, _], .. } = orphan(cluster, dice).await;
                    send_offer(cluster, index, &offer).await;
                    cluster.set_endpoints(Health::Healthy);
                    judge(cluster).await;
                }
            }
            Self::OfferedLate => offer_late(cluster, dice).await,
            Self::Outage | Self::OutageBeforeFinality => {
                outage(cluster, true).await;
                outage(cluster, false).await;
            }
        }
        format!("canonical answers: {}", count(cluster).await)
    }
}

/// A certified answer to a question whose block was replaced.
struct Orphan {
    index: u32,
    /// The number of the question's block.
    asked_in: u64,
    /// Not bound to a block.
    digest: B256,
    /// A third party's transactions with the certificate. Each would have succeeded on the old branch.
    offers: [SignedTransaction; 2],
}

/// Returns while no operator can send a transaction, so that the question stays open.
async fn orphan(cluster: &Cluster, dice: &Dice) -> Orphan {
    for _ in 0..MAX_TRIES {
        required(cluster.chain.set_block_interval(PAUSED_BLOCK_INTERVAL));
        let orphan = Box::pin(replace_block(cluster, dice)).await;
        required(cluster.chain.set_block_interval(BLOCK_INTERVAL));
        if let Some(orphan) = orphan {
            return orphan;
        }
        cluster.set_endpoints(Health::Healthy);
        judge(cluster).await;
    }
    untested("a reorg replaces a certified question's block, and keeps the question and the timestamp")
}

/// Asks a question, waits for its certificate, and replaces its block with one that sets another level. `None` if that takes too long.
async fn replace_block(cluster: &Cluster, dice: &Dice) -> Option<Orphan> {
    let chain = &cluster.chain;
    let third_party = funded_wallet(cluster).await;
    required(cluster.send(resetStateCall { firstBlock: 0 }.abi_encode()).await);
    let index = count(cluster).await;
    let nonce = required(chain.transaction_count(cluster.owner.address()).await);
    let (level_nonce, question_nonce) = if dice.once_in(2) { (nonce, nonce + 1) } else { (nonce + 1, nonce) };
    let set_level = |next| prepare(cluster, &cluster.owner, level_nonce, setLevelCall { next }.abi_encode());
    let old_level = set_level(2 * nonce).await;
    let new_level = set_level(2 * nonce + 1).await;
    let question = prepare(cluster, &cluster.owner, question_nonce, advanceCall {}.abi_encode()).await;

    let second = required(chain.mine_now().await).timestamp;
    while required(chain.mine_now().await).timestamp == second {
        sleep(POLL_INTERVAL * 10).await;
    }
    let parent = cluster.head().number;
    required(chain.send(&old_level).await);
    required(chain.send(&question).await);
    let old = required(chain.mine_now().await);
    let (task, set) = certified(cluster, index, CERTIFICATE_TIMEOUT).await?;
    let envelope = Envelope::decode(&task.spec.request)?;
    let certificate = task.certificates.values().next()?;
    let response = certificate.payload.clone();
    let digest = envelope.digest(cluster.service.chain_id, B256::ZERO, &response);
    if let Some(number) = ask_finality(cluster, index, digest).await {
        let what = format_args!("operator {number} has signed for question {index}, in the newest block");
        fail("no operator calls a block final early", what);
    }
    let proof = cluster.proof(&set, certificate, old.block).await?;
    let call = answerCall { question: envelope.question.clone(), response, proof }.abi_encode();
    let offers = [prepare(cluster, &third_party, 0, call.clone()).await, prepare(cluster, &third_party, 1, call).await];
    if dice.once_in(2) {
        // The old branch gets the aggregator's transaction, if that is pending by now.
        required(chain.mine_now().await);
    }

    cluster.set_endpoints(Health::ReadOnly);
    // The first block of a new branch has only pending transactions, so one reorg frees the nonces and the next mines them.
    reorganise(cluster, parent, true).await;
    required(chain.send(&new_level).await);
    required(chain.send(&question).await);
    required(chain.reorganise(cluster.head().number - parent).await);

    let asked_in = old.block.number;
    let new = required(chain.header_by_number(asked_in).await)?;
    let is_asked = |(_, asked): &(EventLog, Asked)| asked.question == envelope.question;
    let has_bitten = new.timestamp == old.timestamp
        && events(cluster).await.iter().any(is_asked)
        && !is_level_at(cluster, new.block, &certificate.payload).await;
    note(format_args!("block {asked_in} is replaced; only the state differs for question {index}: {has_bitten}"));
    has_bitten.then_some(Orphan { index, asked_in, digest, offers })
}

async fn offer_late(cluster: &Cluster, dice: &Dice) {
    let Orphan { index, asked_in, digest, offers: [first, second] } = orphan(cluster, dice).await;
    // The block's number is thus final while ledgers may still have the orphaned task.
    for _ in 0..FINALITY_DEPTH {
        required(cluster.chain.mine_now().await);
    }
    let ask_for_orphan = async || {
        if let Some(number) = ask_finality(cluster, index, digest).await {
            let what = format_args!("operator {number} has signed for question {index}");
            fail("no orphaned response gets a finality certificate", what);
        }
    };
    ask_for_orphan().await;
    send_offer(cluster, index, &first).await;
    let mut are_requests_valid = false;
    while cluster.head().number <= asked_in + HASH_HISTORY_BLOCKS {
        ask_for_orphan().await;
        if !are_requests_valid && let Some(canonical) = certified_digest(cluster, index).await {
            are_requests_valid = ask_finality(cluster, index, canonical).await.is_some();
        }
        sleep(BLOCK_INTERVAL * 4).await;
    }
    send_offer(cluster, index, &second).await;
    if !are_requests_valid {
        untested("an operator signs the same request for the canonical response");
    }
    cluster.set_endpoints(Health::Healthy);
    judge(cluster).await;
}

/// Only a finality certificate can answer the question afterwards.
async fn outage(cluster: &Cluster, is_certified: bool) {
    let index = count(cluster).await;
    cluster.set_endpoints(if is_certified { Health::ReadOnly } else { Health::Dead });
    let asked_in = ask(cluster, 1).await;
    if is_certified && certified(cluster, index, ANSWER_TIMEOUT).await.is_none() {
        untested("an answer is certified before the outage");
    }
    cluster.set_endpoints(Health::Dead);
    while cluster.head().number <= asked_in + HASH_HISTORY_BLOCKS {
        sleep(BLOCK_INTERVAL).await;
    }
    if required(cluster.is_answered(index).await) {
        untested("an outage delays an answer");
    }
    note(format_args!("the outage ends"));
    cluster.set_endpoints(Health::Healthy);
    judge(cluster).await;
}

async fn funded_wallet(cluster: &Cluster) -> Wallet {
    let wallet = Wallet::random(&cluster.env).unwrap_or_else(|_| untested("a third party has a key"));
    let value = U256::from(10).pow(U256::from(18));
    let transfer = TransactionRequest { value, ..TransactionRequest::call(wallet.address(), Bytes::new()) };
    required(cluster.by_owner().run(&transfer).await);
    wallet
}

/// Signs a call of the contract. Ends the run as untested if the call would revert now.
async fn prepare(cluster: &Cluster, wallet: &Wallet, nonce: u64, call: Vec<u8>) -> SignedTransaction {
    let request = TransactionRequest::call(cluster.service.service_manager, call);
    required(cluster.chain.prepare(wallet, &request, nonce, 0).await)
}

/// Mines a transaction with the orphaned answer, and judges what the contract has made of it.
async fn send_offer(cluster: &Cluster, index: u32, offer: &SignedTransaction) {
    let receipt = required(send_and_wait(&cluster.chain, &cluster.env, offer, ANSWER_TIMEOUT).await);
    note(format_args!("block {} has the orphaned answer to question {index}", receipt.block.number));
    check_answers(cluster).await;
    if required(cluster.is_answered(index).await) {
        untested("the orphaned answer is offered while its question is open");
    }
}

/// Waits until a ledger has a certificate for a question.
async fn certified(cluster: &Cluster, index: u32, timeout: Duration) -> Option<(Task, OperatorSet)> {
    let deadline = Instant::now() + timeout;
    let find = |state: &State| {
        let task = state.tasks.get(&index).filter(|task| !task.certificates.is_empty())?;
        Some((task.clone(), state.sets.get(&task.spec.set_digest)?.clone()))
    };
    loop {
        let found = cluster.handles().find_map(|avs| avs.read(find));
        if found.is_some() || Instant::now() >= deadline {
            return found;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn certified_digest(cluster: &Cluster, index: u32) -> Option<B256> {
    let (task, _) = certified(cluster, index, Duration::ZERO).await?;
    let response = &task.certificates.values().next()?.payload;
    Some(Envelope::decode(&task.spec.request)?.digest(cluster.service.chain_id, B256::ZERO, response))
}

/// The aggregator of a question asks the others for a finality certificate. Returns an operator that has signed. With the
/// aggregator's own signature, that one meets the threshold.
async fn ask_finality(cluster: &Cluster, index: u32, digest: B256) -> Option<u64> {
    let (aggregator, id) = cluster.handles().find_map(|avs| {
        let node = avs.identity().node;
        let id = avs.read(|state| state.tasks.get(&index).filter(|task| task.aggregator == node).map(Task::id))?;
        Some((avs, id))
    })?;
    let body = json!([{ "task": id, "digests": [digest], "final_for": cluster.service.service_manager }]).to_string();
    let request = async |operator: &Operator| {
        let node = Some(operator.handle()?.identity().node).filter(|node| *node != aggregator.identity().node)?;
        let kind = RequestKind::SignBatch.name();
        let reply = aggregator.group().ask(node, kind, body.clone().into(), REPLY_TIMEOUT).await.ok()?;
        serde_json::from_slice::<Value>(&reply).ok()?.get("signed").map(|_| operator.number)
    };
    join_all(cluster.operators.iter().map(&request)).await.into_iter().flatten().next()
}

/// Waits until each question has an answer, and checks the answers. It reads only the chain.
async fn judge(cluster: &Cluster) {
    let deadline = Instant::now() + ANSWER_TIMEOUT;
    for index in 0..count(cluster).await {
        while !required(cluster.is_answered(index).await) {
            if Instant::now() >= deadline {
                fail("each question gets its answer", format_args!("{index} has none after {ANSWER_TIMEOUT:?}"));
            }
            sleep(BLOCK_INTERVAL).await;
        }
    }
    check_answers(cluster).await;
}

async fn check_answers(cluster: &Cluster) {
    let questions = events::<Asked>(cluster).await;
    for (_, Answered { index, response }) in events(cluster).await {
        let Some((log, _)) = questions.iter().find(|(_, asked)| asked.index == index) else {
            untested("the chain has the question of each answer")
        };
        if !is_level_at(cluster, log.block, &response).await {
            let what = format_args!("question {index} of block {} has {response}", log.block.number);
            fail("each accepted answer equals the canonical state at its question's block", what);
        }
    }
}

async fn is_level_at(cluster: &Cluster, block: BlockRef, response: &[u8]) -> bool {
    let level = required(try_call(&cluster.chain, cluster.service.service_manager, levelCall {}, block.hash).await);
    let level = level.unwrap_or_else(|| untested("the contract has a level"));
    response.get(CHECKPOINT_BYTES..) == Some(levelCall::abi_encode_returns(&level).as_slice())
}

/// The contract's events of one kind on the canonical chain.
async fn events<E: SolEvent>(cluster: &Cluster) -> Vec<(EventLog, E)> {
    let head = cluster.head().number;
    let logs = required(logs(&cluster.chain, cluster.service.service_manager, vec![E::SIGNATURE_HASH], head).await);
    logs.into_iter().filter_map(|log| decode(&log).map(|event| (log, event))).collect()
}
