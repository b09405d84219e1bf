// SPDX-License-Identifier: MIT OR Apache-2.0
//
// Compiles Chainlink's unchanged upkeeps: node compile.js NODE_MODULES OUT_DIR
//
// Writes OUT_DIR/Name.json: {"bytecode": "0x..."}. solc comes from NODE_PATH.
"use strict";

const fs = require("fs");
const path = require("path");
const solc = require("solc");

const [modules, outDir] = process.argv.slice(2);
const files = ["upkeeps/EthBalanceMonitor", "testhelpers/UpkeepReverter"].map(
  (name) => `@chainlink/contracts/src/v0.8/automation/${name}.sol`,
);
const read = (file) => fs.readFileSync(path.join(modules, file), "utf8");

const input = {
  language: "Solidity",
  sources: Object.fromEntries(files.map((file) => [file, { content: read(file) }])),
  settings: {
    remappings: ["@openzeppelin/contracts@4.9.6/=@openzeppelin/contracts/"],
    optimizer: { enabled: true, runs: 200 },
    outputSelection: { "*": { "*": ["evm.bytecode.object"] } },
  },
};
const output = JSON.parse(solc.compile(JSON.stringify(input), { import: (file) => ({ contents: read(file) }) }));
const errors = (output.errors || []).filter((message) => message.severity === "error");
if (errors.length > 0) throw new Error(errors.map((error) => error.formattedMessage).join("\n"));

for (const file of files) {
  const name = path.basename(file, ".sol");
  const bytecode = `0x${output.contracts[file][name].evm.bytecode.object}`;
  fs.writeFileSync(path.join(outDir, `${name}.json`), JSON.stringify({ bytecode }));
}
