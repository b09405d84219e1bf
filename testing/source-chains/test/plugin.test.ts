import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ChainError, toHex } from 'eigenshift';
import { SERVICE, run, useHost } from 'eigenshift/testing';
import plugin from '../src/plugin.js';

test('a deposit at a contract that reverts is an invalid task', async () => {
  const hash = toHex(new Uint8Array(32));
  const chain = {
    header: () => ({ block: { number: 1n, hash }, timestamp: 1n }),
    logs: () => [],
    call() {
      throw new ChainError('reverted', 'the contract reverted');
    },
  };
  useHost({ sourceChains: { 10: chain } });
  const deposit = { chainId: 10n, vault: SERVICE.serviceManager, blockNumber: 1n, txHash: hash, logIndex: 0 };
  await assert.rejects(run(plugin, deposit), { tag: 'invalid-task' });
});
