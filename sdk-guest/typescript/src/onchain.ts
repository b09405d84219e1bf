// Answers the questions of a contract that extends `AvsBase`: the event `Asked` creates a task, operators sign the
// contract's `digest`, and a transaction calls `answer`.

import * as abi from './abi.js';
import { type Address, type Hex, keccak256, toBytes, toHex } from './bytes.js';
import { type Codec, NonCanonical, decodeCanonical } from './codec.js';
import type { Observed } from './combine.js';
import type { Common, Options, Source } from './definition.js';
import { InvalidTask, messageOf } from './errors.js';
import { chain } from './host/chain.js';
import { type Plugin, plugin } from './plugin.js';
import type { EventLog, Question, Service, Transaction, Trigger } from './types.js';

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

const HEADER = {
  index: abi.uint(32),
  createdBlock: abi.uint(32),
  deadline: abi.uint(64),
  consumer: abi.address,
  callbackGas: abi.uint(32),
};
const QUESTION = abi.struct({ ...HEADER, request: abi.bytes });
const HASH = abi.fixedBytes(32);
const SIGNED = abi.struct({ chainId: abi.uint(256), service: abi.address, question: HASH, response: HASH });
const ASKED = abi.topic(`Asked(uint32,${QUESTION.canonical})`);
const answer = abi.call('answer', QUESTION, abi.bytes, abi.bytes);
const isAnswered = abi.call('isAnswered', HEADER.index);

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

/** A stated schema hash replaces the last four bytes of a question's hash. */
function withSchema(question: Hex, schema: string): Hex {
  return schema.includes(' // ') ? `0x${question.slice(2, -8)}${schema.slice(-8)}` : question;
}

function common<Q, R>(contract: Contract<Q, R>, hooks: Hooks): Common<Asked<Q>, R, unknown> {
  const questionOf = (asked: Asked<Q>) => ({ ...asked, request: toHex(contract.request.encode(asked.request)) });
  const { name, version, rotation, directory } = hooks;
  return {
    name,
    version,
    rotation,
    directory,
    schema: contract.schema,
    request: abi.struct<Asked<Q>>({ service: abi.address, ...HEADER, request: contract.request }),
    response: contract.response,
    digest: (task, response) => keccak256(SIGNED.encode({
      chainId: task.service.chainId,
      service: task.request.service,
      question: withSchema(keccak256(QUESTION.encode(questionOf(task.request))), contract.schema),
      response: keccak256(contract.response.encode(response)),
    })),
    source: source(contract.request, hooks),
    submission: {
      submit({ request }, [certificate]) {
        if (!certificate) return 'not-yet';
        const response = toHex(contract.response.encode(certificate.response));
        return { submit: { to: request.service, data: answer(questionOf(request), response, certificate.proof) } };
      },
      isAnswered: ({ request }) =>
        decodeCanonical(abi.bool, chain.call(request.service, isAnswered(request.index)), 'the result of isAnswered'),
    },
  };
}

function source<Q>(request: Codec<Q>, hooks: Hooks): Source<Asked<Q>> {
  const listed = (service: Service) => (hooks.contracts?.(service) ?? []).map((one) => abi.address.from(one));
  const watched = (contracts: Address[], service: Service) => (contracts.length ? contracts : [service.serviceManager]);
  return {
    eventFilters: (service) => watched(listed(service), service).map((address) => ({ address, topics0: [ASKED] })),
    onTrigger(trigger, service) {
      if (trigger.kind !== 'event') {
        const transact = hooks.ask?.(trigger, service);
        return transact ? { transact } : { ignore: "only the contract's questions create tasks" };
      }
      const contracts = listed(service);
      const { event } = trigger;
      if (!watched(contracts, service).includes(event.address)) {
        throw new InvalidTask(`the plugin does not answer the contract ${event.address}`);
      }
      const asked = decodeEvent(request, event);
      // Each contract counts from 0, so the cluster numbers the tasks of listed contracts.
      return { create: asked, index: contracts.length ? undefined : asked.index };
    },
  };
}

function decodeEvent<Q>(codec: Codec<Q>, { address, topics, data }: EventLog): Asked<Q> {
  if (topics.length !== 2 || topics[0] !== ASKED) throw new InvalidTask('the event is not Asked of AvsBase');
  try {
    const question = QUESTION.decode(data);
    const request = decodeCanonical(codec, toBytes(question.request), `the request of question ${question.index}`);
    return { ...question, service: address, request };
  } catch (error) {
    const cause = error instanceof NonCanonical ? 'a string has invalid UTF-8, or ' : '';
    throw new InvalidTask(`${messageOf(error)}: ${cause}the contract's types differ from the bindings`);
  }
}
