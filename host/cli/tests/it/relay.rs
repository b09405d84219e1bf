//! `eigenshift relay` against a contract on anvil. The test sends the answers, and the npm package `standardwebhooks` receives them.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc;

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use eigenshift_chain::batch::submitBatchCall;
use eigenshift_chain::deploy::send_and_wait;
use eigenshift_chain::ethereum::anvil::development_wallet;
use eigenshift_chain::{Chain, LogFilter, TransactionRequest};
use eigenshift_node::local::setup;
use eigenshift_testing::chain::endpoint::{Reply, serve};
use eigenshift_testing::nodes::{Anvil, Testbed};
use eigenshift_testing::process::{Finished, Running, finish, free_port, of_release};
use eigenshift_testing::releases::{self, Release};
use eigenshift_testing::setup::webhook_modules;
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_testing::{root, targets};
use eigenshift_types::avs_base::{Answered, Asked, FINAL_BLOCK, Question, answerCall, bind};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use crate::program::PROGRAM;

const LOGGED_SQUARES: &str = include_str!("../../../../testing/support/contracts/out/LoggedSquares.json");
const CHECKER: Address = Address::repeat_byte(0xcc);
const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
const URL_TOKEN: &str = "token-in-the-url";

sol! {
    function ask(uint256 number);
}

struct World {
    program: PathBuf,
    testbed: Testbed,
    contract: Address,
    port: u16,
    receiver: Running,
}

/// Each question asks for the square of 12.
fn response() -> Bytes {
    U256::from(144).abi_encode().into()
}

impl World {
    async fn start() -> Self {
        let testbed = Testbed::start(Anvil::FAST_FINALITY).await;
        crate::ask::accept_every_proof(&testbed, CHECKER);
        let owner = development_wallet().unwrap();
        let arguments = CHECKER.abi_encode();
        let contract = setup(&testbed.chain, &testbed.env, &owner).deploy(LOGGED_SQUARES, &arguments).await.unwrap();
        let port = free_port();
        let log = testbed.folder.path().join("receiver.log");
        let mut node = Command::new("node");
        node.arg(root().join("xtask/webhooks/receiver.cjs")).arg(port.to_string()).arg(SECRET);
        let mut receiver =
            Running::start(node.env("NODE_PATH", webhook_modules()).current_dir(testbed.folder.path()), &log);
        receiver.until(&log, "the receiver listens", |said| said.contains("listening").then_some(()));
        let world = Self { program: PROGRAM.into(), testbed, contract, port, receiver };
        let descriptor = format!(
            "format = 1\nid = 'squares'\nchain-id = 31337\nservice-manager = '{contract}'\nregistry = '{CHECKER}'\n\
             publishers = ['{}']\nplugin = 'oci://127.0.0.1:1/squares@sha256:{}'\n",
            owner.address(),
            "0".repeat(64),
        );
        world.write("squares.toml", &descriptor);
        world.write("other.toml", &descriptor.replace("chain-id = 31337", "chain-id = 1"));
        world.write("Squares.json", LOGGED_SQUARES);
        world.write("hook.secret", SECRET);
        world
    }

    fn path(&self, name: &str) -> PathBuf {
        self.testbed.folder.path().join(name)
    }

    /// Atomic, because the receiver reads its modes meanwhile.
    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path("next"), text).unwrap();
        std::fs::rename(self.path("next"), self.path(name)).unwrap();
    }

    fn configure(&self, relay: &str, descriptor: &str, extra: &str, webhooks: &[&str]) {
        let rpc = self.testbed.chain_node.url();
        let mut text = format!(
            "descriptor = '{descriptor}'\nartifact = 'Squares.json'\nrpc = ['{rpc}']\ndata-dir = '{relay}'\n{extra}\n"
        );
        for name in webhooks {
            let url = format!("http://127.0.0.1:{}/{name}/{URL_TOKEN}", self.port);
            text += &format!("[[webhook]]\nname = '{name}'\nurl = '{url}'\nsecret-file = 'hook.secret'\n");
        }
        self.write(&format!("{relay}.toml"), &text);
    }

    fn command(&self, relay: &str, words: &str) -> Command {
        of_release(&self.program, self.testbed.folder.path(), format!("relay {words} --config {relay}.toml").split(' '))
    }

    fn finish(&self, relay: &str, words: &str) -> Finished {
        finish(&mut self.command(relay, words), STEP_TIMEOUT)
    }

    fn run(&self, relay: &str) -> Running {
        Running::start(
            self.command(relay, "run").env("RUST_LOG", "eigenshift=debug"),
            &self.path(&format!("{relay}.log")),
        )
    }

    async fn until_status(&self, relay: &str, text: &str) -> String {
        let probe = async || Some(self.finish(relay, "status").success()).filter(|said| said.contains(text));
        self.testbed.until(text, probe).await
    }

    /// Returns the receiver's lines, once `is_done` accepts them.
    fn until_received(&mut self, what: &str, is_done: impl Fn(&[Value]) -> bool) -> Vec<Value> {
        let log = self.path("receiver.log");
        self.receiver.until(&log, what, |said| {
            let lines: Vec<Value> = said.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
            is_done(&lines).then_some(lines)
        })
    }

    async fn events<E: SolEvent>(&self, from: u64) -> Vec<E> {
        let filter = LogFilter { address: self.contract, topics0: vec![E::SIGNATURE_HASH], from, to: u64::MAX };
        let logs = self.testbed.chain.logs(&filter).await.unwrap();
        logs.iter().map(|log| E::decode_raw_log(log.topics.iter().copied(), &log.data).unwrap()).collect()
    }

    /// Returns the last transaction's block.
    async fn send(&self, calls: Vec<Vec<u8>>) -> u64 {
        let Testbed { chain, env, .. } = &self.testbed;
        let owner = development_wallet().unwrap();
        let nonce = chain.transaction_count(owner.address()).await.unwrap();
        let mut last = None;
        for (data, nonce) in calls.into_iter().zip(nonce..) {
            let signed = chain.prepare(&owner, &TransactionRequest::call(self.contract, data), nonce, 0).await.unwrap();
            chain.send(&signed).await.unwrap();
            last = Some(signed);
        }
        let receipt = send_and_wait(chain, env, &last.unwrap(), STEP_TIMEOUT).await.unwrap();
        assert!(receipt.success);
        receipt.logs[0].block.number
    }

    async fn ask(&self, count: usize) -> Vec<Question> {
        let last = self.send(vec![askCall { number: U256::from(12) }.abi_encode(); count]).await;
        let mut asked = self.events::<Asked>(last.saturating_sub(count as u64)).await;
        asked.split_off(asked.len() - count).into_iter().map(|event| event.question).collect()
    }

    async fn answer(&self, question: &Question) -> u64 {
        let call = answerCall { question: question.clone(), response: response(), proof: Bytes::from_static(&[7]) };
        self.send(vec![call.abi_encode()]).await
    }

    async fn answer_batch(&self, questions: &[Question]) {
        let chain = &self.testbed.chain;
        let at = chain.head().await.unwrap().block.hash;
        let mut digests = Vec::new();
        let mut calls: Vec<Bytes> = Vec::new();
        for question in questions {
            let selector = keccak256("digest((uint32,uint32,uint64,address,uint32,bytes),bytes)");
            let data = [&selector[..4], &(question.clone(), response()).abi_encode_params()[..]].concat();
            let digest = B256::from_slice(&chain.call(self.contract, data.into(), at).await.unwrap());
            digests.push(bind(digest, FINAL_BLOCK));
            let call = answerCall { question: question.clone(), response: response(), proof: Bytes::new() };
            calls.push(call.abi_encode().into());
        }
        let batch = submitBatchCall {
            referenceBlock: questions.last().unwrap().createdBlock,
            quorumNumbers: Bytes::from_static(&[0]),
            digests,
            proof: Bytes::from_static(&[8]),
            calls,
        };
        self.send(vec![batch.abi_encode()]).await;
    }

    /// For one transaction, the contract only logs `Answered(99, "")`. No log has that question.
    async fn answer_unasked(&self) {
        let node = &self.testbed.chain_node;
        let code = node.rpc("eth_getCode", json!([self.contract, "latest"])).unwrap();
        let logger = format!("0x602060005260637f{:x}60406000a200", Answered::SIGNATURE_HASH);
        node.rpc("anvil_setCode", json!([self.contract, logger])).unwrap();
        node.mine();
        self.send(vec![Vec::new()]).await;
        node.rpc("anvil_setCode", json!([self.contract, code])).unwrap();
        node.mine();
    }

    /// The finalized block is two behind the head.
    fn finalize(&self) {
        (0..2).for_each(|_| self.testbed.chain_node.mine());
    }
}

fn count(lines: &[Value], name: &str, mode: &str) -> usize {
    lines.iter().filter(|line| line["name"] == name && line["mode"] == mode).count()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs npm, and waits for a receiver's timeout"]
async fn feature_verified_webhooks_equal_the_finalized_logs_after_faults() {
    let mut world = World::start().await;
    // The relay starts after these questions, so it must search for them.
    let questions = world.ask(6).await;
    world.finalize();
    let metrics_port = free_port();
    world.configure(
        "first",
        "squares.toml",
        &format!("metrics = '127.0.0.1:{metrics_port}'"),
        &["shop", "quick", "stuck"],
    );
    world.write("shop.mode", "hang");
    world.write("stuck.mode", "500");
    let mut first = world.run("first");
    world.until_status("first", "stuck: 0 delivered").await;
    assert!(world.finish("first", "run").refused().contains("relay-locked"));
    assert!(world.finish("first", "skip quick").refused().contains("relay-nothing-to-skip"));
    assert!(world.finish("first", "skip none").refused().contains("relay-unknown-destination"));

    world.answer(&questions[2]).await;
    world.answer_batch(&questions[..2]).await;
    world.finalize();
    let lines = world.until_received("the others go on", |lines| {
        count(lines, "quick", "204") == 3 && count(lines, "shop", "hang") > 0
    });
    assert_eq!(count(&lines, "shop", "204"), 0);
    world.write("shop.mode", "307");
    world.until_received("the hanging request times out", |lines| count(lines, "shop", "307") > 0);
    world.write("shop.mode", "500");
    world.until_status("first", "waiting   answer 2").await;
    world.until_received("an error is retried", |lines| count(lines, "shop", "500") > 0);

    assert!(world.finish("first", "skip stuck").success().contains("answer 2"));
    world.until_status("first", "given up  answer 2").await;
    let mut stream = TcpStream::connect(("127.0.0.1", metrics_port)).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: relay\r\nconnection: close\r\n\r\n").unwrap();
    let mut metrics = String::new();
    stream.read_to_string(&mut metrics).unwrap();
    assert!(metrics.contains("eigenshift_relay_delivered_total{destination=\"quick\"} 3"), "{metrics}");
    let alerts = std::fs::read_to_string(root().join("docs/monitoring/relay-alerts.yml")).unwrap();
    let words = alerts.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with("eigenshift_")).for_each(|name| assert!(metrics.contains(name), "{name}"));
    assert_eq!(first.stop(), Some(0));

    // The receiver has the answer, and the relay dies before its cursor knows.
    let hung = count(&world.until_received("so far", |_| true), "shop", "hang");
    world.write("shop.mode", "hang");
    let mut first = world.run("first");
    world.until_received("the answer arrives", |lines| count(lines, "shop", "hang") > hung);
    first.kill();
    world.write("shop.mode", "204");
    let mut first = world.run("first");
    world.until_status("first", "shop: 3 delivered").await;
    world.configure("second", "squares.toml", "from-block = 0", &["shop"]);
    let _second = world.run("second");

    world.answer(&questions[3]).await;
    world.finalize();
    let head = world.answer(&questions[4]).await;
    let caught_up = format!("shop: 4 delivered, 0 given up, next block {}", head - 1);
    world.until_status("first", &caught_up).await;
    world.until_status("second", &caught_up).await;
    world.testbed.chain_node.rpc("anvil_reorg", json!([1, []])).unwrap();
    world.answer(&questions[5]).await;
    world.finalize();
    world.until_status("second", "shop: 5 delivered").await;
    world.until_status("first", "quick: 5 delivered").await;
    let status = world.until_status("first", "shop: 5 delivered").await;

    let indices: Vec<u32> = world.events::<Answered>(0).await.iter().map(|event| event.index).collect();
    assert_eq!(indices, [2, 0, 1, 3, 5]);
    let expected: Vec<String> = indices.iter().map(|index| format!("31337_{:#x}_{index}", world.contract)).collect();
    let lines = world.until_received("all", |_| true);
    for name in ["shop", "quick"] {
        let mut seen = BTreeSet::new();
        let ids = lines.iter().filter(|line| line["name"] == name).map(|line| line["id"].as_str().unwrap());
        assert_eq!(ids.filter(|id| seen.insert(*id)).collect::<Vec<_>>(), expected, "{name}");
    }
    assert_eq!(count(&lines, "shop", "204"), 2 * expected.len());
    for line in &lines {
        let body = &line["body"];
        assert!(line["name"] != "redirected" && line["altered"].is_null(), "{line}");
        assert_eq!((&body["request"], &body["response"]), (&json!({"number": "12"}), &json!({"square": "144"})));
        let is_batched = body["index"].as_u64().unwrap() < 2;
        assert_eq!(body["certificate"]["proof"], if is_batched { "0x08" } else { "0x07" });
        assert_eq!(body["certificate"]["batch"]["digests"].as_array().map(Vec::len), is_batched.then_some(2));
        assert_eq!(lines.iter().find(|other| other["id"] == line["id"]).unwrap()["body"], *body);
    }
    let attempts: Vec<&Value> = lines.iter().filter(|line| line["name"] == "shop").collect();
    assert_ne!(attempts[0]["timestamp"], attempts[1]["timestamp"]);

    assert_eq!(first.stop(), Some(0));
    let shown = status + &std::fs::read_to_string(world.path("first.log")).unwrap();
    assert!(!shown.contains(URL_TOKEN) && !shown.contains(&SECRET[6..]), "{shown}");
    world.configure("first", "other.toml", "", &["shop"]);
    assert!(world.finish("first", "run").refused().contains("relay-cursor-foreign"));
    world.write("first/shop.cursor", "{}");
    assert!(world.finish("first", "run").refused().contains("relay-cursor-damaged"));
}

/// Starts a receiver that replies 413 to each full body. Returns its port, and the id and body of each request.
fn strict_receiver() -> (u16, mpsc::Receiver<(String, Value)>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let (sender, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let head: Vec<String> =
                (&mut stream).lines().map(|line| line.unwrap()).take_while(|line| !line.is_empty()).collect();
            let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)).unwrap().to_owned();
            let mut bytes = vec![0_u8; header("content-length: ").parse::<usize>().unwrap()];
            stream.read_exact(&mut bytes).unwrap();
            let body: Value = serde_json::from_slice(&bytes).unwrap();
            let status = if body["omitted"].is_null() { "413 Content Too Large" } else { "200 OK" };
            sender.send((header("webhook-id: "), body)).unwrap();
            let reply = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
            stream.get_mut().write_all(reply.as_bytes()).unwrap();
        }
    });
    (port, requests)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs npm"]
async fn feature_neither_a_size_limit_nor_a_missing_question_blocks_a_webhook() {
    let mut world = World::start().await;
    let (port, requests) = strict_receiver();
    world.port = port;
    let questions = world.ask(2).await;
    world.answer(&questions[0]).await;
    world.answer_unasked().await;
    world.answer(&questions[1]).await;
    world.finalize();

    world.configure("relay", "squares.toml", "from-block = 0", &["shop"]);
    let _relay = world.run("relay");
    let status = world.until_status("relay", "relay-no-question").await;
    assert!(status.contains("shop: 1 delivered") && status.contains("waiting   answer 99"), "{status}");
    assert!(world.finish("relay", "skip shop").success().contains("answer 99"));
    let status = world.until_status("relay", "shop: 2 delivered, 1 given up").await;
    assert!(status.contains("given up  answer 99"), "{status}");

    let requests: Vec<(String, Value)> = requests.try_iter().collect();
    assert_eq!(requests.len(), 4);
    for pair in requests.chunks(2) {
        assert_eq!(pair[0].0, pair[1].0);
        let mut expected = pair[0].1.as_object().unwrap().clone();
        let omitted = ["request", "request_hex", "response", "response_hex", "certificate"];
        omitted.iter().for_each(|name| assert!(expected.remove(*name).is_some(), "{name}"));
        expected.insert("omitted".to_owned(), json!(omitted));
        assert_eq!(pair[1].1, Value::Object(expected));
    }
}

/// The cursor has a delivered answer, a skipped one and a waiting one.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
async fn leaves_the_cursor_of_a_relay() {
    let world = World { program: releases::program("eigenshift"), ..World::start().await };
    world.answer(&world.ask(1).await[0]).await;
    world.answer_unasked().await;
    world.answer_unasked().await;
    world.finalize();
    world.configure("relay", "squares.toml", "from-block = 0", &["shop"]);
    let mut relay = world.run("relay");
    world.until_status("relay", "relay-no-question").await;
    world.finish("relay", "skip shop").success();
    world.until_status("relay", "1 delivered, 1 given up").await;
    world.until_status("relay", "waiting   answer 99").await;
    assert_eq!(relay.stop(), Some(0));
    let frozen = Release::selected().frozen().join("relay");
    std::fs::create_dir_all(&frozen).unwrap();
    std::fs::copy(world.path("relay/shop.cursor"), frozen.join("shop.cursor")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs npm"]
async fn feature_an_endpoint_that_omits_an_old_answer_holds_the_cursor() {
    let world = World::start().await;
    let questions = world.ask(1).await;
    world.testbed.chain_node.rpc("anvil_mine", json!([70])).unwrap();
    let answered_in = world.answer(&questions[0]).await;
    world.testbed.chain_node.rpc("anvil_mine", json!([200])).unwrap();
    let chain = world.testbed.chain.clone();
    let forgetful = serve(None, move |method, params| {
        if method == "eth_getLogs" && !params[0]["address"].is_null() {
            return Reply::Result(json!([]));
        }
        let params = if params.is_null() { json!([]) } else { params.clone() };
        match block_in_place(|| Handle::current().block_on(chain.raw_request(method, params))) {
            Ok(result) => Reply::Result(result),
            Err(error) => Reply::Error(json!({"code": -32000, "message": error.to_string()})),
        }
    });
    let forgetful = format!("rpc = ['http://{}']", forgetful.await);
    let start = format!("from-block = {}", answered_in - 10);
    world.configure("relay", "squares.toml", &start, &["shop"]);
    let honest = std::fs::read_to_string(world.path("relay.toml")).unwrap();
    let rpc = honest.lines().find(|line| line.starts_with("rpc")).unwrap();
    world.write("relay.toml", &honest.replace(rpc, &forgetful));
    let mut relay = world.run("relay");
    let omitted = format!("omitted or altered an event of block {answered_in}");
    relay.until(&world.path("relay.log"), "the relay notices", |said| said.contains(&omitted).then_some(()));
    assert_eq!(relay.stop(), Some(0));

    world.write("relay.toml", &honest);
    let _relay = world.run("relay");
    world.until_status("relay", "shop: 1 delivered").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark"]
async fn timing_a_relay_delivers_100_webhooks_a_second_within_50_mib() {
    const ANSWERS: usize = 2000;
    let mut world = World::start().await;
    for _ in 0..ANSWERS / 50 {
        world.answer_batch(&world.ask(50).await).await;
    }
    world.finalize();
    world.configure("relay", "squares.toml", "from-block = 0", &["shop"]);
    let relay = world.run("relay");
    // Parsing the receiver's log meanwhile would take a core.
    let log = world.path("receiver.log");
    world.receiver.until(&log, "all arrive", |said| (said.lines().count() > ANSWERS).then_some(()));
    let lines = world.until_received("all are complete", |lines| lines.len() >= ANSWERS);
    let ms = lines[ANSWERS - 1]["ms"].as_f64().unwrap() - lines[0]["ms"].as_f64().unwrap();
    println!("{:.0} webhooks a second", ANSWERS as f64 * 1000.0 / ms);
    targets::report("milliseconds for each webhook", ms / ANSWERS as f64, 10.0);
    targets::report("peak memory of the relay, in MiB", relay.memory_kib("VmHWM") / 1024, 50);
}
