//! A plugin with go-ethereum and `net/http` answers a contract's questions from a web service, while its garbage collector runs.

use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use alloy_primitives::{B256, I256, keccak256};
use eigenshift_chain::Wallet;
use eigenshift_testing::process::alone;
use eigenshift_testing::registry::{Reply, Request, Server};
use eigenshift_testing::root;
use serde_json::json;

use super::questions::{Contract, Questions, argument, test_components};
use crate::cluster::Cluster;
use crate::nodes::{OPERATORS, Workspace};
use crate::program::PROGRAM;

const WEATHER: Contract = Contract {
    artifact: "testing/go/geth/contracts/out/Weather.json",
    ask: "ask(uint32)",
    answered: "Answered(uint32,int16)",
};

/// The service's URL in the fixture's `avs.toml`, and in the recorded tasks.
const RECORDED_URL: &str = "https://api.example.org";

/// Few enough that a debug build on a busy machine answers them before their tasks expire.
const OPEN_QUESTIONS: u32 = 10;

/// Makes a reply so large that the guest's collector can start while the host delivers it.
const PADDING_BYTES: usize = 100_000;

/// The codes of failed calls that a busy machine does not explain.
const CRASHES: [&str; 5] = ["plugin-trap", "plugin-error", "plugin-out-of-fuel", "plugin-memory", "plugin-bad-output"];

fn api_key(operator: usize) -> String {
    format!("api-key-of-operator-{operator}")
}

/// In tenths of a degree, on both sides of zero.
fn temperature(station: u32) -> i64 {
    i64::from(station) * 37 % 900 - 400
}

fn station(request: &Request) -> Option<u32> {
    request.path.strip_prefix("/stations/")?.parse().ok()
}

/// Returns the operator who has signed a request. Signatures are deterministic (RFC 6979), so go-ethereum's must equal ours.
fn signer(request: &Request) -> Option<usize> {
    let key = request.header("authorization")?.strip_prefix("Bearer ")?;
    let wallet = Wallet::from_bytes(&keccak256(key).0).unwrap();
    let mut signature = wallet.sign_hash(keccak256(&request.path)).unwrap().to_vec();
    // go-ethereum's recovery id is 0 or 1.
    signature[64] -= 27;
    let operator = (1..=OPERATORS).find(|operator| api_key(*operator) == key)?;
    (request.header("x-signature")? == hex::encode(signature)).then_some(operator)
}

/// The last operator gets a wrong temperature, which is never the median.
fn reply(request: &Request) -> Reply {
    let Some(operator) = signer(request) else { return Reply::status(401) };
    let Some(station) = station(request) else { return Reply::status(404) };
    let tenths = temperature(station) + if operator == OPERATORS { 500 } else { 0 };
    Reply::ok(json!({ "padding": "x".repeat(PADDING_BYTES), "tenths": tenths }).to_string())
}

fn configure(workspace: &Workspace, operator: usize) {
    let key = format!("{operator}.api-key");
    let file =
        std::fs::File::options().write(true).create_new(true).mode(0o600).open(workspace.folder.path().join(&key));
    file.unwrap().write_all(api_key(operator).as_bytes()).unwrap();
    workspace.set(operator, "secrets", toml::Table::from_iter([("api-key".to_owned(), key.into())]));
    workspace.set(operator, "grants", vec!["chain", "config", "http", "log", "secrets"]);
    workspace.set(operator, "http-addresses", vec!["127.0.0.1=127.0.0.1"]);
}

/// Lets four nodes of `program` answer `count` questions, and checks what the contract has stored.
///
/// The host never keeps an instance that has sent an HTTP request, so garbage does not accumulate over tasks. Instead, each observation
/// allocates until the collector has run, and reports the runtime's count of collections to the service.
pub async fn answer(program: &Path, count: u32) {
    let fixture = root().join("testing/go/geth");
    let component = eigenshift_build::go::build(&fixture).unwrap();
    let manifest = std::fs::read_to_string(fixture.join("avs.toml")).unwrap();
    let _alone = alone();
    let mut workspace = Workspace::new().await;
    workspace.set_program(program);
    let folder = workspace.folder.path();
    std::fs::write(folder.join("geth.wasm"), component).unwrap();
    std::fs::write(folder.join("avs.toml"), &manifest).unwrap();
    // The plugin in Rust has recorded these digests.
    test_components(&workspace, &["geth.wasm"], &root().join("testing/go/geth/tasks.toml"));

    let service = Server::registry();
    service.intercept(|request| Some(reply(request)));
    std::fs::write(folder.join("avs.toml"), manifest.replace(RECORDED_URL, &service.url(""))).unwrap();
    let mut questions = Questions::deploy(&workspace, WEATHER, "geth.wasm").await;
    (1..=OPERATORS).for_each(|operator| configure(&workspace, operator));
    let cluster = Cluster::start_at(workspace).await;
    questions.ask_and_wait(&cluster.workspace, count, OPEN_QUESTIONS).await;
    questions.check(|station| B256::from(I256::try_from(temperature(station)).unwrap().into_raw())).await;

    // The other operators and a retry would hide a rare crash.
    for operator in 1..=OPERATORS {
        let metrics = cluster.workspace.page(operator, "/metrics").unwrap();
        assert!(metrics.contains("eigenshift_plugin_calls_total"), "{metrics}");
        let failures = metrics.lines().filter(|line| line.starts_with("eigenshift_plugin_calls_failed"));
        let crashes: Vec<&str> = failures.filter(|line| CRASHES.iter().any(|code| line.contains(code))).collect();
        assert!(crashes.is_empty(), "operator {operator}: {crashes:#?}");
    }
    let requests = service.requests();
    let signers: BTreeSet<Option<usize>> = requests.iter().map(signer).collect();
    assert_eq!(signers, (1..=OPERATORS).map(Some).collect());
    let stations: BTreeSet<Option<u32>> = requests.iter().map(station).collect();
    assert_eq!(stations, (0..count).map(|index| Some(argument(index))).collect());
    for request in &requests {
        let collections: u32 = request.header("x-collections").unwrap().parse().unwrap();
        assert!(collections > 0, "{request:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go: run `cargo xtask test go`"]
async fn questions_are_answered_from_a_web_service_while_garbage_is_collected() {
    let count = std::env::var("EIGENSHIFT_QUESTIONS").map_or(20, |text| text.parse().unwrap());
    answer(Path::new(PROGRAM), count).await;
}
