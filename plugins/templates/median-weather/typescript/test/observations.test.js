// Tests `median`, `majority` and `within` against Byzantine operators. They run without a host.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { bigEndian, decoded, median, majority, observationsHash, within } from '../build/observations.js';

const same = (value) => value;
const observation = ([value, stake], i) =>
  ({ operatorId: bigEndian(BigInt(i + 1), 32), stakes: [bigEndian(BigInt(stake), 32)], value: Buffer.from(`${value}`) });
const staked = (...pairs) => decoded(pairs.map(observation), (bytes) => BigInt(`${bytes}`));

test('a Byzantine third can neither move the result out of the honest range nor cause an error', () => {
  for (const forged of [-(2n ** 255n), 0, 1002, 2n ** 256n, 'garbage']) {
    const middle = within(staked([1000, 17], [forged, 33], [1004, 17]), same, 40);
    assert.ok(1000n <= middle && middle <= 1004n);
    assert.equal(majority(staked([7, 17], [forged, 33], [7, 17]), same), 7n);
  }
});

test('values are weighted by stake, and half of it is not a majority', () => {
  assert.equal(median(staked([1, 1], [1, 1], [9, 3]), same), 9n);
  assert.throws(() => median(staked([1, 0]), same), { tag: 'other' });
  const seen = staked([1005, 1], [1000, 1]);
  assert.throws(() => majority(seen, same), { tag: 'other' });
  assert.throws(() => within(seen, same, 49), { tag: 'other' });
  assert.equal(within(seen, same, 50), 1000n);
});

test('the hash matches the Rust SDK', () => {
  const hash = Buffer.from(observationsHash(staked([215, 1]))).toString('hex');
  assert.equal(hash, 'a11f48e531f68f24e318af11d4c5207d29cfcc086970c7efe854cc2d373da240');
});
