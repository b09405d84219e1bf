//! Tests `contracts/avs/Batches.sol` through the price oracle and a test contract, with signatures that EigenLayer's stake registry checks.

use alloy_primitives::aliases::U80;
use alloy_primitives::{Address, B256, Bytes, I256, U256, keccak256};
use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use eigenshift_bls::{Scheme, SecretKey};
use eigenshift_chain::batch::{Statement, excessive_gas, max_span};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{Error, TransactionRequest, Wallet};
use eigenshift_eigenlayer::Core;
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_testing::chain::questions::{self, BATCHED, PLAIN, SLOT_GAS, abi};
use eigenshift_testing::chain::stake::StakeAvs;
use eigenshift_types::SigningDomain;

use crate::world::{Blocks, TEST_TIMEOUT, World, wallet};

sol! {
    struct Task { uint32 index; bytes32 feed; uint32 createdBlock; bytes quorumNumbers; uint8 thresholdPercentage; }
    struct Response { uint32 taskIndex; bytes32 source; int256 price; uint80 roundId; uint64 updatedAt; }
    struct Answer { Response response; bytes proof; }

    function addFeed(bytes32 feed, uint32 minSources, uint64 maxAge, bytes32[] names, address[] aggregators);
    function taskCount() returns (uint32);
    function createTask(bytes32 feed);
    function responseDigest(Response response) returns (bytes32);
    function respondToTask(Task task, Answer[] submitted);
    function answers(uint32 index) returns (int256 price, uint64 answeredAt, uint32 sources, address submitter);

    function batchDigest(uint32 referenceBlock, bytes32[] digests) returns (bytes32);
}

const CHECKER: &str = include_str!("../../../../contracts/out/EcdsaStakeChecker.json");
const ORACLE: &str = include_str!("../../../../examples/price-oracle/contracts/out/PriceOracle.json");

const FEED: B256 = B256::repeat_byte(1);
const SOURCE: B256 = B256::repeat_byte(2);
const QUORUMS: Bytes = Bytes::from_static(&[0]);
const THRESHOLD: u8 = 67;
const OPERATORS: usize = 4;

struct Avs {
    world: World,
    checker: Address,
    oracle: Address,
    /// Accounts and signing keys, ascending by account.
    operators: Vec<(Address, SecretKey)>,
}

/// An open task with its response.
struct Question {
    task: Task,
    response: Response,
    digest: B256,
}

impl Question {
    fn call(&self, proof: Bytes) -> Bytes {
        let submitted = vec![Answer { response: self.response.clone(), proof }];
        respondToTaskCall { task: self.task.clone(), submitted }.abi_encode().into()
    }
}

/// The arguments of `submitBatch`.
#[derive(Clone)]
struct Batch {
    statement: Statement,
    proof: Bytes,
    calls: Vec<Bytes>,
}

impl Batch {
    fn calldata(&self) -> Bytes {
        self.statement.clone().calldata(&QUORUMS, self.proof.clone(), self.calls.clone())
    }
}

impl Avs {
    async fn start() -> Self {
        let mut wallets: Vec<Wallet> = (10..).take(OPERATORS).map(wallet).collect();
        wallets.sort_by_key(Wallet::address);
        let world = World::embedded_with(Blocks::OnTimer, wallets.iter().map(Wallet::address)).await;
        let owner = world.setup();
        let contracts = eigenshift_testing::chain::eigenlayer();
        let deployer = Deployer::new(&owner, &contracts).await.unwrap();
        let core = Core::deploy(&deployer).await.unwrap();
        // The registry's own threshold is low, so that the oracle's decides.
        let avs = StakeAvs::deploy(&deployer, &core, 1).await;
        let mut operators = Vec::new();
        for wallet in &wallets {
            let key = SecretKey::from_bytes(Scheme::Ecdsa, &keccak256(wallet.address()).0).unwrap();
            let setup = Setup { chain: world.chain(), env: &world.env, wallet, timeout: TEST_TIMEOUT };
            avs.enrol(&core, &setup, key.contract_key().address().unwrap(), 100).await;
            operators.push((wallet.address(), key));
        }
        let checker = owner.deploy(CHECKER, &avs.registry.address.abi_encode()).await.unwrap();
        let oracle = deploy_oracle(&owner, checker).await;
        Self { world, checker, oracle, operators }
    }

    async fn read<C: SolCall>(&self, call: C) -> C::Return {
        let output = self.world.chain().call(self.oracle, call.abi_encode().into(), self.world.head().await.hash).await;
        C::abi_decode_returns(&output.unwrap()).unwrap()
    }

    async fn send(&self, data: impl Into<Bytes>) -> Result<(), Error> {
        self.world.mine().await;
        self.world.setup().send(self.oracle, data.into()).await.map(drop)
    }

    async fn ask(&self, price: i128) -> Question {
        let index = self.read(taskCountCall {}).await;
        let created = self.world.setup().send(self.oracle, createTaskCall { feed: FEED }.abi_encode()).await.unwrap();
        let block = created.block.number.try_into().unwrap();
        let task =
            Task { index, feed: FEED, createdBlock: block, quorumNumbers: QUORUMS, thresholdPercentage: THRESHOLD };
        let price = I256::try_from(price).unwrap();
        let response = Response { taskIndex: index, source: SOURCE, price, roundId: U80::ZERO, updatedAt: 0 };
        Question { task, digest: self.read(responseDigestCall { response: response.clone() }).await, response }
    }

    fn proof(&self, message: B256, signers: usize, block: u32) -> Bytes {
        let digest = SigningDomain::PersonalMessage.signed_digest(message);
        let signed = self.operators[..signers].iter().map(|(account, key)| (*account, key.sign(digest).encode()));
        let (accounts, signatures): (Vec<Address>, Vec<Bytes>) = signed.unzip();
        (accounts, signatures, block).abi_encode_params().into()
    }

    fn statement(&self, service_manager: Address, reference_block: u32, digests: Vec<B256>) -> Statement {
        Statement { chain_id: self.world.chain().chain_id(), service_manager, reference_block, digests }
    }

    /// Returns a batch that lists the questions' digests and carries their answers.
    fn batch(&self, questions: &[&Question], signers: usize, block: u32) -> Batch {
        let statement = self.statement(self.oracle, block, questions.iter().map(|question| question.digest).collect());
        let calls = questions.iter().map(|question| question.call(Bytes::new())).collect();
        Batch { proof: self.proof(statement.digest(), signers, block), statement, calls }
    }

    async fn max_span(&self, contract: Address) -> Option<u32> {
        max_span(self.world.chain(), contract, self.world.head().await.hash).await.unwrap()
    }

    async fn is_answered(&self, question: &Question) -> bool {
        let stored = self.read(answersCall { index: question.task.index }).await;
        if stored.answeredAt != 0 {
            assert_eq!((stored.price, stored.sources), (question.response.price, 1));
            assert_eq!(stored.submitter, self.world.owner.address());
        }
        stored.answeredAt != 0
    }
}

async fn deploy_oracle(owner: &Setup<'_>, checker: Address) -> Address {
    let arguments = (checker, QUORUMS, U256::from(THRESHOLD), U256::from(1_000_000)).abi_encode_params();
    let oracle = owner.deploy(ORACLE, &arguments).await.unwrap();
    let feed = addFeedCall { feed: FEED, minSources: 1, maxAge: 60, names: vec![SOURCE], aggregators: vec![checker] };
    owner.send(oracle, feed.abi_encode()).await.unwrap();
    oracle
}

fn assert_reverted(result: Result<(), Error>, error: &str) {
    let message = result.unwrap_err().to_string();
    assert!(message.contains(error), "{message}");
}

#[tokio::test]
async fn a_batch_stores_all_answers_except_those_that_revert() {
    let avs = Avs::start().await;
    let mut questions = Vec::new();
    // The oracle refuses the price 0, and packs prices below 2^48.
    for price in [0, (1 << 48) - 1, 1 << 48, i128::MAX].into_iter().chain(1..=12) {
        questions.push(avs.ask(price).await);
    }
    let early = &questions[7];
    avs.send(early.call(avs.proof(early.digest, 3, early.task.createdBlock))).await.unwrap();
    // Blocks come on a timer, so on a slow machine the tasks may span more than `maxSpan` blocks.
    for part in questions.chunk_by(|a, b| a.task.createdBlock / 64 == b.task.createdBlock / 64) {
        let batch = avs.batch(&Vec::from_iter(part), 3, part.last().unwrap().task.createdBlock);
        let is_useless = part.iter().all(|question| [0, 7].contains(&question.task.index));
        assert_eq!(avs.send(batch.calldata()).await.is_err(), is_useless);
    }
    for question in &questions {
        assert_eq!(avs.is_answered(question).await, question.task.index != 0, "task {}", question.task.index);
    }
}

#[tokio::test]
async fn a_batch_counts_only_for_its_digests_its_stake_its_blocks_and_its_contract() {
    let mut avs = Avs::start().await;
    let question = avs.ask(1).await;
    let block = question.task.createdBlock;
    let unlisted = avs.ask(2).await;
    let too_late = block + avs.max_span(avs.oracle).await.unwrap() + 1;
    while avs.world.head().await.number <= too_late.into() {
        avs.world.mine().await;
    }
    assert_reverted(avs.send(question.call(Bytes::new())).await, "NotInBatch");
    let valid = avs.batch(&[&question], 3, block);
    let other_digest = Batch { calls: valid.calls.clone(), ..avs.batch(&[&unlisted], 3, block) };
    let nested = Batch { calls: vec![valid.calldata()], ..valid.clone() };
    for (error, batch) in [
        ("NotInBatch", other_digest),
        ("ThresholdNotMet", avs.batch(&[&question], 2, block)),
        ("BatchBlockOutOfRange", avs.batch(&[&question], 3, block - 1)),
        ("BatchBlockOutOfRange", avs.batch(&[&question], 3, too_late)),
        ("NestedBatch", nested),
        ("AllCallsFailed", avs.batch(&[&question, &unlisted], 2, block)),
    ] {
        assert_reverted(avs.send(batch.calldata()).await, error);
    }
    let extended = Batch { proof: valid.proof.clone(), ..avs.batch(&[&question, &unlisted], 3, block) };
    assert_reverted(avs.send(extended.calldata()).await, "InvalidSignature");
    avs.send(avs.batch(&[&question], 3, too_late - 1).calldata()).await.unwrap();
    assert!(avs.is_answered(&question).await);

    avs.oracle = deploy_oracle(&avs.world.setup(), avs.checker).await;
    assert_reverted(avs.send(valid.calldata()).await, "InvalidSignature");
}

#[tokio::test]
async fn the_host_computes_the_contracts_batch_digest_and_recognizes_contracts_without_batches() {
    let avs = Avs::start().await;
    for count in [0_u8, 1, 16] {
        let digests: Vec<B256> = (0..count).map(B256::repeat_byte).collect();
        let expected = avs.read(batchDigestCall { referenceBlock: u32::MAX, digests: digests.clone() }).await;
        assert_eq!(avs.statement(avs.oracle, u32::MAX, digests).digest(), expected, "{count} digests");
    }
    assert_eq!(avs.max_span(avs.oracle).await, Some(64));
    let plain = avs.world.setup().deploy(PLAIN, &avs.checker.abi_encode()).await.unwrap();
    assert_eq!(avs.max_span(plain).await, None, "the call reverts");
    assert_eq!(avs.max_span(avs.world.other.address()).await, None, "the account has no code");
}

#[tokio::test]
async fn a_batch_reverts_rather_than_skip_a_call_that_runs_out_of_gas() {
    const ANSWER_GAS: u32 = 2_000_000;
    let avs = Avs::start().await;
    let owner = avs.world.setup();
    let contract = owner.deploy(BATCHED, &avs.checker.abi_encode()).await.unwrap();
    let ask = abi::askCall { number: 2, slots: ANSWER_GAS / SLOT_GAS };
    let block: u32 = owner.send(contract, ask.abi_encode()).await.unwrap().block.number.try_into().unwrap();
    avs.world.mine().await;
    let value = U256::from(1);
    let digest = |index| questions::digest(avs.world.chain().chain_id(), contract, index, value);
    let call = |index| Bytes::from(abi::answerCall { index, value, proof: Bytes::new() }.abi_encode());
    let statement = avs.statement(contract, block, vec![digest(0), digest(1)]);
    let batch = Batch { proof: avs.proof(statement.digest(), 3, block), statement, calls: vec![call(0), call(1)] };
    let request = TransactionRequest::call(contract, batch.calldata());

    let starved = TransactionRequest { gas: Some(u64::from(ANSWER_GAS) * 3 / 2), ..request.clone() };
    assert_reverted(owner.run(&starved).await.map(drop), "BatchOutOfGas");
    let receipt = owner.run(&request).await.unwrap();
    let events: Vec<B256> = receipt.logs.iter().map(|log| log.topics[0]).collect();
    assert_eq!(events, [abi::Answered::SIGNATURE_HASH; 2], "the estimate covers both calls");
}

#[tokio::test]
async fn a_gas_limit_is_excessive_only_above_the_cap_of_a_transaction() {
    const CAP: u64 = 1 << 24;
    let world = World::embedded(Blocks::OnDemand).await;
    for (gas, expected) in [(CAP, None), (CAP + 1, Some(CAP + 1))] {
        let request =
            TransactionRequest { gas: Some(gas), ..TransactionRequest::call(world.other.address(), Bytes::new()) };
        let signed = world.chain().prepare(&world.owner, &request, 0, 0).await.unwrap();
        assert_eq!(excessive_gas(&signed), expected);
    }
}
