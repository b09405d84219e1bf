import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Failure, chain, config, http, keyvalue, secrets, sourceChain, text } from 'eigenshift';
import { useHost } from 'eigenshift/testing';

test('what the host lacks is a failure, not a bug', async () => {
  useHost();
  for (const use of [() => chain.header(), () => config.required('a'), () => secrets.text('a')]) {
    assert.throws(use, Failure);
  }
  await assert.rejects(http.get('https://api.example.org'), Failure);
});

test('a source chain is chosen by its id, and block 0 is not the default block', () => {
  useHost({ sourceChains: { 10: { header: (at = 5n) => ({ block: { number: at, hash: '0x' }, timestamp: 1n }) } } });
  assert.deepEqual([undefined, 0n].map((at) => sourceChain(10n).header(at).block.number), [5n, 0n]);
  assert.throws(() => sourceChain(10n).header(-1n), Failure);
  assert.throws(() => sourceChain(1n).header(), { kind: 'access-denied' });
});

test('a counter is decimal text in the state', () => {
  useHost();
  keyvalue.set('count', text.encode('40'));
  assert.equal(keyvalue.increment('count', 2n), 42n);
  assert.throws(() => keyvalue.increment('count', -1n), Failure);
  keyvalue.remove('count');
  assert.equal(keyvalue.get('count'), undefined);
});
