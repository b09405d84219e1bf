//! An AVS with a `StakeRegistry`, on EigenLayer's genuine core. The rehearsal has paused the multichain contracts.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use alloy_primitives::{Address, U256};
use alloy_sol_types::{SolCall, SolEvent, sol};
use eigenshift_chain::registry::members::OperatorSetContracts;
use eigenshift_chain::registry::snapshots::State;
use eigenshift_chain::{Chain, TransactionRequest};
use eigenshift_engine::status::AvsStatus;
use eigenshift_testing::chain::safe::read;
use eigenshift_testing::process::{finish, free_port};
use eigenshift_testing::registry::Server;
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_testing::{eigenlayer_contracts, releases};
use eigenshift_types::{RegistryKind, StakeSet};

use super::operator::{Operator, until_all};
use super::rehearsal::{Rehearsal, publisher};
use super::{DAY_SECONDS, answersCall, ask_and_wait, askCall};
use crate::operators::write;
use crate::program::{PROGRAM, eigenshift};

const DAY: Duration = Duration::from_secs(DAY_SECONDS);
const EJECT: &str = "eigenshift team eject launch.toml $operator --rpc $rpc --safe batch.json";
const REFRESH: &str = "eigenshift registry refresh --for my-avs.toml --rpc $rpc --key anybody.key";

sol! {
    event Refunded(address indexed caller, uint256 amount);
    function allocationManager() returns (address);
    function keyRegistrar() returns (address);
}

/// Has the Safe launch the AVS of a launch file. Returns what the last run prints.
async fn deploy(rehearsal: &Rehearsal, file: &str) -> String {
    let launch = format!("eigenshift team launch {file}.toml --rpc $rpc --safe batch.json");
    rehearsal.chain_node.fund(&rehearsal.safe.address.to_string(), 1);
    loop {
        let said = rehearsal.run(&launch).success();
        if !rehearsal.has_batch() {
            return said;
        }
        rehearsal.execute_batch().await;
    }
}

/// Publishes the first release, and returns the address of the contract.
pub(super) fn publish(rehearsal: &Rehearsal, file: &str, id: &str) -> Address {
    let text = rehearsal.text(&format!("{file}.toml"));
    write(
        &rehearsal.team,
        &format!("{file}.toml"),
        &format!("channel = '{}-{id}'\n{text}", rehearsal.variable("channel")),
    );
    write(&rehearsal.team, "publisher.key", &hex::encode(publisher(0).to_bytes().as_slice()));
    let lock: toml::Table = rehearsal.text(&format!("{file}.lock")).parse().unwrap();
    let contract = lock["service-manager"].as_str().unwrap();
    let release = format!("eigenshift plugin release --id {id} --chain-id 31337 --service-manager {contract}");
    rehearsal.run(&format!("{release} --sequence 0 --out {id}.wasm --publisher-key publisher.key")).success();
    rehearsal
        .run(&format!("eigenshift team launch {file}.toml {} --release {id}.wasm", rehearsal.endpoints()))
        .success();
    contract.parse().unwrap()
}

/// Waits until the nodes have sent all that the registry needs.
async fn maintained(rehearsal: &Rehearsal, registry: Address) -> State {
    let chain = &rehearsal.chain;
    let probe = async || {
        let state = State::read(chain, registry).await.ok()?;
        let job = state.job(chain, &state.roster(chain).await.ok()?.unenrolled).await.ok()?;
        job.is_none().then_some(state)
    };
    rehearsal.until("the nodes have refreshed the registry", probe).await
}

async fn counted(rehearsal: &Rehearsal, state: &State, operator: &Operator) -> u128 {
    state.standing(&rehearsal.chain, operator.account).await.unwrap().counted
}

async fn allocate(rehearsal: &Rehearsal, operator: &Operator, percent: u8) {
    let set = StakeSet { registry: rehearsal.locked("checker"), follower: None, avs: rehearsal.safe.address, id: 0 }
        .contracts();
    let head = rehearsal.chain.head().await.unwrap().block.hash;
    let contracts = OperatorSetContracts::find(&rehearsal.chain, set, head).await.unwrap();
    operator.send(rehearsal, contracts.allocate(operator.account, percent).await.unwrap()).await;
}

/// The second operator is a Safe.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_four_nodes_keep_the_stake_fresh_for_30_days_through_changes_and_an_ejection() {
    let mut rehearsal = Rehearsal::start(RegistryKind::StakeRegistry).await;
    rehearsal.section = rehearsal.section.replace("warm-up = \"0s\"\n", "");
    let mut operators = Operator::prepare_four(&rehearsal).await;
    rehearsal.write_launch_file(&operators);
    let unfunded = rehearsal.run("eigenshift team launch launch.toml --rpc $rpc --safe batch.json");
    assert!(unfunded.code == Some(1) && unfunded.err.contains("send ether") && !rehearsal.has_batch(), "{unfunded:#?}");
    let said = deploy(&rehearsal, "launch").await;
    assert!(said.contains("the first question can be answered 24h after") && !said.contains("ELIP"), "{said}");
    publish(&rehearsal, "launch", "my-avs");
    for joined in 0..operators.len() {
        operators[joined].join(&rehearsal, joined == 0).await;
        let all_vote = |status: &AvsStatus| status.members.iter().filter(|member| member.voter).count() == joined + 1;
        until_all(&rehearsal, &operators[..=joined], "the operators are voters", all_vote).await;
        rehearsal.set("member", operators[0].url());
        rehearsal.run("eigenshift team sync launch.toml --rpc $rpc --member $member --safe batch.json --yes").success();
    }
    // `operator sign` has funded the others.
    rehearsal.chain_node.fund(&operators[1].upkeep().to_string(), 1);
    let registry = rehearsal.locked("checker");
    assert!(maintained(&rehearsal, registry).await.total.is_zero(), "the stake is warming up");
    let balances = async || {
        let mut sum = U256::ZERO;
        for operator in &operators {
            sum += rehearsal.chain.balance(operator.upkeep()).await.unwrap();
        }
        sum
    };
    let before = balances().await;

    let mut stakes = Vec::new();
    for day in 1..=30 {
        rehearsal.advance_clock(DAY).await;
        match day {
            5 => allocate(&rehearsal, &operators[0], 12).await,
            11 => allocate(&rehearsal, &operators[2], 9).await,
            _ => {}
        }
        if day == 17 {
            let eject = EJECT.replace("$operator", &operators[3].account.to_string());
            assert!(rehearsal.follow_with_safe(&eject).await.contains("phase 1"));
            maintained(&rehearsal, registry).await;
            assert!(rehearsal.run(&eject).success().contains("the ejection is finished"));
        }
        let state = maintained(&rehearsal, registry).await;
        assert_eq!(state.problems(), [], "day {day}");
        let mut percents = Vec::new();
        for operator in &operators {
            // Each operator has 1,000 tokens, and stakes are rounded down.
            percents.push(counted(&rehearsal, &state, operator).await.div_ceil(10_u128.pow(19)));
        }
        if stakes.last().is_none_or(|(_, last)| *last != percents) || day == 30 {
            ask_and_wait(&rehearsal, day).await;
            stakes.push((day, percents));
        }
    }
    let expected = [
        (1, [10, 10, 10, 10]),
        (6, [12, 10, 10, 10]),
        (11, [12, 10, 9, 10]),
        (17, [12, 10, 9, 0]),
        (30, [12, 10, 9, 0]),
    ];
    assert_eq!(stakes, expected.map(|(day, percents)| (day, percents.to_vec())));

    let refunds = rehearsal.events(registry, Refunded::SIGNATURE_HASH).await;
    let senders: BTreeSet<Address> = refunds.iter().map(|log| Address::from_word(log.topics[1])).collect();
    assert!(senders.len() >= 3 && senders.is_subset(&operators.iter().map(Operator::upkeep).collect()), "{senders:?}");
    let refunded: U256 = refunds.iter().map(|log| U256::from_be_slice(&log.data)).sum();
    let lost = before.saturating_sub(balances().await);
    println!("{} transactions were refunded {refunded} wei, and the nodes have lost {lost} wei", refunds.len());
    assert!(lost < refunded / U256::from(10));
    let status = rehearsal.run("eigenshift team status launch.toml --rpc $rpc").out;
    assert!(
        status.contains("stake: the registry is fresh") && status.contains("no ejected operator can sign"),
        "{status}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_anybody_revives_a_lapsed_registry_and_an_ejection_finishes_without_the_nodes() {
    let rehearsal = Rehearsal::start(RegistryKind::StakeRegistry).await;
    let mut operators = Operator::prepare_four(&rehearsal).await;
    rehearsal.write_launch_file(&operators);
    deploy(&rehearsal, "launch").await;
    publish(&rehearsal, "launch", "my-avs");
    operators[0].join(&rehearsal, true).await;
    let registry = rehearsal.locked("checker");
    let counts = async || State::read(&rehearsal.chain, registry).await.ok().filter(|state| !state.total.is_zero());
    rehearsal.until("the node has refreshed the registry", counts).await;

    // Without ether, the node only watches.
    rehearsal.chain_node.fund(&operators[0].upkeep().to_string(), 0);
    rehearsal.advance_clock(4 * DAY).await;
    let warns = async || operators[0].log().contains("stake registry expires in").then_some(());
    rehearsal.until("the node warns", warns).await;
    rehearsal.advance_clock(4 * DAY).await;
    let status = rehearsal.run("eigenshift team status launch.toml --rpc $rpc");
    assert!(status.code == Some(1) && status.out.contains("the stake registry has expired"), "{status:#?}");
    let question = TransactionRequest {
        value: U256::from(10_u64.pow(17)),
        ..TransactionRequest::call(rehearsal.locked("service-manager"), askCall { number: U256::ONE }.abi_encode())
    };
    assert!(rehearsal.payer().run(&question).await.unwrap_err().to_string().contains("StakeExpired"));

    write(&rehearsal.team, "anybody.key", &hex::encode(rehearsal.owner.to_bytes().as_slice()));
    let said = rehearsal.run(REFRESH).success();
    assert!(said.contains("enrol members") && said.contains("refresh the stake registry: "), "{said}");
    assert!(!rehearsal.run(REFRESH).success().contains("transaction"));
    ask_and_wait(&rehearsal, 12).await;

    // No node refreshes, so the Safe's second batch must.
    rehearsal
        .run(&format!(
            "eigenshift team sync launch.toml --rpc $rpc --member {} --safe batch.json --yes",
            operators[0].url()
        ))
        .success();
    operators[2].join(&rehearsal, false).await;
    let counts = async || {
        (counted(&rehearsal, &State::read(&rehearsal.chain, registry).await.ok()?, &operators[2]).await > 0)
            .then_some(())
    };
    rehearsal.until("its stake counts", counts).await;
    rehearsal.chain_node.fund(&operators[2].upkeep().to_string(), 0);
    let eject = EJECT.replace("$operator", &operators[2].account.to_string());
    assert!(rehearsal.follow_with_safe(&eject).await.contains("phase 1"));
    let status = rehearsal.run("eigenshift team status launch.toml --rpc $rpc").out;
    assert!(status.contains("still in the newest snapshot"), "{status}");
    assert!(rehearsal.follow_with_safe(&eject).await.contains("phase 2 of 2"));
    assert!(rehearsal.run(&eject).success().contains("the ejection is finished"));
}

/// `program` launches the first AVS.
async fn reuse_the_set_of(program: &Path) {
    let mut rehearsal = Rehearsal::start(RegistryKind::OperatorSet).await;
    let mut operators = Operator::prepare_four(&rehearsal).await;
    rehearsal.write_launch_file(&operators[..1]);
    let tables = rehearsal.text("launch.toml");
    let artifact = rehearsal.text("out/MyAvs.sol/MyAvs.json");
    rehearsal.program = program.into();
    write(&rehearsal.team, "out/MyAvs.sol/MyAvs.json", include_str!("../../../../node/tests/it/Squares-0.6.json"));
    deploy(&rehearsal, "launch").await;
    rehearsal.program = PROGRAM.into();
    let old = publish(&rehearsal, "launch", "my-avs");
    operators[0].join(&rehearsal, true).await;
    rehearsal.until_table_has(&operators[..1]).await;
    until_all(&rehearsal, &operators[..1], "the cluster runs", |status| status.settings.is_some()).await;
    let user = rehearsal.payer();
    operators[0].share_key();
    operators[0].run("avs pause my-avs --config node.toml");
    user.send(old, askCall { number: U256::from(5) }.abi_encode()).await.unwrap();

    let registry = rehearsal.eigenlayer("registry");
    let manager = read(&user, registry, &allocationManagerCall {}).await;
    let keys = read(&user, registry, &keyRegistrarCall {}).await;
    let is_kept = |line: &&str| !["registry =", "calculator", "verifier"].iter().any(|key| line.starts_with(key));
    let kept = tables.lines().filter(is_kept).collect::<Vec<_>>().join("\n");
    let stake = format!(
        "min-stake = '1 ether'\nwarm-up = '0s'\nallocation-manager = '{manager}'\nkey-registrar = '{keys}'\nslasher"
    );
    let next =
        kept.replace("'my-avs'", "'next'").replace("\"operator-set\"", "'stake-registry'").replace("slasher", &stake);
    write(&rehearsal.team, "out/MyAvs.sol/MyAvs.json", &artifact);
    write(&rehearsal.team, "second.toml", &next);
    assert!(rehearsal.run("eigenshift team launch second.toml --rpc $rpc --dry-run").refused().contains("reuse-set"));
    write(&rehearsal.team, "second.toml", &next.replace("slasher", "reuse-set = true\nslasher"));
    deploy(&rehearsal, "second").await;
    let new = publish(&rehearsal, "second", "next");
    operators[0].join_again(&rehearsal, "next");
    operators[0].run("avs resume my-avs --config node.toml");

    let value = U256::from(10_u64.pow(17));
    let question =
        TransactionRequest { value, ..TransactionRequest::call(new, askCall { number: U256::from(6) }.abi_encode()) };
    rehearsal.until("the stake counts", async || user.run(&question).await.ok()).await;
    for (contract, square) in [(old, 25), (new, 36)] {
        let answer =
            async || Some(read(&user, contract, &answersCall { index: 0 }).await).filter(|answer| !answer.is_zero());
        assert_eq!(rehearsal.until("both clusters answer", answer).await, U256::from(square));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_a_set_with_tables_is_reused_while_its_cluster_has_an_open_question() {
    reuse_the_set_of(Path::new(PROGRAM)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
async fn mixed_a_set_that_the_previous_release_has_launched_is_reused() {
    reuse_the_set_of(&releases::program("eigenshift")).await;
}

#[test]
fn the_rehearsal_downloads_only_after_consent_and_only_the_pinned_packages() {
    let server = Server::registry();
    let home = tempfile::tempdir().unwrap();
    let rehearse = |flags: &[&str]| {
        let rpc = format!("http://127.0.0.1:{}", free_port());
        let mut command = eigenshift(home.path(), ["team", "rehearse", "--rpc", &rpc]);
        command.args(flags).env_remove("EIGENSHIFT_EIGENLAYER").env("XDG_CACHE_HOME", home.path());
        finish(command.env("EIGENSHIFT_CRATES_URL", server.url("/crates")), STEP_TIMEOUT).refused()
    };
    let serve = |change: fn(&mut Vec<u8>)| {
        for package in &eigenshift_eigenlayer_code::PACKAGES {
            let mut archive = fs::read(eigenlayer_contracts().with_file_name(package.file())).unwrap();
            change(&mut archive);
            server.put(&format!("/crates/{}/{}", package.name, package.file()), archive);
        }
    };
    let cached = || Vec::from_iter(fs::read_dir(home.path().join("eigenshift")).into_iter().flatten().flatten());
    serve(|archive| archive.push(0));
    assert!(rehearse(&[]).contains("agree to their download") && server.requests().is_empty());
    assert!(rehearse(&["--yes"]).contains("cannot download") && cached().is_empty());
    serve(|_| {});
    // There is no chain, so it fails after the download.
    assert!(rehearse(&["--yes"]).contains("anvil"));
    assert!(fs::read(cached()[0].path()).unwrap() == fs::read(eigenlayer_contracts()).unwrap());
    let requests = server.requests().len();
    assert!(rehearse(&[]).contains("anvil") && server.requests().len() == requests);
}
