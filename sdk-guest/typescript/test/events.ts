import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type EventLog, abi, toBytes, toHex } from 'eigenshift';
import { eventLog } from 'eigenshift/testing';
import table from '../../testdata/events.json' with { type: 'json' };

/** Reads the table's notation. */
function bytes(items: string): Uint8Array {
  const digits = items.split(' ').filter(Boolean).map((item) => {
    if (item.startsWith('=')) return item.slice(1);
    return item.startsWith('<') ? item.slice(1).padEnd(64, '0') : item.padStart(64, '0');
  });
  return toBytes(`0x${digits.join('')}`);
}

function encodedFields(name: string, fields: Record<string, abi.Type<unknown> | abi.Indexed<unknown>>) {
  const event = abi.event<Record<string, unknown>>(name, fields);
  const types = Object.entries(fields).map(([key, type]) => [key, 'inTopic' in type ? type.inTopic : type] as const);
  const all = abi.parameters<Record<string, unknown>>(Object.fromEntries(types));
  return (log: EventLog) => {
    const values = event.decode(log);
    return values ? toHex(types.length ? all.encode(values) : new Uint8Array()) : null;
  };
}

const account = abi.indexed(abi.address);
const EVENTS: Record<string, (log: EventLog) => string | null> = {
  erc20: encodedFields('Transfer', { from: account, to: account, value: abi.uint(256) }),
  erc721: encodedFields('Transfer', { from: account, to: account, id: abi.indexed(abi.uint(256)) }),
  ping: encodedFields('Ping', {}),
  memo: encodedFields('Memo', { from: account, text: abi.string, amount: abi.uint(64) }),
  words: encodedFields('Words', {
    tick: abi.indexed(abi.int(24)),
    flag: abi.bool,
    tag: abi.fixedBytes(4),
    amount: abi.uint(128),
  }),
  batch: encodedFields('Batch', {
    name: abi.hashed(abi.string),
    items: abi.array(abi.struct({ name: abi.string, count: abi.uint(16) })),
    blobs: abi.array(abi.bytes, 2),
  }),
  grid: encodedFields('Grid', { rows: abi.array(abi.array(abi.array(abi.uint(16), 2))) }),
};

test('events decode as in the other languages', () => {
  for (const { name, event, signature, topics, data, fields } of table.cases) {
    const first = signature ? [abi.topic(signature)] : [];
    const log = eventLog([...first, ...topics.split(' ').filter(Boolean).map(bytes)], bytes(data));
    assert.equal(EVENTS[event](log), fields === null ? null : toHex(bytes(fields)), name);
  }
});

test('an indexed string must be declared as its hash', () => {
  assert.throws(() => abi.indexed(abi.string), /abi\.hashed/);
});
