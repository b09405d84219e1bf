//! Steps of shared state follow the unchanged factory and pairs of Uniswap v2.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{
    Chain, EmbeddedChain, EmbeddedOptions, EthereumChain, EthereumOptions, Header, RpcUrl, TransactionRequest, Wallet,
};
use eigenshift_engine::logic::state::{Draft, SharedState, Store};
use eigenshift_env::{Env, Pool};
use eigenshift_plugin::Manifest;
use eigenshift_plugin::manifest::StateTable;
use eigenshift_testing::chain::endpoint::{Reply, serve};
use eigenshift_testing::chain::safe::read;
use eigenshift_testing::sandbox::fixtures::service;
use eigenshift_testing::setup::uniswap_contracts;
use eigenshift_types::logic::Task;
use eigenshift_types::{Address, B256, Bytes, EventLog, U256, keccak256};
use futures::executor::block_on;
use parking_lot::Mutex;
use serde_json::{Value, json};

sol! {
    #[derive(Copy, Default)]
    struct Checkpoint { bytes32 root; uint64 nextBlock; uint32 nextLog; }
    struct Step { uint32 number; Checkpoint start; bytes32 parentHash; uint8 misses; }

    event PairCreated(address indexed token0, address indexed token1, address pair, uint256 count);

    function createPair(address one, address other) returns (address);
    function getPair(address one, address other) returns (address);
    function transfer(address to, uint256 amount) returns (bool);
    function mint(address to) returns (uint256);
    function swap(uint256 out0, uint256 out1, address to, bytes data);
    function getReserves() returns (uint256 reserve0, uint256 reserve1, uint256 time);
}

const TIMEOUT: Duration = Duration::from_secs(120);

/// A pair's reserves, and how often they have changed.
type Entry = (U256, U256, U256);

/// The logic under test. It learns the pairs from the factory's events, and ignores all other contracts.
fn fold(events: &[EventLog], mut map: Draft) -> Draft {
    for event in events {
        if event.topics[0] == PairCreated::SIGNATURE_HASH {
            let created = PairCreated::decode_raw_log(event.topics.iter().copied(), &event.data).unwrap();
            map.set(created.pair.abi_encode(), Some(Entry::default().abi_encode())).unwrap();
        } else if let Some(old) = map.get(&event.address.abi_encode()) {
            let changes = Entry::abi_decode(old).unwrap().2 + U256::from(1);
            let (reserve0, reserve1) = <(U256, U256)>::abi_decode(&event.data).unwrap();
            map.set(event.address.abi_encode(), Some((reserve0, reserve1, changes).abi_encode())).unwrap();
        }
    }
    map
}

/// A node of OpenZeppelin's tree, whose array ends with the sorted `leaves` in reverse order.
fn node(leaves: &[B256], at: usize) -> B256 {
    leaves.get(2 * leaves.len() - 2 - at).copied().unwrap_or_else(|| {
        let left = node(leaves, 2 * at + 1);
        let right = node(leaves, 2 * at + 2);
        keccak256([left.min(right).0, left.max(right).0].concat())
    })
}

#[derive(Clone, Copy)]
struct Pair {
    address: Address,
    tokens: [Address; 2],
}

struct Market<'a> {
    owner: Setup<'a>,
    /// The logs of the trades' receipts.
    logs: Vec<EventLog>,
}

impl Market<'_> {
    async fn deploy(&self, name: &str, arguments: &[u8]) -> Address {
        let compiled = std::fs::read_to_string(uniswap_contracts().join(format!("build/{name}.json"))).unwrap();
        self.owner.deploy(&compiled, arguments).await.unwrap()
    }

    async fn send(&mut self, to: Address, call: Vec<u8>) {
        let receipt = self.owner.send(to, call).await.unwrap();
        self.logs.extend(receipt.logs);
    }

    async fn pay(&mut self, pair: Pair, amount: u64) {
        for token in pair.tokens {
            self.send(token, transferCall { to: pair.address, amount: U256::from(amount) }.abi_encode()).await;
        }
    }

    /// Creates a pair, and gives it liquidity.
    async fn create(&mut self, factory: Address, one: Address, other: Address) -> Pair {
        self.send(factory, createPairCall { one, other }.abi_encode()).await;
        let pair =
            Pair { address: read(&self.owner, factory, &getPairCall { one, other }).await, tokens: [one, other] };
        self.pay(pair, 1_000_000).await;
        self.send(pair.address, mintCall { to: Address::repeat_byte(1) }.abi_encode()).await;
        pair
    }

    async fn trade(&mut self, pair: Pair, amount: u64) {
        self.pay(pair, amount).await;
        let call =
            swapCall { out0: U256::from(amount), out1: U256::ZERO, to: Address::repeat_byte(1), data: Bytes::new() };
        self.send(pair.address, call.abi_encode()).await;
    }

    /// Deploys a contract whose constructor emits 1,300 events with the topic of `Sync`, each with 1 KiB of data.
    async fn flood(&self) -> Address {
        // PUSH2 1300, JUMPDEST, PUSH32 topic; LOG1 of the first 1,024 bytes; decrement, and jump back unless zero.
        let code = format!("6105145b7f{}6104005fa1600190038060035700", hex::encode(keccak256("Sync(uint112,uint112)")));
        let data = Bytes::from(hex::decode(code).unwrap());
        let request = TransactionRequest { data, gas: Some(15_000_000), ..TransactionRequest::default() };
        let receipt = self.owner.run(&request).await.unwrap();
        assert_eq!(receipt.logs.len(), 1_300);
        receipt.contract.unwrap()
    }

    /// The root that the map must have now, from the pairs' own state and the receipts. It uses neither the log reader nor [`fold`].
    async fn replay(&self, pairs: &[Pair]) -> B256 {
        let mut leaves = Vec::new();
        for pair in pairs {
            let reserves = read(&self.owner, pair.address, &getReservesCall {}).await;
            let is_change =
                |log: &&EventLog| log.address == pair.address && log.topics[0] == keccak256("Sync(uint112,uint112)");
            let changes = U256::from(self.logs.iter().filter(is_change).count());
            let key = Bytes::from(pair.address.abi_encode());
            let value = Bytes::from((reserves.reserve0, reserves.reserve1, changes).abi_encode());
            leaves.push(keccak256(keccak256((key, value).abi_encode_params())));
        }
        leaves.sort();
        node(&leaves, 0)
    }
}

/// Connects to the chain as a node does: through JSON-RPC, with the checks against headers and receipts.
async fn connect(chain: EmbeddedChain, env: &Env) -> EthereumChain {
    let answer = move |method: &str, params: &Value| {
        let request = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        let mut reply = tokio::task::block_in_place(|| block_on(chain.answer(request.to_string().as_bytes())));
        match reply.get_mut("error") {
            Some(error) => Reply::Error(error.take()),
            None => Reply::Result(reply["result"].take()),
        }
    };
    let url: RpcUrl = format!("http://{}", serve(None, answer).await).parse().unwrap();
    let options = EthereumOptions { request_timeout: TIMEOUT, ..EthereumOptions::default() };
    EthereumChain::connect(&url, options, env).await.unwrap()
}

/// The step that a contract asks for in the block `asked`.
fn task(start: Checkpoint, asked: Header) -> Task {
    let service = service();
    let step = Step { number: 0, start, parentHash: asked.parent, misses: 0 };
    let request = (service.service_manager, 0_u32, 0_u32, 0_u64, Address::ZERO, 0_u32, step).abi_encode();
    Task { index: 0, request: request.into(), service, reference_block: asked.block, reference_time: asked.timestamp }
}

/// Two filters select the events of `first`.
fn manifest(factory: Address, first: Address) -> Manifest {
    let text = format!(
        r#"
name = "pairs"
version = "1"
world = "0.1"
imports = ["state"]

[state]
events-per-step = 3

[[state.events]]
address = "{factory}"
signatures = ["PairCreated(address indexed token0, address indexed token1, address pair, uint)"]

[[state.events]]
address = "any"
signatures = ["Sync(uint112,uint112)"]

[[state.events]]
address = "{first}"
signatures = ["Sync(uint112,uint112)"]
"#
    );
    Manifest::parse(&text).unwrap()
}

async fn start_chain(env: &Env, wallet: &Wallet) -> EmbeddedChain {
    let funded = vec![wallet.address()];
    let options = EmbeddedOptions { block_interval: Duration::from_secs(3600), funded, ..EmbeddedOptions::default() };
    let chain = EmbeddedChain::start(options, env).unwrap();
    chain.set_automine(true).await.unwrap();
    chain
}

/// With each reader, the steps give the root of each round, and get events of exactly the `expected` contracts.
async fn assert_steps(
    chain: &EmbeddedChain,
    env: &Env,
    table: &StateTable,
    rounds: &[(Header, B256)],
    expected: &BTreeSet<Address>,
) {
    let endpoint = connect(chain.clone(), env).await;
    let readers: [(&str, Arc<dyn Chain>); 2] =
        [("embedded", Arc::new(chain.clone())), ("endpoint", Arc::new(endpoint))];
    for (name, reader) in readers {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::new(env.clone(), Pool::inline(), directory.path().to_owned(), Box::new(|_| Box::new(())));
        let settings = table.settings(service().service_manager);
        let state = SharedState::new(store, settings, reader, false).with_options(table.options());
        let emitters: Mutex<BTreeSet<Address>> = Mutex::default();
        let mut checkpoint = Checkpoint::default();
        for (asked, root) in rounds {
            while checkpoint.nextBlock < asked.block.number {
                let task = task(checkpoint, *asked);
                let response = state.step(&task, async |events, map| {
                    emitters.lock().extend(events.iter().map(|event| event.address));
                    Ok(fold(events, map))
                });
                checkpoint = Checkpoint::abi_decode(&response.await.unwrap()).unwrap();
            }
            assert_eq!(checkpoint.root, *root, "{name}, block {}", asked.block.number);
        }
        assert_eq!(emitters.into_inner(), *expected, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_follow_a_factorys_pairs_and_ignore_a_foreign_one() {
    let env = Env::real();
    let wallet = Wallet::from_bytes(&[1; 32]).unwrap();
    let chain = start_chain(&env, &wallet).await;
    let owner = Setup { chain: &chain, env: &env, wallet: &wallet, timeout: TIMEOUT };
    let mut market = Market { owner, logs: Vec::new() };
    let factory = market.deploy("UniswapV2Factory", &Address::ZERO.abi_encode()).await;
    let foreign_factory = market.deploy("UniswapV2Factory", &Address::ZERO.abi_encode()).await;
    let mut tokens = Vec::new();
    for _ in 0..3 {
        tokens.push(market.deploy("ERC20", &U256::from(u64::MAX).abi_encode()).await);
    }

    // Each round has the block of a question, and the root after all earlier events.
    let first = market.create(factory, tokens[0], tokens[1]).await;
    let foreign = market.create(foreign_factory, tokens[0], tokens[1]).await;
    market.trade(first, 1_000).await;
    market.trade(foreign, 2_000).await;
    let mut rounds = vec![(chain.mine_now().await.unwrap(), market.replay(&[first]).await)];
    let later = market.create(factory, tokens[1], tokens[2]).await;
    for (pair, amount) in [(later, 3_000), (first, 4_000), (foreign, 5_000), (later, 6_000)] {
        market.trade(pair, amount).await;
    }
    rounds.push((chain.mine_now().await.unwrap(), market.replay(&[first, later]).await));

    let table = manifest(factory, first.address).state.unwrap();
    let emitters = BTreeSet::from([factory, first.address, foreign.address, later.address]);
    assert_steps(&chain, &env, &table, &rounds, &emitters).await;
}

/// The flood exceeds a step, a query for logs (4 MiB), and an endpoint's reply (8 MiB).
#[tokio::test(flavor = "multi_thread")]
async fn foreign_contracts_that_flood_a_selected_topic_leave_the_root_right() {
    let env = Env::real();
    let wallet = Wallet::from_bytes(&[1; 32]).unwrap();
    let chain = start_chain(&env, &wallet).await;
    let owner = Setup { chain: &chain, env: &env, wallet: &wallet, timeout: TIMEOUT };
    let mut market = Market { owner, logs: Vec::new() };
    let factory = market.deploy("UniswapV2Factory", &Address::ZERO.abi_encode()).await;
    let one = market.deploy("ERC20", &U256::from(u64::MAX).abi_encode()).await;
    let other = market.deploy("ERC20", &U256::from(u64::MAX).abi_encode()).await;
    let pair = market.create(factory, one, other).await;
    let mut emitters = BTreeSet::from([factory, pair.address]);
    for amount in [1_000, 2_000, 3_000] {
        emitters.insert(market.flood().await);
        market.trade(pair, amount).await;
    }
    let rounds = [(chain.mine_now().await.unwrap(), market.replay(&[pair]).await)];

    let mut table = manifest(factory, pair.address).state.unwrap();
    table.whole_transactions = true;
    assert_steps(&chain, &env, &table, &rounds, &emitters).await;
}
