//! Tests what the templates and the price oracle refuse although its signatures are valid.

use alloy_primitives::aliases::U80;
use alloy_primitives::{Address, B256, Bytes, I256, U256, hex};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::ethereum::anvil::{AnvilNode, AnvilOptions, DEVELOPMENT_KEY};
use eigenshift_chain::{Chain, Error, EthereumChain, Wallet};
use eigenshift_env::Env;
use eigenshift_testing::anvil_program;
use serde_json::json;

use crate::world::{TEST_TIMEOUT, quick};

pub mod squares {
    alloy_sol_types::sol! {
        struct Request { uint32 index; uint32 createdBlock; uint256 number; }
        struct Response { uint32 taskIndex; uint256 numberSquared; }

        function ask(uint256 number);
        function answer(Request request, Response response, bytes proof);
        function digest(Response response) returns (bytes32);
    }
}

mod weather {
    alloy_sol_types::sol! {
        struct Request { uint32 index; uint32 createdBlock; uint32 station; }
        struct Response { uint32 taskIndex; int16 tenths; }

        function ask(uint32 station);
        function answer(Request request, Response response, bytes proof);
    }
}

sol! {
    struct Task { uint32 index; bytes32 feed; uint32 createdBlock; bytes quorumNumbers; uint8 thresholdPercentage; }
    struct Response { uint32 taskIndex; bytes32 source; int256 price; uint80 roundId; uint64 updatedAt; }
    struct Answer { Response response; bytes proof; }

    function addFeed(bytes32 feed, uint32 minSources, uint64 maxAge, bytes32[] names, address[] aggregators);
    function createTask(bytes32 feed);
    function respondToTask(Task task, Answer[] submitted);
    function fetchLatestAggregatedPrice(bytes32 feed) returns (int256 price, uint64 answeredAt, uint32 taskIndex);
    function isAnswered(uint32 index) returns (bool);
}

pub const SQUARES: &str = include_str!("../../../../plugins/onchain-squares/contracts/out/Squares.json");
const WEATHER: &str = include_str!("../../../../testing/go/geth/contracts/out/Weather.json");
const ORACLE: &str = include_str!("../../../../examples/price-oracle/contracts/out/PriceOracle.json");

/// A checker that reports all stake as signed.
const CHECKER: Address = Address::repeat_byte(0xcc);
const PROOF: Bytes = Bytes::from_static(&[1]);
const QUORUMS: Bytes = Bytes::from_static(&[0]);
const FEED: B256 = B256::repeat_byte(0xfe);
const DAY_SECONDS: u64 = 86_400;

#[track_caller]
pub fn assert_refused<T>(result: Result<T, Error>, error: &str) {
    let message = result.map(drop).expect_err(error).to_string();
    assert!(message.contains(error), "{error}: {message}");
}

/// A chain whose time the test sets.
struct Testbed {
    env: Env,
    chain: EthereumChain,
    wallet: Wallet,
    _node: AnvilNode,
}

impl Testbed {
    async fn start() -> Self {
        let env = Env::real();
        let node = AnvilNode::start(&AnvilOptions::new(anvil_program()), &env).await.unwrap();
        let chain = node.connect(quick(), &env).await.unwrap();
        // Returns the 192 bytes that follow it.
        let mut code = hex!("60c0600a5f3960c05ff3").to_vec();
        code.extend((vec![U256::from(1)], vec![U256::from(1)]).abi_encode_params());
        chain.raw_request("anvil_setCode", json!([CHECKER, Bytes::from(code)])).await.unwrap();
        Self { env, chain, wallet: Wallet::from_hex(DEVELOPMENT_KEY).unwrap(), _node: node }
    }

    fn owner(&self) -> Setup<'_> {
        Setup { chain: &self.chain, env: &self.env, wallet: &self.wallet, timeout: TEST_TIMEOUT }
    }

    /// Returns the number and the timestamp of the transaction's block.
    async fn send(&self, contract: Address, call: &impl SolCall) -> (u32, u64) {
        let block = self.owner().send(contract, call.abi_encode()).await.unwrap().block;
        (block.number.try_into().unwrap(), self.chain.header_by_hash(block.hash).await.unwrap().unwrap().timestamp)
    }

    /// Calls a contract in a new block with this timestamp.
    async fn call_at<C: SolCall>(&self, time: u64, contract: Address, call: &C) -> Result<C::Return, Error> {
        self.chain.raw_request("evm_mine", json!([time])).await.unwrap();
        let block = self.chain.raw_request("eth_getBlockByNumber", json!(["latest", false])).await.unwrap();
        let hash: B256 = block["hash"].as_str().unwrap().parse().unwrap();
        let output = self.chain.call(contract, call.abi_encode().into(), hash).await?;
        Ok(C::abi_decode_returns(&output).unwrap())
    }

    async fn assert_window<C: SolCall>(&self, code: &str, ask: &impl SolCall, answer: impl Fn(u32) -> C) {
        let contract = self.owner().deploy(code, &CHECKER.abi_encode()).await.unwrap();
        let (block, asked_at) = self.send(contract, ask).await;
        let deadline = asked_at + DAY_SECONDS;
        self.call_at(deadline, contract, &answer(block)).await.unwrap();
        assert_refused(self.call_at(deadline + 1, contract, &answer(block)).await, "ResponseWindowClosed");
        assert!(!self.call_at(deadline + 2, contract, &isAnsweredCall { index: 0 }).await.unwrap());
    }
}

#[tokio::test]
async fn a_template_takes_an_answer_for_exactly_one_day_and_then_reports_none() {
    let testbed = Testbed::start().await;
    let number = U256::from(1);
    let answer = |block: u32| squares::answerCall {
        request: squares::Request { index: 0, createdBlock: block, number },
        response: squares::Response { taskIndex: 0, numberSquared: number },
        proof: PROOF,
    };
    testbed.assert_window(SQUARES, &squares::askCall { number }, answer).await;
    let answer = |block: u32| weather::answerCall {
        request: weather::Request { index: 0, createdBlock: block, station: 1 },
        response: weather::Response { taskIndex: 0, tenths: 1 },
        proof: PROOF,
    };
    testbed.assert_window(WEATHER, &weather::askCall { station: 1 }, answer).await;
}

#[tokio::test]
async fn a_submitter_chooses_neither_the_sources_nor_the_age_of_a_price() {
    let testbed = Testbed::start().await;
    let arguments = (CHECKER, QUORUMS, U256::from(67), U256::from(1_000)).abi_encode_params();
    let oracle = testbed.owner().deploy(ORACLE, &arguments).await.unwrap();
    let names = [1, 2, 3].map(B256::repeat_byte).to_vec();
    let feed = addFeedCall { feed: FEED, minSources: 2, maxAge: DAY_SECONDS, names, aggregators: vec![CHECKER; 3] };
    testbed.send(oracle, &feed).await;
    let (block, created_at) = testbed.send(oracle, &createTaskCall { feed: FEED }).await;
    let respond = |prices: &[(u8, i64)]| {
        let answer = |(source, price): (u8, i64)| {
            let source = B256::repeat_byte(source);
            let price = I256::try_from(price).unwrap();
            Answer {
                response: Response { taskIndex: 0, source, price, roundId: U80::ZERO, updatedAt: 0 },
                proof: PROOF,
            }
        };
        let task = Task { index: 0, feed: FEED, createdBlock: block, quorumNumbers: QUORUMS, thresholdPercentage: 67 };
        respondToTaskCall { task, submitted: prices.iter().copied().map(answer).collect() }
    };
    let cases = [
        (respond(&[(1, 1), (2, 100)]), "IncompleteAnswer"),
        (respond(&[(1, 1), (1, 1), (2, 100)]), "AnswersNotAscending"),
        (respond(&[(1, 1), (2, 100), (4, 0)]), "UnknownSource"),
        (respond(&[(1, 1), (2, 0), (3, 0)]), "TooFewSources"),
    ];
    for (time, (call, error)) in (created_at + DAY_SECONDS / 2..).zip(cases) {
        assert_refused(testbed.call_at(time, oracle, &call).await, error);
    }

    testbed.send(oracle, &respond(&[(1, 101), (2, 0), (3, 100)])).await;
    let fetch = fetchLatestAggregatedPriceCall { feed: FEED };
    assert_eq!(testbed.call_at(created_at + DAY_SECONDS, oracle, &fetch).await.unwrap().price.to_string(), "100");
    assert_refused(testbed.call_at(created_at + DAY_SECONDS + 1, oracle, &fetch).await, "StalePrice");
}
