//! Follows "Launch an AVS" and "Pay rewards" with real processes, on EigenLayer's own contracts, with a genuine Safe as the owner.

mod contracts;
mod first_release;
mod operator;
mod rehearsal;
mod releases;
mod rollup;
mod stake;

use std::time::Duration;

use alloy_primitives::{Address, B256, U256};
use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use eigenshift_chain::{Chain, TransactionRequest};
use eigenshift_engine::status::AvsStatus;
use eigenshift_testing::chain::safe::read;
use eigenshift_testing::docs::output::assert_shown;
use eigenshift_testing::nodes::{Anvil, Client};
use eigenshift_testing::process::{Finished, alone};
use eigenshift_types::RegistryKind;
use serde_json::json;

use self::operator::Operator;
use self::rehearsal::{PAGE, REWARDS_PAGE, Rehearsal};
use crate::joining::shown;
use crate::operators::write;

const LAUNCH: &str = "eigenshift team launch launch.toml --rpc $rpc --source-rpc $source_rpc --safe batch.json";
const SYNC: &str =
    "eigenshift team sync launch.toml --rpc $rpc --source-rpc $source_rpc --member $member --safe batch.json";
const STATUS: &str = "eigenshift team status launch.toml --rpc $rpc --source-rpc $source_rpc";
const ALLOW: &str = "eigenshift team allow launch.toml $operator --sender $sender --rpc $rpc --source-rpc $source_rpc --safe batch.json";
const EJECT: &str = "eigenshift team eject launch.toml $operator --rpc $rpc --source-rpc $source_rpc --safe batch.json";
const SUBMIT: &str =
    "eigenshift team rewards submit launch.toml plan.json --rpc $rpc --source-rpc $source_rpc --safe batch.json";

const DAY_SECONDS: u64 = 86_400;
const REWARD: u128 = 4_000 * 10_u128.pow(18);

sol! {
    function ask(uint256 number);
    function fee(uint32 callbackGas) returns (uint256);
    function count() returns (uint32);
    function answers(uint32 index) returns (uint256);
    function isRefundable(address sender) returns (bool);
    event Refunded(uint32 indexed index, address indexed sender, uint256 amount);

    function mint(address account, uint256 amount);
    function balanceOf(address account) returns (uint256);
}

/// Launches the AVS, publishes its first version, and has four operators join. The second one is a Safe.
async fn launch_and_join(mut rehearsal: Rehearsal) -> (Rehearsal, Vec<Operator>) {
    let mut operators = Operator::prepare_four(&rehearsal).await;
    first_release::init(&rehearsal, &operators[..3]);
    first_release::launch(&rehearsal).await;

    rehearsal.set("operator", operators[3].account);
    rehearsal.set("sender", operators[3].sender.address());
    assert_shown(PAGE, ALLOW, &rehearsal.follow_with_safe(ALLOW).await);
    let listed = format!("{}\n[[operators]]\naddress = \"{}\"\n", rehearsal.text("launch.toml"), operators[3].account);
    write(&rehearsal.team, "launch.toml", &listed);

    for joined in 0..operators.len() {
        operators[joined].join(&rehearsal, joined == 0).await;
        let all_vote = |status: &AvsStatus| {
            status.settings.is_some() && status.members.iter().filter(|member| member.voter).count() == joined + 1
        };
        operator::until_all(&rehearsal, &operators[..=joined], "the operators are voters", all_vote).await;
        rehearsal.set("member", operators[0].url());
        assert_shown(PAGE, SYNC, &rehearsal.run(&format!("{SYNC} --yes")).success());
        if rehearsal.has_batch() {
            rehearsal.execute_batch().await;
        }
    }
    let contract = rehearsal.locked("service-manager");
    for sender in operators.iter().map(|operator| operator.sender.address()) {
        assert!(read(&rehearsal.payer(), contract, &isRefundableCall { sender }).await, "{sender} gets no refunds");
    }
    rehearsal.until_table_has(&operators).await;
    (rehearsal, operators)
}

fn assert_undersigned(command: &Finished) {
    assert!(command.code == Some(1) && command.err.contains("release-undersigned"), "{command:?}");
}

struct Question {
    index: u32,
    block: u64,
}

/// A user pays for a question, and waits until the contract has the right answer.
async fn ask_and_wait(rehearsal: &Rehearsal, number: u64) -> Question {
    let user = rehearsal.payer();
    let contract = rehearsal.locked("service-manager");
    let index = read(&user, contract, &countCall {}).await;
    // The base fee can rise before the question is mined.
    let value = read(&user, contract, &feeCall { callbackGas: 0 }).await * U256::from(2) + U256::from(10_u64.pow(16));
    let question = TransactionRequest::call(contract, askCall { number: U256::from(number) }.abi_encode());
    assert!(user.run(&question).await.is_err(), "a question without its fee is refused");
    let block = user.run(&TransactionRequest { value, ..question }).await.unwrap().block.number;
    let answer = async || Some(read(&user, contract, &answersCall { index }).await).filter(|answer| !answer.is_zero());
    assert_eq!(rehearsal.until("the question has an answer", answer).await, U256::from(number * number));
    Question { index, block }
}

/// Checks that the account that sent an answer has lost no money with it.
async fn check_refund(rehearsal: &Rehearsal, operators: &[Operator], index: u32) {
    // While anvil mines a block, a call at the previous one already sees the new state. So an answer can precede its log.
    let refunded = async || {
        let logs = rehearsal.events(rehearsal.locked("service-manager"), Refunded::SIGNATURE_HASH).await;
        logs.into_iter().find(|log| log.topics[1] == B256::from(U256::from(index)))
    };
    let log = rehearsal.until("the answer has a refund", refunded).await;
    let sender = Address::from_word(log.topics[2]);
    let operator = operators.iter().find(|operator| operator.sender.address() == sender).unwrap();
    let balance = async |block: u64| -> U256 {
        let reply = rehearsal.chain.raw_request("eth_getBalance", json!([sender, format!("{block:#x}")])).await;
        serde_json::from_value(reply.unwrap()).unwrap()
    };
    let before = balance(log.block.number - 1).await;
    let after = balance(log.block.number).await;
    let refund = U256::abi_decode(&log.data).unwrap();
    let cost = before + refund - after;
    println!("the answer cost {cost} wei, and its refund is {refund} wei");
    assert!(
        refund >= cost && refund <= cost * U256::from(103) / U256::from(100),
        "a refund of {refund} wei for a cost of {cost} wei"
    );
    operator.until_table_shows(rehearsal, "/gas_refunded_wei", refund).await;
}

async fn release_next_version(rehearsal: &mut Rehearsal, operators: &[Operator]) {
    let manifest = rehearsal.text("avs.toml");
    write(&rehearsal.team, "avs.toml", &manifest.replace("version = \"0.1.0\"", "version = \"0.2.0\""));
    let said = rehearsal.follow("eigenshift plugin release --for my-avs.toml --unsigned").success();
    let digest: B256 = shown(&said, "bundle").unwrap().split(' ').next().unwrap().parse().unwrap();
    let push = "eigenshift plugin push release.wasm $channel --for my-avs.toml --wait";
    rehearsal.sign_release(1);
    assert_undersigned(&rehearsal.follow(push));
    rehearsal.sign_release(2);
    rehearsal.follow(push).success();
    operator::until_all(rehearsal, operators, "the new version is active", |status| status.bundles.active == digest)
        .await;
}

/// Pays for two days, once they are over, and has each operator claim its share.
async fn pay_rewards(rehearsal: &mut Rehearsal, operators: &[Operator], first_day: u64, claims: bool) {
    rehearsal.advance_clock(Duration::from_secs(2 * DAY_SECONDS)).await;
    let token = rehearsal.token;
    let amount = U256::from(REWARD);
    rehearsal.payer().send(token, mintCall { account: rehearsal.safe.address, amount }.abi_encode()).await.unwrap();
    rehearsal.set("first_day", rehearsal::date(first_day));
    rehearsal.set("last_day", rehearsal::date(first_day + 1));
    rehearsal.set("token", token);
    let said = rehearsal
        .follow("eigenshift team rewards plan launch.toml --rpc $rpc --source-rpc $source_rpc --from $first_day --to $last_day --token $token --amount 4000")
        .success();
    assert_shown(REWARDS_PAGE, "rewards plan", &said);
    let plan = operators[0].verify_plan(rehearsal);
    let earners = plan["operators"].as_object().unwrap();
    let count = |key| earners.values().map(|earner| earner["participation"][key].as_u64().unwrap()).sum::<u64>();
    assert!(
        count("certificates") == 2 * 4 && count("signed") >= 2 * 3,
        "two answers by three or four operators: {plan}"
    );
    assert_shown(REWARDS_PAGE, SUBMIT, &rehearsal.follow_with_safe(SUBMIT).await);
    rehearsal.follow(SUBMIT).success();
    assert!(!rehearsal.has_batch(), "a plan is paid once");

    let submitted = rehearsal.submitted_rewards().await;
    let share = amount / U256::from(operators.len());
    assert_eq!(submitted, operators.iter().map(|operator| (operator.account, share)).collect());
    // Nodes look for rewards every 50 blocks, or more if they have measured a fast pace.
    let mining = async {
        loop {
            rehearsal.chain.raw_request("anvil_mine", json!([60, 0])).await.unwrap();
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    tokio::select! {
        () = mining => {}
        () = operators[1].until_table_shows(rehearsal, "/rewards_submitted/tokens/0/amount", share) => {}
    }
    for operator in operators.iter().filter(|_| claims) {
        rehearsal.claim(operator, share).await;
        assert_eq!(read(&rehearsal.payer(), token, &balanceOfCall { account: operator.account }).await, share);
    }
}

#[test]
fn the_page_lists_the_items_that_team_status_checks() {
    let checklist = include_str!("../../../../docs/reference/team-checklist.md");
    let items: Vec<&str> = checklist.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
    assert_eq!(items, eigenshift_team::status::CHECKS);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs in the stage `shipping`"]
async fn a_safe_launches_an_avs_whose_operators_are_paid_and_one_is_ejected() {
    follow_page(Anvil::FAST_FINALITY, true).await;
}

/// Only anvil lets the test impersonate EigenLayer's updater, which `claims` need.
pub async fn follow_page(client: &'static dyn Client, claims: bool) {
    let _alone = alone();
    let (mut rehearsal, operators) = launch_and_join(Rehearsal::on(client, RegistryKind::OperatorSet).await).await;
    let first_day = rehearsal.chain.head().await.unwrap().timestamp / DAY_SECONDS;
    let first = ask_and_wait(&rehearsal, 12).await;
    check_refund(&rehearsal, &operators, first.index).await;
    release_next_version(&mut rehearsal, &operators).await;
    ask_and_wait(&rehearsal, 13).await;
    assert_shown(PAGE, STATUS, &rehearsal.follow(STATUS).success());
    pay_rewards(&mut rehearsal, &operators, first_day, claims).await;

    let earlier_block = rehearsal.chain.head().await.unwrap().block.number;
    let old_table = rehearsal.newest_table().await.unwrap();
    rehearsal.set("operator", operators[3].account);
    assert_shown(PAGE, EJECT, &rehearsal.follow_with_safe(EJECT).await);
    rehearsal.until_table_has(&operators[..3]).await;
    let later_block = ask_and_wait(&rehearsal, 14).await.block;
    let said = rehearsal.follow(EJECT).success();
    assert!(!rehearsal.has_batch(), "the question has noted the table: {said}");

    // The ejected operator and two others have enough stake in the old table.
    let certify = async |block| rehearsal.check_certificate(&old_table, &operators[1..], block).await;
    certify(earlier_block).await.unwrap();
    let refusal = certify(later_block).await.unwrap_err().to_string();
    assert!(refusal.contains("TableSuperseded"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs in the stage `shipping`"]
async fn an_avs_with_ecdsa_keys_launches_and_answers() {
    let _alone = alone();
    let (rehearsal, operators) = launch_and_join(Rehearsal::start(RegistryKind::EcdsaOperatorSet).await).await;
    let first = ask_and_wait(&rehearsal, 12).await;
    check_refund(&rehearsal, &operators, first.index).await;
}
