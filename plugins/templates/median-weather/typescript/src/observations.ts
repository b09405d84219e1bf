// Combines observations that differ between operators into one value. Each is weighted by its operator's stake in the first quorum.
//
// The results are safe while Byzantine operators hold less than half of the stake in `seen`, so never remove honest values from it.

import type { Observation, TaskError } from 'eigenshift:observation/observer@0.1.0';
import { keccak256 } from './keccak.js';

export type Observed<T> = { operatorId: Uint8Array; stake: bigint; bytes: Uint8Array; value: T };

const failure = (val: string): TaskError => ({ tag: 'other', val });
const abs = (value: bigint) => (value < 0n ? -value : value);
const stakeOf = (seen: { stake: bigint }[]) => seen.reduce((sum, { stake }) => sum + stake, 0n);

/** Reads a big-endian number. */
export const unsigned = (bytes: Uint8Array) => bytes.reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n);

/** Writes a big-endian number. With 32 bytes, this equals `abi.encode(value)`. */
export const bigEndian = (value: bigint, length: number) =>
  Uint8Array.from({ length }, (_, i) => Number(BigInt.asUintN(8, value >> BigInt(8 * (length - 1 - i)))));

/** Decodes the values. Skips those for which `decode` throws: otherwise one Byzantine operator could halt the AVS. */
export function decoded<T>(observations: Observation[], decode: (bytes: Uint8Array) => T): Observed<T>[] {
  return observations.flatMap(({ operatorId, stakes, value: bytes }) => {
    try {
      return [{ operatorId, stake: stakes.length ? unsigned(stakes[0]) : 0n, bytes, value: decode(bytes) }];
    } catch {
      return [];
    }
  });
}

/**
 * The weighted median: the lowest value with half of the stake at or below it.
 * It does not accept `number`: a malicious NaN would break the ordering.
 */
export function median<T, V extends bigint | string | boolean>(seen: Observed<T>[], value: (of: T) => V): V {
  const sorted = seen.map((one) => ({ stake: one.stake, value: value(one.value) }));
  sorted.sort((a, b) => (a.value < b.value ? -1 : a.value > b.value ? 1 : 0));
  const total = stakeOf(seen);
  let reached = 0n;
  for (const one of sorted) {
    reached += one.stake;
    if (reached > 0n && 2n * reached >= total) return one.value;
  }
  throw failure('no operator with stake gave a valid observation');
}

/** The majority value: the one reported by more than half of the stake. */
export function majority<T, V extends bigint | string | boolean>(seen: Observed<T>[], value: (of: T) => V): V {
  const middle = median(seen, value);
  if (2n * stakeOf(seen.filter((one) => value(one.value) === middle)) > stakeOf(seen)) return middle;
  throw failure("no value has more than half of the observers' stake");
}

/** @deprecated Use `majority`. */
export const most = majority;

/** The median, if more than half of the stake is within the tolerance. 50 basis points are 0.5 % of the median. */
export function within<T>(seen: Observed<T>[], value: (of: T) => bigint, basisPoints: number): bigint {
  const middle = median(seen, value);
  const near = seen.filter((one) => abs(value(one.value) - middle) * 10_000n <= abs(middle) * BigInt(basisPoints));
  if (2n * stakeOf(near) > stakeOf(seen)) return middle;
  throw failure(`the observations differ by more than ${basisPoints} basis points`);
}

/** keccak256 of `abi.encodePacked(operatorId, uint64(value.length), value)`, concatenated over all entries of `seen`. */
export function observationsHash<T>(seen: Observed<T>[]): Uint8Array {
  const all = seen.flatMap(({ operatorId, bytes }) => [...operatorId, ...bigEndian(BigInt(bytes.length), 8), ...bytes]);
  return keccak256(Uint8Array.from(all));
}
