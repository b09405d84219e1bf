//! Each question gets exactly one answer on geth without archive state, judged by receipts and the contract's events.
//!
//! `EIGENSHIFT_PROGRAM` replaces the program under test, for example with that of an earlier release.

mod bench;
mod chain;
mod launch;
mod next_block;
mod refunds;
mod rig;
mod state;

use std::process::Command;
use std::time::Duration;

use eigenshift_testing::nodes::Geth;
use eigenshift_testing::nodes::http::quantity;
use eigenshift_testing::process::finish;
use eigenshift_testing::setup::chain_tools;
use eigenshift_testing::setup::workspace::Workspace;
use eigenshift_testing::wait::STEP_TIMEOUT;
use serde_json::json;

use self::chain::{ETHER, GWEI, Traffic};
use self::rig::{BATCHES_OF_4, BATCHES_OF_16, Rig, SINGLE};

/// Defines the tests `CASE::single` and `CASE::batched` for each case.
macro_rules! with_and_without_batches {
    ($($case:ident),* $(,)?) => {$(
        mod $case {
            #[test]
            #[ignore = "needs geth: `cargo xtask test geth`"]
            fn single() {
                super::$case(super::SINGLE);
            }

            #[test]
            #[ignore = "needs geth: `cargo xtask test geth`"]
            fn batched() {
                super::$case(super::BATCHES_OF_4);
            }
        }
    )*};
}

with_and_without_batches!(
    pending_answers_are_mined_within_five_blocks_of_a_sixfold_fee_rise,
    nodes_recover_from_a_spike_above_their_limits,
    a_blocked_sender_names_its_nonce_and_others_answer,
    questions_outlive_an_outage_beyond_the_state_of_a_full_node,
);

/// Starts the nodes at a base fee of 1 gwei, and checks that they answer before any fault.
fn start(mut rig: Rig, batch: &str) -> Rig {
    rig.deploy(1, batch);
    rig.chain.move_base_fee(GWEI);
    rig.launch();
    rig.ask(4);
    rig.check_answered_once();
    rig
}

fn until_all_can_pay(rig: &mut Rig) {
    rig.until("no node reports a payment failure", |rig| {
        rig.operators.iter().all(|operator| operator.unpaid().is_none())
    });
}

fn pending_answers_are_mined_within_five_blocks_of_a_sixfold_fee_rise(batch: &str) {
    const QUESTIONS: usize = 12;
    let mut rig = start(Rig::new(Geth::OSAKA, 4), batch);
    rig.ask(QUESTIONS);
    rig.chain.traffic = Traffic::Congested(GWEI);
    let transactions = if batch == BATCHES_OF_4 { QUESTIONS / 4 } else { QUESTIONS };
    rig.until("the answers are pending at the old fee", |rig| rig.pending() >= transactions);
    rig.chain.traffic = Traffic::Congested(6 * GWEI);
    rig.until("the base fee has risen", |rig| rig.chain.next_base_fee() >= 6 * GWEI);
    assert_eq!(rig.unanswered(), QUESTIONS);

    let risen_at = rig.chain.head();
    rig.chain.traffic = Traffic::Steady(6 * GWEI);
    // Slower blocks leave a busy machine time to react to each one.
    rig.chain.block_time = Duration::from_secs(3);
    rig.until_answered();
    let blocks = rig.chain.head() - risen_at;
    println!("{QUESTIONS} answers mined {blocks} blocks after the rise, {} transactions reverted", rig.reverts());
    assert!(blocks <= 5);
    rig.check_answered_once();
}

fn nodes_recover_from_a_spike_above_their_limits(batch: &str) {
    // Pays for 250,000 gas during the spike, which is less than the gas limit of any answer.
    const BUDGET: u128 = ETHER / 100;
    let mut rig = Rig::new(Geth::OSAKA, 4);
    rig.operators[0].settings = "max-spending-per-day = \"0.01 ether\"";
    rig.operators[1].settings = rig.operators[0].settings;
    rig.operators[2].balance = BUDGET;
    rig.operators[3].settings = "max-fee-per-gas = \"20 gwei\"";
    let mut rig = start(rig, batch);
    rig.chain.move_base_fee(40 * GWEI);
    rig.ask(8);
    rig.until("a node cannot afford an answer", |rig| {
        rig.operators[..3].iter().any(|operator| operator.unpaid().is_some())
    });
    rig.wait_blocks(8);
    for (operator, cause) in rig.operators.iter().zip(["day-limit:", "day-limit:", "no-funds:", "fee-limit:"]) {
        // A node that has had no turn may have nothing to report.
        assert!(operator.unpaid().is_none_or(|unpaid| unpaid.starts_with(cause)), "expected {cause}");
    }
    assert_eq!(rig.unanswered(), 8, "a node has exceeded its limit");

    rig.chain.move_base_fee(GWEI);
    rig.ask(4);
    until_all_can_pay(&mut rig);
    rig.check_answered_once();
    for operator in &rig.operators {
        let balance = quantity(&rig.chain.rpc("eth_getBalance", json!([operator.account, "latest"])));
        assert!(operator.balance - balance <= BUDGET, "{} has spent too much", operator.account);
    }
}

fn a_blocked_sender_names_its_nonce_and_others_answer(batch: &str) {
    let mut cast = Command::new(chain_tools::install(&Workspace::find().unwrap()).unwrap().cast);
    let mut rig = start(Rig::new(Geth::OSAKA, 4), batch);
    let account = rig.operators[1].account;
    let nonce = quantity(&rig.chain.rpc("eth_getTransactionCount", json!([account, "latest"])));
    // Another program uses the node's account, and offers half of the base fee.
    cast.args(["mktx", "--rpc-url", rig.chain.geth.url(), "--private-key", rig.operators[1].key.as_str()]);
    cast.args(["--gas-limit", "21000", "--gas-price", "0.5gwei", "--priority-gas-price", "10"]);
    let raw = finish(cast.arg(account.to_string()), STEP_TIMEOUT).success();
    let foreign = rig.chain.rpc("eth_sendRawTransaction", json!([raw.trim()]));

    // Each node gets a turn, with batches too.
    rig.ask(16);
    rig.until("the node names the nonce", |rig| {
        let unpaid = rig.operators[1].unpaid().unwrap_or_default();
        unpaid.starts_with("nonce-blocked:") && unpaid.contains(&format!("nonce {nonce}"))
    });
    rig.ask(4);
    rig.until_answered();
    rig.until("the node has withdrawn its answers", |rig| {
        rig.chain.pending(account).iter().all(|transaction| transaction["input"] == "0x")
    });
    let is_kept = rig.chain.pending(account).iter().any(|transaction| transaction["hash"] == foreign);
    assert!(is_kept, "the node has replaced another program's transaction");

    rig.chain.move_base_fee(GWEI / 4);
    until_all_can_pay(&mut rig);
    rig.ask(4);
    rig.check_answered_once();
}

fn questions_outlive_an_outage_beyond_the_state_of_a_full_node(batch: &str) {
    let mut rig = start(Rig::new(Geth::OSAKA, 4), batch);
    for operator in &mut rig.operators {
        operator.node.kill();
    }
    rig.ask(5);
    let account = rig.operators[0].account;
    let old_balance = json!([account, format!("{:#x}", rig.chain.head())]);
    // With the current stakes, this operator would certify an answer alone, and the contract would refuse it.
    rig.set_stake(0, account, 10_000);
    rig.chain.traffic = Traffic::Idle;
    for _ in 0..140 {
        rig.chain.mine();
    }
    let refusal = rig.chain.geth.rpc("eth_getBalance", old_balance).unwrap_err().to_string();
    assert!(refusal.contains("historical state"), "{refusal}");

    for operator in &mut rig.operators {
        operator.node.start(&[]);
    }
    rig.ask(3);
    rig.check_answered_once();
}

fn gas_per_answer(client: &'static Geth, batch: &str) -> u128 {
    let mut rig = Rig::new(client, 4);
    // Wait for all signatures, because each missing one costs gas.
    rig.operators[0].settings = "[avs.cluster]\nwindow = \"10s\"";
    rig.deploy(1, batch);
    rig.launch();
    rig.ask(16);
    rig.check_answered_once();
    rig.receipts().map(|receipt| quantity(&receipt["gasUsed"])).sum::<u128>() / 16
}

#[test]
#[ignore = "needs geth: `cargo xtask test geth`"]
fn batches_save_gas_under_osaka_and_the_newest_fork() {
    for (fork, client) in [("Osaka", Geth::OSAKA), ("Amsterdam and Bogota", Geth::NEWEST_FORK)] {
        let single = gas_per_answer(client, SINGLE);
        let batched = gas_per_answer(client, BATCHES_OF_16);
        println!("gas per answer under {fork}: {single} alone, {batched} in a batch of 16");
        assert!(batched < single);
    }
}
