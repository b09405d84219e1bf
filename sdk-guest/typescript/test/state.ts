import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Fold, Malformed, StateFull, type StateMap, abi, onchain, sharedState, toHex } from 'eigenshift';
import { SERVICE, ask, eventLog, memoryState, memoryStore, useHost, witEvent, witTask } from 'eigenshift/testing';

const UINT32 = abi.uint(32);
const NUMBERS = { key: UINT32, value: UINT32 };
const CONTRACT = { request: UINT32, response: UINT32, schema: '' };
const idle = sharedState(CONTRACT, { ...NUMBERS, step() {} });

const words = (...values: number[]) => `0x${values.map((value) => value.toString(16).padStart(64, '0')).join('')}`;

/** Calls the export as the host does. */
function step<K, V>(logic: Fold<K, V>, store = memoryStore()) {
  sharedState(CONTRACT, logic).exports.fold?.(store).step([witEvent(eventLog([]))]);
}

function filled(keys: number[]) {
  const map = memoryState(NUMBERS);
  for (const key of keys) map.set(key, 0);
  return map;
}

test('the stored bytes are abi.encode of key and value, also of dynamic types', () => {
  const store = memoryStore();
  const value = abi.struct({ id: UINT32, list: abi.array(UINT32) });
  step({ key: abi.string, value, step: (events, map) => map.set('', { id: 7, list: [events.length] }) }, store);
  const stored = store.scan(new Uint8Array(), 9).map((entry) => [toHex(entry.key), toHex(entry.value)]);
  assert.deepEqual(stored, [[words(32, 0), words(32, 7, 64, 1, 1)]]);
});

test('iteration visits each entry once in key order, also with short pages', () => {
  const keys = Array.from({ length: 2001 }, (_, key) => key);
  const store = memoryStore();
  step({
    ...NUMBERS,
    step(_, map) {
      for (const key of keys) map.set(2000 - key, 0);
      assert.deepEqual([...map].map(([key]) => key), keys);
    },
  }, { ...store, scan: (start, limit) => store.scan(start, Math.min(limit, 300)) });
});

test('iteration sees changes to later keys, and none to earlier ones', () => {
  const cases: [(map: StateMap<number, number>) => void, string][] = [
    [(map) => map.delete(20), '10,0 20,0 30,0'],
    [(map) => map.delete(30), '10,0 20,0'],
    [(map) => map.set(15, 1), '10,0 20,0 30,0'],
    [(map) => map.set(25, 1), '10,0 20,0 25,1 30,0'],
    [(map) => [30, 20].forEach((key) => map.set(key, 1)), '10,0 20,0 30,1'],
  ];
  for (const [change, expected] of cases) {
    const map = filled([10, 20, 30]);
    const seen = [];
    for (const entry of map) {
      seen.push(entry);
      if (entry[0] === 20) change(map);
    }
    assert.equal(seen.join(' '), expected);
  }
});

test('a full map can be caught by type, and accepts the entry after a removal', () => {
  const map = memoryState(NUMBERS, { maxKeys: 1 });
  map.set(1, 0);
  assert.throws(() => map.set(2, 0), StateFull);
  assert.deepEqual([map.get(1), map.get(2)], [0, undefined]);
  map.delete(1);
  map.set(2, 0);
});

test('an uncaught error of the map names its fix', () => {
  const set = (key: string): Fold<string, number> =>
    ({ key: abi.string, value: UINT32, step: (_, map) => map.set(key, 0) });
  assert.throws(() => step(set(''), memoryStore(0)), { tag: 'other', val: /raise `bytes` under \[state\]/ });
  assert.throws(() => step(set('a'.repeat(193))), { tag: 'other', val: /at most 256 bytes/ });
});

test('a stored value of another type is an error, not an absent entry', () => {
  for (const value of [new Uint8Array(), new Uint8Array(64), new Uint8Array(32).fill(1)]) {
    const store = memoryStore();
    store.set(UINT32.encode(1), value);
    for (const read of [(map: StateMap<number, number>) => map.get(1), Array.from]) {
      step({ ...NUMBERS, step: (_, map) => assert.throws(() => read(map), Malformed) }, store);
    }
  }
});

test('an async step is a bug', () => {
  assert.throws(() => step({ ...NUMBERS, async step() {} }), /must not be async/);
});

test('a timer or a request plans advance() only if a step is due', () => {
  const { service, referenceBlock } = witTask(new Uint8Array());
  const advance = { to: service.serviceManager, data: abi.call('advance')(), value: new Uint8Array(32) };
  for (const isDue of [true, false]) {
    useHost({
      chain: {
        call(to, data) {
          assert.deepEqual([to, data], [SERVICE.serviceManager, abi.call('isStepDue')()]);
          return abi.bool.encode(isDue);
        },
      },
    });
    const timer = idle.exports.taskSource?.onTrigger(service, referenceBlock, { tag: 'timer', val: ['step', 1n] });
    const request = idle.exports.taskSource?.onTrigger(service, referenceBlock, { tag: 'request', val: advance.data });
    assert.deepEqual(request, timer);
    if (isDue) assert.deepEqual(timer, { tag: 'transact', val: advance });
    else assert.equal(timer?.tag, 'ignore');
  }
});

test('only a plugin with state exports fold, and it never responds itself', async () => {
  assert.equal(onchain(CONTRACT, { respond: () => 1 }).exports.fold, undefined);
  await assert.rejects(ask(idle, 1), { tag: 'not-applicable' });
});
