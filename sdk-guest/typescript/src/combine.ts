// Combines observations into one value. Each is weighted by its operator's stake in the first quorum.
//
// The results are safe while Byzantine operators hold less than half of the stake in `seen`, so never remove honest
// values from it.

import { encodePacked } from 'viem/utils';
import { type Hex, keccak256, toBytes, toHex } from './bytes.js';
import { Failure } from './errors.js';
import type { Operator } from './types.js';

export interface Observed<T> extends Operator {
  /** Untrusted: the operator may be malicious. */
  value: T;
  /** The encoding of `value`. */
  bytes: Uint8Array;
}

type Ordered = number | bigint | string | boolean;

const abs = (value: bigint) => (value < 0n ? -value : value);
const stakeOf = (seen: { stakes: bigint[] }[]) => seen.reduce((sum, { stakes }) => sum + (stakes[0] ?? 0n), 0n);

function isMajority<T>(seen: Observed<T>[], agrees: (value: T) => boolean): boolean {
  return 2n * stakeOf(seen.filter((one) => agrees(one.value))) > stakeOf(seen);
}

/** The lowest value with half of the stake at or below it. Skips NaN, which would break the ordering. */
export function median<T, V extends Ordered>(seen: Observed<T>[], select: (value: T) => V): V {
  const sorted = seen
    .map(({ stakes, value }) => ({ stakes, value: select(value) }))
    .filter(({ value }) => !Number.isNaN(value))
    .sort((a, b) => (a.value < b.value ? -1 : Number(a.value > b.value)));
  const total = stakeOf(sorted);
  let reached = 0n;
  for (const one of sorted) {
    reached += stakeOf([one]);
    if (reached > 0n && 2n * reached >= total) return one.value;
  }
  throw new Failure('no operator with stake gave a valid observation');
}

/** The value reported by more than half of the stake. */
export function majority<T, V extends Ordered>(seen: Observed<T>[], select: (value: T) => V): V {
  const middle = median(seen, select);
  if (isMajority(seen, (value) => select(value) === middle)) return middle;
  throw new Failure("no value has more than half of the observers' stake");
}

/** The median of integers, if more than half of the stake is near it. 50 basis points are 0.5 % of the median. */
export function within<T, V extends number | bigint>(
  seen: Observed<T>[],
  select: (value: T) => V,
  basisPoints: number,
): V {
  // `BigInt` throws for a fraction, so one malicious value could otherwise trap the call.
  const integers = seen.filter(({ value }) => typeof select(value) === 'bigint' || Number.isInteger(select(value)));
  const middle = median(integers, select);
  const tolerance = abs(BigInt(middle)) * BigInt(basisPoints);
  const near = integers.filter(({ value }) => abs(BigInt(select(value)) - BigInt(middle)) * 10_000n <= tolerance);
  if (2n * stakeOf(near) > stakeOf(seen)) return middle;
  throw new Failure(`the observations differ by more than ${basisPoints} basis points`);
}

/** keccak256 of `abi.encodePacked(operatorId, uint64(bytes.length), bytes)`, concatenated over `seen`. */
export function observationsHash(seen: Observed<unknown>[]): Hex {
  const types = seen.flatMap(() => ['bytes32', 'uint64', 'bytes']);
  const values = seen.flatMap(({ operatorId, bytes }) => [operatorId, BigInt(bytes.length), toHex(bytes)]);
  return keccak256(toBytes(encodePacked(types, values)));
}
