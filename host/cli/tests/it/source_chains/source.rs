//! The source chain: an anvil with the contract `Outbox`.

use std::sync::Arc;
use std::time::Duration;

use alloy_primitives::{Address, Bytes, U64};
use alloy_sol_types::{SolCall, SolEvent};
use eigenshift_chain::ethereum::anvil::{AnvilNode, AnvilOptions, DEVELOPMENT_ACCOUNTS, Mining, development_wallet};
use eigenshift_chain::{Chain, EthereumChain, EthereumOptions, LogFilter};
use eigenshift_env::Env;
use eigenshift_node::local::setup;
use eigenshift_testing::anvil_program;
use eigenshift_types::EventLog;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::{Message, MessageSent, artifact, quantity, sendCall};

pub const CHAIN_ID: u64 = 31338;
pub const BLOCK_INTERVAL: Duration = Duration::from_millis(250);

pub struct Source {
    /// Mines on a timer. It must end before the chain.
    _mining: JoinSet<()>,
    /// Held to keep the timer from mining.
    miner: Arc<Mutex<()>>,
    env: Env,
    pub chain: EthereumChain,
    pub outbox: Address,
    anvil: AnvilNode,
}

/// Mines a block with an explicit timestamp, because a reorg sets anvil's clock back to the fork point.
async fn mine(chain: &EthereumChain, env: &Env) {
    chain.raw_request("evm_mine", json!([env.clock.unix_ms() / 1000])).await.unwrap();
}

async fn mine_on_timer(chain: EthereumChain, env: Env, miner: Arc<Mutex<()>>) {
    loop {
        env.clock.sleep(BLOCK_INTERVAL).await;
        let _miner = miner.lock().await;
        mine(&chain, &env).await;
    }
}

impl Source {
    pub async fn start(env: &Env) -> Self {
        let options = AnvilOptions {
            chain_id: CHAIN_ID,
            mining: Mining::Never,
            // No reorg of the test reaches a finalized block.
            slots_in_an_epoch: 32,
            ..AnvilOptions::new(anvil_program())
        };
        let anvil = AnvilNode::start(&options, env).await.unwrap();
        let options = EthereumOptions { poll_interval: BLOCK_INTERVAL, ..EthereumOptions::default() };
        let chain = anvil.connect(options, env).await.unwrap();
        let miner = Arc::new(Mutex::new(()));
        let mut mining = JoinSet::new();
        mining.spawn(mine_on_timer(chain.clone(), env.clone(), Arc::clone(&miner)));
        let owner = development_wallet().unwrap();
        let outbox = setup(&chain, env, &owner).deploy(&artifact("Outbox"), &[]).await.unwrap();
        Self { _mining: mining, miner, env: env.clone(), chain, outbox, anvil }
    }

    pub fn url(&self) -> &str {
        self.anvil.url()
    }

    async fn rpc(&self, method: &str, parameters: Value) -> Value {
        self.chain.raw_request(method, parameters).await.unwrap()
    }

    async fn height(&self) -> u64 {
        quantity(&self.rpc("eth_blockNumber", json!([])).await).unwrap()
    }

    /// Mines a block with these messages, and returns its number.
    pub async fn send(&self, messages: &[String]) -> u64 {
        let _miner = self.miner.lock().await;
        let from = DEVELOPMENT_ACCOUNTS[0];
        let next_nonce = quantity(&self.rpc("eth_getTransactionCount", json!([from, "latest"])).await).unwrap();
        for (message, nonce) in messages.iter().zip(next_nonce..) {
            let data = Bytes::from(sendCall { message: message.clone().into_bytes().into() }.abi_encode());
            // With a fixed gas price, a transaction that is sent again has the same hash.
            let transaction = json!({
                "from": from,
                "to": self.outbox,
                "data": data,
                "nonce": U64::from(nonce),
                "gas": "0x20000",
                "gasPrice": "0x77359400",
            });
            self.rpc("eth_sendTransaction", json!([transaction])).await;
        }
        mine(&self.chain, &self.env).await;
        self.height().await
    }

    /// Replaces block `number` and all later ones by empty blocks. Returns the timestamp of the last block that stays.
    pub async fn replace_from(&self, number: u64) -> u64 {
        let _miner = self.miner.lock().await;
        let depth = self.height().await + 1 - number;
        self.rpc("anvil_reorg", json!([depth, []])).await;
        quantity(&self.rpc("eth_getBlockByNumber", json!([U64::from(number - 1), false])).await["timestamp"]).unwrap()
    }

    /// Returns the messages of the canonical chain, sorted.
    pub async fn messages(&self) -> Vec<Message> {
        let to = self.height().await;
        let filter = LogFilter { address: self.outbox, topics0: vec![MessageSent::SIGNATURE_HASH], from: 0, to };
        let message = |log: EventLog| {
            let event = MessageSent::decode_raw_log(log.topics, &log.data).unwrap();
            Message {
                sourceChain: CHAIN_ID,
                outbox: log.address,
                sourceBlock: log.block.number,
                transactionHash: log.tx,
                logIndex: log.index,
                sender: event.sender,
                data: event.message,
            }
        };
        let mut messages: Vec<Message> = self.chain.logs(&filter).await.unwrap().into_iter().map(message).collect();
        messages.sort();
        messages
    }
}
