// Agree on a temperature. Each operator queries a service and may get a different value. All sign the median.
//
// To report an error to the host, a callback throws a value of the WIT package, such as `{ tag: 'other', ... }`. Any other
// exception ends the call as a trap.

import { emit } from 'eigenshift:avs/log@0.1.0';
import type { AggregateKey, Descriptor, PeerResponse, Rejection, Signable } from 'eigenshift:avs/task-lifecycle@0.1.0';
import type { Observation, Question, Task, TaskError } from 'eigenshift:observation/observer@0.1.0';
import { keccak256 } from './keccak.js';
import { bigEndian, decoded, median, unsigned } from './observations.js';

const SCHEMA = '(uint32 station) -> (uint32 taskIndex, int16 tenths)';

/** The response key. A task has one response, so there is one key. */
const KEY = new TextEncoder().encode('0');

/** Reads tenths of a degree Celsius. They are encoded as text, so that each operator's observation is human-readable. */
function tenths(bytes: Uint8Array): bigint {
  const text = String.fromCharCode(...bytes);
  const value = BigInt(text);
  if (BigInt.asIntN(16, value).toString() !== text) throw new Error('not an int16 in its canonical encoding');
  return value;
}

const response = (task: Task, value: bigint) => Uint8Array.of(...bigEndian(BigInt(task.index), 32), ...bigEndian(value, 32));

function isRequest(request: Uint8Array): boolean {
  return request.length >= 32 && unsigned(request.subarray(0, 32)) >> 32n === 0n;
}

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

export const observer = {
  observe: reported(async ({ request }: Question): Promise<Uint8Array> => {
    const station = unsigned(request.subarray(0, 32));
    if (!isRequest(request)) throw { tag: 'invalid-task', val: 'the request is not a uint32' } satisfies TaskError;
    try {
      const reply = await fetch(`https://api.example.org/stations/${station}`);
      if (!reply.ok) throw new Error(`status ${reply.status}`);
      const value = new TextEncoder().encode((await reply.text()).trim());
      // An honest operator must never report a value that `combine` skips.
      tenths(value);
      return value;
    } catch (error) {
      throw { tag: 'other', val: `the service sent no temperature: ${error}` } satisfies TaskError;
    }
  }),

  combine: reported((task: Task, observations: Observation[]): Uint8Array[] => {
    return [response(task, median(decoded(observations, tenths), (value) => value))];
  }),
};

export const taskLifecycle = {
  describe: (): Descriptor => ({ name: 'median-weather', version: '0.1.0', schema: SCHEMA }),

  onTaskRequest(): never {
    throw { tag: 'not-applicable', val: 'this plugin observes' } satisfies TaskError;
  },

  onSubmitTaskToLeader: reported((_task: Task, responses: Uint8Array[]): Signable[] =>
    responses.map((payload) => ({ key: KEY, payload, digest: keccak256(payload), extension: new Uint8Array() })),
  ),

  onLeaderProcessTaskResponse: reported((task: Task, { payload, extension }: PeerResponse): AggregateKey => {
    if (!isRequest(task.request)) throw { code: 'invalid-task', message: 'the request is not a uint32' } satisfies Rejection;
    const expected = response(task, BigInt.asIntN(16, unsigned(payload.subarray(32, 64))));
    if (extension.length || payload.length !== 64 || expected.some((byte, i) => byte !== payload[i])) {
      throw { code: 'malformed', message: `expected a response to task ${task.index}: ${SCHEMA}` } satisfies Rejection;
    }
    return { taskIndex: task.index, key: KEY, digest: keccak256(payload) };
  }),
};
