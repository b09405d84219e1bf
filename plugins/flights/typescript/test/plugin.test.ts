import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SERVICE, ask, useHost } from 'eigenshift/testing';
import plugin from '../src/plugin.js';

const FLIGHTS: Record<string, unknown> = {
  LATE: { arrival: { delay: 135 }, note: 'Zürich' },
  CANCELLED: { arrival: null },
  NEGATIVE: { arrival: { delay: -1 } },
  TEXT: 'busy',
};

useHost({
  config: { service: 'https://api.example.org' },
  secrets: { 'api-key': 'key\n' },
  http({ url, headers }) {
    assert.equal(headers.get('x-api-key'), 'key');
    const flight = FLIGHTS[url.replace('https://api.example.org/flights/', '')];
    return flight ? Response.json(flight) : new Response('', { status: 404 });
  },
});

function claim(...flights: string[]) {
  const legs = flights.map((flight) => ({ flight, departure: 1_700_000_000n }));
  return ask(plugin, { insurer: SERVICE.serviceManager, policy: 'P-1', legs });
}

test('the verdict has a delay for each leg', async () => {
  assert.deepEqual(await claim('LATE', 'CANCELLED'), { delays: [135, 1440], note: 'Zürich' });
  assert.deepEqual(await claim(), { delays: [], note: '' });
});

test('an invalid reply is retried, but an invalid flight number is not', async () => {
  for (const flight of ['NEGATIVE', 'TEXT', 'UNKNOWN']) await assert.rejects(claim(flight), { tag: 'other' });
  await assert.rejects(claim('../LATE'), { tag: 'invalid-task' });
});
