// Tests of a question's path. They follow the types in `contract.ts`, so they still pass after you change those.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { calldata, encode } from '../build/abi.js';
import { QUESTION, REQUEST, RESPONSE, timerQuestion } from '../build/contract.js';
import * as tasks from '../build/tasks.js';

const none = new Uint8Array();
const service = { chainId: 1n, serviceManager: new Uint8Array(20).fill(7) };
const request = REQUEST.map(() => 4n);
const response = RESPONSE.map(() => 4n);
const task = { index: 4, request: encode(...request), service };
const plan = (tag, val) => tasks.onTrigger(service, undefined, { tag, val });
const sent = (data) => ({ to: service.serviceManager, data, value: encode(0n) });

test('the operator signs the digest that the aggregator expects', () => {
  const [signable] = tasks.onSubmitTaskToLeader(task, [encode(...response)]);
  assert.deepEqual(tasks.onLeaderProcessTaskResponse(task, signable), { taskIndex: 4, key: signable.key, digest: signable.digest });
});

test('a signature is valid for one question of one contract on one chain', () => {
  const variants = [
    task,
    { ...task, request: encode(...REQUEST.map(() => 5n)) },
    { ...task, service: { ...service, chainId: 2n } },
    { ...task, service: { ...service, serviceManager: new Uint8Array(20) } },
  ];
  const digests = variants.map((one) => tasks.onSubmitTaskToLeader(one, [encode(...response)])[0].digest.join());
  assert.equal(new Set(digests).size, variants.length);
});

test('an invalid response is rejected with a code', () => {
  for (const [payload, extension, code] of [
    [encode(5n, ...response.slice(1)), none, 'wrong-task'],
    [none, none, 'malformed'],
    [encode(...response, 0n), none, 'non-canonical'],
    [encode(...response), Uint8Array.of(1), 'malformed-extension'],
  ]) {
    assert.throws(() => tasks.onLeaderProcessTaskResponse(task, { payload, extension }), { code });
  }
});

test('a timer or a number asks the contract, and other requests are refused', () => {
  const ask = (question) => ({ tag: 'transact', val: sent(calldata(`ask(${QUESTION})`, [question])) });
  assert.deepEqual(plan('timer', ['ask', 3n]), ask(timerQuestion(3n)));
  assert.deepEqual(plan('request', Buffer.from(' 12\n')), ask(12n));
  for (const text of ['', '-1', 'twelve', `${2n ** 256n}`]) {
    assert.throws(() => plan('request', Buffer.from(text)), { tag: 'invalid-trigger' });
  }
});

test('only a complete event creates a task', () => {
  const [asked] = tasks.eventFilters(service)[0].topics0;
  const event = { topics: [asked, encode(4n)], data: task.request };
  assert.deepEqual(plan('event', event), { tag: 'create', val: { index: 4, request: task.request, keysExpected: 1 } });
  for (const change of [{ data: none }, { topics: [asked] }, { topics: [encode(1n), encode(4n)] }]) {
    assert.throws(() => plan('event', { ...event, ...change }), { tag: 'invalid-trigger' });
  }
});

test('a certificate goes to the contract', () => {
  assert.deepEqual(tasks.submit(task, []), { tag: 'not-yet' });
  const proof = Uint8Array.of(1, 2, 3);
  const data = calldata(`answer((${REQUEST}),(${RESPONSE}),bytes)`, [...request, ...response], proof);
  assert.deepEqual(tasks.submit(task, [{ payload: encode(...response), proof }]), { tag: 'submit', val: sent(data) });
});

test('an address without a contract is an error, not an open question', () => {
  assert.equal(tasks.isAnswered(task, () => encode(1n)), true);
  assert.equal(tasks.isAnswered(task, () => encode(0n)), false);
  assert.throws(() => tasks.isAnswered(task, () => none), { tag: 'other' });
});
