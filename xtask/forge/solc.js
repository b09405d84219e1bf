#!/usr/bin/env node
// SPDX-License-Identifier: MIT OR Apache-2.0
//
// Gives npm's `solc`, from NODE_PATH, the command line that forge expects: set FOUNDRY_SOLC to this file.
// Forge sends the content of every source, so its path arguments can be ignored.
"use strict";

const { text } = require("node:stream/consumers");

if (process.argv.includes("--version")) {
  // Forge asks several times, and loading the compiler takes a second.
  console.log(`solc, the solidity compiler commandline interface\nVersion: ${require("solc/package.json").version}`);
} else if (process.argv.includes("--standard-json")) {
  text(process.stdin).then((input) => console.log(require("solc").compile(input)));
} else {
  console.error("usage: solc.js --version | --standard-json");
  process.exitCode = 2;
}
