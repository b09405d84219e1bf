// Values use hexadecimal strings, as in viem, so that `===` compares them. Encoded payloads are `Uint8Array`s.

import { bytesToHex, hexToBytes } from 'viem/utils';
import { keccak } from './keccak.js';

/** The SDK returns lower case, and accepts either case. */
export type Hex = `0x${string}`;
export type Address = Hex;

// The component's engine has these conversions built in, which saves most of their fuel. Node.js 20 does not.
type NativeBytes = Uint8Array & { toHex?(): string };
const NATIVE: Uint8ArrayConstructor & { fromHex?(digits: string): Uint8Array } = Uint8Array;

export const toHex = (bytes: NativeBytes): Hex => (bytes.toHex ? `0x${bytes.toHex()}` : bytesToHex(bytes));

/** @throws SyntaxError unless the text is `0x` and whole bytes. */
export function toBytes(hex: Hex): Uint8Array {
  if (!hex.startsWith('0x') || hex.length % 2) throw new SyntaxError('expected 0x and an even number of digits');
  return NATIVE.fromHex ? NATIVE.fromHex(hex.slice(2)) : hexToBytes(hex);
}

/** Prefer this function to viem's, which needs several times the fuel. */
export const keccak256 = (bytes: Uint8Array): Hex => toHex(keccak(bytes));

export const utf8 = (text: string): Uint8Array => new TextEncoder().encode(text);
