//! The main job: how soon four distant operators answer questions, and what a question costs them. Prints one figure on each line.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use alloy_primitives::keccak256;
use eigenshift_testing::nodes::http::quantity;
use eigenshift_testing::nodes::{Geth, Proxy, relay};
use eigenshift_testing::process::Finished;
use eigenshift_testing::usage;

use super::rig::{Rig, SINGLE, Squares};

const OPERATOR_ROUND_TRIP: Duration = Duration::from_millis(100);
const ENDPOINT_ROUND_TRIP: Duration = Duration::from_millis(30);
/// The nodes learn the block time, and when blocks arrive.
const WARM_UP_BLOCKS: usize = 6;

struct Network {
    rig: Rig,
    endpoints: Vec<Proxy>,
    block_seconds: u64,
    /// The block of each question.
    asked_in: Vec<u128>,
}

impl Network {
    fn start(squares: Squares, block_seconds: u64) -> Self {
        let mut rig = Rig::new(Geth::OSAKA, 4);
        rig.squares = squares;
        let mut endpoints = Vec::new();
        for operator in &mut rig.operators {
            let endpoint = Proxy::start(rig.chain.geth.address());
            endpoint.set_delay(ENDPOINT_ROUND_TRIP);
            operator.rpc.clone_from(&endpoint.url);
            endpoints.push(endpoint);
            let raft = relay(operator.node.address(operator.node.ports.raft), OPERATOR_ROUND_TRIP);
            operator.node_settings = format!("raft-url = \"https://{raft}\"\n");
        }
        rig.deploy(1, SINGLE);
        rig.launch();
        rig.chain.wait_for_clock();
        let mut network = Self { rig, endpoints, block_seconds, asked_in: Vec::new() };
        // Each operator aggregates once, so all connections are open.
        network.mine(4);
        for _ in 0..WARM_UP_BLOCKS {
            network.mine(0);
        }
        network.drain();
        // Ends the line with the test's name.
        println!();
        network
    }

    /// Mines a block with so many questions, at the start of the next slot.
    fn mine(&mut self, questions: usize) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        std::thread::sleep(Duration::from_secs((now.as_secs() + 1).next_multiple_of(self.block_seconds)) - now);
        if questions == 0 {
            return self.rig.chain.mine();
        }
        self.rig.ask(questions);
        self.asked_in.extend(std::iter::repeat_n(self.rig.chain.head(), questions));
    }

    fn drain(&mut self) {
        let start = Instant::now();
        while self.rig.unanswered() > 0 {
            assert!(start.elapsed() < Duration::from_secs(300), "questions remain open");
            self.mine(0);
        }
    }

    /// Asks in so many consecutive blocks, and prints how soon the answers came.
    fn measure_answers(&mut self, blocks: usize, per_block: usize, has_pending_state: bool) {
        self.endpoints.iter().for_each(|endpoint| endpoint.set_pending_state(has_pending_state));
        let first = self.asked_in.len();
        for _ in 0..blocks {
            self.mine(per_block);
        }
        self.drain();
        let mut broadcasts = BTreeMap::new();
        for (at, raw) in self.endpoints.iter().flat_map(Proxy::take_broadcasts) {
            broadcasts.entry(keccak256(hex::decode(&raw[2..]).unwrap()).to_string()).or_insert(at);
        }
        let mut in_next_block = 0_usize;
        let mut delays = Vec::new();
        for answer in self.rig.answers() {
            let index = usize::try_from(quantity(&answer["topics"][1])).unwrap();
            if index >= first {
                let asked_in = self.asked_in[index];
                in_next_block += usize::from(quantity(&answer["blockNumber"]) == asked_in + 1);
                let broadcast = broadcasts[answer["transactionHash"].as_str().unwrap()];
                delays.push(broadcast - self.rig.chain.completed[&asked_in]);
            }
        }
        delays.sort();
        let state = if has_pending_state { "pending" } else { "no_pending" };
        let name = format!("next_block_{}s_{per_block}_{state}", self.block_seconds);
        println!("{name} {in_next_block} of {} answers", delays.len());
        println!("{name}_broadcast_median {} ms", delays[delays.len() / 2].as_millis());
        println!("{name}_broadcast_max {} ms", delays.last().unwrap().as_millis());
    }

    /// The nodes' CPU milliseconds, plugin calls and RPC requests while `work` runs.
    fn cost_of(&mut self, work: impl FnOnce(&mut Self)) -> [f64; 3] {
        let before = self.totals();
        work(self);
        let after = self.totals();
        [after[0] - before[0], after[1] - before[1], after[2]]
    }

    /// Only the requests restart at zero.
    fn totals(&self) -> [f64; 3] {
        let nodes = || self.rig.operators.iter().map(|operator| &operator.node);
        let cpu: Duration = nodes().map(|node| usage::cpu_in(&node.process.as_ref().unwrap().proc("stat"))).sum();
        let calls = nodes().map(|node| {
            let metrics = node.request(node.ports.http, "GET /metrics", "").unwrap().body;
            let line = metrics.lines().find(|line| line.starts_with("eigenshift_plugin_calls_total")).unwrap();
            line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()
        });
        let requests: u32 = self.endpoints.iter().flat_map(|endpoint| endpoint.take_counts().into_values()).sum();
        [cpu.as_secs_f64() * 1000.0, calls.sum(), requests.into()]
    }
}

#[test]
#[ignore = "a benchmark: `cargo xtask bench next-block`"]
fn answers_in_the_next_block() {
    // Each load is a number of blocks, and of questions in each.
    for (block_seconds, loads) in [(2, &[(20, 1), (20, 10), (3, 100)][..]), (12, &[(5, 1), (5, 100)])] {
        let mut network = Network::start(Squares::template(), block_seconds);
        for &(blocks, per_block) in loads {
            for has_pending_state in [true, false] {
                network.measure_answers(blocks, per_block, has_pending_state);
            }
        }
        network.rig.check_answered_once();
    }
}

fn build_template(folder: &Path, language: &str, plugin: fn(&Path, &[&str]) -> Finished) -> Squares {
    plugin(folder, &["new", "squares", "--lang", language, "--template", "onchain"]).success();
    let project = folder.join("squares");
    plugin(&project, &["build"]).success();
    Squares { component: project.join("plugin.wasm"), manifest: project.join("avs.toml"), ..Squares::template() }
}

/// Adds up the four nodes, and subtracts what they use in as much idle time.
#[test]
#[ignore = "a benchmark: `cargo xtask bench question-cost`"]
fn cost_of_a_question() {
    const BLOCKS: usize = 10;
    const PER_BLOCK: usize = 10;
    const SETTLING_BLOCKS: usize = 3;
    for language in ["rust", "go", "js", "python"] {
        let folder = tempfile::tempdir().unwrap();
        let squares = match language {
            "rust" => Squares::template(),
            "go" => build_template(folder.path(), language, crate::go::plugin),
            _ => build_template(folder.path(), language, crate::languages::plugin),
        };
        let mut network = Network::start(squares, 2);
        let start = Instant::now();
        let idle = network.cost_of(|network| (0..5).for_each(|_| network.mine(0)));
        let idle_time = start.elapsed();
        let busy = network.cost_of(|network| {
            (0..BLOCKS).for_each(|_| network.mine(PER_BLOCK));
            network.drain();
            (0..SETTLING_BLOCKS).for_each(|_| network.mine(0));
        });
        let ratio = (start.elapsed() - idle_time).div_duration_f64(idle_time);
        for (at, (name, unit)) in [("cpu", "ms"), ("calls", "calls"), ("rpc", "requests")].into_iter().enumerate() {
            let per_question = (busy[at] - idle[at] * ratio) / (BLOCKS * PER_BLOCK) as f64;
            println!("question_{language}_{name} {per_question:.1} {unit}");
        }
        network.rig.check_answered_once();
    }
}
