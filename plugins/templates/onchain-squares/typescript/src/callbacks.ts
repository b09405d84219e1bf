// Connects `tasks.ts` to the host: chain reads, and a log line for each unexpected error.

import { type ChainError, call } from 'eigenshift:avs/chain@0.1.0';
import { emit } from 'eigenshift:avs/log@0.1.0';
import type { SubmissionError, Task } from 'eigenshift:avs/task-submission@0.1.0';
import * as tasks from './tasks.js';

/** After a transient chain error, the host retries the callback after this delay. */
const CHAIN_RETRY_MS = 1000;

/** Logs an unexpected error before it ends the call. Otherwise the operator would only see that the call failed. */
function report(error: unknown): never {
  if (error instanceof Error) emit('error', `${error}\n${error.stack}`);
  throw error;
}

/** Wraps a callback, which may be `async`, so that `report` gets its errors. */
export function reported<A extends unknown[], R>(callback: (...parameters: A) => R): (...parameters: A) => R {
  return (...parameters) => {
    try {
      const result = callback(...parameters);
      return result instanceof Promise ? (result.catch(report) as R) : result;
    } catch (error) {
      return report(error);
    }
  };
}

/** Calls a contract at the block of the callback. Its errors suit every callback that may read the chain. */
export function read(to: Uint8Array, data: Uint8Array): Uint8Array {
  try {
    return call(to, data, undefined);
  } catch (error) {
    // The bindings attach the error of an import to their exception.
    const cause = (error as { payload?: ChainError }).payload;
    if (!cause) throw error;
    if (cause.tag === 'unavailable' || cause.tag === 'unknown-block') {
      throw { tag: 'retry-after-ms', val: CHAIN_RETRY_MS } satisfies SubmissionError;
    }
    const detail = cause.tag === 'other' || cause.tag === 'invalid-argument' ? cause.val : cause.tag;
    throw { tag: 'other', val: `the chain read failed: ${detail}` } satisfies SubmissionError;
  }
}

/** The callbacks of `task-lifecycle` that do not depend on the AVS's work. */
export const signing = {
  onSubmitTaskToLeader: reported(tasks.onSubmitTaskToLeader),
  onLeaderProcessTaskResponse: reported(tasks.onLeaderProcessTaskResponse),
};

export const taskSource = { eventFilters: reported(tasks.eventFilters), onTrigger: reported(tasks.onTrigger) };

export const taskSubmission = {
  submit: reported(tasks.submit),
  isAnswered: reported((task: Task) => tasks.isAnswered(task, read)),
};
