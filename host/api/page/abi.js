// Decodes requests, responses and observations for display.
import { printable } from "./format.js";

/** @import { Hex } from "./types.js" */

/** @param {string} digits */
const toBytes = (digits) => Uint8Array.from(digits.match(/../g) ?? [], (byte) => parseInt(byte, 16));

/** @param {string} type */
const isDynamic = (type) => type === "string" || type === "bytes";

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
 * Decodes a payload into named values. Returns the raw bytes for composite types, and for payloads that do not match the schema.
 * @param {string | null} schema For example `(uint32 station) -> (uint32 taskIndex, int64 celsius)`.
 * @param {"request" | "response"} side
 * @param {Hex} payload
 */
export function decoded(schema, side, payload) {
  const list = schema?.split("->")[side === "request" ? 0 : 1]?.match(/^\s*\(([^()]+)\)\s*$/)?.[1];
  const fields = list?.split(",").map((field) => field.trim().split(/\s+/));
  if (!fields?.every(([type]) => /^(u?int\d*|bool|address|bytes\d*|string)$/.test(type))) return payload;
  // A tuple with dynamic values starts with an offset word.
  const digits = payload.slice(fields.some(([type]) => isDynamic(type)) ? 66 : 2);
  try {
    return fields.map(([type, ...name], place) => [...name, value(digits, type, 32 * place)].join(" ")).join(", ");
  } catch {
    return payload;
  }
}

/**
 * @param {string} digits The encoded tuple.
 * @param {string} type
 * @param {number} offset In bytes.
 */
function value(digits, type, offset) {
  /** @type {(at: number, size?: number) => string} */
  const read = (at, size = 32) => {
    if (2 * (at + size) > digits.length) throw new RangeError("the payload is too short");
    return digits.slice(2 * at, 2 * (at + size));
  };
  const head = read(offset);
  const number = BigInt(`0x${head}`);
  if (isDynamic(type)) {
    const content = read(Number(number) + 32, Number(`0x${read(Number(number))}`));
    return type === "bytes" ? `0x${content}` : printable(JSON.stringify(new TextDecoder().decode(toBytes(content))));
  }
  if (type === "bool") return String(number === 1n);
  if (type === "address") return `0x${head.slice(24)}`;
  if (type.startsWith("bytes")) {
    const hex = `0x${head.slice(0, 2 * Number(type.slice(5)))}`;
    // Contracts often keep a short name in a `bytes32`, padded with zeros.
    const unpadded = hex.replace(/(00)+$/, "");
    return type === "bytes32" && word(unpadded) !== unpadded ? JSON.stringify(word(unpadded)) : hex;
  }
  return String(type.startsWith("int") ? BigInt.asIntN(256, number) : number);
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
