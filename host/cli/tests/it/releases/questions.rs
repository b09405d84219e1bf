//! Data directories with unfinished work. Each has two answered questions, and two that are certified but still open.

use std::path::Path;

use eigenshift_testing::nodes::Node;
use eigenshift_testing::process::alone;
use eigenshift_testing::releases::{self, Release};
use eigenshift_testing::test_each_release;
use serde_json::{Value, json};

use super::ecdsa::{Avs, Plugin};
use super::node::Member;
use super::{current, includes, pack, raise, read_json, unpack};

struct Case {
    archive: &'static str,
    plugin: Plugin,
    /// Asks two questions, and keeps their answers off the chain.
    leave_open: fn(&mut Avs),
    end: fn(&mut Node),
}

const WAITING: Case =
    Case { archive: "waiting-questions.tar.gz", plugin: Plugin::Squares, leave_open: refuse_answers, end: Node::stop };
const BATCH: Case =
    Case { archive: "pending-batch.tar.gz", plugin: Plugin::BatchedSquares, leave_open: hold_batch, end: Node::kill };
const SOURCE_CHAIN: Case =
    Case { archive: "source-chain.tar.gz", plugin: Plugin::Attestor, leave_open: refuse_answers, end: Node::kill };
const OPERATOR_SET: Case =
    Case { archive: "operator-set.tar.gz", plugin: Plugin::SlowSquares, leave_open: refuse_answers, end: Node::kill };

/// No answer reaches the contract, so the questions wait for another attempt.
fn refuse_answers(avs: &mut Avs) {
    avs.block_answers(true);
    avs.ask(2);
    avs.until("all tasks are certified", || avs.member.tasks().iter().filter(|task| task["signed"] == 1).count() == 4);
    // The attempts expire after a minute. Mining meanwhile would only enlarge the frozen chain.
    avs.member.until("two questions wait", || avs.member.status()["questions"]["waiting"] == 2);
}

/// The node sends a batch that is never mined.
fn hold_batch(avs: &mut Avs) {
    let answers = avs.answers();
    assert_eq!(answers[0], answers[1], "the first answers did not share a transaction");
    // A running node could get its batch into one of the next blocks.
    avs.member.node.stop();
    avs.ask(2);
    avs.chain.mine();
    avs.chain.hold_transactions();
    avs.start(&[]);
    avs.member.until("one pending transaction has both answers", || {
        let submitting = avs.member.tasks().iter().filter(|task| task["phase"] == "submitting").count();
        submitting == 2 && avs.chain.rpc("txpool_status", json!([]))["pending"] == "0x1"
    });
}

pub fn pick(object: &Value, fields: &[&str]) -> Value {
    Value::Object(fields.iter().map(|field| ((*field).to_owned(), object[*field].clone())).collect())
}

/// What stays the same in all attempts of the tasks.
fn tasks(member: &Member) -> Value {
    let fields = ["index", "event_tx", "reference_block", "quorums", "certificates", "signed"];
    member.tasks().iter().map(|task| pick(task, &fields)).collect()
}

/// What stays the same while the two questions are open.
fn state(member: &Member) -> Value {
    let status = member.status();
    let questions = member.get("questions");
    let open = questions["open"].as_array().into_iter().flatten();
    let open: Value = open.map(|question| pick(question, &["id", "tx", "task"])).collect();
    let finalized: Value = member.tasks().into_iter().filter(|task| task["phase"] == "finalized").collect();
    json!({
        "cluster": pick(&status, &["cluster_id", "service", "settings"]),
        "bundle": status["bundles"]["active"],
        "queue": pick(&status["questions"], &["deadline_ms", "waiting"]),
        "open": open,
        "finalized": finalized,
        "tasks": tasks(member),
    })
}

fn freeze(case: &Case) {
    let _alone = alone();
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let mut avs = Avs::new(&releases::program("eigenshift"), folder, case.plugin);
    avs.release("1.0.0", "release.wasm", &[]);
    avs.bootstrap();
    avs.ask(2);
    avs.until_answered(2);
    (case.leave_open)(&mut avs);
    let state = state(&avs.member);
    assert!(state["tasks"].as_array().unwrap().iter().all(|task| task["signed"] == 1), "{state:#}");
    std::fs::write(folder.join("state.json"), state.to_string()).unwrap();
    (case.end)(&mut avs.member.node);
    let mut files = vec!["data", "release.wasm", "state.json"];
    files.extend(folder.join("join.json").exists().then_some("join.json"));
    for (chain, file) in avs.chains() {
        // A later attempt reads the chain at its question's block.
        chain.save_with_history(&folder.join(file));
        files.push(file);
    }
    pack(folder, &files, &Release::selected().frozen().join(case.archive));
}

/// Loads the chains, and continues their clocks where they stopped: deadlines count in the chain's time.
pub fn restore_chains(avs: &Avs, folder: &Path) {
    let chains = avs.chains();
    for (chain, file) in &chains {
        chain.load(&folder.join(file));
    }
    let time = chains.iter().map(|(chain, _)| chain.time()).max().unwrap();
    for (chain, _) in &chains {
        chain.rpc("evm_setTime", json!([time]));
    }
}

fn completes(release: Release, case: &Case) {
    let _alone = alone();
    let temporary = unpack(release, case.archive);
    let folder = temporary.path();
    let mut avs = Avs::new(current(), folder, case.plugin);
    restore_chains(&avs, folder);
    avs.chain.hold_transactions();
    avs.start(&[]);
    let mut before = read_json(&folder.join("state.json"));
    raise(release, &mut before["cluster"]["settings"]);
    // A new leader may still be applying its log.
    avs.member.until(&format!("the node has the state {before:#}"), || includes(&state(&avs.member), &before));
    let settings = avs.member.command(&["cluster", "settings", "--toml"]).success();
    assert_eq!(settings.contains("publisher-threshold = 2"), case.plugin.publishers().len() == 2, "{settings}");
    assert_eq!(avs.answers().len(), 2);

    avs.block_answers(false);
    avs.member.command(&["task", "retry"]).success();
    avs.until_answered(4);
    let now = tasks(&avs.member);
    assert!(includes(&now, &before["tasks"]), "a task or a certificate was replaced: {now:#}\n{before:#}");

    avs.ask(2);
    avs.until_answered(6);
    avs.member.node.stop();
}

#[test]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
fn leaves_waiting_questions() {
    freeze(&WAITING);
}

test_each_release!(V0_3.., waiting_questions_are_answered);

fn waiting_questions_are_answered(release: Release) {
    completes(release, &WAITING);
}

#[test]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
fn leaves_a_pending_batch() {
    freeze(&BATCH);
}

test_each_release!(V0_3.., the_answers_in_a_pending_batch_reach_the_chain);

fn the_answers_in_a_pending_batch_reach_the_chain(release: Release) {
    completes(release, &BATCH);
}

#[test]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
fn leaves_questions_of_a_source_chain() {
    freeze(&SOURCE_CHAIN);
}

test_each_release!(V0_3.., waiting_questions_of_a_source_chain_are_answered);

fn waiting_questions_of_a_source_chain_are_answered(release: Release) {
    completes(release, &SOURCE_CHAIN);
}

#[test]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
fn leaves_questions_of_an_operator_set() {
    freeze(&OPERATOR_SET);
}

test_each_release!(V0_4.., a_node_with_a_slow_bundle_two_publishers_and_a_delegated_join_answers_its_waiting_questions);

fn a_node_with_a_slow_bundle_two_publishers_and_a_delegated_join_answers_its_waiting_questions(release: Release) {
    completes(release, &OPERATOR_SET);
}
