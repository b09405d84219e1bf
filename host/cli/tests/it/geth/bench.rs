//! What nodes request from their endpoints, and what a distant endpoint costs. Prints one figure on each line.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use eigenshift_testing::nodes::{Geth, Proxy};

use super::rig::{BATCHES_OF_16, Rig, SINGLE};

/// Starts nodes that each have their own proxy.
fn start(operators: usize, avss: usize, batch: &str, block_time: Duration) -> (Rig, Vec<Proxy>) {
    let mut rig = Rig::new(Geth::OSAKA, operators);
    let proxies: Vec<Proxy> = (0..operators).map(|_| Proxy::start(rig.chain.geth.address())).collect();
    for (operator, proxy) in rig.operators.iter_mut().zip(&proxies) {
        operator.rpc.clone_from(&proxy.url);
    }
    rig.deploy(avss, batch);
    rig.chain.wait_for_clock();
    rig.chain.block_time = block_time;
    rig.launch();
    // Ends the line with the test's name.
    println!();
    (rig, proxies)
}

/// Returns the requests of all nodes by method, since the last call.
fn take_counts(proxies: &[Proxy]) -> BTreeMap<String, u32> {
    let mut total = BTreeMap::<String, u32>::new();
    for (method, count) in proxies.iter().flat_map(Proxy::take_counts) {
        *total.entry(method).or_default() += count;
    }
    total
}

fn print_counts(name: &str, counts: &BTreeMap<String, u32>, divisor: f64, unit: &str) {
    println!("{name} {:.1} {unit}", f64::from(counts.values().sum::<u32>()) / divisor);
    for (method, count) in counts {
        println!("{name}_{method} {:.1} {unit}", f64::from(*count) / divisor);
    }
}

/// Extrapolates from ten blocks, or from `EIGENSHIFT_IDLE_BLOCKS`. A longer run also covers requests with long periods.
fn idle(avss: usize) {
    let blocks: u32 = std::env::var("EIGENSHIFT_IDLE_BLOCKS").map_or(10, |text| text.parse().unwrap());
    let (mut rig, proxies) = start(4, avss, SINGLE, Duration::from_secs(12));
    // The nodes finish starting, and learn the block time.
    rig.wait_blocks(4);
    take_counts(&proxies);
    let started = Instant::now();
    rig.wait_blocks(blocks);
    let days = started.elapsed().as_secs_f64() / 86_400.0;
    let counts: Vec<_> = proxies.iter().map(Proxy::take_counts).collect();
    let mut nodes: Vec<_> = rig.operators.iter().map(|operator| rig.led_by(operator)).zip(counts).collect();
    nodes.sort_by_key(|(led, _)| *led);
    for (role, node) in [("leader", nodes.last()), ("follower", nodes.first())] {
        let (led, counts) = node.unwrap();
        println!("rpc_idle_{avss}_{role}_leads {led} AVSs");
        print_counts(&format!("rpc_idle_{avss}_{role}"), counts, days, "requests/day");
    }
}

#[test]
#[ignore = "a benchmark: `cargo xtask bench rpc-idle-1`"]
fn idle_with_one_avs() {
    idle(1);
}

#[test]
#[ignore = "a benchmark: `cargo xtask bench rpc-idle-10`"]
fn idle_with_ten_avss() {
    idle(10);
}

/// Counts the requests of four nodes together, less those of as many idle blocks. Questions in one block share reads.
#[test]
#[ignore = "a benchmark: `cargo xtask bench rpc-questions`"]
fn requests_per_question() {
    const IDLE_BLOCKS: u32 = 10;
    const QUESTIONS: usize = 16;
    for (name, batch, per_block) in [("single", SINGLE, 1), ("batched", BATCHES_OF_16, 4)] {
        let (mut rig, proxies) = start(4, 1, batch, Duration::from_secs(1));
        rig.ask(QUESTIONS);
        rig.check_answered_once();
        rig.wait_blocks(3);
        take_counts(&proxies);
        rig.wait_blocks(IDLE_BLOCKS);
        let idle_counts = take_counts(&proxies);

        let first_block = rig.chain.head();
        for _ in 0..QUESTIONS / per_block {
            std::thread::sleep(rig.chain.block_time);
            rig.ask(per_block);
        }
        rig.check_answered_once();
        rig.wait_blocks(2);
        let blocks = u32::try_from(rig.chain.head() - first_block).unwrap();
        let mut counts = take_counts(&proxies);
        for (method, count) in &mut counts {
            *count = count.saturating_sub(idle_counts.get(method).copied().unwrap_or(0) * blocks / IDLE_BLOCKS);
        }
        print_counts(&format!("rpc_question_{name}"), &counts, QUESTIONS as f64, "requests/question");
    }
}

/// Measures one node with batches, from the questions' blocks to the block of the last answer.
#[test]
#[ignore = "a benchmark: `cargo xtask bench rpc-backlog`"]
fn backlog_throughput() {
    const QUESTIONS: usize = 640;
    let [near, distant] = [0, 100].map(|delay_ms: u64| {
        let (mut rig, proxies) = start(1, 1, BATCHES_OF_16, Duration::from_secs(1));
        rig.ask(16);
        rig.check_answered_once();
        proxies[0].set_delay(Duration::from_millis(delay_ms));
        take_counts(&proxies);
        let started = Instant::now();
        rig.ask(QUESTIONS);
        rig.until_answered();
        let rate = QUESTIONS as f64 / started.elapsed().as_secs_f64();
        let name = format!("rpc_backlog_{delay_ms}ms");
        println!("{name} {rate:.1} answers/s");
        print_counts(&format!("{name}_requests"), &take_counts(&proxies), QUESTIONS as f64, "requests/question");
        rig.check_answered_once();
        rate
    });
    println!("rpc_backlog_loss {:.0} %", 100.0 * (1.0 - distant / near));
}

/// Counts the answers that the contract accepts from four nodes in blocks of 12 seconds, while questions are waiting.
#[test]
#[ignore = "a benchmark: `cargo xtask bench answers-per-block`"]
fn answers_per_block() {
    const QUESTIONS: usize = 2560;
    const WARM_UP_BLOCKS: u32 = 3;
    const MAX_BLOCKS: usize = 8;
    for (name, batch) in [("single", SINGLE), ("batched", BATCHES_OF_16)] {
        let (mut rig, _proxies) = start(4, 1, batch, Duration::from_secs(12));
        rig.ask(QUESTIONS);
        rig.chain.wait_for_clock();
        // The questions came in quick blocks. They are confirmed now, and the nodes learn the block time again.
        rig.wait_blocks(WARM_UP_BLOCKS);
        let mut answers = Vec::new();
        while answers.len() < MAX_BLOCKS {
            let before = rig.unanswered();
            rig.wait_blocks(1);
            let after = rig.unanswered();
            // The block that empties the backlog could have held more.
            if after == 0 {
                break;
            }
            answers.push(before - after);
        }
        let total: usize = answers.iter().sum();
        assert!(total > 0, "no block was measured with answers: {} questions are open", rig.unanswered());
        println!("answers_per_block_{name} {:.1} answers/block", total as f64 / answers.len() as f64);
        println!("answers_per_block_{name}_max {} answers/block", answers.iter().max().unwrap());
        println!("answers_per_block_{name}_blocks {} blocks", answers.len());
        println!("answers_per_block_{name}_reverts {} transactions", rig.reverts());
    }
}
