import assert from 'node:assert/strict';
import { test } from 'node:test';
import { run } from 'eigenshift/testing';
import plugin from '../src/plugin.js';

test("the response has the square and the task's index", async () => {
  const [{ response }] = await run(plugin, { numberToBeSquared: 12n }, { index: 7 });
  assert.deepEqual(response, { taskIndex: 7, numberSquared: 144n });
});

test('a square that exceeds uint256 makes the task invalid', async () => {
  await assert.rejects(run(plugin, { numberToBeSquared: 2n ** 128n }), { tag: 'invalid-task' });
});
