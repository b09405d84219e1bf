// State on one operator. It is not shared, so a response that depends on it may differ between operators.

import * as atomics from 'wasi:keyvalue/atomics@0.2.0-draft2';
import { type Bucket, open } from 'wasi:keyvalue/store@0.2.0-draft2';
import { int } from '../abi.js';
import { Failure } from '../errors.js';
import { callHost, failureOf, withResource } from './call.js';

const withBucket = <T>(use: (bucket: Bucket) => T) =>
  callHost(() => withResource(open(''), use), failureOf('keyvalue'));

export const get = (key: string): Uint8Array | undefined => withBucket((bucket) => bucket.get(key));
export const set = (key: string, value: Uint8Array): void => withBucket((bucket) => bucket.set(key, value));
export const remove = (key: string): void => withBucket((bucket) => bucket.delete(key));
export { remove as delete };

/** Atomically adds to a counter that starts at 0. Returns its new value. `by` must not be negative. */
export function increment(key: string, by = 1n): bigint {
  // ComponentizeJS aborts without a message when it passes a negative `s64` to the host.
  if (by < 0n) throw new Failure('keyvalue: TypeScript cannot decrement a counter: count removals in a second one');
  return withBucket((bucket) => atomics.increment(bucket, key, int(64).from(by)));
}
