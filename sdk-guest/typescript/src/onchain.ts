// Answers the questions of a contract that extends `AvsBase`. The node turns them into tasks, computes the digest, and
// submits the answer. It does so only for a component that `eigenshift plugin build` has built.

import * as abi from './abi.js';
import { type Address, toHex } from './bytes.js';
import type { Codec } from './codec.js';
import type { Observed } from './combine.js';
import type { Common, Options, Source } from './definition.js';
import { Failure, Malformed, messageOf } from './errors.js';
import { type Plugin, plugin } from './plugin.js';
import type { Question, Service, Transaction, Trigger } from './types.js';

/** A contract's types. `src/bindings.ts` exports them as `contract`. */
export interface Contract<Request, Response> {
  request: abi.Type<Request>;
  response: abi.Type<Response>;
  /** If the contract states an `avsSchemaHash`, it follows the types after ` // `. */
  schema: string;
}

/** The request of a task: the contract's `Question`, decoded. */
export interface Asked<Request> {
  /** The contract that asked. */
  service: Address;
  index: number;
  createdBlock: number;
  /** The end of the response window, as Unix time in seconds. */
  deadline: bigint;
  consumer: Address;
  callbackGas: number;
  request: Request;
}

/** Equal on every operator. */
export interface Context extends Omit<Question<unknown>, 'request'> {
  question: Omit<Asked<unknown>, 'request'>;
}

interface Hooks extends Options {
  /** The contracts whose questions are answered. The default is the service manager. */
  contracts?(service: Service): Address[];
  /** Returns the transaction that asks a question for a timer or an administrator. By default, both are ignored. */
  ask?(trigger: Exclude<Trigger, { kind: 'event' }>, service: Service): Transaction | undefined;
}

interface Responder<Request, Response> {
  /** Does the AVS's work. All operators must get the same result. */
  respond(request: Request, context: Context): Response | Promise<Response>;
  observe?: undefined;
}

/** For operators that see different values. `avs.toml` needs the table `[observe]`. */
interface Observer<Request, Response, Observation> {
  observation: Codec<Observation>;
  observe(request: Request, context: Context): NoInfer<Observation> | Promise<NoInfer<Observation>>;
  /** Must be pure. `seen` has only canonically encoded values, but any of them may be malicious. */
  combine(request: Request, seen: Observed<Observation>[], context: Context): Response;
  respond?: undefined;
}

export type Logic<Request, Response, Observation = unknown> =
  Hooks & (Responder<Request, Response> | Observer<Request, Response, Observation>);

const ORIGIN = {
  service: abi.address,
  index: abi.uint(32),
  createdBlock: abi.uint(32),
  deadline: abi.uint(64),
  consumer: abi.address,
  callbackGas: abi.uint(32),
};

/** Defines the plugin of a contract that extends `AvsBase`. */
export function onchain<Request, Response, Observation>(
  contract: Contract<Request, Response>,
  logic: Logic<NoInfer<Request>, NoInfer<Response>, Observation>,
): Plugin<Asked<Request>, Response> {
  const shared = common(contract, logic);
  if (logic.respond) {
    return plugin({ ...shared, respond: async (task) => [await logic.respond(task.request.request, context(task))] });
  }
  return plugin({
    ...shared,
    observation: logic.observation,
    observe: (question) => logic.observe(question.request.request, context(question)),
    combine: (task, seen) => [logic.combine(task.request.request, seen, context(task))],
  });
}

function context({ request, service, referenceBlock, referenceTime }: Question<Asked<unknown>>): Context {
  return { question: request, service, referenceBlock, referenceTime };
}

/** Ends the callbacks that the host replaces in a component that `eigenshift plugin build` has marked. */
function unmarked(): never {
  throw new Failure('the node answers an AvsBase only for a plugin that `eigenshift plugin build` has built');
}

function common<Q, R>(contract: Contract<Q, R>, hooks: Hooks): Common<Asked<Q>, R, unknown> {
  const { name, version, rotation, directory } = hooks;
  return {
    name,
    version,
    rotation,
    directory,
    schema: contract.schema,
    request: asked(contract.request),
    response: contract.response,
    digest: unmarked,
    source: source(hooks),
  };
}

/**
 * Accepts only the canonical encoding. The host copies the contract's bytes without knowing their types, and operators
 * sign those bytes, so the plugin must not answer a lossy reading of them.
 */
function asked<Q>(request: abi.Type<Q>): Codec<Asked<Q>> {
  const type = abi.struct<Asked<Q>>({ ...ORIGIN, request });
  const fix = 'the contract must pass abi.encode of the request in its event Schema, and strings must be valid UTF-8';
  return {
    schema: type.schema,
    encode: (value) => type.encode(value),
    decode(bytes) {
      try {
        const value = type.decode(bytes);
        if (toHex(type.encode(value)) === toHex(bytes)) return value;
      } catch (error) {
        throw new Malformed(`${messageOf(error)}; ${fix}`);
      }
      throw new Malformed(`its encoding is not canonical; ${fix}`);
    },
  };
}

function source<Q>(hooks: Hooks): Source<Q> {
  return {
    // The host supplies the topic, and the service manager in place of an empty list.
    eventFilters: (service) =>
      (hooks.contracts?.(service) ?? []).map((one) => ({ address: abi.address.from(one), topics0: [] })),
    onTrigger(trigger, service) {
      if (trigger.kind === 'event') return unmarked();
      const transact = hooks.ask?.(trigger, service);
      return transact ? { transact } : { ignore: "only the contract's questions create tasks" };
    },
  };
}
