import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Codec, Failure, majority, median, observationsHash, text, within } from 'eigenshift';
import { observed } from 'eigenshift/testing';

const float: Codec<number> = { encode: (value) => text.encode(`${value}`), decode: (bytes) => +text.decode(bytes) };
const same = (value: number) => value;

test('a Byzantine third can neither move the result out of the honest range nor cause an error', () => {
  const stakes = [17n, 33n, 17n];
  for (const forged of [-Infinity, 0, 1002, 1002.5, 1e300, NaN]) {
    const seen = observed(float, [1000, forged, 1004], stakes);
    for (const middle of [median(seen, same), within(seen, same, 40)]) assert.ok(1000 <= middle && middle <= 1004);
    assert.equal(majority(observed(float, [7, forged, 7], stakes), same), 7);
  }
});

test('values are weighted by stake, and half of it is not a majority', () => {
  assert.equal(median(observed(float, [1, 1, 9], [1n, 1n, 3n]), same), 9);
  assert.throws(() => median(observed(float, [1], [0n]), same), Failure);
  const seen = observed(float, [1005, 1000]);
  assert.throws(() => majority(seen, same), Failure);
  assert.throws(() => within(seen, same, 49), Failure);
  assert.equal(within(seen, same, 50), 1000);
});

test('the hash of observations matches the Rust SDK', () => {
  const hash = '0xa11f48e531f68f24e318af11d4c5207d29cfcc086970c7efe854cc2d373da240';
  assert.equal(observationsHash(observed(float, [215])), hash);
});
