import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  ChainError, Failure, type Hex, InvalidTask, NotApplicable, Rejection, RetryAfter, abi, keccak256, plugin, raw, text,
  toBytes,
} from 'eigenshift';
import { run, useHost, witTask } from 'eigenshift/testing';
import vector from '../../testdata/task-digest.json' with { type: 'json' };

const byte = abi.uint(8);
const simple = { request: byte, response: byte, digest: 'task' as const, respond: () => [1] };
const task = witTask(byte.encode(1));
const none = new Uint8Array();
const throwing = (error: unknown) => run(plugin({ ...simple, respond: () => Promise.reject(error) }), 1);

test('the task digest equals that of the other SDKs', async () => {
  const respond = () => [toBytes(vector.response as Hex)];
  const [{ digest }] = await run(
    plugin({ request: raw, response: raw, digest: 'task', respond }),
    toBytes(vector.request as Hex),
    {
      index: vector.index,
      service: { avs: 'test', chainId: BigInt(vector.chainId), serviceManager: vector.serviceManager as Hex },
      referenceBlock: { number: 1n, hash: vector.blockHash as Hex },
    },
  );
  assert.equal(digest, vector.digest);
});

test('a plugin must name its digest', async () => {
  // @ts-expect-error Plain JavaScript can omit it.
  assert.throws(() => plugin({ ...simple, digest: undefined }), /must name its digest/);
  const [{ digest }] = await run(plugin({ ...simple, digest: 'response' }), 1);
  assert.equal(digest, keccak256(byte.encode(1)));
});

test('each failure reaches the host as its own error', async () => {
  for (const [failure, tag, val] of [
    [new Failure('why'), 'other', 'why'],
    [new InvalidTask('why'), 'invalid-task', 'why'],
    [new NotApplicable('why'), 'not-applicable', 'why'],
    [new RetryAfter(Infinity), 'retry-after-ms', 2 ** 32 - 1],
    [new ChainError('unavailable', 'why'), 'retry-after-ms', 1000],
    [new ChainError('reverted', 'why'), 'other', 'why'],
  ]) {
    await assert.rejects(throwing(failure), { tag, val });
  }
});

test('any other exception is logged and traps', async () => {
  for (const bug of [new TypeError('bug'), 'bug', { tag: 'bug' }, Object.assign(new Error('bug'), { payload: 1 })]) {
    const host = useHost();
    await assert.rejects(throwing(bug), (error) => error instanceof Error && !('payload' in error));
    assert.match(host.log[0].message, /^panicked: .*bug/);
  }
});

test('responses must fit their type and have different keys', async () => {
  await assert.rejects(run(plugin({ ...simple, respond: () => [256] }), 1), { val: /not a valid uint8/ });
  const two = { ...simple, respond: () => [1, 2] };
  await assert.rejects(run(plugin(two), 1), { val: /two responses have the key "0"/ });
  const signed = await run(plugin({ ...two, key: (_, value) => `${value}` }), 1);
  assert.deepEqual(signed.map(({ key }) => key), ['1', '2']);
});

test("a peer's invalid response is rejected with a code", () => {
  const { onLeaderProcessTaskResponse: process } = plugin({
    ...simple,
    extension: { codec: text, create: () => 'note' },
    check(_task, _response, peer) {
      throw new Rejection(peer.extension ?? 'no-extension', 'why');
    },
  }).exports.taskLifecycle;
  for (const [request, payload, extension, code] of [
    [none, task.request, none, 'invalid-task'],
    [task.request, none, none, 'malformed'],
    [task.request, abi.uint(16).encode(256), none, 'malformed'],
    [task.request, new Uint8Array(33), none, 'non-canonical'],
    [task.request, task.request, Uint8Array.of(0xff), 'malformed-extension'],
    [task.request, task.request, text.encode('note'), 'note'],
    [task.request, task.request, none, 'no-extension'],
  ] as const) {
    assert.throws(() => process(witTask(request), { operatorId: none, payload, extension }), { code });
  }
});

test('a check that returns false does not accept the response', async () => {
  await assert.rejects(run(plugin({ ...simple, check: () => false }), 1), /throw a Rejection/);
});

test('an optional interface is exported only if it is defined', () => {
  assert.equal(Object.values(plugin(simple).exports).filter(Boolean).length, 1);
  const { rotation, operatorDirectory } = plugin({
    ...simple,
    rotation: (candidates) => candidates.findIndex(({ stakes }) => stakes[0] === 7n),
    directory: { isRegistered: (operator, service) => operator === service.serviceManager },
  }).exports;
  const next = (...stakes: number[]) =>
    rotation?.next(stakes.map((stake) => ({ operatorId: none, stakes: [byte.encode(stake)] })), undefined, none);
  assert.deepEqual([next(1, 7), next(1, 2)], [1, 0]);
  assert.ok(operatorDirectory?.isRegisteredOperator(task.service, task.referenceBlock, task.service.serviceManager));
});
