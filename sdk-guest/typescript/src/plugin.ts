// Implements the component's exports with a plugin's definition.

import type * as WitDirectory from 'eigenshift:avs/operator-directory@0.1.0';
import type * as WitRotation from 'eigenshift:avs/rotation@0.1.0';
import type * as WitLifecycle from 'eigenshift:avs/task-lifecycle@0.1.0';
import type * as WitSource from 'eigenshift:avs/task-source@0.1.0';
import type * as WitSubmission from 'eigenshift:avs/task-submission@0.1.0';
import type * as WitEvents from 'eigenshift:chains/events@0.1.0';
import type * as WitObserver from 'eigenshift:observation/observer@0.1.0';
import { toBytes, toHex, utf8 } from './bytes.js';
import { type Codec, NonCanonical, decodeCanonical, text } from './codec.js';
import * as convert from './convert.js';
import type { Definition, Directory, Observer, Options, Source, Submission } from './definition.js';
import { Failure, Malformed, NotApplicable, Rejection, messageOf } from './errors.js';
import { directoryError, guard, rejection, sourceError, submissionError, taskError } from './guard.js';
import { keccak } from './keccak.js';
import type { FoldExport } from './state.js';
import type { Task } from './types.js';

/** The build takes these from the project's `package.json`. */
declare const EIGENSHIFT_PACKAGE: { name: string; version: string };

type Lifecycle = Omit<typeof WitLifecycle, 'onTaskRequest'> & {
  onTaskRequest(task: WitLifecycle.Task): Promise<Uint8Array[]>;
};
type Observing = Omit<typeof WitObserver, 'observe'> & { observe(question: WitObserver.Question): Promise<Uint8Array> };

interface Codecs<Request, Response> {
  request: Codec<Request>;
  response: Codec<Response>;
}

/** The default export of `src/plugin.ts`. */
export interface Plugin<Request, Response> extends Codecs<Request, Response> {
  /** The component exports the interfaces that are defined here. */
  exports: {
    taskLifecycle: Lifecycle;
    observer?: Observing;
    taskSource?: typeof WitSource;
    events?: typeof WitEvents;
    taskSubmission?: typeof WitSubmission;
    rotation?: typeof WitRotation;
    operatorDirectory?: typeof WitDirectory;
    fold?: FoldExport;
  };
}

/** Defines a plugin. For a contract that extends `AvsBase`, use `onchain`. */
export function plugin<Request, Response, Observation, Extension>(
  definition: Definition<Request, Response, Observation, Extension>,
): Plugin<Request, Response> {
  const { request, response, source, submission, directory } = definition;
  const exports = {
    taskLifecycle: lifecycle(definition),
    observer: definition.observe && observer(definition),
    taskSource: source && taskSource(request, source),
    events: source && events(request, source),
    taskSubmission: submission && taskSubmission(definition, submission),
    rotation: definition.rotation && rotation(definition.rotation.bind(definition)),
    operatorDirectory: directory && operatorDirectory(directory),
  };
  return { request, response, exports };
}

function lifecycle<Q, R, O, E>(avs: Definition<Q, R, O, E>): Lifecycle {
  const {
    name = EIGENSHIFT_PACKAGE.name,
    version = EIGENSHIFT_PACKAGE.version,
    schema = `${avs.request.schema ?? 'bytes'} -> ${avs.response.schema ?? 'bytes'}`,
  } = avs;
  const keyOf = (task: Task<Q>, response: R) => (avs.key ? avs.key(task, response) : '0');
  const { digest } = avs;
  if (digest !== 'task' && digest !== 'response' && typeof digest !== 'function') {
    throw new TypeError(
      "the plugin must name its digest: write `digest: 'task'`, or `digest: 'response'` if your contract checks the " +
        'hash of the response alone',
    );
  }
  const digestOf = (task: Task<Q>, response: R, payload: Uint8Array) => {
    if (digest === 'task') return taskDigest(task, avs.request.encode(task.request), payload);
    return digest === 'response' ? keccak(payload) : toBytes(digest.call(avs, task, response));
  };
  return {
    describe: () => ({ name, version, schema }),

    onTaskRequest: guard(taskError, async (encoded) => {
      if (!avs.respond) throw new NotApplicable('this plugin observes');
      const responses = await avs.respond(convert.task(avs.request, encoded));
      return responses.map((response) => encode(avs.response, response, 'the response'));
    }),

    onSubmitTaskToLeader: guard(taskError, (encoded, payloads) => {
      const task = convert.task(avs.request, encoded);
      const keys = new Set<string>();
      return payloads.map((payload) => {
        const response = decodeCanonical(avs.response, payload, "the operator's own response");
        const key = keyOf(task, response);
        if (keys.has(key)) throw new Failure(`two responses have the key "${key}": give each its own key`);
        keys.add(key);
        const extension = avs.extension?.codec.encode(avs.extension.create(task, response)) ?? new Uint8Array();
        return { key: utf8(key), payload, digest: digestOf(task, response, payload), extension };
      });
    }),

    onLeaderProcessTaskResponse: guard(rejection, (encoded, { operatorId, payload, extension }) => {
      const task = convert.task(avs.request, encoded);
      const response = peerResponse(avs.response, payload, schema);
      const peer = { operatorId: toHex(operatorId), extension: peerExtension(avs.extension?.codec, extension) };
      // TypeScript allows any result in place of `void`. Ignoring `false` or a promise would accept every response.
      const verdict: unknown = avs.check?.(task, response, peer);
      if (verdict !== undefined) throw new TypeError('`check` must return nothing and not be async: throw a Rejection');
      return { taskIndex: task.index, key: utf8(keyOf(task, response)), digest: digestOf(task, response, payload) };
    }),
  };
}

function taskDigest({ service, index, referenceBlock }: Task<unknown>, request: Uint8Array, response: Uint8Array) {
  const words = new Uint8Array(6 * 32);
  const view = new DataView(words.buffer);
  view.setBigUint64(24, service.chainId);
  words.set(toBytes(service.serviceManager), 32 + 12);
  view.setUint32(2 * 32 + 28, index);
  words.set(keccak(request), 3 * 32);
  words.set(toBytes(referenceBlock.hash), 4 * 32);
  words.set(keccak(response), 5 * 32);
  return keccak(words);
}

function encode<T>(codec: Codec<T>, value: T, what: string): Uint8Array {
  try {
    return codec.encode(value);
  } catch (error) {
    throw error instanceof Malformed ? new Malformed(`${what} cannot be encoded: ${error.message}`) : error;
  }
}

function peerResponse<R>(codec: Codec<R>, payload: Uint8Array, schema: string): R {
  try {
    return decodeCanonical(codec, payload, 'the response');
  } catch (error) {
    if (error instanceof NonCanonical) throw new Rejection('non-canonical', error.message);
    throw new Rejection('malformed', `${messageOf(error)}; expected ${schema}`);
  }
}

function peerExtension<E>(codec: Codec<E> | undefined, bytes: Uint8Array): E | undefined {
  if (!bytes.length) return undefined;
  if (!codec) throw new Rejection('malformed-extension', 'the extension is not decodable: no bytes expected');
  try {
    return decodeCanonical(codec, bytes, 'the extension');
  } catch (error) {
    throw new Rejection('malformed-extension', messageOf(error));
  }
}

function observer<Q, R, O>(avs: Codecs<Q, R> & Observer<Q, R, O>): Observing {
  return {
    observe: guard(taskError, async (question) =>
      encode(avs.observation, await avs.observe(convert.question(avs.request, question)), 'the observation'),
    ),
    combine: guard(taskError, (task, observations) => {
      const seen = observations.flatMap((one) => {
        try {
          return [{ ...convert.operator(one), value: decodeCanonical(avs.observation, one.value), bytes: one.value }];
        } catch {
          // An error here would let one Byzantine operator halt the AVS.
          return [];
        }
      });
      const responses = avs.combine(convert.task(avs.request, task), seen);
      return responses.map((response) => encode(avs.response, response, 'the response'));
    }),
  };
}

function taskSource<Q>(request: Codec<Q>, source: Source<Q>): typeof WitSource {
  return {
    eventFilters: guard(undefined, (service) => {
      const filters = source.eventFilters?.(convert.service(service)) ?? [];
      return filters.map(({ address, topics0 }) => ({ address: toBytes(address), topics0: topics0.map(toBytes) }));
    }),
    onTrigger: guard(sourceError, (service, block, trigger) => {
      const plan = source.onTrigger?.(convert.trigger(trigger), convert.service(service), convert.block(block));
      return convert.plan(request, plan ?? { ignore: 'the plugin does not handle this trigger' });
    }),
  };
}

function events<Q>(request: Codec<Q>, source: Source<Q>): typeof WitEvents | undefined {
  const handle = source.onChainEvent?.bind(source);
  return handle && {
    onChainEvent: guard(sourceError, (service, block, chainId, event) =>
      convert.plan(request, handle(chainId, convert.event(event), convert.service(service), convert.block(block))),
    ),
  };
}

function taskSubmission<Q, R>(codecs: Codecs<Q, R>, submission: Submission<Q, R>): typeof WitSubmission {
  return {
    submit: guard(submissionError, (task, encoded, final, block): WitSubmission.Decision => {
      const certificates = encoded.map(({ key, payload, digest, quorums, proof }) => ({
        key: text.decode(key),
        response: decodeCanonical(codecs.response, payload, "a certificate's response"),
        digest: toHex(digest),
        quorums: [...quorums],
        proof: toHex(proof),
      }));
      const decision = submission.submit(convert.task(codecs.request, task), certificates, final, convert.block(block));
      if (decision === 'not-yet') return { tag: 'not-yet' };
      if ('fail' in decision) return { tag: 'fail', val: decision.fail };
      return { tag: 'submit', val: convert.transaction(decision.submit) };
    }),
    isAnswered: guard(submissionError, (task, block) =>
      submission.isAnswered(convert.task(codecs.request, task), convert.block(block)),
    ),
  };
}

function rotation(next: NonNullable<Options['rotation']>): typeof WitRotation {
  return {
    next: guard(undefined, (candidates, last, seed) => {
      const index = next(candidates.map(convert.operator), last && toHex(last), toHex(seed));
      return index in candidates ? index : 0;
    }),
  };
}

function operatorDirectory(directory: Directory): typeof WitDirectory {
  return {
    isRegisteredOperator: guard(directoryError, (service, block, operator) =>
      directory.isRegistered(toHex(operator), convert.service(service), convert.block(block)),
    ),
    fetchOperatorUrl: guard(directoryError, (service, block, operator) =>
      directory.url?.(toHex(operator), convert.service(service), convert.block(block)),
    ),
  };
}
