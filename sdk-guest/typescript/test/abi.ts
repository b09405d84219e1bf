import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Malformed, abi, decimal, decodeCanonical, keccak256, text, toHex } from 'eigenshift';
import { keccak256 as reference } from 'viem/utils';

const words = (...values: bigint[]) => abi.array(abi.uint(256), values.length).encode(values);

test('integers of every width keep their limits, and fail beyond them in both directions', () => {
  for (let bits = 8; bits <= 256; bits += 8) {
    const half = 1n << BigInt(bits - 1);
    for (const [type, min, max] of [[abi.int(bits), -half, half - 1n], [abi.uint(bits), 0n, 2n * half - 1n]] as const) {
      for (const value of [min, max]) assert.equal(type.decode(type.encode(value)), bits <= 48 ? Number(value) : value);
      for (const value of [min - 1n, max + 1n]) {
        assert.throws(() => type.encode(value), Malformed);
        if (bits < 256) assert.throws(() => type.decode(words(BigInt.asUintN(256, value))), Malformed);
      }
    }
  }
});

test('a value of the wrong type is not coerced, and the error names its field', () => {
  const cases: [abi.Type<unknown>, unknown[]][] = [
    [abi.uint(256), ['12', true, null, 1.5, NaN, 2 ** 53]],
    [abi.bool, [1]],
    [abi.string, [undefined, 1]],
    [abi.bytes, ['0x1', '12', '0xzz']],
    [abi.fixedBytes(2), ['0x12', '0x123456']],
    [abi.address, ['0x12']],
    [abi.array(abi.bool, 2), [[true], 'ab']],
  ];
  for (const [type, values] of cases) {
    const message = `value.items[0] is not a valid ${type.canonical}`;
    const outer = abi.struct({ items: abi.array(type) });
    for (const value of values) assert.throws(() => outer.encode({ items: [value] }), { message });
  }
});

test('nested and empty values, unusual strings and keywords as field names survive a round trip', () => {
  const type = abi.struct({ class: abi.array(abi.array(abi.string), 2), new: abi.bool, constructor: abi.bytes });
  const value = { class: [[], ['', '\0a\0', '\uFEFF✈', '0x12']], new: false, constructor: '0x' as const };
  assert.deepEqual(decodeCanonical(type, type.encode(value)), value);
});

test('each value has one encoding', () => {
  const cases: [abi.Type<unknown>, bigint[]][] = [
    [abi.bool, [2n]],
    [abi.bool, [1n, 0n]],
    [abi.address, [1n << 160n]],
    [abi.fixedBytes(1), [1n]],
    [abi.string, [32n, 1n, 0xffn << 248n]],
    [abi.bytes, [64n, 0n, 0n]],
    [abi.array(abi.bool), [32n, 2n ** 40n]],
  ];
  for (const [type, data] of cases) assert.throws(() => decodeCanonical(type, words(...data)), Malformed);
  for (const digits of ['', '007', '-0', '+1', ' 1', '0x1', '32768']) {
    assert.throws(() => decodeCanonical(decimal(abi.int(16)), text.encode(digits)), Malformed);
  }
});

test('a call without arguments is its selector', () => {
  assert.equal(toHex(abi.call('totalSupply')()), '0x18160ddd');
});

test('values of one word and structs of them agree with viem, on valid and invalid words', () => {
  const nested = abi.struct({ a: abi.int(16), b: abi.struct({ c: abi.address }) });
  const integers = [abi.uint(8), abi.uint(48), abi.uint(256), abi.int(24), abi.int(256)];
  const padded = [abi.bool, abi.address, abi.fixedBytes(3), abi.fixedBytes(32)];
  const types: abi.Type<unknown>[] = [...integers, ...padded, nested];
  const edges = [0, 1, 7, 8, 15, 23, 48, 160, 232, 255].flatMap((bit) => {
    const power = 1n << BigInt(bit);
    return [power - 1n, power, -power, -power - 1n];
  });
  const attempt = <T>(decode: () => T) => {
    try {
      return decode();
    } catch (error) {
      assert.ok(error instanceof Malformed);
      return undefined;
    }
  };
  for (const type of types) {
    // Arrays always go through viem, and one of length 1 has the encoding of its item.
    const general = abi.array(type, 1);
    for (const edge of edges) {
      const word = abi.uint(256).encode(BigInt.asUintN(256, edge));
      const data = type === nested ? Uint8Array.of(...word, ...word) : word;
      const value = attempt(() => type.decode(data));
      assert.deepEqual(value, attempt(() => general.decode(data)[0]), `${type.canonical} ${edge}`);
      if (value !== undefined) assert.deepEqual(type.encode(value), general.encode([value]));
    }
  }
});

test('dynamic parameters lack the offset that starts a struct', () => {
  const fields = { id: abi.uint(8), note: abi.string };
  const value = { id: 1, note: 'a' };
  const data = abi.struct(fields).encode(value).slice(32);
  assert.deepEqual(abi.parameters(fields).encode(value), data);
  assert.deepEqual(abi.parameters(fields).decode(data), value);
  assert.throws(() => abi.parameters(fields).decode(data.slice(0, 40)), Malformed);
});

test('keccak256 agrees with viem for every length up to three blocks', () => {
  const data = Uint8Array.from({ length: 3 * 136 + 2 }, (_, i) => i * 167);
  for (let end = 1; end <= data.length; end++) {
    assert.equal(keccak256(data.subarray(1, end)), reference(data.slice(1, end)), `${end - 1} bytes`);
  }
});
