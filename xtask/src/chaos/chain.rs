//! Anvil, with the operators' registry and the contract `Squares`. The run talks to it directly, so no fault affects the checker.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use eigenshift_testing::process::Running;
use eigenshift_testing::setup::workspace::{self, Workspace};
use serde_json::{Value, json};

use super::checker::{Event, History};

pub const ANVIL_ADDRESS: &str = "127.0.0.1:8545";
/// Where `eigenshift devnet` deploys the registry on a new chain.
pub const REGISTRY: &str = "0x5FbDB2315678afecb367f032d93F642f64180aa3";
/// Anvil's first account, which is not an operator.
const ASKER: &str = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";
/// Selector of `ask(uint256)`.
const ASK: &str = "0xe47e7e66";
/// Topic of `Asked(uint32,(uint32,uint32,uint256))`.
const ASKED: &str = "0xcc4293011b2748fd3c4820ae1660cc353425c9050ff76d84155b42b5fd603c8a";
/// Topic of `Answered(uint32,uint256)`.
const ANSWERED: &str = "0x0f1a1c8b7a659e5f422d489d06011ff817d9b5f6bc201136b7337471184e3c02";

const RPC_TIMEOUT: Duration = Duration::from_secs(60);
const START_TIMEOUT: Duration = Duration::from_secs(180);

pub struct Chain {
    _anvil: Running,
    pub contract: String,
}

impl Chain {
    pub fn start(workspace: &Workspace, program: &Path, folder: &Path) -> Result<Self> {
        let mut anvil = Command::new(eigenshift_testing::anvil_program());
        // Anvil writes old states below HOME.
        anvil.args(["--hardfork", "prague", "--quiet"]).env("HOME", folder);
        let anvil = Running::start(&mut anvil, &folder.join("anvil.log"));
        wait_for("anvil", || Ok(rpc("eth_chainId", json!([])).ok()))?;
        workspace::run_quietly(
            workspace.child(program, &workspace.root).env_clear().arg("devnet"),
            "eigenshift devnet",
        )?;

        let artifact = std::fs::read(workspace.plugins().join("onchain-squares/contracts/out/Squares.json"))?;
        let artifact: Value = serde_json::from_slice(&artifact)?;
        let code = format!("{}{:0>64}", text(&artifact, "/bytecode")?, REGISTRY.trim_start_matches("0x"));
        rpc("evm_setIntervalMining", json!([1]))?;
        let hash = rpc("eth_sendTransaction", json!([{ "from": ASKER, "data": code }]))?;
        let receipt = wait_for("the deployment of the contract", || {
            Ok(Some(rpc("eth_getTransactionReceipt", json!([hash]))?).filter(Value::is_object))
        })?;
        Ok(Self { _anvil: anvil, contract: text(&receipt, "/contractAddress")?.to_owned() })
    }

    pub fn ask(&self, number: usize) -> Result<()> {
        let call =
            json!({ "from": ASKER, "to": self.contract, "data": format!("{ASK}{number:064x}"), "gas": "0x30000" });
        rpc("eth_sendTransaction", json!([call])).map(drop)
    }

    pub fn history(&self) -> Result<History> {
        // Read the answers before the questions, so that the history contains the question of every answer.
        let answers = self.events(ANSWERED)?;
        Ok(History { questions: self.events(ASKED)?, answers })
    }

    fn events(&self, topic: &str) -> Result<Vec<Event>> {
        let logs = rpc("eth_getLogs", json!([{ "address": self.contract, "topics": [topic], "fromBlock": "0x0" }]))?;
        let event = |log| {
            let value = last_word(log, "/data")?;
            Ok(Event { index: last_word(log, "/topics/1")?, value, time: last_word(log, "/blockTimestamp")? })
        };
        logs.as_array().context("eth_getLogs returned no array")?.iter().map(event).collect()
    }
}

/// Polls until `poll` returns a value.
pub fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let start = Instant::now();
    loop {
        if let Some(value) = poll()? {
            return Ok(value);
        }
        ensure!(start.elapsed() < START_TIMEOUT, "timed out after {START_TIMEOUT:?} waiting for {what}");
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// Sends a request, such as `GET /`, and parses the reply as JSON. With HTTP/1.0, the body ends with the connection.
pub fn http(address: &str, request: &str, body: &str, timeout: Duration) -> Result<Value> {
    let socket = address.to_socket_addrs()?.next().with_context(|| format!("{address} does not resolve"))?;
    let mut stream = TcpStream::connect_timeout(&socket, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    let headers = format!("host: {address}\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{request} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes())?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply)?;
    Ok(serde_json::from_str(reply.split_once("\r\n\r\n").context("the reply has no body")?.1)?)
}

fn rpc(method: &str, parameters: Value) -> Result<Value> {
    let request = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": parameters });
    let reply = http(ANVIL_ADDRESS, "POST /", &request.to_string(), RPC_TIMEOUT).context(format!("anvil: {method}"))?;
    reply.get("result").cloned().with_context(|| format!("anvil: {method}: {reply}"))
}

fn text<'a>(value: &'a Value, pointer: &str) -> Result<&'a str> {
    value.pointer(pointer).and_then(Value::as_str).with_context(|| format!("no {pointer} in {value}"))
}

/// Parses the last 32 bytes of a hexadecimal field.
fn last_word(log: &Value, pointer: &str) -> Result<u64> {
    let digits = text(log, pointer)?.trim_start_matches("0x");
    let word = digits.get(digits.len().saturating_sub(64)..).unwrap_or(digits);
    u64::from_str_radix(word, 16).with_context(|| format!("unexpected {pointer} in {log}"))
}
