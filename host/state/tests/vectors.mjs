// SPDX-License-Identifier: MIT OR Apache-2.0
//
// Prints roots and proofs from OpenZeppelin's library, which the node and `SharedState.sol` must agree with.
// With the packages of xtask/chain in NODE_PATH: node vectors.mjs > vectors.json

import { createHash } from "node:crypto";
import { createRequire } from "node:module";

// Unlike `import`, `require` searches NODE_PATH.
const { StandardMerkleTree } = createRequire(import.meta.url)("@openzeppelin/merkle-tree");

/** For each map, the lengths of its keys and values in bytes. They surround the ABI's word size. */
const MAPS = [
  [[32, 32]],
  [[1, 0], [256, 1]],
  [[31, 31], [32, 32], [33, 33]],
  [[1, 33], [2, 0], [20, 96], [64, 1], [255, 31]],
  [[1, 1], [2, 32], [3, 0], [31, 64], [32, 96], [33, 65], [65, 0], [256, 257]],
];

/**
 * Returns reproducible bytes in hex. With the same seed, shorter results are prefixes of longer ones.
 * @param {string} seed
 * @param {number} length
 */
function bytes(seed, length) {
  return `0x${createHash("shake256", { outputLength: length }).update(seed).digest("hex")}`;
}

const vectors = MAPS.map((lengths, map) => {
  // Every third key has the same seed, so some keys are prefixes of others.
  const entries = lengths.map(([key, value], i) => [bytes(`key ${map} ${i % 3}`, key), bytes(`value ${map} ${i}`, value)]);
  entries.sort(([a], [b]) => (a < b ? -1 : 1));
  const tree = StandardMerkleTree.of(entries, ["bytes", "bytes"]);
  return { entries, root: tree.root, proofs: entries.map((_, i) => tree.getProof(i)) };
});
console.log(JSON.stringify(vectors, null, 2));
