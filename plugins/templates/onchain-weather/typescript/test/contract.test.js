// Tests of the service's replies and the operators' observations. They run without a host.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { observation, tenths } from '../build/contract.js';

test('the observation of an honest operator is never skipped', () => {
  for (const value of [-32768, -31, 0, 215, 32767]) {
    assert.equal(tenths(observation(`{"station":42,"tenths":${value}}`)), BigInt(value));
  }
});

test('a reply without an int16 is refused', () => {
  for (const reply of ['', 'null', '215', '{}', '{"tenths":"215"}', '{"tenths":true}', '{"tenths":21.5}', '{"tenths":32768}']) {
    assert.throws(() => observation(reply), Error, reply);
  }
});

test('an observation has only one valid encoding', () => {
  for (const text of ['', 'warm', '007', '-0', '+1', ' 1', '0x10', '32768']) assert.throws(() => tenths(Buffer.from(text)), Error, text);
});
