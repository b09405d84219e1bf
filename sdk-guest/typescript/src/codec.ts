import { toHex, utf8 } from './bytes.js';
import { Malformed, messageOf } from './errors.js';

/** The encoding of a request, a response, an observation or an extension. Every ABI type is one. */
export interface Codec<T> {
  /** Describes the encoding to people. */
  readonly schema?: string;
  encode(value: T): Uint8Array;
  /** The bytes may come from a malicious operator. Any exception means that they are invalid. */
  decode(bytes: Uint8Array): T;
}

export class NonCanonical extends Malformed {}

/** Decodes bytes, and refuses all but the one encoding that `encode` returns. `what` starts the error message. */
export function decodeCanonical<T>(codec: Codec<T>, bytes: Uint8Array, what = 'the value'): T {
  try {
    const value = codec.decode(bytes);
    const encoded = codec.encode(value);
    if (encoded.length === bytes.length && toHex(encoded) === toHex(bytes)) return value;
  } catch (error) {
    throw new Malformed(`${what} is not decodable: ${messageOf(error)}`);
  }
  throw new NonCanonical(`${what} is not in its canonical encoding`);
}

/** Bytes without an encoding. */
export const raw: Codec<Uint8Array> = { schema: 'bytes', encode: (value) => value, decode: (bytes) => bytes };

/** UTF-8. */
export const text: Codec<string> = {
  schema: 'text',
  encode: utf8,
  decode(bytes) {
    try {
      return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
    } catch {
      throw new Malformed('invalid UTF-8');
    }
  },
};

/** An integer as decimal text, so that people can read each operator's observation: `decimal(abi.int(16))`. */
export function decimal<T extends number | bigint>(type: { from(value: unknown): T }): Codec<T> {
  return {
    encode: (value) => utf8(`${type.from(value)}`),
    decode(bytes) {
      const digits = text.decode(bytes).trim();
      // No more digits than a uint256 has: parsing a long number would exhaust the fuel.
      if (!/^-?\d{1,78}$/.test(digits)) throw new Malformed('expected a decimal integer');
      return type.from(BigInt(digits));
    },
  };
}
