//! `eigenshift ask` against a contract with `Fees` on anvil. The test sends the answers, and serves a member's status.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::{SolCall, SolEvent, SolValue};
use eigenshift_chain::ethereum::anvil::{development_wallet, fund};
use eigenshift_chain::{Chain, Wallet};
use eigenshift_engine::status::BundlesStatus;
use eigenshift_node::local::setup;
use eigenshift_testing::nodes::{Anvil, Mining, Testbed};
use eigenshift_testing::process::{Finished, Running, finish};
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_types::avs_base::{Asked, answerCall};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::program::eigenshift;

const PAID_SQUARES: &str = include_str!("../../../../testing/support/contracts/out/PaidSquares.json");
const USER_KEY: [u8; 32] = [0x42; 32];
const CHECKER: Address = Address::repeat_byte(0xcc);
/// Far above the contract's lowest gas price, so that a quote at a base fee of zero is too low.
const BASE_FEE: &str = "100000000000";

struct World {
    testbed: Testbed,
    contract: Address,
    user: Address,
    /// The member's reply to every request. It serves as both its status and its explanation.
    member: Arc<Mutex<Value>>,
}

/// Returns the URL of a server that always replies with `reply`.
fn serve(reply: Arc<Mutex<Value>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let body = reply.lock().to_string();
            let head = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close";
            let _ = write!(stream, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        }
    });
    url
}

/// Installs a checker which reports that all stake has signed, whatever the proof.
pub fn accept_every_proof(testbed: &Testbed, checker: Address) {
    let stakes = hex::encode((vec![100_u64], vec![100_u64]).abi_encode_params());
    testbed.chain_node.rpc("anvil_setCode", json!([checker, format!("0x60c0600a5f3960c05ff3{stakes}")])).unwrap();
}

impl World {
    async fn start() -> Self {
        let testbed = Testbed::start_with(Anvil::FAST_FINALITY, &["--base-fee", BASE_FEE]).await;
        accept_every_proof(&testbed, CHECKER);
        let owner = development_wallet().unwrap();
        let arguments = (CHECKER, owner.address()).abi_encode_params();
        let contract = setup(&testbed.chain, &testbed.env, &owner).deploy(PAID_SQUARES, &arguments).await.unwrap();
        let mut status = json!({
            "service": {"avs": "squares", "chain_id": 31337, "service_manager": contract},
            "cluster_id": B256::ZERO,
            "leader": 1,
            "members": [{"node": 1, "down": false, "stake_percent": 100}],
            "bundles": BundlesStatus::default(),
            "others": [],
        });
        status["bundles"]["schema_fields"] = json!("(uint256 number) -> (uint256 square)");
        let member = Arc::new(Mutex::new(status));
        let descriptor = format!(
            "format = 1\nid = 'squares'\nchain-id = 31337\nservice-manager = '{contract}'\nregistry = '{CHECKER}'\n\
             join = ['{}']\npublishers = ['{}']\nplugin = 'oci://127.0.0.1:1/squares@sha256:{}'\n",
            serve(Arc::clone(&member)),
            owner.address(),
            "0".repeat(64),
        );
        let write = |name: &str, text: String| std::fs::write(testbed.folder.path().join(name), text).unwrap();
        write("other-chain.toml", descriptor.replace("chain-id = 31337", "chain-id = 1"));
        write("squares.toml", descriptor);
        write("user.key", hex::encode(USER_KEY));
        Self { testbed, contract, user: Wallet::from_bytes(&USER_KEY).unwrap().address(), member }
    }

    async fn fund(&self) {
        fund(&self.testbed.chain, &[self.user], U256::from(10_u128.pow(20))).await.unwrap();
    }

    fn command(&self, words: &str) -> Command {
        let mut command = eigenshift(self.testbed.folder.path(), ["ask", "--rpc", self.testbed.chain_node.url()]);
        if !words.contains("--for") {
            command.args(["--for", "squares.toml"]);
        }
        command.args(words.split(' ')).env("XDG_CACHE_HOME", self.testbed.folder.path().join("cache"));
        command
    }

    fn ask(&self, words: &str) -> Finished {
        finish(&mut self.command(words), STEP_TIMEOUT)
    }

    fn refuses(&self, words: &str, code: &str) -> String {
        let said = self.ask(words).refused();
        assert!(said.contains(&format!("eigenshift: {code}: ")), "{words}: {said}");
        said
    }

    async fn sent(&self) -> u64 {
        self.testbed.chain.pending_count(self.user).await.unwrap()
    }

    async fn send(&self, data: Bytes) {
        let owner = development_wallet().unwrap();
        setup(&self.testbed.chain, &self.testbed.env, &owner).send(self.contract, data).await.unwrap();
    }
}

/// Returns the word that follows `marker`.
fn after<'a>(text: &'a str, marker: &str) -> Option<&'a str> {
    text.split_once(marker)?.1.split_once(' ').map(|(word, _)| word)
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_input_is_refused_before_anything_is_paid() {
    let world = World::start().await;
    world.refuses("12 --key user.key --yes", "ask-no-funds");
    world.fund().await;
    for (words, code) in [
        ("12 13 --yes", "ask-arguments"),
        ("-5 --yes", "ask-arguments"),
        ("12 --call square --yes", "ask-refused"),
        ("12 --value 1wei --yes", "ask-refused"),
        ("12 --for other-chain.toml --yes", "ask-wrong-chain"),
        ("12", "not-confirmed"),
    ] {
        world.refuses(&format!("{words} --key user.key"), code);
    }
    world.refuses(&format!("--tx {}", B256::repeat_byte(1)), "ask-no-question");
    assert!(world.ask("12").success().starts_with(&format!("cast send {} 0x", world.contract)));
    world.member.lock()["members"][0]["stake_percent"] = json!(50);
    world.refuses("12 --key user.key --yes", "ask-no-operators");
    *world.member.lock() = Value::Null;
    world.refuses("12 --key user.key --yes", "ask-no-operators");
    assert_eq!(world.sent().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_question_is_paid_once_and_gets_its_answer_from_the_chain() {
    let world = World::start().await;
    world.fund().await;
    let Testbed { chain, chain_node, folder, .. } = &world.testbed;
    let start = |name: &str| {
        let log = folder.path().join(name);
        (Running::start(&mut world.command("12 --key user.key --yes"), &log), log)
    };
    let reach = |(process, log): &mut (Running, std::path::PathBuf), text: &str| {
        process.until(log, text, |said| said.contains(text).then(|| said.to_owned()))
    };
    chain_node.set_mining(Mining::Never);
    let said = reach(&mut start("first.log"), "waiting for the answer");
    let tx: B256 = after(&said, "--tx ").unwrap().parse().unwrap();

    chain_node.rpc("anvil_dropTransaction", json!([tx])).unwrap();
    chain_node.set_mining(Mining::PerTransaction);
    // The second run rebroadcasts the question, and is interrupted too.
    reach(&mut start("second.log"), "continuing the same question");
    chain_node.mine();
    let log = chain.receipt(tx).await.unwrap().unwrap().logs.remove(0);
    let question = Asked::decode_raw_log(log.topics.iter().copied(), &log.data).unwrap().question;
    let response = U256::from(144).abi_encode().into();
    world.send(answerCall { question, response, proof: vec![1_u8].into() }.abi_encode().into()).await;
    let third = world.ask("12 --key user.key --yes");
    assert!(third.err.contains(" gas for 1 answer, "), "{third:?}");
    assert_eq!(third.success(), "square 144\n");
    assert_eq!(world.ask(&format!("--tx {tx}")).success(), "square 144\n");
    assert_eq!(world.sent().await, 1);

    // The answer was printed, so the same command would ask again.
    world.refuses("12 --key user.key", "not-confirmed");
    let cache = folder.path().join("cache");
    std::fs::remove_dir_all(&cache).unwrap();
    std::fs::write(&cache, "not a folder").unwrap();
    let said = world.refuses("12 --key user.key --yes --timeout 1", "ask-timeout");
    assert!(said.contains("cannot record the question"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unanswered_question_names_its_cause_and_the_command_that_reclaims_its_fee() {
    let world = World::start().await;
    world.fund().await;
    let question =
        json!({"id": "2:0", "kind": "event", "state": "closed", "ending": "no\u{1b} 7", "failed_attempts": 1});
    world.member.lock()["story"] = json!({
        "question": question, "is_running": false, "attempts": [], "operators": [], "certificates": [], "decoded_results": [],
    });
    let said = world.refuses("7 --key user.key --yes", "ask-closed");
    assert!(said.contains(r"no\u{1b} 7") && said.contains("After the deadline"), "{said}");
    let resume = format!("--tx {}", after(&said, "--tx ").unwrap());

    world.testbed.chain_node.rpc("evm_increaseTime", json!([2 * 86_400])).unwrap();
    world.testbed.chain_node.mine();
    let said = world.refuses(&resume, "ask-expired");
    world.send(after(&said, &format!("cast send {} ", world.contract)).unwrap().parse().unwrap()).await;
    assert_eq!(world.testbed.chain.balance(world.contract).await.unwrap(), U256::ZERO);
    assert!(!world.refuses(&resume, "ask-expired").contains("cast send"));
}
