// Tests of the ABI encoding. They run in Node and need neither a host nor WebAssembly.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AbiError, calldata, decode, encode } from '../build/abi.js';

const hex = (bytes) => Buffer.from(bytes).toString('hex');

test('integers survive at the limits of their types, and are refused beyond them', () => {
  for (const [type, min, max] of [['uint32', 0n, 2n ** 32n - 1n], ['int16', -32768n, 32767n]]) {
    assert.deepEqual(decode(encode(min, max), [type, type]), [min, max]);
    for (const value of [min - 1n, max + 1n]) assert.throws(() => decode(encode(value), [type]), AbiError);
  }
  assert.equal(hex(encode(-2n)), `${'ff'.repeat(31)}fe`);
  assert.throws(() => encode(2n ** 256n), RangeError);
  assert.throws(() => decode(new Uint8Array(31), ['uint256']), AbiError);
});

test('calldata has the selector, and pads bytes to whole words', () => {
  assert.equal(hex(calldata('transfer(address,uint256)', [1n, 2n])), `a9059cbb${hex(encode(1n, 2n))}`);
  for (const [length, padding] of [[0, 0], [1, 31], [32, 0], [33, 31]]) {
    const data = calldata('f(uint256,bytes)', [7n], new Uint8Array(length).fill(0xab)).subarray(4);
    assert.equal(hex(data), hex(encode(7n, 64n, BigInt(length))) + 'ab'.repeat(length) + '00'.repeat(padding));
  }
});
