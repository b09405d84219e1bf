//! `geth --dev` as an execution client: a full node with the state of 128 blocks, and a real transaction pool.

use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::http::{self, quantity, rpc};
use super::{Client, Mining, Proxy};
use crate::process::finish;
use crate::wait::{STEP_TIMEOUT, Wait};

const GWEI: u128 = 1_000_000_000;

/// Two threads must not build on the same block, or take the same nonce.
static TURN: Mutex<()> = Mutex::new(());

/// Mines only on request, and finalizes no block. Only [`Self::ACCOUNT`] starts with ether.
pub struct Geth {
    /// The genesis keys of the active forks after Osaka.
    later_forks: &'static [&'static str],
    is_like_anvil: bool,
}

impl Geth {
    pub const OSAKA: &Self = &Self { later_forks: &[], is_like_anvil: false };
    /// Geth's own development chain enables Bogota without Amsterdam, which has the new prices for state.
    pub const NEWEST_FORK: &Self = &Self { later_forks: &["amsterdamTime", "bogotaTime"], is_like_anvil: false };

    /// The environment variable with the path of the program.
    pub const VARIABLE: &str = "EIGENSHIFT_GETH";
    /// The account for which geth signs. It is also the fee recipient, so its tips do not affect the suggested tip.
    pub const ACCOUNT: &str = "0x71562b71999873db5b286df957af199ec94617f7";
    pub const BLOCK_GAS_LIMIT: u64 = 60_000_000;

    /// An archive node behind a proxy that mines each transaction, finalizes a block when two follow it, and has anvil's methods for
    /// balances, blocks and time. Execution, gas caps and the pool remain geth's.
    pub const fn like_anvil(&self) -> Self {
        Self { later_forks: self.later_forks, is_like_anvil: true }
    }

    /// Sends a transaction from [`Self::ACCOUNT`] that outbids those of the nodes. Returns its hash once the next block
    /// can include it.
    pub fn send(address: &str, mut transaction: Value) -> Result<Value> {
        let _turn = TURN.lock();
        let next_nonce = || rpc(address, "eth_getTransactionCount", json!([Self::ACCOUNT, "pending"]));
        let nonce = next_nonce()?;
        transaction["from"] = Self::ACCOUNT.into();
        transaction["nonce"] = nonce.clone();
        transaction["maxFeePerGas"] = format!("{:#x}", 1_000 * GWEI).into();
        transaction["maxPriorityFeePerGas"] = format!("{GWEI:#x}").into();
        let hash = rpc(address, "eth_sendTransaction", json!([transaction]))?;
        // The pool promotes a transaction in the background.
        Wait::STEP.until("the transaction is pending", || next_nonce().ok().filter(|next| *next != nonce))?;
        Ok(hash)
    }

    /// Mines a block that leaves all transactions in the pool.
    pub fn mine_empty(address: &str) -> Result<()> {
        commit_block(address, json!([]), 1)
    }
}

fn geth(folder: &Path) -> Command {
    let mut geth = Command::new(std::env::var_os(Geth::VARIABLE).expect("run `cargo xtask test geth`"));
    // Without `--nat none`, even a development node searches the local network for a router.
    geth.args(["--dev", "--nodiscover", "--nat", "none"]).current_dir(folder).env("HOME", folder);
    geth
}

/// Mines a block with these raw transactions, or with those of the pool if `transactions` is null.
fn commit_block(address: &str, transactions: Value, min_seconds: u64) -> Result<()> {
    let _turn = TURN.lock();
    // Geth mines block 1 when it starts, and would replace a competing one.
    let parent = Wait::STEP.until("geth has mined its first block", || {
        match rpc(address, "eth_getBlockByNumber", json!(["latest", false])) {
            Ok(block) if block["number"] == "0x0" => None,
            result => Some(result),
        }
    })??;
    let now = u128::from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs());
    let timestamp = now.max(quantity(&parent["timestamp"]) + u128::from(min_seconds));
    let mut attributes = json!({
        "timestamp": format!("{timestamp:#x}"),
        "prevRandao": parent["hash"],
        "parentBeaconBlockRoot": parent["hash"],
        "suggestedFeeRecipient": Geth::ACCOUNT,
        "withdrawals": [],
    });
    if parent.get("slotNumber").is_some() {
        attributes["slotNumber"] = parent["number"].clone();
    }
    rpc(address, "testing_commitBlockV1", json!([attributes, transactions, null])).map(drop)
}

fn imitate_anvil(address: &str, body: &str) -> Result<String> {
    let request: Value = serde_json::from_str(body)?;
    let parameters = &request["params"];
    let forward = |body: &str| http::send(address, "POST /", None, body, STEP_TIMEOUT).map(|reply| reply.body);
    let mine = |seconds| commit_block(address, Value::Null, seconds);
    match request["method"].as_str().unwrap_or_default() {
        "anvil_setBalance" => {
            Geth::send(address, json!({ "to": parameters[0], "value": parameters[1] })).and_then(|_| mine(1))?
        }
        "anvil_getAutomine" => return Ok(json!({ "jsonrpc": "2.0", "id": request["id"], "result": true }).to_string()),
        "anvil_mine" => (0..parameters[0].as_u64().unwrap_or(1)).try_for_each(|_| mine(1))?,
        "evm_increaseTime" => mine(parameters[0].as_u64().unwrap_or(1))?,
        "eth_sendRawTransaction" => {
            let reply = forward(body)?;
            // The pool promotes a transaction in the background.
            let is_promoted =
                || rpc(address, "txpool_status", json!([])).ok().filter(|status| status["queued"] == "0x0");
            Wait { interval: Duration::from_millis(2), ..Wait::STEP }
                .until("the transaction is pending", is_promoted)?;
            return mine(1).map(|()| reply);
        }
        "eth_getBlockByNumber" if parameters[0] == "finalized" => {
            let number = quantity(&rpc(address, "eth_blockNumber", json!([]))?).saturating_sub(2);
            return forward(&body.replace("finalized", &format!("{number:#x}")));
        }
        _ => return forward(body),
    }
    Ok(json!({ "jsonrpc": "2.0", "id": request["id"], "result": null }).to_string())
}

impl Client for Geth {
    fn command(&self, port: u16, folder: &Path) -> Command {
        let run = |words: &[&str]| finish(geth(folder).args(words), STEP_TIMEOUT).success();
        let mut genesis: Value = serde_json::from_str(&run(&["dumpgenesis"])).unwrap();
        for &fork in Self::NEWEST_FORK.later_forks {
            genesis["config"][fork] = json!(self.later_forks.contains(&fork).then_some(0));
        }
        genesis["config"]["chainId"] = json!(31_337);
        genesis["gasLimit"] = format!("{:#x}", Self::BLOCK_GAS_LIMIT).into();
        genesis["alloc"][Self::ACCOUNT] = json!({ "balance": format!("{:#x}", 10_u128.pow(30)) });
        std::fs::write(folder.join("genesis.json"), genesis.to_string()).unwrap();
        let (mode, scheme) = if self.is_like_anvil { ("archive", "hash") } else { ("full", "path") };
        run(&["--datadir", "geth", "init", "--state.scheme", scheme, "genesis.json"]);

        let mut command = geth(folder);
        command.args(["--datadir", "geth", "--gcmode", mode, "--cache", "256", "--rpc.txfeecap", "0"]);
        // With a period of 0, geth would mine in a busy loop while an underpriced transaction is pending.
        command.args(["--dev.period", "86400", "--miner.gaslimit", &Self::BLOCK_GAS_LIMIT.to_string()]);
        command.args(["--ipcdisable", "--http", "--http.addr", "127.0.0.1", "--http.port", &port.to_string()]);
        command.args(["--http.api", "eth,net,web3,txpool,testing"]);
        command
    }

    fn serve(&self, address: &str) -> String {
        if self.is_like_anvil { Proxy::start(address).adapted(imitate_anvil).url } else { format!("http://{address}") }
    }

    fn set_mining(&self, _address: &str, mining: Mining) -> Result<()> {
        ensure!(matches!(mining, Mining::Never), "geth mines only on request: use `ChainNode::mine_every`");
        Ok(())
    }

    fn mine(&self, address: &str) -> Result<()> {
        commit_block(address, Value::Null, 1)
    }

    fn fund(&self, address: &str, account: &str, ether: u32) -> Result<()> {
        let wei = u128::from(ether) * 10_u128.pow(18);
        Self::send(address, json!({ "to": account, "value": format!("{wei:#x}") }))?;
        self.mine(address)
    }
}
