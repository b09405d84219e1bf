// SPDX-License-Identifier: MIT OR Apache-2.0
//
// Recomputes the holders' points from the token's logs, and compares their root with the service manager's. It shares no
// code with the plugin. With a node's URL, it also checks that node's proofs. Run `npm ci` first.

import { createRequire } from "node:module";

// Unlike `import`, `require` also searches NODE_PATH.
/** @type {typeof import("@openzeppelin/merkle-tree")} */
const { StandardMerkleTree } = createRequire(import.meta.url)("@openzeppelin/merkle-tree");

/** @typedef {{ root: string, nextBlock: number, nextLog: number }} Checkpoint */
/** @typedef {{ balance: bigint, points: bigint, lastBlock: bigint }} Holder */
/** @typedef {Map<string, Holder>} Holders By the ABI encoding of the address, which is also its topic. */
/** @typedef {{ blockNumber: string, logIndex: string, topics: string[], data: string }} Log */
/** @typedef {{ root: string, key: string, value: string, proof: string[] }} ProvenEntry */

const USAGE = "usage: node verify.mjs RPC_URL SERVICE_MANAGER TOKEN [NODE_URL AVS_ID]";
const TRANSFER_TOPIC = "0xddf252ad1be2c89b69c2b068fc378daa952ba7f163c4a11628f55a4df523b3ef";
const SELECTORS = { balanceOf: "0x70a08231", sharedState: "0x40d3dd5c", stateContains: "0xfe6656ec" };
const LEAF_TYPES = ["bytes", "bytes"];
const ZERO_WORD = `0x${"0".repeat(64)}`;
const MAX_UINT256 = 2n ** 256n - 1n;
const FIRST_RANGE_BLOCKS = 100;
const MAX_RANGE_BLOCKS = 100_000;
const SAMPLE_SIZE = 8;
const REQUEST_TIMEOUT_MS = 60_000;
const CATCH_UP_TIMEOUT_MS = 20_000;
const RETRY_INTERVAL_MS = 500;
const MAX_ATTEMPTS = 3;

/** A reorg or a newer step has invalidated the comparison, so another attempt can succeed. */
class ChainMoved extends Error {}

const args = process.argv.slice(2);
const [rpcUrl, serviceManager, token, nodeUrl, avsId] = args;

/** @param {number | bigint} number */
const word = (number) => number.toString(16).padStart(64, "0");
/** @param {number} number */
const quantity = (number) => `0x${number.toString(16)}`;
/** @param {bigint} number */
const saturate = (number) => (number < 0n ? 0n : number > MAX_UINT256 ? MAX_UINT256 : number);
/** @param {Holder} holder */
const encodeHolder = (holder) => `0x${word(holder.balance)}${word(holder.points)}${word(holder.lastBlock)}`;

/**
 * @param {string} method
 * @param {unknown[]} params
 * @returns {Promise<any>}
 */
async function rpc(method, ...params) {
  const response = await fetch(rpcUrl, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ jsonrpc: "2.0", id: 1, method, params }),
    signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
  });
  if (!response.ok) throw new Error(`${method} failed with HTTP status ${response.status}`);
  const { result, error } = await response.json();
  if (error) throw new Error(`${method} failed: ${error.message}`);
  return result;
}

/**
 * Calls a view function, and returns the words of its result.
 * @param {string} to
 * @param {string} data
 * @param {string} block
 */
async function call(to, data, block) {
  /** @type {string} */
  const result = await rpc("eth_call", { to, data }, block);
  const words = result.slice(2).match(/.{64}/g);
  if (!words) throw new Error(`${to} returned nothing: check the address and the chain`);
  return words.map((digits) => BigInt(`0x${digits}`));
}

/**
 * @param {string} block
 * @returns {Promise<Checkpoint>}
 */
async function readCheckpoint(block) {
  const [root, nextBlock, nextLog] = await call(serviceManager, SELECTORS.sharedState, block);
  return { root: `0x${word(root)}`, nextBlock: Number(nextBlock), nextLog: Number(nextLog) };
}

/**
 * Yields the token's transfers up to and including a block, in chain order.
 * @param {number} lastBlock
 * @returns {AsyncGenerator<Log>}
 */
async function* transferLogs(lastBlock) {
  let rangeBlocks = FIRST_RANGE_BLOCKS;
  for (let from = 0; from <= lastBlock; ) {
    const to = Math.min(from + rangeBlocks - 1, lastBlock);
    const filter = { address: token, topics: [TRANSFER_TOPIC], fromBlock: quantity(from), toBlock: quantity(to) };
    /** @type {Log[]} */
    let logs;
    try {
      logs = await rpc("eth_getLogs", filter);
    } catch (error) {
      // Endpoints limit ranges and results, and each reports it differently.
      if (to === from) throw error;
      rangeBlocks = Math.floor((to - from + 1) / 2);
      continue;
    }
    yield* logs.toSorted((a, b) => Number(a.blockNumber) - Number(b.blockNumber) || Number(a.logIndex) - Number(b.logIndex));
    from = to + 1;
    rangeBlocks = Math.min(rangeBlocks * 2, MAX_RANGE_BLOCKS);
  }
}

/**
 * @param {Holders} holders
 * @param {string} key
 * @param {bigint} change
 * @param {bigint} block
 */
function changeBalance(holders, key, change, block) {
  if (key === ZERO_WORD) return;
  const { balance, points, lastBlock } = holders.get(key) ?? { balance: 0n, points: 0n, lastBlock: block };
  holders.set(key, {
    balance: saturate(balance + change),
    points: saturate(points + balance * (block - lastBlock)),
    lastBlock: block,
  });
}

/**
 * Folds all transfers before the checkpoint's position.
 * @param {Checkpoint} checkpoint
 * @param {number} lastBlock
 */
async function replay({ nextBlock, nextLog }, lastBlock) {
  /** @type {Holders} */
  const holders = new Map();
  let transfers = 0;
  for await (const log of transferLogs(lastBlock)) {
    if (Number(log.blockNumber) === nextBlock && Number(log.logIndex) >= nextLog) break;
    const [, sender, receiver] = log.topics;
    const value = BigInt(log.data);
    const available = sender === ZERO_WORD ? value : (holders.get(sender)?.balance ?? 0n);
    const moved = value < available ? value : available;
    changeBalance(holders, sender, -moved, BigInt(log.blockNumber));
    changeBalance(holders, receiver, moved, BigInt(log.blockNumber));
    transfers++;
  }
  return { holders, transfers };
}

/**
 * Returns a few holders, evenly spaced from the first to the newest.
 * @param {Holders} holders
 */
function sample(holders) {
  const all = [...holders];
  if (all.length <= SAMPLE_SIZE) return all;
  return Array.from({ length: SAMPLE_SIZE }, (_, i) => all[Math.round((i * (all.length - 1)) / (SAMPLE_SIZE - 1))]);
}

/**
 * @param {Holders} holders
 * @param {number} block
 */
async function checkBalances(holders, block) {
  for (const [key, { balance }] of sample(holders)) {
    const [actual] = await call(token, SELECTORS.balanceOf + key.slice(2), quantity(block));
    if (actual !== balance) {
      throw new Error(`0x${key.slice(-40)} has ${actual} tokens at block ${block}, but its transfers add up to ${balance}`);
    }
  }
}

/**
 * Gets an entry from the node, which may still be downloading the map with this root.
 * @param {string} key
 * @param {string} root
 * @returns {Promise<ProvenEntry>}
 */
async function fetchEntry(key, root) {
  const url = `${nodeUrl.replace(/\/+$/, "")}/v1/avs/${encodeURIComponent(avsId)}/state/${key}`;
  const deadline = Date.now() + CATCH_UP_TIMEOUT_MS;
  for (;;) {
    const response = await fetch(url, { signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) });
    const body = await response.text();
    const entry = response.ok ? JSON.parse(body) : undefined;
    if (entry?.root === root) return entry;
    if ((await readCheckpoint("latest")).root !== root) throw new ChainMoved("the root changed during the check");
    if ((!response.ok && response.status !== 503) || Date.now() > deadline) {
      throw new Error(`the node has no proof of ${key} under root ${root}: HTTP status ${response.status}, ${body}`);
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_INTERVAL_MS));
  }
}

/**
 * Encodes a call of `stateContains`. Key and value must be whole words.
 * @param {ProvenEntry} entry
 */
function encodeStateContains({ key, value, proof }) {
  const tails = [key, value].map((hex) => word((hex.length - 2) / 2) + hex.slice(2));
  tails.push(word(proof.length) + proof.map((hash) => hash.slice(2)).join(""));
  const offsets = tails.map((_, i) => word(32 * tails.length + tails.slice(0, i).join("").length / 2));
  return SELECTORS.stateContains + offsets.join("") + tails.join("");
}

/**
 * @param {Holders} holders
 * @param {string} root
 * @param {string} block at which the contract has this root
 */
async function checkProofs(holders, root, block) {
  for (const [key, holder] of sample(holders)) {
    const entry = await fetchEntry(key, root);
    const value = encodeHolder(holder);
    if (entry.key !== key || entry.value !== value) {
      throw new Error(`the node returns ${entry.key} => ${entry.value}, but the logs give ${key} => ${value}`);
    }
    if (!StandardMerkleTree.verify(root, LEAF_TYPES, [key, value], entry.proof)) {
      throw new Error(`OpenZeppelin's library refuses the node's proof of ${key}`);
    }
    const [isContained] = await call(serviceManager, encodeStateContains(entry), block);
    if (isContained !== 1n) throw new Error(`stateContains refuses the node's proof of ${key}`);
  }
}

/** Runs all checks against the newest block, and returns the line to print. */
async function verify() {
  const pinned = await rpc("eth_getBlockByNumber", "latest", false);
  const checkpoint = await readCheckpoint(pinned.number);
  const isInsideBlock = checkpoint.nextLog !== 0;
  // After a reset, the position may be in the future.
  const lastBlock = Math.min(checkpoint.nextBlock - (isInsideBlock ? 0 : 1), Number(pinned.number));
  const { holders, transfers } = await replay(checkpoint, lastBlock);
  const canonical = await rpc("eth_getBlockByNumber", pinned.number, false);
  if (canonical?.hash !== pinned.hash) throw new ChainMoved("a reorg replaced blocks during the check");

  // Before the tree, which takes long to build: endpoints without an archive keep only recent states.
  if (!isInsideBlock) await checkBalances(holders, lastBlock);
  if (nodeUrl) await checkProofs(holders, checkpoint.root, pinned.number);

  const entries = Array.from(holders, ([key, holder]) => [key, encodeHolder(holder)]);
  const root = entries.length === 0 ? ZERO_WORD : StandardMerkleTree.of(entries, LEAF_TYPES).root;
  const position = `block ${Math.max(lastBlock, 0)}${isInsideBlock ? `, log ${checkpoint.nextLog - 1}` : ""}`;
  const summary = `${transfers} transfers, ${holders.size} holders, up to ${position}`;
  if (root !== checkpoint.root) throw new Error(`root ${checkpoint.root} does not match: ${summary} give ${root}`);
  return `root ${root} matches: ${summary}`;
}

if (![3, 5].includes(args.length) || ![serviceManager, token].every((text) => /^0x[0-9a-f]{40}$/i.test(text))) {
  console.error(USAGE);
  process.exit(2);
}
for (let attempt = 1; ; attempt++) {
  try {
    console.log(await verify());
    break;
  } catch (error) {
    if (error instanceof ChainMoved && attempt < MAX_ATTEMPTS) continue;
    const { message, cause } = /** @type {Error} */ (error);
    console.error(cause instanceof Error ? `${message}: ${cause.message}` : message);
    process.exit(1);
  }
}
