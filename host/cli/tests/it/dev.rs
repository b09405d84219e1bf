//! `eigenshift dev`: three operators run a plugin, take a new build, and refuse a broken one.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use alloy_sol_types::SolValue;
use eigenshift_chain::deploy::send_and_wait;
use eigenshift_chain::ethereum::anvil;
use eigenshift_chain::{Chain, EthereumChain, EthereumOptions, TransactionRequest};
use eigenshift_env::Env;
use eigenshift_testing::docs::output::assert_shown;
use eigenshift_testing::process::{Finished, Running, alone, finish};
use eigenshift_testing::{components, root};
use eigenshift_types::{Address, Bytes, U256, keccak256};

use crate::author::{built, handmade, observing};
use crate::program::eigenshift;
use crate::recording::{delaying_once, weather, weather_after};

const TIMEOUT: Duration = Duration::from_secs(180);
const TESTING_PAGE: &str = include_str!("../../../../docs/teams/test-a-plugin.md");
const OBSERVATIONS_PAGE: &str = include_str!("../../../../docs/how-to/combine-observations.md");
const SOURCE_CHAINS_PAGE: &str = include_str!("../../../../docs/how-to/source-chains.md");

struct Dev {
    process: Running,
    log: PathBuf,
}

impl Dev {
    fn start(folder: &Path, words: &[&str]) -> Self {
        let log = folder.join("log");
        let mut command = eigenshift(folder, ["dev", "my-avs", "--every", "100ms"]);
        command.args(words);
        Self { process: Running::start(&mut command, &log), log }
    }

    fn said(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    /// Waits until the output has this text after the byte `from`. Returns the position after the text.
    fn wait(&mut self, from: usize, what: &str) -> usize {
        from + self.process.until(&self.log, what, |said| said[from..].find(what)) + what.len()
    }

    /// Waits for a task that this version handled and that all operators signed. A task that was open while the version
    /// changed is still handled by the old version. On a busy machine, an operator may be late for some tasks.
    fn answered(&mut self, mut from: usize, version: &str) -> usize {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            from = self.wait(from, &format!(", my-avs {version} ("));
            let said = self.said();
            if said[..from].lines().last().unwrap().contains("by 3/3 (100 % of stake)") {
                return from;
            }
            assert!(Instant::now() < deadline, "no task of {version} has all signatures within {TIMEOUT:?}\n{said}");
        }
    }
}

#[test]
fn a_new_build_replaces_the_former_while_tasks_run_and_a_broken_one_does_not() {
    let _alone = alone();
    let workspace = tempfile::tempdir().unwrap();
    built(workspace.path(), "my-avs");
    let project = workspace.path().join("my-avs");
    // Otherwise a request that is running at the activation gets no further signature.
    let manifest = std::fs::read_to_string(project.join("avs.toml")).unwrap();
    assert!(manifest.contains("\nrollback = false\n"), "{manifest}");
    let manifest = manifest.replace("rollback = false", "rollback = true");
    std::fs::write(project.join("avs.toml"), &manifest).unwrap();
    let mut dev = Dev::start(workspace.path(), &[]);
    let first = dev.answered(0, "0.1.0");

    // Only the manifest changes: the digest is new, and nothing has to be compiled.
    std::fs::write(project.join("avs.toml"), manifest.replace("0.1.0", "0.2.0")).unwrap();
    let swapped = dev.wait(first, "answers from now on");
    let answered = dev.answered(swapped, "0.2.0");
    let config = std::fs::read_to_string(root().join("examples/price-oracle/operator-1.toml")).unwrap();
    let config = config.replace("127.0.0.1:8101", after(&dev.said(), "operator 1 is node 1 at http://"));
    std::fs::write(workspace.path().join("eigenshift.toml"), config.replace("\"price-oracle\"", "\"dev\"")).unwrap();
    let list = finish(&mut eigenshift(workspace.path(), ["plugin", "list"]), TIMEOUT).success();
    assert!(list.contains("active because ") && list.contains("on trial: "), "{list}");

    std::fs::write(project.join("plugin.wasm"), "not a component").unwrap();
    let refused = dev.wait(answered, "the new build is refused: component-not-wasm");
    let answered = dev.answered(refused, "0.2.0");

    // Copying the same component again does not make a new version.
    std::fs::copy(components().join("incredible-squaring.wasm"), project.join("plugin.wasm")).unwrap();
    let same = dev.wait(answered, "rebuilt; the plugin is unchanged");
    let answered = dev.answered(same, "0.2.0");

    // Back to the first version.
    std::fs::write(project.join("avs.toml"), manifest).unwrap();
    let back = dev.wait(answered, "answers from now on");
    dev.answered(back, "0.1.0");
    dev.process.terminate();
    let code = dev.process.wait(TIMEOUT).and_then(|status| status.code());
    assert_eq!(code, Some(0), "{}", dev.said());
    let said = dev.said();
    assert!(!said.contains("EXPIRED") && !said.contains("FAILED"), "{said}");
}

#[test]
fn it_stops_after_the_given_number_of_tasks_or_at_the_end_of_standard_input() {
    let _alone = alone();
    let workspace = tempfile::tempdir().unwrap();
    built(workspace.path(), "my-avs");
    let word = |number: u64| format!("0x{number:064x}");
    let dev = |words: &[&str]| {
        let mut command = eigenshift(workspace.path(), ["dev", "my-avs", "--every", "50ms"]);
        finish(command.args(words), TIMEOUT)
    };
    let out = dev(&["--tasks", "3", "--payload", &word(5), "--payload", &word(6)]).success();
    // Two signatures are enough, and the third may be late.
    let answers = |square: u64| out.matches(&format!("numberSquared {square}  by ")).count();
    assert_eq!((answers(25), answers(36)), (2, 1), "{out}");
    // One contract whose constructor takes no arguments, and one with four.
    let four = ["--argument", "registry", "--argument", "0x00", "--argument", "67", "--argument", "100"];
    for (contract, arguments) in
        [("contracts/out/OperatorRegistry", &[][..]), ("examples/price-oracle/contracts/out/PriceOracle", &four)]
    {
        let contract = root().join(format!("{contract}.json"));
        let words = [&["--tasks", "1", "--contract", contract.to_str().unwrap()][..], arguments].concat();
        let out = dev(&words).success();
        assert!(out.contains("(your contract)") && out.contains("/3 ("), "{out}");
    }
    let wrong = dev(&["--payload", "EUR"]).err;
    assert!(wrong.ends_with("or 0x-prefixed ABI-encoded hex\n") && !wrong.contains("ERROR"), "{wrong}");
    // Standard input is empty here.
    let out = dev(&["--stdin"]).success();
    assert!(out.contains("my-avs 0.1.0") && !out.contains("asked"), "{out}");
}

/// The command stops waiting after 15 seconds.
#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_a_task_that_every_operator_refuses_fails_the_run_with_their_reasons() {
    let _alone = alone();
    let workspace = tempfile::tempdir().unwrap();
    built(workspace.path(), "my-avs");
    // No operator can square this number.
    let payload = format!("0x{}", "ff".repeat(32));
    let mut command = eigenshift(workspace.path(), ["dev", "my-avs", "--every", "50ms", "--tasks", "1", "--payload"]);
    let failed = finish(command.arg(payload), TIMEOUT);
    assert_eq!(failed.code, Some(1));
    assert!(failed.err.contains("1 of 1 tasks have no result"), "{failed:#?}");
    let why = "operator 1, operator 2, operator 3: has no response: the plugin refuses the task: the square of";
    assert!(failed.out.contains(why), "{failed:#?}");
    for operator in 1..=3 {
        assert!(failed.err.contains(&format!("operator{{number={operator}}}")), "{failed:#?}");
    }
}

#[test]
fn unusable_arguments_are_refused_before_anything_starts() {
    let workspace = tempfile::tempdir().unwrap();
    built(workspace.path(), "my-avs");
    std::fs::write(workspace.path().join("contract.json"), "{\"abi\": []}").unwrap();
    let refused = |words: &[&str]| {
        let finished = finish(eigenshift(workspace.path(), ["dev"]).args(words), TIMEOUT);
        assert_eq!(finished.code, Some(1), "{finished:#?}");
        finished.err
    };
    assert!(refused(&["nowhere"]).contains("eigenshift: file: "));
    assert!(refused(&["my-avs", "--contract", "contract.json"]).contains("eigenshift: contract-invalid: "));
    let registry = root().join("contracts/out/OperatorRegistry.json");
    let said = refused(&["my-avs", "--contract", registry.to_str().unwrap(), "--argument", "7"]);
    assert!(said.contains("eigenshift: contract-invalid: ") && said.contains("takes ()"), "{said}");
    // The price oracle sends its results to a contract.
    let oracle = components().join("price-oracle.wasm");
    let oracle = oracle.to_str().unwrap();
    assert!(refused(&[oracle]).contains("eigenshift: nothing-to-ask: "));
    assert!(refused(&[oracle, "--payload", "EUR/USD"]).contains("eigenshift: contract-missing: "));
}

/// Makes the project `my-avs` from the template with a contract. Its plugin is built already.
fn onchain(folder: &Path) {
    let mut command = eigenshift(folder, ["plugin", "new", "my-avs", "--lang", "rust", "--template", "onchain"]);
    finish(&mut command, TIMEOUT).success();
    std::fs::copy(components().join("squares-avs.wasm"), folder.join("my-avs/plugin.wasm")).unwrap();
}

#[test]
fn testing_the_template_prints_what_the_guide_shows() {
    let _alone = alone();
    let workspace = tempfile::tempdir().unwrap();
    onchain(workspace.path());
    let project = workspace.path().join("my-avs");
    let run = |words: &[&str]| finish(&mut eigenshift(&project, words), TIMEOUT).success();
    assert_shown(TESTING_PAGE, "plugin test", &run(&["plugin", "test"]));
    assert_shown(TESTING_PAGE, "plugin test --record", &run(&["plugin", "test", "--record"]));
    assert_shown(TESTING_PAGE, "eigenshift dev", &run(&["dev", "--tasks", "1"]));
}

/// The template `paid` is the same project, so this covers it too.
#[test]
fn a_project_whose_contract_starts_to_charge_passes_test_and_dev_without_other_edits() {
    let _alone = alone();
    let workspace = tempfile::tempdir().unwrap();
    onchain(workspace.path());
    let project = workspace.path().join("my-avs");
    let paid = root().join("plugins/templates/paid/contracts");
    std::fs::copy(paid.join("Squares.sol"), project.join("contracts/Squares.sol")).unwrap();
    std::fs::copy(paid.join("out/Squares.json"), project.join("out/Squares.sol/Squares.json")).unwrap();
    let run = |words: &[&str]| finish(&mut eigenshift(&project, words), TIMEOUT).success();
    assert_shown(TESTING_PAGE, "plugin test", &run(&["plugin", "test"]));
    assert_shown(TESTING_PAGE, "eigenshift dev", &run(&["dev", "--tasks", "1"]));
}

/// The part of a line after `label`, up to the next space or comma.
fn after<'a>(said: &'a str, label: &str) -> &'a str {
    let (_, rest) = said.split_once(label).unwrap_or_else(|| panic!("no {label:?}\n{said}"));
    rest.split([' ', ',', '\n']).next().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_tools_can_use_its_chain_and_contracts_keep_their_addresses() {
    let _alone = alone();
    let workspace = tempfile::tempdir().unwrap();
    onchain(workspace.path());
    let mut addresses = Vec::new();
    for _ in 0..2 {
        // A second start would append to the log.
        drop(std::fs::remove_file(workspace.path().join("log")));
        let mut dev = Dev::start(workspace.path(), &[]);
        // The first result is for the question in tasks.toml.
        dev.wait(0, "on chain) in");
        let said = dev.said();
        let contract: Address = after(&said, "service manager ").parse().unwrap();
        addresses.push(contract);
        let env = Env::real();
        let url = after(&said, "chain 31337 at ").parse().unwrap();
        let chain = EthereumChain::connect(&url, EthereumOptions::default(), &env).await.unwrap();
        let wallet = anvil::development_wallet().unwrap();
        let ask = [&keccak256("ask(uint256)")[..4], &U256::from(77).to_be_bytes::<32>()].concat();
        let request = TransactionRequest::call(contract, ask);
        let transaction = chain.prepare(&wallet, &request, 0, 0).await.unwrap();
        assert!(send_and_wait(&chain, &env, &transaction, TIMEOUT).await.unwrap().success);
        dev.wait(0, "square 5929  by ");
        dev.process.terminate();
        assert_eq!(dev.process.wait(TIMEOUT).and_then(|status| status.code()), Some(0), "{}", dev.said());
    }
    assert_eq!(addresses[0], addresses[1]);
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_a_contract_that_refuses_the_answer_is_quoted_with_its_own_error() {
    let _alone = alone();
    let workspace = tempfile::tempdir().unwrap();
    onchain(workspace.path());
    let contract = workspace.path().join("my-avs/out/Squares.sol/Squares.json");
    let compiled = std::fs::read_to_string(&contract).unwrap();
    // The contract demands 255 % of the stake, not 67 %: PUSH1 0x43 becomes PUSH1 0xff.
    assert!(compiled.contains("6043"));
    std::fs::write(&contract, compiled.replace("6043", "60ff")).unwrap();
    let mut dev = Dev::start(workspace.path(), &[]);
    dev.wait(0, "signed; the contract refuses the result: ThresholdNotMet(signedStake ");
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_the_template_batches_questions_of_different_blocks_once_wait_is_uncommented() {
    let _alone = alone();
    let workspace = tempfile::tempdir().unwrap();
    onchain(workspace.path());
    let path = workspace.path().join("my-avs/avs.toml");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace("# wait", "wait")).unwrap();
    let mut dev = Dev::start(workspace.path(), &["--payload", "12"]);
    dev.wait(0, "on chain in a batch of ");
}

/// The address of the service in the example of the plugin `http-bridge`.
const SERVICE: &str = "127.0.0.1:8700";

/// Runs the plugin `http-bridge`, which asks a service for the square of 12, and returns what the command prints.
fn bridge(service: &str, tasks: &str, words: &[&str]) -> String {
    let _alone = alone();
    let workspace = tempfile::tempdir().unwrap();
    let manifest = std::fs::read_to_string(root().join("examples/http-bridge/avs.toml")).unwrap();
    std::fs::write(workspace.path().join("avs.toml"), manifest.replace(SERVICE, service)).unwrap();
    std::fs::write(workspace.path().join("tasks.toml"), tasks).unwrap();
    std::fs::copy(components().join("http-bridge.wasm"), workspace.path().join("plugin.wasm")).unwrap();
    let mut command = eigenshift(workspace.path(), ["dev", "--every", "50ms"]);
    finish(command.args(words), TIMEOUT).success()
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_recorded_responses_replace_a_service() {
    let tasks = format!(
        "[[task]]\nname = \"twelve\"\nrequest = \"0x{:064x}\"\n\
         [[task.http]]\nmethod = \"POST\"\nurl = \"http://{SERVICE}/\"\n\
         returns = '{{\"taskIndex\": 0, \"squared\": \"144\"}}'\n",
        12
    );
    let out = bridge(SERVICE, &tasks, &["--recorded", "--tasks", "1", "--operators", "4"]);
    // Three signatures are enough, and the fourth may be late.
    assert!(
        ["3/4", "4/4"].iter().any(|signers| out.contains(&format!("squared 144  by {signers}")))
            && out.contains("with 4 operators"),
        "{out}"
    );
}

/// Squares 12 for each operator. The first reply for each task is wrong, so the task cannot end before one operator differs.
fn serve_squares(listener: &TcpListener) {
    let mut tasks = BTreeSet::new();
    for stream in listener.incoming() {
        let mut stream = stream.unwrap();
        let mut request = Vec::new();
        let mut part = [0; 4096];
        let question: serde_json::Value = loop {
            let length = stream.read(&mut part).unwrap();
            assert_ne!(length, 0, "the request ends early");
            request.extend_from_slice(&part[..length]);
            let text = String::from_utf8_lossy(&request);
            if let Some(question) = text.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str(body).ok()) {
                break question;
            }
        };
        let squared = if tasks.insert(question["task"].to_string()) { 143 } else { 144 };
        let body = serde_json::json!({ "taskIndex": question["task"], "squared": squared }).to_string();
        write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
    }
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_one_divergent_operator_of_three_does_not_block_tasks() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let service = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || serve_squares(&listener));
    let out = bridge(&service, "", &["--tasks", "2", "--payload", "12"]);
    assert_eq!(out.matches("squared 144  by 2/3").count(), 2, "{out}");
}

#[test]
fn observations_precede_the_result_and_a_run_without_observations_fails() {
    let _alone = alone();
    let workspace = tempfile::tempdir().unwrap();
    observing(workspace.path());
    let dev = |station: &str| {
        let words = ["dev", "my-avs", "--recorded", "--tasks", "1", "--payload", station];
        finish(&mut eigenshift(workspace.path(), words), TIMEOUT)
    };
    let out = dev("42").success();
    let (before, answer) = out.split_once("asked station 42").unwrap_or_else(|| panic!("{out}"));
    assert!(before.matches(" saw 215").count() >= 2 && answer.contains("tenths 215"), "{out}");

    // tasks.toml has no recorded response for this station.
    let failed = dev("43");
    assert!(failed.code == Some(1) && failed.err.contains("no task was created"), "{failed:#?}");
}

/// Runs the template with a contract and `observe` for one task, after this replacement in its recordings.
fn weather_task(from: &str, to: &str) -> Finished {
    let _alone = alone();
    let workspace = tempfile::tempdir().unwrap();
    let project = weather(workspace.path());
    let tasks = std::fs::read_to_string(project.join("tasks.toml")).unwrap();
    assert!(tasks.contains(from), "{tasks}");
    std::fs::write(project.join("tasks.toml"), tasks.replace(from, to)).unwrap();
    finish(&mut eigenshift(&project, ["dev", "--recorded", "--tasks", "1"]), TIMEOUT)
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_a_contracts_question_is_answered_from_observations() {
    let out = weather_task("\"tenths\":215", "\"tenths\":216").success();
    assert!(out.contains(" saw 216") && out.contains("tenths 216") && out.contains("on chain) in"), "{out}");
    assert_shown(OBSERVATIONS_PAGE, "eigenshift dev", &out);
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_an_event_that_cannot_be_observed_fails_the_run_once_with_the_operators_reasons() {
    // The cluster retries a question after the first error, and rejects it at once after the other.
    for (from, to, reason) in [
        ("\"tenths\":215", "\"other\":215", "the service sent no temperature"),
        ("/stations/42\"", "/stations/42\"\nstatus = 404", "the service has no station 42"),
    ] {
        let finished = weather_task(from, to);
        assert_eq!(finished.code, Some(1), "{finished:#?}");
        let errors: Vec<&str> = finished.err.lines().filter(|line| line.contains("event-without-task: ")).collect();
        assert!(matches!(errors.as_slice(), [only] if only.contains(reason)), "{finished:#?}");
    }
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_a_delay_is_waited_for_but_not_beyond_the_timeout() {
    let _alone = alone();
    let workspace = tempfile::tempdir().unwrap();
    for (delay_ms, words, code, text) in
        [(25_000, &[][..], 0, " answered "), (3_600_000, &["--timeout", "5s"][..], 1, "NO RESULT YET")]
    {
        handmade(workspace.path(), &delaying_once(delay_ms));
        let finished = finish(eigenshift(workspace.path(), ["dev", "--tasks", "1"]).args(words), TIMEOUT);
        assert!(finished.code == Some(code) && finished.out.contains(text), "{finished:#?}");
    }
}

/// Advances the clock by two hours while a question waits for a service that recovers after one.
fn two_hours_later(words: &[&str], expected: &str) {
    let _alone = alone();
    let workspace = tempfile::tempdir().unwrap();
    let project = weather_after(workspace.path(), "1h");
    let log = workspace.path().join("log");
    // Only one question is asked.
    let mut command = eigenshift(&project, ["dev", "--recorded", "--every", "9h", "--timeout", "1s"]);
    let mut dev = Dev { process: Running::start(command.args(words), &log), log };
    let failed = dev.wait(0, "gets no task");
    let mut stream = TcpStream::connect(after(&dev.said(), "chain 31337 at http://")).unwrap();
    let body = r#"{"jsonrpc":"2.0","id":1,"method":"evm_increaseTime","params":[7200]}"#;
    write!(stream, "POST / HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
    dev.wait(failed, expected);
    dev.process.terminate();
    assert_eq!(dev.process.wait(TIMEOUT).and_then(|status| status.code()), Some(0), "{}", dev.said());
}

#[test]
#[ignore = "long-running: `cargo xtask test features`"]
fn feature_a_question_is_retried_and_answered_after_the_clock_advances() {
    two_hours_later(&[], "on chain) in");
}

#[test]
#[ignore = "long-running: `cargo xtask test long`"]
fn long_a_question_is_given_up_after_the_clock_passes_its_deadline() {
    two_hours_later(&["--deadline", "30m"], "its deadline has passed");
}

/// Returns the words of the first command in the manual's page on source chains that begins with this text.
fn documented(start: &str) -> Vec<String> {
    let line = SOURCE_CHAINS_PAGE.lines().find(|line| line.starts_with(start)).unwrap();
    let components = components();
    let locate = |word: &str| word.replace("plugins/target/components", components.to_str().unwrap());
    line.split(' ').map(locate).collect()
}

#[test]
fn the_recorded_message_of_the_example_is_attested() {
    let out = finish(&mut eigenshift(&root(), &documented("eigenshift plugin test ")[1..]), TIMEOUT).success();
    assert_shown(SOURCE_CHAINS_PAGE, "plugin test", &out);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_message_on_a_source_chain_is_attested_without_waiting_for_the_lag() {
    let _alone = alone();
    let workspace = tempfile::tempdir().unwrap();
    let log = workspace.path().join("log");
    let mut command = eigenshift(&root(), &documented("eigenshift dev ")[1..]);
    let mut dev = Dev { process: Running::start(command.args(["--tasks", "1"]), &log), log };
    dev.wait(0, ") answers");
    let said = dev.said();
    assert!(said.contains("its clock runs 1198 s behind"), "{said}");
    assert_shown(SOURCE_CHAINS_PAGE, "eigenshift dev", &said);

    let env = Env::real();
    let url = after(&said, "source chain 31338 at ").parse().unwrap();
    let chain = EthereumChain::connect(&url, EthereumOptions::default(), &env).await.unwrap();
    let outbox: Address = documented("cast send ")[2].parse().unwrap();
    let send = [&keccak256("send(bytes)")[..4], &Bytes::from_static(b"hello").abi_encode()[..]].concat();
    let wallet = anvil::development_wallet().unwrap();
    let transaction = chain.prepare(&wallet, &TransactionRequest::call(outbox, send), 0, 0).await.unwrap();
    assert!(send_and_wait(&chain, &env, &transaction, TIMEOUT).await.unwrap().success);

    assert_eq!(dev.process.wait(TIMEOUT).and_then(|status| status.code()), Some(0), "{}", dev.said());
    let said = dev.said();
    assert!(said.contains("data 0x68656c6c6f") && said.contains("on chain) in"), "{said}");
}
