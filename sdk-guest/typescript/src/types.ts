// The values that a plugin exchanges with the host. The WIT files describe them in full.

import type { Address, Hex } from './bytes.js';

export interface BlockId {
  number: bigint;
  hash: Hex;
}

export interface BlockHeader {
  block: BlockId;
  /** Unix time in seconds. */
  timestamp: bigint;
}

export interface Service {
  /** The AVS's name in the operators' configuration. */
  avs: string;
  chainId: bigint;
  serviceManager: Address;
}

/** A task that has no index yet. All fields are equal on every operator. */
export interface Question<Request> {
  request: Request;
  service: Service;
  /** Chain reads return the state at this block. */
  referenceBlock: BlockId;
  /** The reference block's Unix time in seconds. */
  referenceTime: bigint;
}

export interface Task<Request> extends Question<Request> {
  index: number;
}

export interface Operator {
  /** keccak256 of the operator's G1 key. */
  operatorId: Hex;
  /** One for each quorum of the AVS. */
  stakes: bigint[];
}

/** The sender of a response. */
export interface Peer<Extension> {
  operatorId: Hex;
  /** Missing if it is empty, and when a node checks a certificate. */
  extension?: Extension;
}

/** Sent from the operator's account. `avs.toml` must allow it under `[[transactions]]`. */
export interface Transaction {
  to: Address;
  data: Uint8Array;
  /** In wei. The default is 0. */
  value?: bigint;
}

export interface EventLog {
  address: Address;
  topics: Hex[];
  data: Uint8Array;
  block: BlockId;
  transactionHash: Hex;
  logIndex: number;
}

/** The events of `address` whose first topic is one of `topics0`. */
export interface EventFilter {
  address: Address;
  topics0: Hex[];
}

/** A timer's `slot` is the Unix time divided by its period. A `request` comes from an operator's administrator. */
export type Trigger =
  | { kind: 'timer'; name: string; slot: bigint }
  | { kind: 'event'; event: EventLog }
  | { kind: 'request'; data: Uint8Array };

/** What to do about a trigger. Without `index`, the cluster numbers the task. `keysExpected` defaults to 1. */
export type Plan<Request> =
  | { create: Request; index?: number; keysExpected?: number }
  | { transact: Transaction }
  | { ignore: string };

/** Proof that operators with enough stake signed `digest`. */
export interface Certificate<Response> {
  key: string;
  response: Response;
  digest: Hex;
  quorums: number[];
  /** What the contract's checker needs. Pass it on unchanged. */
  proof: Hex;
}

/** What to do with the certificates so far. */
export type Decision = { submit: Transaction } | 'not-yet' | { fail: string };
