// SPDX-License-Identifier: MIT OR Apache-2.0
//
// Compiles contracts: node compile.js ROOT OUT_DIR DIR...
//
// Compiles every *.sol in the folders DIR of ROOT and in their subfolders, except tests and those that are listed too. A
// source imports others by relative paths, ROOT/contracts as `eigenshift/`, or `@openzeppelin/contracts/`. For each contract
// that can be deployed, writes OUT_DIR/DIR/Name.json: {"abi": [...], "bytecode": "0x..."}. Contracts in a folder `readers` are
// never deployed: nodes send their code with `eth_call`. They get {"abi": [...], "code": "0x..."}, with the code that runs.
// The output depends only on the sources and the compiler's version: it has no absolute paths and no times. So it
// can be committed, and compared after compiling again. An error or a warning ends the script with exit code 1 before it
// writes anything.
//
// The packages come from NODE_PATH or from a node_modules folder beside this file, at the versions of package-lock.json.
"use strict";

const fs = require("fs");
const path = require("path");
const solc = require("solc");

// EIP-170: what a chain accepts as the code of a contract.
const MAX_RUNTIME_BYTES = 24576;

function fail(message) {
  console.error(message);
  process.exit(1);
}

const [root, outDir, ...folders] = process.argv.slice(2);
if (folders.length === 0) fail("usage: node compile.js ROOT OUT_DIR DIR...");

// Only forge compiles these subfolders.
const TEST_FOLDERS = ["test", "testing"];

function sources(folder) {
  return fs.readdirSync(path.join(root, folder), { withFileTypes: true }).flatMap((entry) => {
    const name = `${folder}/${entry.name}`;
    if (!entry.isDirectory()) return name.endsWith(".sol") ? [name] : [];
    return TEST_FOLDERS.includes(entry.name) || folders.includes(name) ? [] : sources(name);
  });
}

const folderOf = new Map();
for (const folder of folders) {
  // Sorted by code units, not by a locale.
  const found = sources(folder).sort();
  if (found.length === 0) fail(`no .sol file in ${folder}`);
  for (const name of found) folderOf.set(name, folder);
}
const names = [...folderOf.keys()];

const input = {
  language: "Solidity",
  sources: Object.fromEntries(
    names.map((name) => [name, { content: fs.readFileSync(path.join(root, name), "utf8") }]),
  ),
  settings: {
    remappings: ["eigenshift/=contracts/"],
    optimizer: { enabled: true, runs: 200 },
    evmVersion: "prague",
    metadata: { bytecodeHash: "none", appendCBOR: false },
    outputSelection: {
      "*": { "": ["ast"], "*": ["abi", "metadata", "evm.bytecode.object", "evm.deployedBytecode.object"] },
    },
  },
};

// The input has all of the repository's files, so any other import is OpenZeppelin's, or does not exist.
function readImport(file) {
  if (!file.startsWith("@openzeppelin/contracts/")) return { error: `there is no ${file}` };
  try {
    return { contents: fs.readFileSync(require.resolve(file), "utf8") };
  } catch (error) {
    return { error: error.message };
  }
}

const output = JSON.parse(solc.compile(JSON.stringify(input), { import: readImport }));

// solc warns about every `tstore`, because its slots outlive a call. Batches.sol derives them from the running batch.
const TRANSIENT_STORAGE_WARNING = "2394";
const messages = (output.errors || []).filter((message) => message.errorCode !== TRANSIENT_STORAGE_WARNING);
for (const message of messages) console.error(message.formattedMessage || message.message);
if (messages.length > 0) fail(`${messages.length} message(s) from solc ${solc.version()}; warnings count as errors`);

// A plugin project's artifact records its source's hash as Foundry does, so that `plugin build` notices an edit.
function sourceHash(file, folder, metadata) {
  if (!input.sources[file].content.includes('"eigenshift/')) return {};
  const { keccak256 } = JSON.parse(metadata).sources[file];
  return { metadata: { sources: { [path.relative(path.dirname(folder), file)]: { keccak256 } } } };
}

const artifacts = new Map();
for (const file of names) {
  for (const node of output.sources[file].ast.nodes) {
    if (node.nodeType !== "ContractDefinition" || node.contractKind !== "contract" || node.abstract) continue;
    const { abi, metadata, evm } = output.contracts[file][node.name];
    const folder = folderOf.get(file);
    const name = `${folder}/${node.name}`;
    if (artifacts.has(name)) fail(`${file}: a second contract named ${node.name}`);
    if (!/^[0-9a-f]+$/.test(evm.bytecode.object)) fail(`${file}: ${node.name} needs linking, which is not supported`);
    const size = evm.deployedBytecode.object.length / 2;
    if (size > MAX_RUNTIME_BYTES) fail(`${file}: ${node.name} has ${size} bytes of code; the limit is ${MAX_RUNTIME_BYTES}`);
    const isReader = path.basename(folder) === "readers";
    const code = isReader ? { code: `0x${evm.deployedBytecode.object}` } : { bytecode: `0x${evm.bytecode.object}` };
    artifacts.set(name, { folder, size, json: { abi, ...code, ...sourceHash(file, folder, metadata) } });
  }
}
for (const [name, { folder, size, json }] of artifacts) {
  fs.mkdirSync(path.join(outDir, folder), { recursive: true });
  fs.writeFileSync(path.join(outDir, `${name}.json`), `${JSON.stringify(json, null, 2)}\n`);
  console.log(`${name} ${size} bytes`);
}
