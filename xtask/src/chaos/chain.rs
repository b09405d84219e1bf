//! Anvil, with the operators' registry and the contract `Squares`. The run talks to it directly, so no fault affects the checker.

use std::path::Path;

use anyhow::{Context, Result};
use eigenshift_testing::nodes::example::{self, REGISTRY};
use eigenshift_testing::nodes::{Anvil, ChainNode, Mining};
use eigenshift_testing::setup::workspace::Workspace;
use eigenshift_testing::wait::Wait;
use serde_json::{Value, json};

use super::checker::{Event, History};

pub const CHAIN_PORT: u16 = 8545;
/// Anvil's first account, which is not an operator.
const ASKER: &str = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";
/// Selector of `ask(uint256)`.
const ASK: &str = "0xe47e7e66";
/// Topic of `Asked(uint32,(uint32,uint32,uint256))`.
const ASKED: &str = "0xcc4293011b2748fd3c4820ae1660cc353425c9050ff76d84155b42b5fd603c8a";
/// Topic of `Answered(uint32,uint256)`.
const ANSWERED: &str = "0x0f1a1c8b7a659e5f422d489d06011ff817d9b5f6bc201136b7337471184e3c02";

pub struct Chain {
    node: ChainNode,
    pub contract: String,
}

impl Chain {
    pub fn start(workspace: &Workspace, program: &Path, folder: &Path) -> Result<Self> {
        let node = ChainNode::start(Anvil::MAINNET_FINALITY, CHAIN_PORT, folder);
        example::deploy(program, node.url());

        let artifact = std::fs::read(workspace.plugin("onchain-squares").join("contracts/out/Squares.json"))?;
        let artifact: Value = serde_json::from_slice(&artifact)?;
        let code = format!("{}{:0>64}", text(&artifact, "/bytecode")?, REGISTRY.trim_start_matches("0x"));
        node.set_mining(Mining::EverySecond);
        let hash = node.rpc("eth_sendTransaction", json!([{ "from": ASKER, "data": code }]))?;
        let receipt = Wait::STEP.until("the contract is deployed", || {
            node.rpc("eth_getTransactionReceipt", json!([hash])).ok().filter(Value::is_object)
        })?;
        Ok(Self { node, contract: text(&receipt, "/contractAddress")?.to_owned() })
    }

    pub fn ask(&self, number: usize) -> Result<()> {
        let call =
            json!({ "from": ASKER, "to": self.contract, "data": format!("{ASK}{number:064x}"), "gas": "0x30000" });
        self.node.rpc("eth_sendTransaction", json!([call])).map(drop)
    }

    pub fn history(&self) -> Result<History> {
        // Read the answers before the questions, so that the history contains the question of every answer.
        let answers = self.events(ANSWERED)?;
        Ok(History { questions: self.events(ASKED)?, answers })
    }

    fn events(&self, topic: &str) -> Result<Vec<Event>> {
        let logs = self
            .node
            .rpc("eth_getLogs", json!([{ "address": self.contract, "topics": [topic], "fromBlock": "0x0" }]))?;
        let event = |log| {
            let value = last_word(log, "/data")?;
            Ok(Event { index: last_word(log, "/topics/1")?, value, time: last_word(log, "/blockTimestamp")? })
        };
        logs.as_array().context("eth_getLogs returned no array")?.iter().map(event).collect()
    }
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
