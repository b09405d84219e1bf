//! Plans and submits rewards on EigenLayer's own contracts.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use alloy_sol_types::{SolCall, sol};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{Chain, Error, TransactionRequest, Wallet};
use eigenshift_team::rewards::{self, Day, Plan, PlanFile, Request, RewardsError, Submitted, Weighting};
use eigenshift_team::{Delivered, Delivery, Team};
use eigenshift_testing::chain::newer_core::abi::setOptInForProtocolFeeCall;
use eigenshift_testing::setup::chain_tools;
use eigenshift_testing::setup::workspace::Workspace;
use eigenshift_types::{Address, RegistryKind, U256, keccak256};
use serde_json::json;

use crate::world::World;

sol! {
    struct DeregisterParams { address operator; address avs; uint32[] sets; }
    function deregisterFromOperatorSets(DeregisterParams params);
    function removeStrategiesFromDepositWhitelist(address[] strategies);
    struct OperatorSet { address avs; uint32 id; }
    struct Multiplier { address strategy; uint96 multiplier; }
    struct Reward { address operator; uint256 amount; }
    struct Submission { Multiplier[] strategies; address token; Reward[] rewards; uint32 start; uint32 duration; string description; }
    function createOperatorDirectedOperatorSetRewardsSubmission(OperatorSet set, Submission[] submissions);
    function pause(uint256 status);
    function unpause(uint256 status);
    function mint(address account, uint256 amount);
    function approve(address spender, uint256 amount);
    function balanceOf(address account) returns (uint256);
    function allowance(address owner, address spender) returns (uint256);
}

const DAY: u64 = 86_400;
const MINED: Submitted = Submitted::Now(Delivered::Mined);

/// An AVS whose operators 0 and 1 have stakes of 1 to 3, from the day `first` on.
struct Avs {
    world: World,
    team: Team,
    first: Day,
}

impl Avs {
    async fn start(kind: RegistryKind) -> Self {
        let world = World::start().await;
        let team = world.launched(kind, 3).await;
        // An hour after midnight, so that no step of a test crosses the end of a day.
        world.pass(Duration::from_secs(DAY - world.now().await % DAY + 3600)).await;
        world.enrol(&team, 0, 10_000).await;
        world.enrol(&team, 1, 30_000).await;
        world.transport(&team).await;
        let first = Day::containing(world.now().await);
        Self { world, team, first }
    }

    async fn pass(&self, days: u64) {
        self.world.pass(Duration::from_secs(days * DAY)).await;
    }

    fn day(&self, offset: u64) -> Day {
        Day::containing(u64::from(self.first.start()) + offset * DAY)
    }

    fn token(&self) -> Address {
        self.world.network.source.core.token
    }

    fn request(&self, from: u64, to: u64, amount: &str) -> Request {
        Request {
            from: self.day(from),
            to: self.day(to),
            token: self.token(),
            amount: amount.to_owned(),
            by: Weighting::Stake,
            exclude: BTreeSet::new(),
        }
    }

    async fn plan(&self, from: u64, to: u64, amount: &str) -> Plan {
        rewards::plan(&self.team, &self.request(from, to, amount)).await.unwrap()
    }

    fn file(&self, text: &str) -> PlanFile {
        let path = self.world.folder.path().join("plan.json");
        std::fs::write(&path, text).unwrap();
        PlanFile::read(&path).unwrap()
    }

    async fn submit(&self, plan: &Plan, additional: bool) -> Result<Submitted, RewardsError> {
        let key = Delivery::Key(self.world.owner.clone());
        rewards::submit(&self.team, &self.file(&plan.text()), &key, additional).await
    }

    /// Returns the code of a refusal, and asserts that it came before the first transaction.
    async fn refusal(&self, plan: &Plan) -> &'static str {
        let before = self.world.mined().await;
        let code = self.submit(plan, false).await.unwrap_err().code();
        assert_eq!(self.world.mined().await, before, "{code}");
        code
    }

    async fn send(&self, to: Address, call: impl SolCall) {
        self.world.setup().send(to, call.abi_encode()).await.unwrap();
    }

    /// Sends from the account that deployed EigenLayer's contracts.
    async fn govern(&self, to: Address, call: impl SolCall) {
        let wallet = Wallet::from_bytes(&keccak256("EigenLayer").0).unwrap();
        let setup = Setup { wallet: &wallet, ..self.world.setup() };
        setup.send(to, call.abi_encode()).await.unwrap();
    }

    async fn fund(&self) {
        self.send(self.token(), mintCall { account: self.team.file.owner, amount: U256::from(u128::MAX) }).await;
    }

    async fn approve(&self, amount: u128) {
        self.send(self.token(), approveCall { spender: self.world.network.rewards, amount: U256::from(amount) }).await;
    }

    async fn read_token(&self, call: impl SolCall) -> u128 {
        let at = self.world.chain.head().await.unwrap().block.hash;
        U256::from_be_slice(&self.world.chain.call(self.token(), call.abi_encode().into(), at).await.unwrap()).to()
    }

    async fn paid(&self) -> u128 {
        self.read_token(balanceOfCall { account: self.world.network.rewards }).await
    }
}

async fn a_plan_follows_joins_and_ejections_and_anybody_can_reproduce_it(kind: RegistryKind) {
    let avs = Avs::start(kind).await;
    let world = &avs.world;
    avs.pass(2).await;
    world.enrol(&avs.team, 2, 40_000).await;
    world.transport(&avs.team).await;
    avs.pass(1).await;
    // No table follows, so the ejected operator is still in the newest one.
    let set = avs.team.operator_set().unwrap();
    let params = DeregisterParams { operator: world.operator(0), avs: set.avs, sets: vec![set.id] };
    avs.send(world.network.source.core.allocations, deregisterFromOperatorSetsCall { params }).await;
    avs.pass(1).await;

    let plan = avs.plan(0, 3, "2300").await;
    for (index, days, tokens) in [(0, 3, "300"), (1, 4, "1200"), (2, 2, "800")] {
        let earner = plan.operators[&world.operator(index)];
        assert_eq!((earner.days, earner.base_units.in_tokens(plan.decimals).as_str()), (days, tokens));
    }
    let periods: Vec<(Day, Day)> = plan.segments.iter().map(|segment| (segment.from, segment.to)).collect();
    assert_eq!(periods, [(0, 1), (2, 2), (3, 3)].map(|(from, to)| (avs.day(from), avs.day(to))));

    // Later tables and blocks change nothing.
    world.transport(&avs.team).await;
    avs.pass(1).await;
    let verified = rewards::verify(&world.chain, &world.chain, &avs.file(&plan.text())).await.unwrap();
    assert_eq!(verified.hash(), plan.hash());

    avs.fund().await;
    assert_eq!(avs.submit(&plan, false).await.unwrap(), MINED);
    assert_eq!(avs.paid().await, plan.terms.base_units.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_follows_joins_and_ejections_with_bn254() {
    a_plan_follows_joins_and_ejections_and_anybody_can_reproduce_it(RegistryKind::OperatorSet).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deploys EigenLayer on a chain of its own"]
async fn long_a_plan_follows_joins_and_ejections_with_ecdsa() {
    a_plan_follows_joins_and_ejections_and_anybody_can_reproduce_it(RegistryKind::EcdsaOperatorSet).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_day_is_paid_twice_by_accident() {
    let avs = Avs::start(RegistryKind::EcdsaOperatorSet).await;
    let world = &avs.world;
    avs.fund().await;
    avs.pass(4).await;
    let plan = avs.plan(0, 1, "100").await;
    let amount = plan.terms.base_units.0;

    // A run that was interrupted after its approval.
    avs.approve(amount).await;
    let before = world.mined().await;
    assert_eq!(avs.submit(&plan, false).await.unwrap(), MINED);
    assert_eq!(world.mined().await, before + 1);
    for additional in [false, true] {
        assert!(matches!(avs.submit(&plan, additional).await.unwrap(), Submitted::Earlier { .. }));
    }
    assert_eq!(world.mined().await, before + 1);

    let overlapping = avs.plan(1, 2, "100").await;
    assert_eq!(avs.refusal(&overlapping).await, "rewards-overlap");

    // The adjacent day is free. A larger allowance is reset, and replaced by the exact one.
    avs.approve(amount + 1).await;
    let before = world.mined().await;
    assert_eq!(avs.submit(&avs.plan(2, 2, "100").await, false).await.unwrap(), MINED);
    assert_eq!(world.mined().await, before + 3);
    let left = allowanceCall { owner: avs.team.file.owner, spender: world.network.rewards };
    // This token need not lower an allowance when it is used.
    assert!(avs.read_token(left).await <= amount);

    assert_eq!(avs.submit(&overlapping, true).await.unwrap(), MINED);
    assert!(matches!(avs.submit(&plan, false).await.unwrap(), Submitted::Earlier { .. }));
    assert_eq!(avs.paid().await, 3 * amount);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_protocol_fee_of_the_newer_core_is_announced_and_comes_out_of_the_amount() {
    static PRINTED: Mutex<String> = Mutex::new(String::new());
    let take_printed = || std::mem::take(&mut *PRINTED.lock().unwrap());
    let mut avs = Avs::start(RegistryKind::EcdsaOperatorSet).await;
    avs.team.progress = |text| *PRINTED.lock().unwrap() += text;
    avs.world.upgrade().await;
    avs.fund().await;
    avs.pass(2).await;
    let plan = avs.plan(0, 0, "100").await;
    let amount = plan.terms.base_units.0;
    assert_eq!(avs.submit(&plan, false).await.unwrap(), MINED);
    assert!(take_printed().contains("protocol fee: none"));
    assert_eq!(avs.paid().await, amount);

    let owner = avs.team.file.owner;
    avs.send(avs.world.network.rewards, setOptInForProtocolFeeCall { submitter: owner, isOptedIn: true }).await;
    let balance = avs.read_token(balanceOfCall { account: owner }).await;
    let plan = avs.plan(1, 1, "100").await;
    assert_eq!(avs.submit(&plan, false).await.unwrap(), MINED);
    assert!(take_printed().contains("deducts 20 %"));
    assert_eq!(avs.paid().await, amount + amount / 5 * 4);
    // The event has other amounts than the plan, and must still count as its submission.
    assert!(matches!(avs.submit(&plan, true).await.unwrap(), Submitted::Earlier { .. }));
    assert_eq!(avs.read_token(balanceOfCall { account: owner }).await, balance - amount);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_safe_batch_reverts_the_second_time_and_nobody_can_block_the_first() {
    let avs = Avs::start(RegistryKind::EcdsaOperatorSet).await;
    avs.fund().await;
    avs.pass(1).await;
    let plan = avs.plan(0, 0, "100").await;
    let path = avs.world.folder.path().join("batch.json");
    let outcome = rewards::submit(&avs.team, &avs.file(&plan.text()), &Delivery::Safe(path.clone()), false).await;
    assert_eq!(outcome.unwrap(), Submitted::Now(Delivered::HandedOver));
    let batch: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let mut calls = Vec::new();
    for call in batch["transactions"].as_array().unwrap() {
        let data: eigenshift_types::Bytes = call["data"].as_str().unwrap().parse().unwrap();
        calls.push(TransactionRequest::call(call["to"].as_str().unwrap().parse().unwrap(), data));
    }

    let owner = avs.world.setup();
    // The guard does not look at its caller, so this stands for an account that front-runs the batch.
    owner.run(&calls[0]).await.unwrap();
    for call in &calls {
        owner.run(call).await.unwrap();
    }
    assert_eq!(avs.paid().await, plan.terms.base_units.0);
    assert!(matches!(owner.run(&calls[0]).await, Err(Error::Reverted(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_input_is_refused_before_the_first_transaction() {
    let avs = Avs::start(RegistryKind::EcdsaOperatorSet).await;
    let world = &avs.world;
    let core = world.network.source.core;
    avs.pass(2).await;
    let good = || avs.request(0, 1, "100");
    let eve = Day::containing(u64::from(avs.first.start()) - 1);
    for (request, code) in [
        (avs.request(1, 0, "100"), "rewards-period"),
        (avs.request(0, 2, "100"), "rewards-not-over"),
        (avs.request(0, 1, "0"), "rewards-amount"),
        (avs.request(0, 1, "1e18"), "rewards-amount"),
        (Request { token: world.operator(0), ..good() }, "rewards-token"),
        (Request { exclude: BTreeSet::from([world.operator(2)]), ..good() }, "rewards-unknown-exclusion"),
        (Request { from: eve, to: eve, ..good() }, "rewards-nobody-earned"),
    ] {
        assert_eq!(rewards::plan(&avs.team, &request).await.unwrap_err().code(), code);
    }

    let plan = avs.plan(0, 1, "100").await;
    assert_eq!(avs.refusal(&plan).await, "rewards-balance");
    avs.fund().await;

    let mut edited = plan.clone();
    let amount = edited.segments[0].amounts.remove(&world.operator(0)).unwrap();
    edited.segments[0].amounts.insert(world.operator(2), amount);
    assert_eq!(avs.refusal(&edited).await, "rewards-mismatch");
    let mut foreign = plan.clone();
    foreign.terms.rewards_coordinator = world.operator(2);
    assert_eq!(avs.refusal(&foreign).await, "rewards-other-launch");
    foreign.terms.source_chain_id += 1;
    let verified = rewards::verify(&world.chain, &world.chain, &avs.file(&foreign.text())).await;
    assert_eq!(verified.unwrap_err().code(), "rewards-wrong-chain");

    // The transaction stays pending while the chain mines nothing.
    world.chain.raw_request("evm_setAutomine", json!([false])).await.unwrap();
    world.chain.raw_request("evm_setIntervalMining", json!([0])).await.unwrap();
    let transfer = TransactionRequest::call(world.operator(2), Vec::<u8>::new());
    let pending = world.chain.prepare(&*world.owner, &transfer, world.mined().await, 0).await.unwrap();
    world.chain.send(&pending).await.unwrap();
    assert_eq!(avs.refusal(&plan).await, "rewards-pending");
    world.chain.raw_request("evm_mine", json!([])).await.unwrap();
    world.chain.raw_request("evm_setAutomine", json!([true])).await.unwrap();

    avs.govern(world.network.rewards, pauseCall { status: U256::from(1_u32 << 9) }).await;
    assert_eq!(avs.refusal(&plan).await, "rewards-paused");
    avs.govern(world.network.rewards, unpauseCall { status: U256::ZERO }).await;
    avs.govern(core.strategies, removeStrategiesFromDepositWhitelistCall { strategies: vec![core.strategy] }).await;
    assert_eq!(avs.refusal(&plan).await, "rewards-strategy");
    avs.pass(168).await;
    assert_eq!(avs.refusal(&plan).await, "rewards-too-old");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_avs_without_an_operator_set_has_no_rewards() {
    let world = World::start().await;
    let team = world.launched(RegistryKind::OperatorRegistry, 1).await;
    let first = Day::containing(world.now().await);
    let avs = Avs { world, team, first };
    assert_eq!(rewards::plan(&avs.team, &avs.request(0, 0, "1")).await.unwrap_err().code(), "rewards-no-operator-set");
}

#[tokio::test(flavor = "multi_thread")]
async fn printed_commands_pay_once_and_reach_an_operator_that_leaves_the_next_day() {
    static PRINTED: Mutex<String> = Mutex::new(String::new());
    let mut avs = Avs::start(RegistryKind::EcdsaOperatorSet).await;
    avs.fund().await;
    avs.pass(2).await;
    let plan = avs.plan(1, 1, "100").await;
    avs.team.progress = |text| *PRINTED.lock().unwrap() += &format!("{text}\n");
    rewards::submit(&avs.team, &avs.file(&plan.text()), &Delivery::Wallet, false).await.unwrap();
    let printed = PRINTED.lock().unwrap().clone();
    let lines: Vec<Vec<&str>> =
        printed.lines().filter_map(|line| Some(line.strip_prefix("cast ")?.split(' ').collect())).collect();
    let cast = chain_tools::install(&Workspace::find().unwrap()).unwrap().cast;
    for words in lines.iter().chain(&lines) {
        let mut command = std::process::Command::new(&cast);
        command
            .args(words.iter().take_while(|word| **word != "--rpc-url"))
            .args(["--rpc-url", avs.world.chain_node.url()]);
        command.args(["--private-key", &keccak256("owner").to_string()]).output().unwrap();
    }
    assert_eq!(avs.paid().await, plan.terms.base_units.0);

    let data = alloy_primitives::hex::decode(lines.last().unwrap()[2]).unwrap();
    let submission = &createOperatorDirectedOperatorSetRewardsSubmissionCall::abi_decode(&data).unwrap().submissions[0];
    assert_eq!((submission.start, u64::from(submission.duration)), (avs.day(0).start(), 2 * DAY));
    assert!(matches!(avs.submit(&plan, false).await.unwrap(), Submitted::Earlier { .. }));
    assert_eq!(avs.submit(&avs.plan(0, 0, "100").await, false).await.unwrap(), MINED);
}
