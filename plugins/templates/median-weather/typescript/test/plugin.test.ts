import assert from 'node:assert/strict';
import { test } from 'node:test';
import { run, useHost } from 'eigenshift/testing';
import plugin from '../src/plugin.js';

test("an operator reports the service's temperature", async () => {
  useHost({ http: () => new Response('215\n') });
  const [{ response }] = await run(plugin, { station: 42 });
  assert.equal(response.tenths, 215);
});

test('neither an outlier nor garbage moves the result', async () => {
  const [{ response }] = await run(plugin, { station: 42 }, { observations: ['-31', '-29', '9000', '-30', 'warm'] });
  assert.equal(response.tenths, -30);
});
