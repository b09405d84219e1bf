import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ask, useHost } from 'eigenshift/testing';
import plugin from '../src/plugin.js';

function askService(body: string, status = 200) {
  useHost({ secrets: { 'api-key': 'not-a-real-key' }, http: () => new Response(body, { status }) });
  return ask(plugin, { station: 42 });
}

test("an operator reports the service's temperature", async () => {
  assert.deepEqual(await askService('{"station":42,"tenths":215}'), { tenths: 215 });
});

test('an invalid reply is retried, but an unknown station is not', async () => {
  for (const body of ['<html>', 'null', '{}', '{"tenths":21.5}', '{"tenths":32768}']) {
    await assert.rejects(askService(body), { tag: 'other' });
  }
  await assert.rejects(askService('', 404), { tag: 'invalid-task' });
});

test('neither an outlier nor garbage moves the result', async () => {
  const observations = ['-31', '-29', '9000', '-30', 'warm'];
  assert.deepEqual(await ask(plugin, { station: 42 }, { observations }), { tenths: -30 });
});
