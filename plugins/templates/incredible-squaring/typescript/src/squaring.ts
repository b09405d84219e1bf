// The AVS's logic: square a number. This file makes no host calls, so its tests run without a host.
//
// To report an error to the host, a callback throws a value of the WIT package, such as `{ tag: 'invalid-task', ... }`.
// Any other exception ends the call as a trap.

import type {
  AggregateKey, PeerResponse, Rejection, Signable, Task, TaskError,
} from 'eigenshift:avs/task-lifecycle@0.1.0';
import { keccak256 } from './keccak.js';

export const SCHEMA = '(uint256 numberToBeSquared) -> (uint32 taskIndex, uint256 numberSquared)';

/** The response key. A task has one response, so there is one key. */
const KEY = new TextEncoder().encode('0');

/** Encodes unsigned integers like `abi.encode` in Solidity: each as a big-endian word of 32 bytes. */
export function encode(...values: bigint[]): Uint8Array {
  const words = values.map((value) => value.toString(16).padStart(64, '0')).join('');
  return Uint8Array.from(words.match(/../g) ?? [], (byte) => parseInt(byte, 16));
}

/** Decodes unsigned integers of the given bit widths. Returns an error message on failure. Ignores trailing bytes. */
export function decode(bytes: Uint8Array, ...bits: number[]): bigint[] | string {
  const length = 32 * bits.length;
  if (bytes.length < length) return `not decodable: ${bytes.length} bytes, needs ${length}`;
  const words = Array.from(bytes.subarray(0, length), (byte) => byte.toString(16).padStart(2, '0')).join('');
  const values = bits.map((_, i) => BigInt(`0x${words.slice(64 * i, 64 * i + 64)}`));
  const fit = values.every((value, i) => value >> BigInt(bits[i]) === 0n);
  return fit ? values : 'not decodable: a value is too large for its type';
}

/** Returns the number in a task's request, or an error message if the request is invalid. */
function decodeRequest(task: Task): bigint | string {
  const decoded = decode(task.request, 256);
  return typeof decoded === 'string' ? `the request is ${decoded}` : decoded[0];
}

/** Returns the task index in a response, or a rejection. Each response has only one valid encoding. */
function decodeResponse(payload: Uint8Array): bigint | Rejection {
  const decoded = decode(payload, 32, 256);
  if (typeof decoded === 'string') return { code: 'malformed', message: decoded };
  return payload.length === 64 ? decoded[0] : { code: 'non-canonical', message: 'not in its canonical encoding' };
}

export function onTaskRequest(task: Task): Uint8Array[] {
  const numberOrError = decodeRequest(task);
  if (typeof numberOrError === 'string') throw { tag: 'invalid-task', val: numberOrError } satisfies TaskError;
  const number = numberOrError;
  const squared = number * number;
  // A BigInt can be larger than the contract's type.
  const overflow = `the square of ${number} exceeds uint256`;
  if (squared >> 256n) throw { tag: 'invalid-task', val: overflow } satisfies TaskError;
  return [encode(BigInt(task.index), squared)];
}

/** Adds the key, digest and extension to each of this operator's responses, for the host to sign. */
export function onSubmitTaskToLeader(task: Task, responses: Uint8Array[]): Signable[] {
  const numberOrError = decodeRequest(task);
  if (typeof numberOrError === 'string') throw { tag: 'invalid-task', val: numberOrError } satisfies TaskError;
  for (const indexOrRejection of responses.map(decodeResponse)) {
    if (typeof indexOrRejection !== 'bigint') {
      const { message } = indexOrRejection;
      throw { tag: 'other', val: `the operator's own response is ${message}` } satisfies TaskError;
    }
  }
  // This check only matters if you change the plugin to return several responses.
  const duplicateKey = 'two responses have the key "0": give each its own key';
  if (responses.length > 1) throw { tag: 'other', val: duplicateKey } satisfies TaskError;
  return responses.map((payload) => ({ key: KEY, payload, digest: keccak256(payload), extension: new Uint8Array() }));
}

export function onLeaderProcessTaskResponse(task: Task, { payload, extension }: PeerResponse): AggregateKey {
  const rejection = (code: string, message: string): Rejection => ({ code, message });
  const numberOrError = decodeRequest(task);
  if (typeof numberOrError === 'string') throw rejection('invalid-task', numberOrError);
  const indexOrRejection = decodeResponse(payload);
  if (typeof indexOrRejection !== 'bigint') {
    const { code, message } = indexOrRejection;
    throw rejection(code, `the response is ${message}${code === 'malformed' ? `; expected ${SCHEMA}` : ''}`);
  }
  if (extension.length) throw rejection('malformed-extension', 'the extension is not decodable: no bytes expected');
  if (indexOrRejection !== BigInt(task.index)) {
    throw rejection('wrong-task', `the response is for task ${indexOrRejection}`);
  }
  return { taskIndex: task.index, key: KEY, digest: keccak256(payload) };
}
