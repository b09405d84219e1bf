// What is specific to the contract `Weather`: its types, its questions, and the web service that answers them.

import { type Integer, fits } from './abi.js';

export const SCHEMA = '(uint32 index, uint32 createdBlock, uint32 station) -> (uint32 taskIndex, int16 tenths)';

/** The fields of the contract's struct `Request`. */
export const REQUEST: Integer[] = ['uint32', 'uint32', 'uint32'];

/** The fields of the contract's struct `Response`. The first is the task's index. */
export const RESPONSE: Integer[] = ['uint32', 'int16'];

/** The argument of the contract's function `ask`, and the advice for an administrator who sends something else. */
export const QUESTION: Integer = 'uint32';
export const QUESTION_ADVICE = "send a station's number, for example 42";

/** Returns the station that the timer asks about. */
export const timerQuestion = (_slot: bigint): bigint => 42n;

/** The web service. `avs.toml` must allow it under `[http]`. */
export const SERVICE_URL = 'https://api.example.org';

/** Makes an observation of the service's reply: tenths of a degree Celsius, as text, so that it is human-readable. */
export function observation(reply: string): Uint8Array {
  const value: unknown = JSON.parse(reply)?.tenths;
  // An honest operator must never report a value that `combine` skips.
  if (typeof value !== 'number' || !Number.isInteger(value) || !fits(BigInt(value), 'int16')) {
    throw new Error('`tenths` is not an int16');
  }
  return new TextEncoder().encode(`${value}`);
}

/** Reads the observation of any operator. Each value has only one valid encoding. */
export function tenths(bytes: Uint8Array): bigint {
  const text = String.fromCharCode(...bytes);
  const value = BigInt(text);
  if (!fits(value, 'int16') || `${value}` !== text) throw new Error('not an int16 in its canonical encoding');
  return value;
}
