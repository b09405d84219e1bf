//! Compares the registries by the gas of one whole answer transaction of the price oracle, with one price source.
//!
//! A figure is named `answer_gas_REGISTRY_SIGNERS_of_OPERATORS`. `gas_per_answer_batch_16_…` is the same for one of 16 answers
//! in a batch. Without a suffix, it is the figure of an operator set with BLS keys whose 4 operators all sign: an aggregator
//! waits briefly for every BLS signature of a batch. Keys are random, so the calldata's cost varies slightly between runs.
//! Figures with the prefix `paid_` are those of the template `paid`, on that operator set.

mod paid;

use alloy_primitives::I256;
use alloy_primitives::aliases::U80;
use alloy_sol_types::SolCall;
use eigenshift_chain::EthereumChain;
use eigenshift_chain::batch::Statement;
use eigenshift_chain::deploy::Setup;
use eigenshift_devkit::demo::contracts::THRESHOLD;
use eigenshift_env::Env;
use eigenshift_node::Scheme;
use eigenshift_node::local::setup;
use eigenshift_testing::chain::anvil::anvil;
use eigenshift_types::{Address, B256, BlockRef, Bytes, U256};
use serde_json::json;

use self::paid::Paid;
use crate::committee::Committee;
use crate::eigenlayer::Kind;
use crate::submission::{deploy_oracle, gas};
use crate::{connect_with_fast_polling, new_operators};

/// Numbers of operators. EigenLayer advises ECDSA below 30.
const SIZES: [usize; 3] = [4, 16, 30];

const BATCH_SIZE: usize = 16;
const QUORUMS: [u8; 1] = [0];

/// The registry and the number of operators of the figure `gas_per_answer_batch_16`.
const HEADLINE: (Kind, usize) = (Kind::Table, 4);

mod abi {
    #![allow(missing_docs, reason = "the contract documents itself")]
    alloy_sol_types::sol! {
        struct Task { uint32 index; bytes32 feed; uint32 createdBlock; bytes quorumNumbers; uint8 thresholdPercentage; }
        struct Response { uint32 taskIndex; bytes32 source; int256 price; uint80 roundId; uint64 updatedAt; }
        struct Answer { Response response; bytes proof; }

        function taskCount() returns (uint32);
        function createTask(bytes32 feed) returns (uint32);
        function responseDigest(Response response) returns (bytes32);
        function respondToTask(Task task, Answer[] submitted);
        function isAnswered(uint32 index) returns (bool);
    }
}

pub async fn run(env: &Env) {
    for kind in Kind::ALL {
        for size in SIZES {
            measure(env, kind, size).await;
        }
    }
}

async fn measure(env: &Env, kind: Kind, size: usize) {
    let (node, _) = anvil(env).await;
    let chain = connect_with_fast_polling(&node, env).await;
    let funded = new_operators(&chain, env, Scheme::Ecdsa, 1).await;
    let owner = setup(&chain, env, &funded[0].wallet);
    let committee = Committee::deploy(&chain, &owner, kind, size).await;
    let oracle = deploy_oracle(&owner, &committee.avs).await;
    let ask = async || ask(&chain, &owner, oracle).await;
    let print = async |signers: usize, suffix: &str| {
        let gas = answer(&chain, &owner, &committee, signers, ask().await).await;
        println!("answer_gas_{}_{signers}_of_{size}{suffix} {gas} gas", kind.name());
    };
    if kind == Kind::Table {
        // `BN254CertificateVerifier` caches an operator's table entry the first time that the operator is a non-signer.
        print(committee.min_signers(), "_first").await;
    }
    print(committee.min_signers(), "").await;
    print(size, "").await;
    let print_batch = async |signers: usize| {
        let gas = answer_batch(&chain, &owner, &committee, signers, &ask).await;
        println!("gas_per_answer_batch_{BATCH_SIZE}_{}_{signers}_of_{size} {gas} gas", kind.name());
        gas
    };
    print_batch(committee.min_signers()).await;
    // With ECDSA, an aggregator takes no more signatures than it needs.
    if kind.scheme() != Scheme::Ecdsa {
        let gas = print_batch(size).await;
        if (kind, size) == HEADLINE {
            println!("gas_per_answer_batch_{BATCH_SIZE} {gas} gas");
            measure_paid(&chain, &owner, &committee, size).await;
        }
    }
}

async fn measure_paid(chain: &EthereumChain, owner: &Setup<'_>, committee: &Committee, size: usize) {
    let paid = Paid::deploy(owner, committee).await;
    let users = new_operators(chain, owner.env, Scheme::Ecdsa, BATCH_SIZE).await;
    let ask = async |user: usize| paid.ask(chain, &setup(chain, owner.env, &users[user].wallet)).await;
    // The first question also fills the contract's counters.
    answer(chain, owner, committee, size, ask(0).await.0).await;
    println!("paid_question_gas {} gas", ask(0).await.1);
    for signers in [size, committee.min_signers()] {
        let gas = answer(chain, owner, committee, signers, ask(0).await.0).await;
        println!("paid_answer_gas_{signers}_of_{size} {gas} gas");
        for payers in [1, BATCH_SIZE] {
            let mut turns = (0..payers).cycle();
            let next = async || ask(turns.next().unwrap()).await.0;
            let gas = answer_batch(chain, owner, committee, signers, next).await;
            println!("paid_gas_per_answer_batch_{BATCH_SIZE}_{signers}_of_{size}_payers_{payers} {gas} gas");
        }
    }
}

/// An open question, with its response.
struct Question {
    contract: Address,
    index: u32,
    digest: B256,
    created: BlockRef,
    /// Returns the calldata of the answer with this proof.
    calldata: Box<dyn Fn(Bytes) -> Vec<u8>>,
}

/// Answers a question with this many signers, and returns the gas of the answer.
async fn answer(
    chain: &EthereumChain,
    owner: &Setup<'_>,
    committee: &Committee,
    signers: usize,
    question: Question,
) -> U256 {
    let proof = committee.proof(chain, question.digest, signers, question.created).await;
    send(chain, owner, question.contract, (question.calldata)(proof)).await
}

/// Asks [`BATCH_SIZE`] questions, answers them in one transaction, and returns the gas for each.
async fn answer_batch(
    chain: &EthereumChain,
    owner: &Setup<'_>,
    committee: &Committee,
    signers: usize,
    mut ask: impl AsyncFnMut() -> Question,
) -> U256 {
    let mut questions = Vec::new();
    for _ in 0..BATCH_SIZE {
        questions.push(ask().await);
    }
    let newest = questions.last().unwrap();
    let statement = Statement {
        chain_id: owner.chain.chain_id(),
        service_manager: newest.contract,
        reference_block: newest.created.number.try_into().unwrap(),
        digests: questions.iter().map(|question| question.digest).collect(),
    };
    let proof = committee.proof(chain, statement.digest(), signers, newest.created).await;
    let calls = questions.iter().map(|question| (question.calldata)(Bytes::new()).into()).collect();
    let calldata = statement.calldata(&QUORUMS, proof, calls);
    let gas = send(chain, owner, newest.contract, calldata.to_vec()).await;
    for question in &questions {
        assert!(read(chain, question.contract, &abi::isAnsweredCall { index: question.index }).await);
    }
    gas / U256::from(BATCH_SIZE)
}

/// Sends a transaction, and returns its gas.
async fn send(chain: &EthereumChain, owner: &Setup<'_>, contract: Address, calldata: Vec<u8>) -> U256 {
    gas_of(chain, owner.send(contract, calldata).await.unwrap().tx).await
}

async fn gas_of(chain: &EthereumChain, tx: B256) -> U256 {
    gas(&chain.raw_request("eth_getTransactionReceipt", json!([tx])).await.unwrap())
}

async fn ask(chain: &EthereumChain, owner: &Setup<'_>, oracle: Address) -> Question {
    let feed = B256::right_padding_from(b"EUR/USD");
    let index = read(chain, oracle, &abi::taskCountCall {}).await;
    let created = owner.send(oracle, abi::createTaskCall { feed }.abi_encode()).await.unwrap().block;
    // Registries accept only a reference block in the past, also when the gas is estimated.
    chain.raw_request("evm_mine", json!([])).await.unwrap();
    let task = abi::Task {
        index,
        feed,
        createdBlock: created.number.try_into().unwrap(),
        quorumNumbers: QUORUMS.into(),
        thresholdPercentage: THRESHOLD,
    };
    let response = abi::Response {
        taskIndex: index,
        source: B256::right_padding_from(b"ecb"),
        price: I256::try_from(117_000_000_i64).unwrap(),
        roundId: U80::from(1_u8),
        updatedAt: 1_767_225_600,
    };
    let digest = read(chain, oracle, &abi::responseDigestCall { response: response.clone() }).await;
    let calldata = move |proof| {
        let submitted = vec![abi::Answer { response: response.clone(), proof }];
        abi::respondToTaskCall { task: task.clone(), submitted }.abi_encode()
    };
    Question { contract: oracle, index, digest, created, calldata: Box::new(calldata) }
}

/// Calls a contract in the newest block.
async fn read<C: SolCall>(chain: &EthereumChain, contract: Address, call: &C) -> C::Return {
    let request = json!([{ "to": contract, "data": Bytes::from(call.abi_encode()) }, "latest"]);
    let output: Bytes = serde_json::from_value(chain.raw_request("eth_call", request).await.unwrap()).unwrap();
    C::abi_decode_returns(&output).unwrap()
}
