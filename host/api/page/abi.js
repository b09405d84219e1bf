// Formats the bytes for which a schema has no type. The node decodes requests and responses.

/** @import { Hex } from "./types.js" */

/** @param {string} digits */
const toBytes = (digits) => Uint8Array.from(digits.match(/../g) ?? [], (byte) => parseInt(byte, 16));

/**
 * Returns the bytes as a word if they are one. A response key often is: the name of a price source, for example.
 * @param {Hex} hex
 */
export function word(hex) {
  const letters = toBytes(hex.slice(2));
  const isText = letters.length > 0 && letters.every((letter) => letter >= 32 && letter < 127);
  return isText ? new TextDecoder().decode(letters) : hex;
}

/**
 * The schema does not name the type of an observation. Most are a few numbers.
 * @param {Hex} hex
 */
export function observed(hex) {
  const words = hex.slice(2).match(/.{1,64}/g) ?? [];
  const areNumbers = words.length > 0 && words.every((digits) => /^(0{32}|f{32}).{32}$/.test(digits));
  return areNumbers ? words.map((digits) => BigInt.asIntN(256, BigInt(`0x${digits}`))).join(", ") : word(hex);
}
