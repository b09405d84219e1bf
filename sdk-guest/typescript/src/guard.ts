// Turns exceptions into what the bindings expect: a thrown WIT value is the callback's error, and an `Error` traps.

import type { DirectoryError } from 'eigenshift:avs/operator-directory@0.1.0';
import type { Rejection as WitRejection, TaskError } from 'eigenshift:avs/task-lifecycle@0.1.0';
import type { SourceError } from 'eigenshift:avs/task-source@0.1.0';
import type { SubmissionError } from 'eigenshift:avs/task-submission@0.1.0';
import { ChainError, Failure, InvalidTask, NotApplicable, Rejection, RetryAfter } from './errors.js';
import * as log from './host/log.js';

/** The source location of each line of the bundle. The build adds it to a component. */
declare const EIGENSHIFT_LINES: string[] | undefined;

const CHAIN_RETRY_MS = 1000;
const MAX_RETRY_MS = 2 ** 32 - 1;
const MAX_FRAMES = 16;

/** Wraps a callback, which may be `async`. `translate` is `undefined` if the callback cannot return an error. */
export function guard<A extends unknown[], R>(
  translate: ((failure: Failure) => object) | undefined,
  callback: (...parameters: A) => R,
): (...parameters: A) => R {
  const fail = (error: unknown): never => {
    if (translate && error instanceof Failure) throw translate(error);
    const report = `panicked: ${isError(error) ? `${error}${stack(error)}` : show(error)}`;
    log.error(report);
    // A new error, because the bindings would take a thrown object, or its `payload`, for the callback's error.
    throw new Error(report, { cause: error });
  };
  return (...parameters) => {
    try {
      const result = callback(...parameters);
      return result instanceof Promise ? (result.catch(fail) as R) : result;
    } catch (error) {
      return fail(error);
    }
  };
}

/** The bindings run in another realm, so `instanceof` misses their errors. */
const isError = (value: unknown): value is Error =>
  value instanceof Error || Object.prototype.toString.call(value) === '[object Error]';

const show = (value: unknown) => JSON.stringify(value, (_, part) => (typeof part === 'bigint' ? `${part}` : part));

/** In a native test, the test runner prints the stack. */
function stack(error: Error): string {
  if (typeof EIGENSHIFT_LINES === 'undefined') return '';
  const frames = [...(error.stack ?? '').matchAll(/^(.*)@.*bundle\.js:(\d+):\d+$/gm)].slice(0, MAX_FRAMES);
  return frames
    .map(([, name, line]) => `\n    at ${name || '<anonymous>'} (${EIGENSHIFT_LINES[Number(line) - 1]})`)
    .join('');
}

export function submissionError(failure: Failure): SubmissionError {
  if (failure instanceof RetryAfter) {
    return { tag: 'retry-after-ms', val: Math.min(Math.max(Math.ceil(failure.milliseconds) || 0, 0), MAX_RETRY_MS) };
  }
  if (failure instanceof ChainError && failure.isTransient) return { tag: 'retry-after-ms', val: CHAIN_RETRY_MS };
  return { tag: 'other', val: failure.message };
}

export function taskError(failure: Failure): TaskError {
  if (failure instanceof InvalidTask) return { tag: 'invalid-task', val: failure.message };
  return failure instanceof NotApplicable ? { tag: 'not-applicable', val: failure.message } : submissionError(failure);
}

export function sourceError(failure: Failure): SourceError {
  return failure instanceof InvalidTask ? { tag: 'invalid-trigger', val: failure.message } : submissionError(failure);
}

export function directoryError(failure: Failure): DirectoryError {
  return { tag: submissionError(failure).tag === 'other' ? 'other' : 'unavailable', val: failure.message };
}

export function rejection(failure: Failure): WitRejection {
  if (failure instanceof Rejection) return { code: failure.code, message: failure.message };
  return { code: failure instanceof InvalidTask ? 'invalid-task' : 'rejected', message: failure.message };
}
