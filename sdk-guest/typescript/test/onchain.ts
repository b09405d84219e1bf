import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Address, type Hex, type Plugin, abi, onchain, toBytes, toHex } from 'eigenshift';
import { useHost, witTask } from 'eigenshift/testing';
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

function emit({ exports }: Plugin<unknown, unknown>, data: string, service = blank.service) {
  const topics = [bytes(vectors.squares.topic0), abi.uint(32).encode(4)];
  const val = { address: bytes(CONTRACT), topics, data: bytes(data), block, transactionHash: block.hash, logIndex: 0 };
  return exports.taskSource?.onTrigger(service, block, { tag: 'event', val });
}

const elsewhere = { ...blank.service, serviceManager: bytes(OTHER) };
const listing = onchain(SQUARES, { respond, contracts: () => [OTHER, CONTRACT] });

for (const [name, plugin, vector, service, index] of [
  ['static types', squares, vectors.squares, blank.service, 4],
  ['dynamic types', flights, vectors.flights, blank.service, 4],
  ['several contracts', listing, vectors.squares, elsewhere, undefined],
] as const) {
  test(`with ${name}, request, digest and calldata equal those of the other SDKs`, async () => {
    const { taskLifecycle, taskSubmission } = plugin.exports;
    const request = bytes(vector.request);
    assert.deepEqual(emit(plugin, vector.event, service), { tag: 'create', val: { index, request, keysExpected: 1 } });

    const task = { ...blank, index: index ?? 99, request, service };
    const [signed] = taskLifecycle.onSubmitTaskToLeader(task, await taskLifecycle.onTaskRequest(task));
    assert.deepEqual([toHex(signed.payload), toHex(signed.digest)], [vector.payload, vector.digest]);

    const certificate = { ...signed, quorums: bytes('0x00'), proof: bytes('0x010203') };
    const val = { to: bytes(CONTRACT), data: bytes(vector.calldata), value: new Uint8Array(32) };
    assert.deepEqual(taskSubmission?.submit(task, [], false, block), { tag: 'not-yet' });
    assert.deepEqual(taskSubmission?.submit(task, [certificate], false, block), { tag: 'submit', val });

    useHost({ chain: { call: (to, data) => abi.bool.encode(to === CONTRACT && data.at(-1) === 4) } });
    assert.ok(taskSubmission?.isAnswered(task, block));
  });
}

test('an event that cannot be answered is refused with its cause', () => {
  const tag = 'invalid-trigger';
  assert.throws(() => emit(flights, vectors.flights.event.replace('c3bc', 'ffbc')), { tag, val: /invalid UTF-8/ });
  assert.throws(() => emit(flights, vectors.squares.event), { tag, val: /question 4 is not decodable/ });
  assert.throws(() => emit(squares, '0x'), { tag });
  assert.throws(() => emit(squares, vectors.squares.event, elsewhere), { tag, val: /does not answer the contract/ });
});

test('a timer is ignored unless the hook returns a transaction', () => {
  const tick = ({ exports }: typeof squares) =>
    exports.taskSource?.onTrigger(blank.service, block, { tag: 'timer', val: ['ask', 1n] }).tag;
  assert.equal(tick(squares), 'ignore');
  assert.equal(tick(onchain(SQUARES, { respond, ask: () => ({ to: CONTRACT, data: bytes('0x01') }) })), 'transact');
});
