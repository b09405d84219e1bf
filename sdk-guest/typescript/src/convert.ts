// Converts between the SDK's values and those of the WIT bindings.

import type * as source from 'eigenshift:avs/task-source@0.1.0';
import type * as wit from 'eigenshift:avs/types@0.1.0';
import * as abi from './abi.js';
import { toBytes, toHex } from './bytes.js';
import type { Codec } from './codec.js';
import { InvalidTask, messageOf } from './errors.js';
import type { BlockId, EventLog, Operator, Plan, Question, Service, Task, Transaction, Trigger } from './types.js';

// The bindings would silently truncate a number that is out of range.
const UINT32 = abi.uint(32);
export const UINT64 = abi.uint(64);
const UINT256 = abi.uint(256);

export const block = ({ number, hash }: wit.BlockId): BlockId => ({ number, hash: toHex(hash) });

export const service = (from: wit.Service): Service => ({ ...from, serviceManager: toHex(from.serviceManager) });

export function question<R>(codec: Codec<R>, from: Omit<wit.Task, 'index'>): Question<R> {
  const common = { ...from, service: service(from.service), referenceBlock: block(from.referenceBlock) };
  try {
    return { ...common, request: codec.decode(from.request) };
  } catch (error) {
    throw new InvalidTask(`the request is not decodable: ${messageOf(error)}`);
  }
}

export const task = <R>(codec: Codec<R>, from: wit.Task): Task<R> => ({ ...question(codec, from), index: from.index });

export function operator({ operatorId, stakes }: { operatorId: Uint8Array; stakes: Uint8Array[] }): Operator {
  return { operatorId: toHex(operatorId), stakes: stakes.map((stake) => BigInt(toHex(stake))) };
}

export function event(from: wit.EventLog): EventLog {
  return {
    ...from,
    address: toHex(from.address),
    topics: from.topics.map(toHex),
    block: block(from.block),
    transactionHash: toHex(from.transactionHash),
  };
}

export function trigger({ tag, val }: source.Trigger): Trigger {
  if (tag === 'timer') return { kind: tag, name: val[0], slot: val[1] };
  return tag === 'event' ? { kind: tag, event: event(val) } : { kind: tag, data: val };
}

export function transaction({ to, data, value = 0n }: Transaction): wit.Transaction {
  return { to: toBytes(to), data, value: UINT256.encode(value) };
}

export function plan<R>(codec: Codec<R>, from: Plan<R>): source.Plan {
  if ('ignore' in from) return { tag: 'ignore', val: from.ignore };
  if ('transact' in from) return { tag: 'transact', val: transaction(from.transact) };
  const index = from.index === undefined ? undefined : UINT32.from(from.index);
  const keysExpected = UINT32.from(from.keysExpected ?? 1);
  return { tag: 'create', val: { index, request: codec.encode(from.create), keysExpected } };
}
