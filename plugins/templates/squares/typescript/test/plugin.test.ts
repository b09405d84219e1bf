import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ask } from 'eigenshift/testing';
import plugin from '../src/plugin.js';

test('the response is the square', async () => {
  assert.deepEqual(await ask(plugin, { number: 12n }), { square: 144n });
});

test('a square that exceeds uint256 makes the task invalid', async () => {
  await assert.rejects(ask(plugin, { number: 2n ** 128n }), { tag: 'invalid-task' });
});
