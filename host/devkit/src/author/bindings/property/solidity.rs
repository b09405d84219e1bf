//! Compiles the cases with solc, and runs them on anvil.

use std::path::Path;

use alloy_primitives::{Address, Bytes};
use alloy_sol_types::{SolType, sol_data};
use eigenshift_testing::nodes::{Anvil, ChainNode};
use eigenshift_testing::process::free_port;
use eigenshift_testing::setup::chain_tools;
use eigenshift_testing::setup::workspace::{Workspace, run_quietly};
use serde_json::{Value, json};

use crate::author::bindings::Artifact;
use crate::author::bindings::tests::write;

/// Takes the paths of solc's input and output. Imports are relative to the working directory.
const COMPILE: &str = "
const fs = require('fs');
const read = (path) => fs.readFileSync(path, 'utf8');
const [input, output] = process.argv.slice(1);
fs.writeFileSync(output, require('solc').compile(read(input), { import: (path) => ({ contents: read(path) }) }));
";

/// Returns the artifact of `Types`, and the encodings that `Encoder` returns.
pub fn encode(workspace: &Workspace, source: &str) -> (Artifact, Vec<Bytes>) {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let selection = json!({ "Cases.sol": { "Types": ["abi"], "Encoder": ["evm.deployedBytecode.object"] } });
    let input = json!({
        "language": "Solidity",
        "sources": { "Cases.sol": { "content": source } },
        "settings": { "evmVersion": "prague", "outputSelection": selection },
    });
    write(folder, "input.json", input.to_string());
    let mut node = workspace.child("node", &workspace.root.join("contracts"));
    node.args(["-e", COMPILE]).args([folder.join("input.json"), folder.join("output.json")]);
    run_quietly(node.env("NODE_PATH", chain_tools::install(workspace).unwrap().modules), "solc").unwrap();
    let output: Value = serde_json::from_slice(&std::fs::read(folder.join("output.json")).unwrap()).unwrap();
    let contracts = &output["contracts"]["Cases.sol"];
    let Some(code) = contracts["Encoder"]["evm"]["deployedBytecode"]["object"].as_str() else {
        panic!("solc failed: {:#}", output["errors"])
    };

    let chain = ChainNode::start(Anvil::FAST_FINALITY, free_port(), folder);
    let address = Address::repeat_byte(0x11);
    // The code is too large for a deployment.
    chain.rpc("anvil_setCode", json!([address, format!("0x{code}")])).unwrap();
    let reply = chain.rpc("eth_call", json!([{ "to": address }, "latest"])).unwrap();
    let reply: Bytes = serde_json::from_value(reply).unwrap();
    let artifact = Artifact::parse(Path::new("Types.json"), &contracts["Types"].to_string()).unwrap();
    (artifact, sol_data::Array::<sol_data::Bytes>::abi_decode(&reply).unwrap())
}
