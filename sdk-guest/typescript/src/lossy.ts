// Reads ABI data by the rules for events, which all four SDKs share. viem has other rules for dirty words and
// overlapping offsets, and they change between its versions.

import { toHex } from './bytes.js';
import { Malformed } from './errors.js';

export interface Parameter {
  type: string;
  components?: Parameter[];
}

/** Limits the values' canonical encoding to this multiple of the data. Missing padding stays below it. */
const MAX_EXPANSION = 2;

/** Counts what is read. Otherwise many offsets could point at one large value, and a small input could fill the memory. */
class Input {
  private budget: number;

  constructor(private readonly data: Uint8Array) {
    this.budget = MAX_EXPANSION * data.length;
  }

  take(start: number, length: number): Uint8Array {
    this.budget -= 32 * Math.ceil(length / 32);
    if (this.budget < 0 || start + length > this.data.length) throw new Malformed('the data is too short');
    return this.data.subarray(start, start + length);
  }

  /** An offset or a length. A number that is too large to be exact is also beyond the data. */
  size(start: number): number {
    return Number(BigInt(toHex(this.take(start, 32))));
  }
}

interface Layout {
  /** The size of a static type, and 0 for a dynamic one. */
  bytes: number;
  read(input: Input, start: number): unknown;
}

function readItems(input: Input, start: number, count: number, itemAt: (index: number) => Layout): unknown[] {
  const values = [];
  for (let head = start; values.length < count; ) {
    const item = itemAt(values.length);
    values.push(item.read(input, item.bytes ? head : start + input.size(head)));
    head += item.bytes || 32;
  }
  return values;
}

function tuple(components: Parameter[]): Layout {
  const parts = components.map(layout);
  return {
    bytes: parts.every((part) => part.bytes) ? parts.reduce((sum, part) => sum + part.bytes, 0) : 0,
    read: (input, start) => readItems(input, start, parts.length, (index) => parts[index]),
  };
}

function layout({ type, components }: Parameter): Layout {
  if (type.endsWith(']')) {
    const bracket = type.lastIndexOf('[');
    const item = layout({ type: type.slice(0, bracket), components });
    const count = Number(type.slice(bracket + 1, -1));
    if (count) return { bytes: count * item.bytes, read: (input, start) => readItems(input, start, count, () => item) };
    return { bytes: 0, read: (input, start) => readItems(input, start + 32, input.size(start), () => item) };
  }
  if (components) return tuple(components);
  if (type === 'bytes' || type === 'string') {
    const convert = type === 'bytes' ? toHex : lossyText;
    return { bytes: 0, read: (input, start) => convert(input.take(start + 32, input.size(start))) };
  }
  return { bytes: 32, read: (input, start) => readWord(type, toHex(input.take(start, 32))) };
}

const lossyText = (bytes: Uint8Array) => new TextDecoder('utf-8', { ignoreBOM: true }).decode(bytes);

/** Returns `undefined` for an invalid `bool` or `bytesN`. The caller checks the range of an integer. */
export function readWord(type: string, word: string): unknown {
  if (type.startsWith('bytes')) {
    const end = 2 + 2 * Number(type.slice(5));
    return BigInt(`0x0${word.slice(end)}`) ? undefined : word.slice(0, end);
  }
  const value = BigInt(word);
  if (type === 'bool') return value > 1n ? undefined : value === 1n;
  return type.startsWith('int') ? BigInt.asIntN(256, value) : value;
}

/** Returns a reader of `abi.encode(a, b, ...)`. Its values have the form of viem's, and it throws `Malformed`. */
export function reader(parameters: Parameter[]): (data: Uint8Array) => unknown[] {
  const { read } = tuple(parameters);
  return (data) => read(new Input(data), 0) as unknown[];
}
