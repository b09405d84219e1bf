// Solidity's types as codecs. viem encodes and decodes. This module adds the checks that it leaves out: viem neither
// checks the range of a decoded integer, nor refuses a value of the wrong JavaScript type.

import { decodeAbiParameters, encodeAbiParameters } from 'viem/utils';
import { type Address, type Hex, keccak256, toBytes, toHex, utf8 } from './bytes.js';
import type { Codec } from './codec.js';
import { Malformed } from './errors.js';
import { type Parameter, readWord, reader } from './lossy.js';
import type { EventLog } from './types.js';

export type { Address, Hex };

/** How values cross to viem and back. `path` names the value in error messages. */
interface Mapping<T> {
  parameter: Parameter;
  lower(value: unknown, path: string): unknown;
  lift(value: unknown, path: string): T;
}

// A step of shared state encodes and decodes thousands of values, and viem needs many times the fuel for one. So the
// next three functions handle the simple case: values of one word, and structs of them.

/** Returns `NaN` for a type with dynamic parts or arrays. */
function countWords({ type, components = [] }: Parameter): number {
  if (type === 'tuple') return components.reduce((sum, part) => sum + countWords(part), 0);
  return /^(bool|(bytes|u?int)\d+)$/.test(type) ? 1 : NaN;
}

function writeWords(lowered: unknown): string {
  if (Array.isArray(lowered)) return lowered.map(writeWords).join('');
  if (typeof lowered === 'string') return lowered.slice(2).padEnd(64, '0');
  return BigInt.asUintN(256, BigInt(lowered as bigint | number | boolean)).toString(16).padStart(64, '0');
}

/** The result is unchecked: `lift` refuses what is out of range. */
function readWords({ type, components }: Parameter, next: () => Hex): unknown {
  if (components) return components.map((part) => readWords(part, next));
  if (type.startsWith('bytes')) return next().slice(0, 2 + 2 * Number(type.slice(5)));
  const word = BigInt(next());
  if (type === 'bool') return word > 1n ? undefined : word === 1n;
  return type.startsWith('int') ? BigInt.asIntN(256, word) : word;
}

/** A Solidity type whose values are `T`. Its methods throw `Malformed`. */
export class Type<T> implements Codec<T> {
  private readonly words: number;

  constructor(
    /** As in a function's signature: `(string,uint64)[]`. */
    readonly canonical: string,
    /** @internal */
    readonly mapping: Mapping<T>,
    readonly schema: string = canonical,
  ) {
    this.words = countWords(mapping.parameter);
  }

  /** Checks an untyped value, such as a field of a JSON reply. */
  from(value: unknown): T {
    return this.mapping.lift(this.mapping.lower(value, 'value'), 'value');
  }

  /** `abi.encode(value)`. */
  encode(value: T): Uint8Array {
    const lowered = this.mapping.lower(value, 'value');
    return toBytes(this.words ? `0x${writeWords(lowered)}` : encodeAbiParameters([this.mapping.parameter], [lowered]));
  }

  /** `abi.decode(bytes, (T))`. It ignores trailing bytes and replaces invalid UTF-8; `decodeCanonical` refuses both. */
  decode(bytes: Uint8Array): T {
    if (this.words && bytes.length === 32 * this.words) {
      const digits = toHex(bytes);
      let end = 2;
      const next = (): Hex => `0x${digits.slice(end, (end += 64))}`;
      return this.mapping.lift(readWords(this.mapping.parameter, next), 'value');
    }
    return this.mapping.lift(decodeParameters([this.mapping.parameter], bytes, this.canonical)[0], 'value');
  }
}

function decodeParameters(list: Parameter[], data: Uint8Array, canonical: string): readonly unknown[] {
  try {
    return decodeAbiParameters(list, data);
  } catch {
    throw new Malformed(`expected abi.encode of ${canonical}`);
  }
}

/** The values of a type: `type Request = abi.Value<typeof Request>`. */
export type Value<C> = C extends Codec<infer T> ? T : never;

type Types<T> = { [K in keyof T]: Type<T[K]> };

/** As in viem, integers of up to 48 bits are numbers. */
type Integer<Bits> = Bits extends 8 | 16 | 24 | 32 | 40 | 48 ? number : bigint;

function invalid(path: string, type: string): never {
  throw new Malformed(`${path} is not a valid ${type}`);
}

/** `check` returns `undefined` for an invalid value. */
function elementary<T>(type: string, check: (value: unknown) => T | undefined): Type<T> {
  const convert = (value: unknown, path: string) => check(value) ?? invalid(path, type);
  return new Type(type, { parameter: { type }, lower: convert, lift: convert });
}

function integer<Bits extends number>(kind: 'int' | 'uint', bits: Bits): Type<Integer<Bits>> {
  if (bits < 8 || bits > 256 || bits % 8 !== 0) throw new RangeError(`Solidity has no type ${kind}${bits}`);
  const wrap = kind === 'int' ? BigInt.asIntN : BigInt.asUintN;
  return elementary(`${kind}${bits}`, (value) => {
    const exact = typeof value === 'number' && Number.isSafeInteger(value) ? BigInt(value) : value;
    if (typeof exact !== 'bigint' || wrap(bits, exact) !== exact) return undefined;
    return (bits <= 48 ? Number(exact) : exact) as Integer<Bits>;
  });
}

function hex(value: unknown, length?: number): Hex | undefined {
  if (typeof value !== 'string' || !/^0x[\da-fA-F]*$/.test(value)) return undefined;
  const fits = length === undefined ? value.length % 2 === 0 : value.length === 2 + 2 * length;
  return fits ? (value.toLowerCase() as Hex) : undefined;
}

export const uint = <Bits extends number>(bits: Bits): Type<Integer<Bits>> => integer('uint', bits);
export const int = <Bits extends number>(bits: Bits): Type<Integer<Bits>> => integer('int', bits);
export const bool: Type<boolean> = elementary('bool', (value) => (typeof value === 'boolean' ? value : undefined));
export const string: Type<string> = elementary('string', (value) => (typeof value === 'string' ? value : undefined));
export const bytes: Type<Hex> = elementary('bytes', (value) => hex(value));

export function fixedBytes(length: number): Type<Hex> {
  if (length < 1 || length > 32 || length % 1 !== 0) throw new RangeError(`Solidity has no type bytes${length}`);
  return elementary(`bytes${length}`, (value) => hex(value, length));
}

export const address: Type<Address> = new Type('address', {
  // The encoding is the same. For an `address`, viem would spend a hash on each checksum.
  parameter: { type: 'uint160' },
  lower: (value, path) => BigInt(hex(value, 20) ?? invalid(path, 'address')),
  lift: (value, path) => hex(`0x${(value as bigint).toString(16).padStart(40, '0')}`, 20) ?? invalid(path, 'address'),
});

/** `T[]`, or `T[length]`. */
export function array<T>({ canonical, mapping }: Type<T>, length?: number): Type<T[]> {
  const suffix = `[${length ?? ''}]`;
  return new Type(canonical + suffix, {
    parameter: { ...mapping.parameter, type: mapping.parameter.type + suffix },
    lower(value, path) {
      if (!Array.isArray(value) || value.length !== (length ?? value.length)) invalid(path, canonical + suffix);
      return Array.from(value, (item, i) => mapping.lower(item, `${path}[${i}]`));
    },
    lift: (value, path) => (value as unknown[]).map((item, i) => mapping.lift(item, `${path}[${i}]`)),
  });
}

/** A struct with the fields in this order: `abi.struct({ flight: abi.string, departure: abi.uint(64) })`. */
export function struct<T extends object>(types: Types<T>): Type<T> {
  const fields = Object.entries<Type<unknown>>(types);
  const canonical = `(${fields.map(([, type]) => type.canonical).join()})`;
  const mapping: Mapping<T> = {
    parameter: { type: 'tuple', components: fields.map(([, type]) => type.mapping.parameter) },
    lower(value, path) {
      if (typeof value !== 'object' || value === null) invalid(path, canonical);
      return fields.map(([name, type]) => type.mapping.lower(Reflect.get(value, name), `${path}.${name}`));
    },
    lift(value, path) {
      const items = value as unknown[];
      const entries = fields.map(([name, type], i) => [name, type.mapping.lift(items[i], `${path}.${name}`)]);
      return Object.fromEntries(entries) as T;
    },
  };
  return new Type(canonical, mapping, `(${fields.map(([name, type]) => `${type.canonical} ${name}`).join(', ')})`);
}

/** `abi.encode(a, b, ...)`. Unlike a struct, it never starts with an offset to itself. */
export function parameters<T extends object>(types: Types<T>): Codec<T> {
  const tuple = struct(types);
  if (countWords(tuple.mapping.parameter)) return tuple;
  const { parameter: { components = [] }, lower, lift } = tuple.mapping;
  return {
    schema: tuple.schema,
    encode: (value) => toBytes(encodeAbiParameters(components, lower(value, 'value') as unknown[])),
    decode: (data) => lift(decodeParameters(components, data, tuple.canonical), 'value'),
  };
}

/** The first topic of an event: `abi.topic('Deposit(address,uint256)')`. */
export const topic = (signature: string): Hex => keccak256(utf8(signature));

/** An indexed field of an event. */
export interface Indexed<T> {
  readonly canonical: string;
  readonly inTopic: Type<T>;
}

/** An indexed field of one word. */
export function indexed<T>(type: Type<T>): Indexed<T> {
  const { parameter } = type.mapping;
  if (parameter.components || !countWords(parameter)) throw new RangeError(`use abi.hashed for ${type.canonical}`);
  return { canonical: type.canonical, inTopic: type };
}

/** An indexed string, `bytes`, array or struct. A log has only its hash. */
export const hashed = ({ canonical }: Type<unknown>): Indexed<Hex> => ({ canonical, inTopic: fixedBytes(32) });

export interface Event<T> {
  /** The hash of the signature. */
  readonly topic: Hex;
  /** Returns `undefined` if the log is another event or is malformed. Invalid UTF-8 becomes U+FFFD. */
  decode(log: Pick<EventLog, 'topics' | 'data'>): T | undefined;
}

/**
 * Decodes logs by the same rules as the SDKs of the other languages, in time and memory that are linear in their size:
 * `abi.event('Deposit', { account: abi.indexed(abi.address), amount: abi.uint(256) })`.
 */
export function event<T extends object>(name: string, types: { [K in keyof T]: Type<T[K]> | Indexed<T[K]> }): Event<T> {
  const fields = Object.entries<Type<unknown> | Indexed<unknown>>(types);
  const first = topic(`${name}(${fields.map(([, type]) => type.canonical).join()})`);
  const inTopics = fields.flatMap(([key, type]) => ('inTopic' in type ? [{ key, ...type.inTopic.mapping }] : []));
  const inData = fields.flatMap(([key, type]) => ('inTopic' in type ? [] : [{ key, ...type.mapping }]));
  const read = reader(inData.map((field) => field.parameter));
  return {
    topic: first,
    decode({ topics, data }) {
      // ERC-20 and ERC-721 give `Transfer` the same signature, and differ in the number of topics.
      if (topics[0] !== first || topics.length !== 1 + inTopics.length) return undefined;
      try {
        const result: Record<string, unknown> = {};
        const values = read(data);
        inTopics.forEach(({ key, lift, parameter }, i) => {
          result[key] = lift(readWord(parameter.type, topics[1 + i]), key);
        });
        inData.forEach(({ key, lift }, i) => {
          result[key] = lift(values[i], key);
        });
        return result as T;
      } catch (error) {
        if (error instanceof Malformed) return undefined;
        throw error;
      }
    },
  };
}

/** Returns an encoder of a function's calldata: `abi.call('balanceOf', abi.address)(owner)`. */
export function call<A extends unknown[]>(name: string, ...types: Types<A>): (...values: A) => Uint8Array {
  const selector = topic(`${name}(${types.map((type) => type.canonical).join()})`).slice(2, 10);
  const list = types.map((type) => type.mapping.parameter);
  return (...values) => {
    const lowered = types.map((type, i) => type.mapping.lower(values[i], `argument ${i + 1} of ${name}`));
    return toBytes(`0x${selector}${encodeAbiParameters(list, lowered).slice(2)}`);
  };
}
