//! `eigenshift plugin test` takes a question through the real contract, and names the cause of each mistake.

use std::net::TcpListener;
use std::path::Path;

use alloy_sol_types::SolValue;
use eigenshift_chain::EthereumOptions;
use eigenshift_chain::ethereum::anvil::{self, AnvilNode, AnvilOptions};
use eigenshift_env::Env;
use eigenshift_node::Curve;
use eigenshift_node::local::{deploy_registry, setup};
use eigenshift_testing::{anvil_program, components, root};
use eigenshift_types::{U256, keccak256};
use tempfile::TempDir;

use crate::author::{failed, plugin};

/// A contract without the base.
const SQUARES: &str = "plugins/onchain-squares/contracts/out/Squares.json";

const QUESTION: &str = "[[question]]\nname = \"twelve\"\nargs = [12]\n";

/// Bugs of the plugin `test-faults` that both a question and `--tx` find, each with its cause.
const MISTAKES: [(&str, &str); 6] = [
    ("wrong-digest", "the digests differ: the plugin signs 0x"),
    ("swapped-arguments", "swapped arguments 1 and 2 of answer("),
    ("wrong-selector", "no function with the selector 0x01020304"),
    ("missing-argument", "does not match answer("),
    ("wrong-response", "WrongTask(expected 0, given 1)"),
    ("trap-in-on-task-request", "plugin-trap"),
];

fn project(component: &str, artifact: &str, tasks: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    std::fs::copy(components().join(format!("{component}.wasm")), path("plugin.wasm")).unwrap();
    std::fs::copy(components().join(format!("{component}.avs.toml")), path("avs.toml")).unwrap();
    std::fs::copy(root().join(artifact), path("Artifact.json")).unwrap();
    std::fs::write(path("contract.toml"), "artifact = \"Artifact.json\"\n").unwrap();
    std::fs::write(path("tasks.toml"), tasks).unwrap();
    folder
}

fn replace(file: &Path, from: &str, to: &str) {
    let text = std::fs::read_to_string(file).unwrap();
    assert!(text.contains(from), "{text}");
    std::fs::write(file, text.replacen(from, to, 1)).unwrap();
}

/// Sets the default in `avs.toml`, because some callbacks see no other configuration.
fn with_bug(bug: &str) -> TempDir {
    let folder = project("test-faults", SQUARES, QUESTION);
    replace(&folder.path().join("avs.toml"), "default = \"\"", &format!("default = {bug:?}"));
    folder
}

/// Expects the test to fail with this cause, and returns its output.
fn assert_found(folder: &TempDir, words: &[&str], cause: &str) -> String {
    let finished = plugin(folder.path(), words);
    failed(&finished, "tasks-failed");
    assert!(finished.out.contains(cause), "{cause}: {finished:#?}");
    finished.out
}

#[test]
fn an_accepted_answer_is_recorded_and_has_the_digest_that_a_wrong_plugin_is_shown() {
    let folder = with_bug("");
    plugin(folder.path(), &["test", "--record"]).success();
    let out = plugin(folder.path(), &["test"]).success();
    for part in ["as recorded", "numberSquared 144", "accepted    for "] {
        assert!(out.contains(part), "{part}: {out}");
    }
    let digest = &out.split_once("; digest ").unwrap().1[..66];
    assert_found(&with_bug("wrong-digest"), &["test"], &format!("the contract checks {digest}"));
}

#[test]
fn a_question_finds_each_mistake_with_its_cause() {
    let more = [
        ("wrong-filter", "Asked(uint32,(uint32,uint32,uint256))"),
        ("always-answered", "is true before the answer"),
        ("never-answered", "is false after the answer"),
    ];
    for (bug, cause) in MISTAKES.into_iter().chain(more) {
        assert_found(&with_bug(bug), &["test", "--record"], cause);
    }
}

/// Deploys the contract, and returns the hash of a transaction that asks it.
async fn ask(anvil: &AnvilNode) -> String {
    let env = Env::real();
    let chain = anvil.connect(EthereumOptions::default(), &env).await.unwrap();
    let wallet = anvil::development_wallet().unwrap();
    let owner = setup(&chain, &env, &wallet);
    let registry = deploy_registry(&owner, Curve::Bn254).await.unwrap();
    let compiled = std::fs::read_to_string(root().join(SQUARES)).unwrap();
    let contract = owner.deploy(&compiled, &registry.abi_encode()).await.unwrap();
    let question = [keccak256("ask(uint256)")[..4].to_vec(), U256::from(12).abi_encode()].concat();
    owner.send(contract, question).await.unwrap().tx.to_string()
}

#[test]
fn a_replayed_transaction_finds_each_mistake_with_its_cause() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let anvil = runtime.block_on(AnvilNode::start(&AnvilOptions::new(anvil_program()), &Env::real())).unwrap();
    let tx = runtime.block_on(ask(&anvil));
    let rpc = format!("--rpc={}", anvil.url());
    let words = ["test", &rpc, "--tx", &tx];
    let out = plugin(with_bug("").path(), &words).success();
    assert!(out.contains("the digests are equal"), "{out}");
    for (bug, cause) in MISTAKES {
        assert_found(&with_bug(bug), &words, cause);
    }
    plugin(with_bug("wrong-digest").path(), &["test", &rpc, "--tx", &tx, "--no-simulation"]).success();
}

#[test]
fn a_failed_callback_is_reported_with_the_accepted_answer() {
    let tasks = "secrets.api-key = 'not-a-real-one'\n\
                 [[question]]\nname = 'a'\ncall = 'claim'\nargs = ['$sender', 'P-1', []]\n";
    let folder = project("flights", "plugins/flights/rust/contracts/out/FlightDelay.json", tasks);
    let out = plugin(folder.path(), &["test", "--record"]).success();
    for part in [
        "policy \"P-1\"",
        "accepted    for ",
        "under Amsterdam: answer ",
        "_onAnswer",
        "failed: it has no code on the test chain",
    ] {
        assert!(out.contains(part), "{part}: {out}");
    }
}

#[test]
fn a_question_that_cannot_be_asked_names_the_fix() {
    let folder = project("test-faults", SQUARES, &QUESTION.replace("[12]", "[-1]"));
    assert_found(&folder, &["test"], "-1 is not of type uint256; check the question in tasks.toml");
    let file = folder.path().join("contract.toml");
    replace(&file, "\n", "\nconstructor = [\"$checker\", 1]\n");
    assert!(failed(&plugin(folder.path(), &["test"]), "contract-invalid").contains("takes (address registry_)"));
    std::fs::remove_file(file).unwrap();
    assert!(failed(&plugin(folder.path(), &["test"]), "tasks-invalid").contains("contract.toml"));
}

#[test]
fn a_live_request_without_a_reply_is_not_reported_as_a_missing_recording() {
    // Connections queue up, and are never accepted.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let folder = project("test-faults-observer", SQUARES, &format!("config.service = '{url}/'\n{QUESTION}"));
    let manifest = folder.path().join("avs.toml");
    replace(&manifest, "https://api.example.org", &url);
    replace(&manifest, "[http]\n", "[http]\ntimeout = \"1s\"\n");
    let out = assert_found(&folder, &["test", "--record", "--online"], "got no complete reply");
    assert!(!out.contains("is not recorded"), "{out}");
}
