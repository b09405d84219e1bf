// keccak256: Keccak-f[1600] of FIPS 202, with a rate of 136 bytes and the older padding 0x01.
//
// Hashing is most of a task's fuel. Libraries keep the state in an array, which suits a JIT compiler. The component has
// an interpreter, for which local variables are much cheaper. So this module unrolls the permutation when it loads.

const RATE_BYTES = 136;
/** Each lane is two 32-bit words, the low one first. */
const WORDS = 50;

const each = (count: number, code: (i: number) => string, separator = ';') =>
  Array.from({ length: count }, (_, i) => code(i)).join(separator);

/** One half of a lane after a left rotation. No lane rotates by exactly 32 bits. */
function rotated(name: string, lane: number, half: number, bits: number): string {
  const word = 2 * lane + (half ^ (bits >> 5));
  return `(${name}${word} << ${bits % 32} | ${name}${word ^ 1} >>> ${32 - (bits % 32)})`;
}

/** The steps theta, rho, pi and chi, on the words `a0` to `a49`. */
function round(): string {
  const steps = [
    each(10, (i) => `var c${i} = ${each(5, (y) => `a${i + 10 * y}`, '^')}`),
    each(10, (i) => `var d${i} = c${(i + 8) % 10} ^ ${rotated('c', ((i >> 1) + 1) % 5, i & 1, 1)}`),
    each(WORDS, (i) => `a${i} ^= d${i % 10}`),
    'var b0 = a0, b1 = a1',
  ];
  for (let t = 1, x = 1, y = 0; t < 25; t++) {
    const source = x + 5 * y;
    [x, y] = [y, (2 * x + 3 * y) % 5];
    const bits = ((t * (t + 1)) / 2) % 64;
    steps.push(each(2, (half) => `var b${2 * (x + 5 * y) + half} = ${rotated('a', source, half, bits)}`));
  }
  const inRow = (i: number, offset: number) => `b${i - (i % 10) + ((i + offset) % 10)}`;
  steps.push(each(WORDS, (i) => `a${i} = b${i} ^ ~${inRow(i, 2)} & ${inRow(i, 4)}`));
  return steps.join(';');
}

/** The words of the step iota, from a linear feedback shift register. */
function roundConstants(): Int32Array {
  const words = new Int32Array(48);
  for (let i = 0, register = 1; i < 24 * 7; i++) {
    const bit = 2 ** (i % 7) - 1;
    words[2 * Math.floor(i / 7) + (bit >> 5)] |= (register & 1) << bit % 32;
    register = (register << 1) ^ (register & 0x80 ? 0x171 : 0);
  }
  return words;
}

const CONSTANTS = roundConstants();

const absorb = new Function(
  'input',
  'constants',
  `${each(WORDS, (i) => `var a${i} = 0`)};
  for (var at = 0; at < input.length; at += ${RATE_BYTES / 4}) {
    ${each(RATE_BYTES / 4, (i) => `a${i} ^= input[at + ${i}]`)};
    for (var n = 0; n < 48; n += 2) { ${round()}; a0 ^= constants[n]; a1 ^= constants[n + 1]; }
  }
  return [${each(8, (i) => `a${i}`, ',')}];`,
) as (input: Int32Array, constants: Int32Array) => number[];

export function keccak(bytes: Uint8Array): Uint8Array {
  const padded = new Uint8Array(bytes.length + RATE_BYTES - (bytes.length % RATE_BYTES));
  padded.set(bytes);
  padded[bytes.length] = 0x01;
  padded[padded.length - 1] |= 0x80;
  return new Uint8Array(new Int32Array(absorb(new Int32Array(padded.buffer), CONSTANTS)).buffer);
}
