import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Address, type Hex, abi, onchain, toBytes, toHex } from 'eigenshift';
import { ask, witTask } from 'eigenshift/testing';
import vectors from '../../testdata/onchain.json' with { type: 'json' };

const bytes = (hex: string) => toBytes(hex as Hex);
const CONTRACT: Address = `0x${'00'.repeat(19)}07`;
const OTHER: Address = `0x${'ab'.repeat(20)}`;
const blank = witTask(new Uint8Array(), { service: { avs: 'test', chainId: 1n, serviceManager: CONTRACT } });
const block = blank.referenceBlock;

const SQUARES = { request: abi.struct({ n: abi.uint(256) }), response: abi.struct({ n: abi.uint(256) }), schema: '' };
const respond = ({ n }: { n: bigint }) => ({ n: n * n });
const squares = onchain(SQUARES, { respond });

const legs = abi.array(abi.struct({ flight: abi.string, departure: abi.uint(64) }));
const FLIGHTS = {
  request: abi.struct({ insurer: abi.address, policy: abi.string, legs }),
  response: abi.struct({ delays: abi.array(abi.uint(32)), note: abi.string }),
  schema: '',
};
const flights = onchain(FLIGHTS, { respond: () => ({ delays: [135, 1440], note: 'verspätet' }) });

const observing = onchain(FLIGHTS, {
  observation: abi.uint(32),
  observe: ({ legs: { length } }) => length,
  combine: (_, seen) => ({ delays: seen.map(({ value }) => value), note: '' }),
});

for (const [name, plugin, vector] of [
  ['static types', squares, vectors.squares],
  ['dynamic types', flights, vectors.flights],
] as const) {
  test(`with ${name}, request and response equal those of the other SDKs`, async () => {
    const payloads = await plugin.exports.taskLifecycle.onTaskRequest({ ...blank, request: bytes(vector.request) });
    assert.deepEqual(payloads.map(toHex), [vector.payload]);
  });
}

test('`ask` returns the response of a plugin that responds or observes', async () => {
  assert.deepEqual(await ask(squares, { n: 12n }), { n: 144n });
  assert.deepEqual(await ask(observing, { insurer: OTHER, policy: '', legs: [] }), { delays: [0], note: '' });
});

const valid = vectors.flights.request;
for (const [name, request] of Object.entries({
  'no bytes': '0x',
  'other types': vectors.squares.request,
  'trailing bytes': `${valid}${'00'.repeat(32)}`,
  'dirty padding': `${valid.slice(0, -2)}01`,
  'an odd offset': `0x${'40'.padStart(64, '0')}${'00'.repeat(32)}${valid.slice(66)}`,
  'invalid UTF-8': valid.replace('c3bc', 'ffbc'),
})) {
  test(`a request with ${name} is an invalid task`, async () => {
    const task = { ...blank, request: bytes(request) };
    const refusal = { tag: 'invalid-task', val: /must pass abi.encode of the request in its event Schema/ };
    await assert.rejects(flights.exports.taskLifecycle.onTaskRequest(task), refusal);
    await assert.rejects(async () => observing.exports.observer?.observe(task), refusal);
    assert.throws(() => observing.exports.observer?.combine(task, []), refusal);
  });
}

test('the filters are the listed contracts without a topic', () => {
  const filters = ({ exports }: typeof squares) => exports.taskSource?.eventFilters(blank.service);
  assert.deepEqual(filters(squares), []);
  const listing = onchain(SQUARES, { respond, contracts: () => [OTHER, CONTRACT] });
  assert.deepEqual(filters(listing), [OTHER, CONTRACT].map((one) => ({ address: bytes(one), topics0: [] })));
});

test('the callbacks that the host replaces are missing, or name the build command', () => {
  const { taskLifecycle, taskSource, taskSubmission } = squares.exports;
  assert.equal(taskSubmission, undefined);

  const text = 'the node answers an AvsBase only for a plugin that `eigenshift plugin build` has built';
  const none = new Uint8Array();
  const val = { address: bytes(CONTRACT), topics: [], data: none, block, transactionHash: block.hash, logIndex: 0 };
  assert.throws(() => taskSource?.onTrigger(blank.service, block, { tag: 'event', val }), { tag: 'other', val: text });

  const task = { ...blank, request: bytes(vectors.squares.request) };
  const payload = bytes(vectors.squares.payload);
  assert.throws(() => taskLifecycle.onSubmitTaskToLeader(task, [payload]), { tag: 'other', val: text });
  const response = { operatorId: block.hash, payload, extension: none };
  assert.throws(() => taskLifecycle.onLeaderProcessTaskResponse(task, response), { message: text });
});

test('a timer is ignored unless the hook returns a transaction', () => {
  const tick = ({ exports }: typeof squares) =>
    exports.taskSource?.onTrigger(blank.service, block, { tag: 'timer', val: ['ask', 1n] }).tag;
  assert.equal(tick(squares), 'ignore');
  assert.equal(tick(onchain(SQUARES, { respond, ask: () => ({ to: CONTRACT, data: bytes('0x01') }) })), 'transact');
});
