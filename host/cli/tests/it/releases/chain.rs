//! Chains whose state is frozen together with a node's data. The state is in anvil's format.

use std::path::Path;

use alloy_primitives::{Address, Bytes, U64};
use eigenshift_chain::deploy::init_code;
use eigenshift_chain::ethereum::anvil::DEVELOPMENT_ACCOUNTS;
use eigenshift_chain::registry::set_stakes_calldata;
use eigenshift_testing::nodes::{Anvil, ChainNode, example};
use eigenshift_testing::process::free_port;
use eigenshift_testing::root;
use eigenshift_testing::wait::Wait;
use eigenshift_types::Stake;
use serde_json::{Value, json};
use tempfile::TempDir;

/// Enough for each transaction here. An estimate can be too low, because the cost may depend on the block.
const GAS: &str = "0x600000";

/// Years before any test runs, so a dependence on the date shows at once.
const GENESIS_TIME: &str = "1700000000";

/// Anvil refuses a request above 2 MiB.
const MAX_DUMP_BYTES: usize = 2_000_000;

pub struct Chain {
    node: ChainNode,
    _folder: TempDir,
}

impl Chain {
    fn start(arguments: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let node = ChainNode::start_with(Anvil::FAST_FINALITY, free_port(), folder.path(), arguments);
        Self { node, _folder: folder }
    }

    pub fn empty() -> Self {
        Self::start(&[])
    }

    /// Starts a chain whose time does not depend on the date.
    pub fn in_the_past(id: u64) -> Self {
        Self::start(&["--chain-id", &id.to_string(), "--timestamp", GENESIS_TIME])
    }

    /// Starts a chain with the example's contracts, which `program` deploys. Only the first operator has stake.
    pub fn of_the_example(program: &Path) -> Self {
        let chain = Self::empty();
        example::deploy(program, chain.url());
        // The operators' accounts follow that of the registry's owner.
        for operator in &DEVELOPMENT_ACCOUNTS[2..5] {
            chain.send(example::REGISTRY.parse().unwrap(), &set_stakes_calldata(*operator, &[(0, Stake::from(0))]));
        }
        chain
    }

    pub fn url(&self) -> &str {
        self.node.url()
    }

    pub fn rpc(&self, method: &str, parameters: Value) -> Value {
        self.node.rpc(method, parameters).unwrap()
    }

    pub fn mine(&self) {
        self.node.mine();
    }

    /// From now on, transactions stay pending until [`Self::mine`].
    pub fn hold_transactions(&self) {
        self.rpc("evm_setAutomine", json!([false]));
    }

    /// The timestamp of the newest block.
    pub fn time(&self) -> u64 {
        let head = self.rpc("eth_getBlockByNumber", json!(["latest", false]));
        head["timestamp"].as_str().unwrap().parse::<U64>().unwrap().to()
    }

    /// Writes all blocks and the newest state into a file. Pending transactions are left out.
    pub fn save(&self, file: &Path) {
        std::fs::write(file, self.rpc("anvil_dumpState", json!([])).as_str().unwrap()).unwrap();
    }

    /// Like [`Self::save`], with the state of every block.
    pub fn save_with_history(&self, file: &Path) {
        let dump = self.rpc("anvil_dumpState", json!([true]));
        let dump = dump.as_str().unwrap();
        assert!(dump.len() < MAX_DUMP_BYTES, "the chain has too many blocks to be loaded again");
        std::fs::write(file, dump).unwrap();
    }

    pub fn load(&self, file: &Path) {
        self.rpc("anvil_loadState", json!([std::fs::read_to_string(file).unwrap()]));
    }

    /// Loads a chain, and continues its clock where it stopped: deadlines count in the chain's time.
    pub fn resume(&self, file: &Path) {
        self.load(file);
        self.rpc("evm_setTime", json!([self.time()]));
    }

    /// Deploys an artifact of this repository, whose constructor takes only addresses and zeros.
    pub fn deploy(&self, artifact: &str, arguments: &[Address]) -> Address {
        self.create(&init_code(&std::fs::read_to_string(root().join(artifact)).unwrap()).unwrap(), arguments)
    }

    pub fn create(&self, code: &[u8], arguments: &[Address]) -> Address {
        let mut code = code.to_vec();
        code.extend(arguments.iter().flat_map(|address| address.into_word().0));
        self.transact(None, &code)["contractAddress"].as_str().unwrap().parse().unwrap()
    }

    pub fn send(&self, to: Address, data: &[u8]) {
        self.transact(Some(to), data);
    }

    /// Mines a transaction of the first development account, and returns its receipt.
    fn transact(&self, to: Option<Address>, data: &[u8]) -> Value {
        let data = Bytes::copy_from_slice(data);
        let call = json!([{ "from": DEVELOPMENT_ACCOUNTS[0], "to": to, "data": data, "gas": GAS }]);
        let tx = self.rpc("eth_sendTransaction", call);
        let mined = || {
            self.mine();
            Some(self.rpc("eth_getTransactionReceipt", json!([tx]))).filter(Value::is_object)
        };
        let receipt = Wait::STEP.until("the transaction is mined", mined).unwrap();
        assert_eq!(receipt["status"], "0x1");
        receipt
    }
}
