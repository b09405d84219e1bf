import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Address, type EventLog, abi } from 'eigenshift';
import { eventLog, memoryState } from 'eigenshift/testing';
import plugin, { AWARDED, HALVED } from '../src/plugin.js';

const ALICE: Address = `0x${'aa'.repeat(20)}`;
const BOB: Address = `0x${'bb'.repeat(20)}`;

const awarded = (account: Address, points: bigint) =>
  eventLog([AWARDED.topic, abi.address.encode(account)], abi.uint(128).encode(points));

function scoresAfter(...events: EventLog[]) {
  const scores = memoryState(plugin);
  plugin.step(events, scores);
  return Object.fromEntries(scores);
}

test('awards add up', () => {
  assert.deepEqual(scoresAfter(awarded(ALICE, 5n), awarded(BOB, 1n), awarded(ALICE, 2n)), { [ALICE]: 7n, [BOB]: 1n });
});

test('halving rounds down, and removes scores that become 0', () => {
  assert.deepEqual(scoresAfter(awarded(ALICE, 1n), awarded(BOB, 7n), eventLog([HALVED.topic])), { [BOB]: 3n });
});

test('an award of 0 and other events store nothing', () => {
  assert.deepEqual(scoresAfter(awarded(ALICE, 0n), eventLog([abi.topic('Other()')]), eventLog([])), {});
});

test('an event with the same signature and other indexed fields is skipped', () => {
  assert.deepEqual(scoresAfter(eventLog([AWARDED.topic, abi.address.encode(ALICE), abi.uint(128).encode(1n)])), {});
});
