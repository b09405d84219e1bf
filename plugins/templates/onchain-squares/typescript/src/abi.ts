// The part of Solidity's ABI that the contract needs: integers, and one `bytes` as the last argument of a function.
// For strings, arrays and the rest, install a package such as viem.

import { keccak256 } from './keccak.js';

export type Integer = `uint${number}` | `int${number}`;

/** The bytes are not an encoding of the expected types. */
export class AbiError extends Error {}

const WORD_BYTES = 32;

export function concat(...parts: Uint8Array[]): Uint8Array {
  const all = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let offset = 0;
  for (const part of parts) {
    all.set(part, offset);
    offset += part.length;
  }
  return all;
}

/** Reads a big-endian number, such as an address or a hash. */
export const unsigned = (bytes: Uint8Array) => bytes.reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n);

/** Whether a value is in the range of a type. */
export function fits(value: bigint, type: Integer): boolean {
  const bits = Number(type.replace(/^u?int/, ''));
  return value === (type.startsWith('u') ? BigInt.asUintN(bits, value) : BigInt.asIntN(bits, value));
}

/** Encodes integers like `abi.encode`. A struct of integers has the same encoding as its fields. */
export function encode(...values: bigint[]): Uint8Array {
  const view = new DataView(new ArrayBuffer(WORD_BYTES * values.length));
  values.forEach((value, word) => {
    if (!fits(value, value < 0n ? 'int256' : 'uint256')) throw new RangeError(`${value} exceeds 256 bits`);
    for (let i = 0; i < 4; i++) view.setBigUint64(WORD_BYTES * word + 8 * i, value >> BigInt(192 - 64 * i));
  });
  return new Uint8Array(view.buffer);
}

/** Decodes integers like `abi.decode`. Ignores trailing bytes. */
export function decode(bytes: Uint8Array, types: Integer[]): bigint[] {
  const length = WORD_BYTES * types.length;
  if (bytes.length < length) throw new AbiError(`not decodable: ${bytes.length} bytes, needs ${length}`);
  return types.map((type, i) => {
    const word = unsigned(bytes.subarray(WORD_BYTES * i, WORD_BYTES * (i + 1)));
    const value = type.startsWith('u') ? word : BigInt.asIntN(256, word);
    if (!fits(value, type)) throw new AbiError(`not decodable: a value is out of range for ${type}`);
    return value;
  });
}

/** Returns the hash of a signature. For an event, this is its first topic. */
export const signatureHash = (signature: string) => keccak256(new TextEncoder().encode(signature));

/** Encodes a call of a function that takes `integers`, and then `bytes` if it is given. */
export function calldata(signature: string, integers: bigint[], bytes?: Uint8Array): Uint8Array {
  const selector = signatureHash(signature).subarray(0, 4);
  if (!bytes) return concat(selector, encode(...integers));
  const offset = BigInt(WORD_BYTES * (integers.length + 1));
  const padding = new Uint8Array((WORD_BYTES - (bytes.length % WORD_BYTES)) % WORD_BYTES);
  return concat(selector, encode(...integers, offset, BigInt(bytes.length)), bytes, padding);
}
