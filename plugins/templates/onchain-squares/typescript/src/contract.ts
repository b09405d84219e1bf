// What is specific to the contract `Squares`: its types, its questions, and the work that answers them.

import type { TaskError } from 'eigenshift:avs/task-lifecycle@0.1.0';
import { type Integer, fits } from './abi.js';

export const SCHEMA = '(uint32 index, uint32 createdBlock, uint256 number) -> (uint32 taskIndex, uint256 numberSquared)';

/** The fields of the contract's struct `Request`. */
export const REQUEST: Integer[] = ['uint32', 'uint32', 'uint256'];

/** The fields of the contract's struct `Response`. The first is the task's index. */
export const RESPONSE: Integer[] = ['uint32', 'uint256'];

/** The argument of the contract's function `ask`, and the advice for an administrator who sends something else. */
export const QUESTION: Integer = 'uint256';
export const QUESTION_ADVICE = 'send a number, for example 12';

/** Returns the question that the timer asks. */
export const timerQuestion = (slot: bigint): bigint => slot;

/** Does the AVS's work. Change this function first. All operators must get the same result. */
export function work([, , number]: bigint[]): bigint {
  const squared = number * number;
  if (fits(squared, 'uint256')) return squared;
  throw { tag: 'invalid-task', val: `the square of ${number} exceeds uint256` } satisfies TaskError;
}
