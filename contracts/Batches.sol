// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

// Keeps the import path of earlier releases working.
import "./avs/Batches.sol";
