// The component's exports. They call the logic in `squaring.ts` and log unexpected errors.

import { emit } from 'eigenshift:avs/log@0.1.0';
import type { Descriptor } from 'eigenshift:avs/task-lifecycle@0.1.0';
import * as squaring from './squaring.js';

/** Logs an unexpected error before it ends the call. Otherwise the operator would only see that the call failed. */
function report(error: unknown): never {
  if (error instanceof Error) emit('error', `${error}\n${error.stack}`);
  throw error;
}

/** Wraps a callback, which may be `async`, so that `report` gets its errors. */
function reported<A extends unknown[], R>(callback: (...parameters: A) => R): (...parameters: A) => R {
  return (...parameters) => {
    try {
      const result = callback(...parameters);
      return result instanceof Promise ? (result.catch(report) as R) : result;
    } catch (error) {
      return report(error);
    }
  };
}

export const taskLifecycle = {
  describe: (): Descriptor => ({ name: 'incredible-squaring-js', version: '0.1.0', schema: squaring.SCHEMA }),
  onTaskRequest: reported(squaring.onTaskRequest),
  onSubmitTaskToLeader: reported(squaring.onSubmitTaskToLeader),
  onLeaderProcessTaskResponse: reported(squaring.onLeaderProcessTaskResponse),
};
