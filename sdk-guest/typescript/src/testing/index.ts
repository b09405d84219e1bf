// Runs a plugin in Node.js, through the same exports that a node calls.
//
// A callback's error is thrown as the node gets it: `{ tag: 'invalid-task', val: 'why' }`, or `{ code, message }`.

import type * as wit from 'eigenshift:avs/types@0.1.0';
import { uint } from '../abi.js';
import { type Hex, toBytes, toHex } from '../bytes.js';
import { type Codec, decodeCanonical, text } from '../codec.js';
import type { Observed } from '../combine.js';
import type { Asked } from '../onchain.js';
import type { Plugin } from '../plugin.js';
import type { EventLog, Service, Task } from '../types.js';
import { witBlock } from './host.js';

export { type Host, type HostOptions, useHost, witEvent } from './host.js';
export { memoryState, memoryStore } from './state.js';

const word = (value: number) => uint(256).encode(BigInt(value));

export const SERVICE: Service = { avs: 'test', chainId: 31337n, serviceManager: `0x${'11'.repeat(20)}` };

export interface TaskOptions extends Partial<Omit<Task<unknown>, 'request'>> {
  /** Encoded observations of operators with equal stakes. By default, one operator runs `observe`. */
  observations?: (string | Uint8Array)[];
}

export interface Signed<Response> {
  key: string;
  response: Response;
  digest: Hex;
}

/** A task for direct calls of `plugin.exports`. */
export function witTask(request: Uint8Array, options: TaskOptions = {}): wit.Task {
  const { index = 0, service = SERVICE, referenceTime = 1_700_000_000n } = options;
  return {
    index,
    request,
    service: { ...service, serviceManager: toBytes(service.serviceManager) },
    referenceBlock: witBlock(options.referenceBlock ?? { number: 100n, hash: toHex(word(100)) }),
    referenceTime,
  };
}

/**
 * Runs a task as an operator does: responds, prepares the responses for signing, and checks them.
 * For an `onchain` plugin, use `ask`: the node computes its digest.
 */
export async function run<Q, R>(
  plugin: Plugin<Q, R>,
  request: NoInfer<Q>,
  options: TaskOptions = {},
): Promise<Signed<R>[]> {
  const { taskLifecycle } = plugin.exports;
  const task = witTask(plugin.request.encode(request), options);
  const payloads = await respond(plugin, task, options);
  return taskLifecycle.onSubmitTaskToLeader(task, payloads).map((signable) => {
    const { key, digest } = taskLifecycle.onLeaderProcessTaskResponse(task, { operatorId: word(1), ...signable });
    if (toHex(key) !== toHex(signable.key) || toHex(digest) !== toHex(signable.digest)) {
      throw new Error('`key` or `digest` is not deterministic');
    }
    return { key: text.decode(key), response: plugin.response.decode(signable.payload), digest: toHex(digest) };
  });
}

async function respond({ exports }: Pick<Plugin<unknown, unknown>, 'exports'>, task: wit.Task, options?: TaskOptions) {
  const { taskLifecycle, observer } = exports;
  return observer
    ? observer.combine(task, (options?.observations ?? [await observer.observe(task)]).map(witObservation))
    : taskLifecycle.onTaskRequest(task);
}

function witObservation(value: string | Uint8Array, i: number) {
  return { operatorId: word(i + 1), stakes: [word(1)], value: typeof value === 'string' ? text.encode(value) : value };
}

/** Returns an `onchain` plugin's response to a question without a consumer. */
export async function ask<Q, R>(plugin: Plugin<Asked<Q>, R>, request: NoInfer<Q>, options?: TaskOptions): Promise<R> {
  const { index, service, referenceBlock, referenceTime } = witTask(new Uint8Array(), options);
  const asked = {
    service: toHex(service.serviceManager),
    index,
    createdBlock: Number(referenceBlock.number),
    deadline: referenceTime + 86_400n,
    consumer: toHex(new Uint8Array(20)),
    callbackGas: 0,
    request,
  };
  const [payload] = await respond(plugin, witTask(plugin.request.encode(asked), options), options);
  return decodeCanonical(plugin.response, payload, 'the response');
}

/** One observation for each value. Stakes default to 1. */
export function observed<T>(codec: Codec<T>, values: T[], stakes: bigint[] = []): Observed<T>[] {
  return values.map((value, i) => ({
    operatorId: toHex(word(i + 1)),
    stakes: [stakes[i] ?? 1n],
    value,
    bytes: codec.encode(value),
  }));
}

/** An event of the service manager. An indexed field's topic is its encoding. */
export function eventLog(topics: (Hex | Uint8Array)[], data: Uint8Array = new Uint8Array()): EventLog {
  return {
    address: SERVICE.serviceManager,
    topics: topics.map((topic) => (typeof topic === 'string' ? topic : toHex(topic))),
    data,
    block: { number: 100n, hash: toHex(word(100)) },
    transactionHash: toHex(word(0)),
    logIndex: 0,
  };
}
