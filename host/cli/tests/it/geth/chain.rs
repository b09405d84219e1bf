//! A geth whose blocks the test mines, with other users' traffic that sets the base fee.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use alloy_primitives::Address;
use alloy_sol_types::SolCall;
use eigenshift_testing::nodes::http::quantity;
use eigenshift_testing::nodes::{ChainNode, Geth};
use eigenshift_testing::process::free_port;
use eigenshift_testing::root;
use serde_json::{Value, json};

pub const GWEI: u128 = 1_000_000_000;
pub const ETHER: u128 = GWEI * GWEI;

/// What other users send. The value is the base fee in wei that their traffic moves toward, and then holds.
#[derive(Clone, Copy)]
pub enum Traffic {
    Idle,
    /// At least a quarter of each block is left for the nodes.
    Steady(u128),
    /// Each block is full or empty, and includes no transaction of a node.
    Congested(u128),
}

pub struct Chain {
    pub geth: ChainNode,
    pub traffic: Traffic,
    pub block_time: Duration,
    /// The receipts of all mined transactions, in order.
    pub receipts: Vec<Value>,
    /// When each block with transactions was complete, by its number.
    pub completed: BTreeMap<u128, Instant>,
    mined_at: Instant,
}

impl Chain {
    pub fn start(client: &'static Geth, folder: &Path) -> Self {
        let geth = ChainNode::start(client, free_port(), folder);
        // This waits for geth's own first block, whose receipts nobody would read.
        geth.mine();
        let block_time = Duration::from_secs(1);
        Self {
            geth,
            traffic: Traffic::Idle,
            block_time,
            receipts: Vec::new(),
            completed: BTreeMap::new(),
            mined_at: Instant::now(),
        }
    }

    pub fn rpc(&self, method: &str, parameters: Value) -> Value {
        self.geth.rpc(method, parameters).unwrap()
    }

    pub fn head(&self) -> u128 {
        quantity(&self.rpc("eth_blockNumber", json!([])))
    }

    pub fn next_base_fee(&self) -> u128 {
        quantity(&self.rpc("eth_feeHistory", json!(["0x1", "latest", []]))["baseFeePerGas"][1])
    }

    /// Returns an account's transactions in the pool, up to the first nonce gap.
    pub fn pending(&self, account: Address) -> Vec<Value> {
        let content = self.rpc("txpool_contentFrom", json!([account]));
        content["pending"].as_object().unwrap().values().cloned().collect()
    }

    pub fn mine(&mut self) {
        self.mined_at = Instant::now();
        let base_fee = self.next_base_fee();
        match self.traffic {
            Traffic::Idle => self.mine_with_traffic(0),
            Traffic::Steady(target) => self.mine_with_traffic(if base_fee < target { 3 } else { 1 }),
            Traffic::Congested(target) if base_fee < target => self.mine_with_traffic(4),
            Traffic::Congested(_) => Geth::mine_empty(self.geth.address()).unwrap(),
        }
        let completed = Instant::now();
        let receipts = self.rpc("eth_getBlockReceipts", json!(["latest"]));
        self.completed.extend(receipts.get(0).map(|receipt| (quantity(&receipt["blockNumber"]), completed)));
        self.receipts.extend_from_slice(receipts.as_array().unwrap());
    }

    fn mine_with_traffic(&self, quarters: usize) {
        for _ in 0..quarters {
            // An invalid opcode uses all the gas at once.
            self.send(json!({ "data": "0xfe", "gas": format!("{:#x}", Geth::BLOCK_GAS_LIMIT / 4) }));
        }
        self.geth.mine();
    }

    pub fn mine_if_due(&mut self) {
        let due = self.mined_at + self.block_time;
        let Some(delay) = Instant::now().checked_duration_since(due) else { return };
        self.mine();
        // Slots do not drift, and nodes time their polls by them.
        if delay < self.block_time / 4 {
            self.mined_at = due;
        }
    }

    /// Sleeps until the head's timestamp. Each block adds at least a second, so quick blocks run ahead of the clock.
    pub fn wait_for_clock(&self) {
        let timestamp = quantity(&self.rpc("eth_getBlockByNumber", json!(["latest", false]))["timestamp"]);
        let time = UNIX_EPOCH + Duration::from_secs(u64::try_from(timestamp).unwrap());
        std::thread::sleep(time.duration_since(SystemTime::now()).unwrap_or_default());
    }

    /// Mines without delay until the base fee has reached `target`, and holds it there.
    pub fn move_base_fee(&mut self, target: u128) {
        self.traffic = Traffic::Congested(target);
        let was_below = self.next_base_fee() < target;
        while (self.next_base_fee() < target) == was_below {
            self.mine();
        }
        self.traffic = Traffic::Steady(target);
    }

    /// Sends a transaction from the contracts' owner, and returns its hash.
    pub fn send(&self, transaction: Value) -> Value {
        Geth::send(self.geth.address(), transaction).unwrap()
    }

    /// Mines a transaction at once, checks that it succeeds, and returns its receipt.
    pub fn transact(&mut self, transaction: Value) -> Value {
        let hash = self.send(transaction);
        self.mine();
        let receipt = self.receipts.iter().rfind(|receipt| receipt["transactionHash"] == hash).expect("not mined");
        assert_eq!(receipt["status"], "0x1", "{receipt}");
        receipt.clone()
    }

    /// Sends a call for the next block.
    pub fn send_call(&self, to: Address, call: &impl SolCall) {
        let data = format!("0x{}", hex::encode(call.abi_encode()));
        // An estimate would miss the effect of earlier calls in the same block.
        self.send(json!({ "to": to, "data": data, "gas": format!("{:#x}", 3_000_000) }));
    }

    /// Deploys an artifact of the repository.
    pub fn deploy(&mut self, artifact: &str, arguments: &[u8]) -> Address {
        let artifact: Value = serde_json::from_slice(&std::fs::read(root().join(artifact)).unwrap()).unwrap();
        let data = format!("{}{}", artifact["bytecode"].as_str().unwrap(), hex::encode(arguments));
        let receipt = self.transact(json!({ "data": data }));
        receipt["contractAddress"].as_str().unwrap().parse().unwrap()
    }
}
