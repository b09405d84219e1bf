//! Compares the refunds of `Fees` with geth's receipts, for seeded combinations of payer, request, callback, batch and signers.

use std::collections::BTreeSet;
use std::process::Command;

use alloy_primitives::aliases::U96;
use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use eigenshift_aggregation::{Operators, contract_parts};
use eigenshift_bls::{Curve, Scheme, SecretKey};
use eigenshift_chain::batch::Statement;
use eigenshift_chain::deploy::{Setup, send_and_wait};
use eigenshift_chain::refunds::{LossReason, Mined, Outcome, assess};
use eigenshift_chain::registry::{self, ProofForm};
use eigenshift_chain::{Bid, Chain, Fees, SignedTransaction, TransactionRequest, Wallet};
use eigenshift_node::local::setup;
use eigenshift_service::margin::FLOOR_GAS_PER_BYTE;
use eigenshift_service::margin::abi::{FeePrices, setFeePricesCall};
use eigenshift_testing::chain::safe::read;
use eigenshift_testing::nodes::{Geth, Testbed};
use eigenshift_testing::process::finish;
use eigenshift_testing::root;
use eigenshift_testing::setup::chain_tools;
use eigenshift_testing::setup::workspace::Workspace;
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_types::{Bitmap, Certificate, Quorums, Registry, ResponseKey};

use super::chain::GWEI;
use crate::machines::wallet;

sol! {
    struct Question { uint32 index; uint32 createdBlock; uint64 deadline; address consumer; uint32 callbackGas; bytes request; }
    event Asked(uint32 indexed index, Question question);

    function admit(address operator, uint96 stake);
    function setRefundable(address sender, bool refundable);
    function feeForRequest(uint32 callbackGas, uint256 requestBytes) returns (uint256);
    function ask(bytes request, address consumer, uint32 callbackGas, address payer);
    function digest(Question question, bytes response) returns (bytes32);
    function answer(Question question, bytes response, bytes proof);
    function credits(address account) returns (uint256);
    function reserved() returns (uint256);
    function withdraw(address account);

    interface Squares { function ask(uint256 number); }
}

const SEEDS: u64 = 32;
const OPERATORS: u8 = 7;
const MAX_REQUEST_BYTES: usize = 60 * 1024;
/// Geth's pool takes transactions of 128 KiB.
const MAX_BATCH_REQUEST_BYTES: usize = 100_000;
const CALLBACK_GAS: u32 = 150_000;
const MAX_SURPLUS_PERCENT: f64 = 3.0;

const ACCEPTS: &str = "00";
const BURNS_GAS: &str = "fe";
const FILLS_A_SLOT: &str = "434355";
/// Delegates to the address in its last slot, which calldata of 32 bytes replaces.
const PROXY: &str = "36602014602257365f5f375f5f365f5f19545af43d5f5f3e601e573d5ffd5b3d5ff35b5f355f195500";

struct World {
    testbed: Testbed,
    owner: Wallet,
    sender: Wallet,
    registry: Address,
    keys: Vec<(Address, SecretKey)>,
}

fn draw<T: Copy>(state: &mut B256, options: &[T]) -> T {
    *state = keccak256(*state);
    options[usize::from(state[0]) % options.len()]
}

fn artifact(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

impl World {
    async fn start(client: &'static Geth) -> Self {
        let testbed = Testbed::start(client).await;
        let mut world =
            Self { testbed, owner: wallet(100), sender: wallet(101), registry: Address::ZERO, keys: Vec::new() };
        let owner = world.funded(100).address();
        world.funded(101);
        world.registry =
            world.setup().deploy(&artifact("contracts/out/TeamRegistry.json"), &owner.abi_encode()).await.unwrap();
        for number in 1..=OPERATORS {
            let account = world.funded(number);
            let operator = account.address();
            world.call(world.registry, admitCall { operator, stake: U96::ONE }).await;
            let key = SecretKey::generate(Curve::Bn254, |bytes| bytes.fill(number));
            let chain = &world.testbed.chain;
            let head = chain.head().await.unwrap().block.hash;
            let proof =
                key.sign(registry::pubkey_registration_digest(chain, world.registry, operator, head).await.unwrap());
            let data = registry::register_calldata(&proof, &key.contract_key(), &key.public_key()).unwrap();
            Setup { wallet: &account, ..world.setup() }.send(world.registry, data).await.unwrap();
            world.keys.push((operator, key));
        }
        world
    }

    fn funded(&self, number: u8) -> Wallet {
        self.testbed.chain_node.fund(&wallet(number).address().to_string(), 1000);
        wallet(number)
    }

    fn setup(&self) -> Setup<'_> {
        setup(&self.testbed.chain, &self.testbed.env, &self.owner)
    }

    async fn call(&self, to: Address, call: impl SolCall) {
        self.setup().send(to, call.abi_encode()).await.unwrap();
    }

    async fn balance(&self, account: Address) -> U256 {
        let reply = self.testbed.chain.raw_request("eth_getBalance", serde_json::json!([account, "latest"])).await;
        serde_json::from_value(reply.unwrap()).unwrap()
    }

    async fn with_code(&self, code: &str) -> Address {
        let creation = format!(r#"{{"bytecode": "0x60{:02x}8060095f395ff3{code}"}}"#, code.len() / 2);
        self.setup().deploy(&creation, &[]).await.unwrap()
    }

    async fn delegating_to(&self, number: u8, code: &str) -> Address {
        let account = self.funded(number);
        let mut cast = Command::new(chain_tools::install(&Workspace::find().unwrap()).unwrap().cast);
        cast.args([
            "send",
            Geth::ACCOUNT,
            "--async",
            "--gas-limit",
            "500000",
            "--rpc-url",
            self.testbed.chain_node.url(),
        ]);
        cast.args([
            "--auth",
            &self.with_code(code).await.to_string(),
            "--private-key",
            &hex::encode(account.to_bytes().as_slice()),
        ]);
        finish(&mut cast, STEP_TIMEOUT).success();
        assert!(self.testbed.chain.has_code(account.address()).await.unwrap());
        account.address()
    }

    async fn deploy(&self, compiled: &str) -> Address {
        self.setup().deploy(compiled, &(self.registry, self.owner.address()).abi_encode_params()).await.unwrap()
    }

    async fn pay_for(&self, avs: Address, call: impl SolCall, value: U256) -> Question {
        let receipt =
            self.setup().run(&TransactionRequest { value, ..TransactionRequest::call(avs, call.abi_encode()) }).await;
        let log = receipt.unwrap().logs.into_iter().find(|log| log.address == avs).unwrap();
        Asked::decode_raw_log(log.topics.iter().copied(), &log.data).unwrap().question
    }

    /// Pays the least that the contract takes. Returns the question and that fee.
    async fn ask(&self, avs: Address, request: Vec<u8>, consumer: Address, payer: Address) -> (Question, U256) {
        let gas = if consumer.is_zero() { 0 } else { CALLBACK_GAS };
        let fee =
            read(&self.setup(), avs, &feeForRequestCall { callbackGas: gas, requestBytes: U256::from(request.len()) })
                .await;
        (self.pay_for(avs, askCall { request: request.into(), consumer, callbackGas: gas, payer }, fee).await, fee)
    }

    async fn proof(&self, digest: B256, absent: usize) -> Bytes {
        let chain = &self.testbed.chain;
        let head = chain.head().await.unwrap().block;
        let set = registry::operators(chain, Registry::OperatorRegistry(self.registry), Curve::Bn254, &[0], head)
            .await
            .unwrap();
        let signers = &self.keys[absent..];
        let signs = |position: usize| signers.iter().any(|(account, _)| *account == set.operators[position].address);
        let certificate = Certificate {
            task: 0,
            key: ResponseKey::new(b"key".to_vec()).unwrap(),
            payload: Bytes::new(),
            digest,
            signers: Bitmap::from_fn(set.operators.len(), signs),
            signature: Scheme::from(Curve::Bn254).combine(signers.iter().map(|(_, key)| (key.sign(digest), 1))),
        };
        let quorums = Quorums { numbers: vec![0], thresholds: vec![67] };
        let parts = contract_parts(&Operators::from_set(&set).unwrap(), &quorums, &certificate).unwrap();
        ProofForm::SignatureParams(Curve::Bn254).encode(&parts).unwrap()
    }

    /// Several questions make a batch.
    async fn answers(
        &self,
        avs: Address,
        questions: &[Question],
        response: &[u8],
        absent: usize,
    ) -> TransactionRequest {
        // A certificate's block must be in the past.
        self.testbed.chain_node.mine();
        let response = Bytes::copy_from_slice(response);
        let call = |question: &Question, proof| {
            answerCall { question: question.clone(), response: response.clone(), proof }.abi_encode()
        };
        let mut digests = Vec::new();
        for question in questions {
            let digest =
                read(&self.setup(), avs, &digestCall { question: question.clone(), response: response.clone() }).await;
            let asked_in = self.testbed.chain.header_by_number(question.createdBlock.into()).await.unwrap().unwrap();
            digests.push(eigenshift_types::avs_base::bind(digest, asked_in.block.hash));
        }
        if let [only] = questions {
            return TransactionRequest::call(avs, call(only, self.proof(digests[0], absent).await));
        }
        let reference_block = questions.last().unwrap().createdBlock;
        let statement = Statement { chain_id: 31_337, service_manager: avs, reference_block, digests };
        let proof = self.proof(statement.digest(), absent).await;
        let calls = questions.iter().map(|question| call(question, Bytes::new()).into()).collect();
        TransactionRequest::call(avs, statement.calldata(&[0], proof, calls))
    }

    /// `ahead` counts the sender's unsent transactions.
    async fn sign(&self, request: &TransactionRequest, tip_gwei: u128, ahead: u64) -> SignedTransaction {
        let chain = &self.testbed.chain;
        let mut bid = Bid::default();
        bid.floor = Some(Fees { max: 100 * GWEI, tip: tip_gwei * GWEI });
        let nonce = chain.transaction_count(self.sender.address()).await.unwrap() + ahead;
        chain.prepare_bid(&self.sender, request, nonce, bid).await.unwrap()
    }

    /// Checks that a node would report a loss exactly if the sender's balance has fallen.
    async fn send(&self, signed: SignedTransaction) -> Outcome {
        let Testbed { chain, env, .. } = &self.testbed;
        let before = self.balance(signed.from).await;
        let receipt = send_and_wait(chain, env, &signed, STEP_TIMEOUT).await.unwrap();
        let outcome =
            assess(chain, signed.from, &[Mined { receipt, contract: signed.recipient(), value: U256::ZERO }]).await[0];
        let lost = before.saturating_sub(self.balance(signed.from).await);
        assert_eq!(outcome.loss.map_or(U256::ZERO, |(_, wei)| wei), lost, "{outcome:?}");
        assert_eq!(outcome.received, outcome.reported);
        outcome
    }

    async fn loss_of(&self, avs: Address, questions: &[Question], tip_gwei: u128) -> Option<LossReason> {
        let signed = self.sign(&self.answers(avs, questions, &[], 0).await, tip_gwei, 0).await;
        self.send(signed).await.loss.map(|(reason, _)| reason)
    }

    /// Returns the sums of the accounts' balances and of their credits.
    async fn holdings(&self, avs: Address, accounts: &BTreeSet<Address>) -> [U256; 2] {
        let mut sums = [U256::ZERO; 2];
        for &account in accounts {
            sums[0] += self.balance(account).await;
            sums[1] += read(&self.setup(), avs, &creditsCall { account }).await;
        }
        sums
    }
}

/// Returns a proxy that release 0.4 has left with an open question, which is then answered from its escrow.
async fn upgraded_proxy(world: &World, implementation: Address) -> Address {
    let proxy = world.with_code(PROXY).await;
    let old = world.deploy(include_str!("PaidSquares-0.4.json")).await;
    world.setup().send(proxy, old.abi_encode()).await.unwrap();
    world.call(proxy, setRefundableCall { sender: world.sender.address(), refundable: true }).await;
    let question = world.pay_for(proxy, Squares::askCall { number: U256::ONE }, U256::from(GWEI * GWEI)).await;
    world.setup().send(proxy, implementation.abi_encode()).await.unwrap();
    assert_eq!(world.loss_of(proxy, &[question], 1).await, None);
    assert_eq!(world.balance(proxy).await, U256::ZERO);
    proxy
}

/// Leaves the sender listed.
async fn check_losses_outside_the_terms(world: &World, avs: Address) {
    let ask = async |bytes: usize| world.ask(avs, vec![1; bytes], Address::ZERO, world.owner.address()).await.0;
    assert_eq!(world.loss_of(avs, &[ask(32).await], 1).await, Some(LossReason::NoRefund));
    world.call(avs, setRefundableCall { sender: world.sender.address(), refundable: true }).await;
    assert_eq!(world.loss_of(avs, &[ask(32).await], 30).await, Some(LossReason::ShortRefund));
    assert_eq!(world.loss_of(avs, &[ask(MAX_REQUEST_BYTES).await], 1).await, Some(LossReason::ShortRefund));
    assert_eq!(world.loss_of(avs, &vec![ask(32).await; 2], 1).await, Some(LossReason::ShortRefund));
    let request = world.answers(avs, &[ask(32).await], &[], 0).await;
    let late = world.sign(&request, 1, 1).await;
    world.send(world.sign(&request, 1, 0).await).await;
    assert_eq!(world.send(late).await.loss.unwrap().0, LossReason::Reverted);
}

async fn a_listed_sender_is_made_whole_or_told(client: &'static Geth) {
    let world = World::start(client).await;
    let direct = world.deploy(&artifact("testing/support/contracts/out/PaidEcho.json")).await;
    check_losses_outside_the_terms(&world, direct).await;
    let proxy = upgraded_proxy(&world, direct).await;
    for avs in [direct, proxy] {
        world
            .call(
                avs,
                setFeePricesCall { prices: FeePrices { gasPerByte: FLOOR_GAS_PER_BYTE, ..FeePrices::default() } },
            )
            .await;
    }
    let contract = world.with_code(ACCEPTS).await;
    let refusing = world.with_code(BURNS_GAS).await;
    let wallets = [world.funded(102).address(), world.delegating_to(103, ACCEPTS).await];
    let refusing_wallet = world.delegating_to(104, BURNS_GAS).await;
    let consumers =
        [Address::ZERO, Address::ZERO, Address::ZERO, contract, refusing, world.with_code(FILLS_A_SLOT).await];

    let mut surpluses = Vec::new();
    for seed in 0..SEEDS {
        let state = &mut keccak256(seed.to_be_bytes());
        let avs = draw(state, &[direct, direct, proxy]);
        let payers = [wallets[0], wallets[1], contract, refusing, refusing_wallet, Address::from_word(*state)];
        // Cheap answers of one payer leave the most weight to the contract's constants.
        let only_payer = draw(state, &[true, false]).then(|| draw(state, &payers));
        let mut questions = Vec::new();
        let mut escrowed = U256::ZERO;
        let mut bytes_left = if only_payer.is_some() { 100 } else { MAX_BATCH_REQUEST_BYTES };
        for _ in 0..draw(state, &[1, 1, 1, 2, 4, 16]) {
            let bytes = draw(state, &[0, 32, 1025, 8000, MAX_REQUEST_BYTES]).min(bytes_left);
            bytes_left -= bytes;
            let consumer = if only_payer.is_some() { Address::ZERO } else { draw(state, &consumers) };
            let payer = only_payer.unwrap_or(draw(state, &payers));
            let (question, fee) = world.ask(avs, vec![draw(state, &[0, 1]); bytes], consumer, payer).await;
            questions.push(question);
            escrowed += fee;
        }
        if draw(state, &[true, false, false]) {
            world.call(avs, withdrawCall { account: contract }).await;
        }
        let before: U256 = world.holdings(avs, &payers.into()).await.iter().sum();
        let request = world.answers(avs, &questions, draw(state, &[&[][..], &[7; 32]]), draw(state, &[0, 1, 2])).await;
        let outcome = world.send(world.sign(&request, 1, 0).await).await;

        let [balances, credits] = world.holdings(avs, &payers.into()).await;
        assert_eq!(balances + credits + outcome.received, before + escrowed, "seed {seed}");
        assert_eq!(
            [world.balance(avs).await, read(&world.setup(), avs, &reservedCall {}).await],
            [credits; 2],
            "seed {seed}"
        );
        assert_eq!(world.holdings(avs, &wallets.into()).await[1], U256::ZERO, "wallets get transfers");
        let surplus = (f64::from(outcome.received) / f64::from(outcome.fee) - 1.0) * 100.0;
        let payer = payers.iter().position(|payer| Some(*payer) == only_payer);
        println!(
            "seed {seed}: {} answers, {} bytes, payer {payer:?}, proxy {}: {} gwei, {surplus:+.3} %",
            questions.len(),
            request.data.len(),
            avs == proxy,
            outcome.fee / U256::from(GWEI)
        );
        surpluses.push(surplus);
    }
    assert!(surpluses.iter().all(|surplus| (0.0..=MAX_SURPLUS_PERCENT).contains(surplus)), "{surpluses:.2?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs geth: `cargo xtask test geth`"]
async fn a_listed_sender_is_made_whole_or_told_under_osaka() {
    a_listed_sender_is_made_whole_or_told(const { &Geth::OSAKA.like_anvil() }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs geth: `cargo xtask test geth`"]
async fn a_listed_sender_is_made_whole_or_told_under_the_newest_fork() {
    a_listed_sender_is_made_whole_or_told(const { &Geth::NEWEST_FORK.like_anvil() }).await;
}
