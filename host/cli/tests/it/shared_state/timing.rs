//! Compares shared state with its targets, on an optimized program.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use alloy_primitives::B256;
use alloy_sol_types::SolValue;
use eigenshift_engine::status::TaskStatus;
use eigenshift_state::Checkpoint;
use eigenshift_testing::nodes::http::quantity;
use eigenshift_testing::targets::report;
use serde_json::json;

use super::points::{AVS, Answered, Asked, Points};
use crate::nodes::{OPERATORS, Workspace};

const HOLDERS: u32 = 50_000;
const EVENTS_PER_STEP: u32 = 5_000;
const STEPS: u32 = 40;

/// The price oracle, which runs on the same nodes.
const NEIGHBOUR: &str = "neighbour";

fn section(workspace: &Workspace, number: usize) -> toml::Value {
    let config: toml::Table = std::fs::read_to_string(workspace.config(number)).unwrap().parse().unwrap();
    let mut section = config["avs"][0].clone();
    section["id"] = NEIGHBOUR.into();
    section
}

/// Adds the time to the certificate for each of an AVS's newest tasks.
fn note_latencies(workspace: &Workspace, avs: &str, all: &mut BTreeMap<u32, Option<Duration>>) {
    let tasks: Vec<TaskStatus> =
        serde_json::from_value(workspace.node(1).get(&format!("/v1/avs/{avs}/tasks")).unwrap()).unwrap();
    all.extend(
        tasks
            .iter()
            .map(|task| (task.index, task.times.and_then(|times| times.certified_ms).map(Duration::from_millis))),
    );
}

fn gas_used(workspace: &Workspace, tx: B256) -> u128 {
    quantity(&workspace.chain_node.rpc("eth_getTransactionReceipt", json!([tx])).unwrap()["gasUsed"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: `cargo xtask bench timing`"]
async fn timing_of_200000_transfers_among_50000_holders() {
    let mut workspace = Points::workspace_for_start().await;
    workspace.set_program(std::env::var_os("EIGENSHIFT_OPTIMISED").expect("run `cargo xtask bench timing`").as_ref());
    (1..=OPERATORS).for_each(|number| workspace.set(number, "share-bls-key", true));
    let sections: Vec<_> = (1..=OPERATORS).map(|number| section(&workspace, number)).collect();
    let mut points = Points::start_at(workspace, HOLDERS, EVENTS_PER_STEP).await;
    for (number, section) in (1..).zip(sections) {
        points.workspace().edit(number, |config| config["avs"].as_array_mut().unwrap().push(section));
        let flags = if number == 1 { &["--bootstrap"][..] } else { &[] };
        points.workspace().command(number, &[&["avs", "add", NEIGHBOUR], flags].concat()).success();
    }

    let mut steps = BTreeMap::new();
    let mut neighbours = BTreeMap::new();
    let mut sent = 0;
    for _ in 0..STEPS {
        let before = points.checkpoint().await.root;
        points.scatter(&[EVENTS_PER_STEP]).await;
        let workspace = points.workspace();
        let probe = async || {
            sent += 1;
            workspace.command(1 + sent % OPERATORS, &["task", "send", "EUR/USD", "--avs", NEIGHBOUR]).success();
            (points.checkpoint().await.root != before).then_some(())
        };
        workspace.until("the transfers are folded", probe).await;
        note_latencies(workspace, AVS, &mut steps);
        note_latencies(workspace, NEIGHBOUR, &mut neighbours);
    }
    points.settle().await;
    let workspace = points.workspace();
    note_latencies(workspace, AVS, &mut steps);
    note_latencies(workspace, NEIGHBOUR, &mut neighbours);

    let answers = points.logs::<Answered>().await;
    let root = |answered: &Answered| Checkpoint::abi_decode(&answered.response).unwrap().root;
    let changes: Vec<_> =
        answers.windows(2).filter(|pair| root(&pair[0].1) != root(&pair[1].1)).map(|pair| &pair[1]).collect();
    let mut latencies: Vec<Duration> = changes.iter().map(|(_, answered)| steps[&answered.index].unwrap()).collect();
    latencies.sort();
    println!("{} steps; the median is certified in {:.2?}", latencies.len(), latencies[latencies.len() / 2]);
    report("the slowest step of 5,000 transfers", *latencies.last().unwrap(), Duration::from_secs(10));

    let mut latencies: Vec<Duration> = neighbours.values().flatten().copied().collect();
    latencies.sort();
    report(&format!("of {sent} tasks of another AVS, without a certificate"), sent - latencies.len(), 0);
    report("99 % of them", latencies[latencies.len() * 99 / 100], Duration::from_secs(1));

    let (answer, answered) = changes.last().unwrap();
    let (question, _) = points.logs::<Asked>().await.swap_remove(answered.index as usize);
    let gas = [question.tx, answer.tx].map(|tx| gas_used(workspace, tx));
    report(&format!("gas for asking and answering, {gas:?}"), gas.iter().sum(), 360_000);
    let proof = workspace.node(1).get(&format!("/v1/avs/{AVS}/state/{}", points.token.into_word())).unwrap();
    report("hashes in a proof", proof["proof"].as_array().unwrap().len(), 18);

    for command in ["pause", "remove"] {
        workspace.command(OPERATORS, &["avs", command, NEIGHBOUR]).success();
    }
    workspace.edit(OPERATORS, |config| drop(config["avs"].as_array_mut().unwrap().pop()));
    let root = points.checkpoint().await.root;
    points.start_successor(OPERATORS).await;
    let start = Instant::now();
    points.until_held(OPERATORS, root, 1).await;
    report("from the start of a new member until it has the map", start.elapsed(), Duration::from_secs(30));
}

/// Ten steps show the pace, because the timer sets it as long as a step fits between two firings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark: `cargo xtask bench timing`"]
async fn timing_of_catching_up() {
    const BACKLOG: u32 = 100_000;
    let mut workspace = Points::workspace_for_start().await;
    workspace.set_program(std::env::var_os("EIGENSHIFT_OPTIMISED").expect("run `cargo xtask bench timing`").as_ref());
    let mut points = Points::start_paced(workspace, HOLDERS, None).await;
    while points.transfers < BACKLOG {
        points.scatter(&[EVENTS_PER_STEP]).await;
    }
    let seconds = points.replay().await;
    println!("{BACKLOG} transfers are folded in {seconds} s of chain time");
    let projected = Duration::from_secs(seconds * 1_000_000 / u64::from(BACKLOG));
    report("a million transfers at that pace", projected, Duration::from_secs(3600));
    points.settle().await;
}
