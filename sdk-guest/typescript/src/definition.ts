// What an author passes to `plugin`. Only `respond` and `observe` may be `async` or use HTTP, secrets and state.

import type { Address, Hex } from './bytes.js';
import type { Codec } from './codec.js';
import type { Observed } from './combine.js';
import type {
  BlockId, Certificate, Decision, EventFilter, EventLog, Operator, Peer, Plan, Question, Service, Task, Trigger,
} from './types.js';

export type Definition<Request, Response, Observation = unknown, Extension = unknown> =
  Common<Request, Response, Extension> &
  (Responder<NoInfer<Request>, NoInfer<Response>> | Observer<NoInfer<Request>, NoInfer<Response>, Observation>);

/** For operators that all get the same result. */
export interface Responder<Request, Response> {
  /** Does the AVS's work. Returns at most `keys-per-task` responses. */
  respond(task: Task<Request>): Response[] | Promise<Response[]>;
  observe?: undefined;
}

/** For operators that see different values. `avs.toml` needs the table `[observe]`. */
export interface Observer<Request, Response, Observation> {
  observation: Codec<Observation>;
  observe(question: Question<Request>): NoInfer<Observation> | Promise<NoInfer<Observation>>;
  /** Must be pure. `seen` has only canonically encoded values, but any of them may be malicious. */
  combine(task: Task<Request>, seen: Observed<Observation>[]): Response[];
  respond?: undefined;
}

/** Every node calls `key`, `digest`, `extension` and `check`, so they must be pure. */
export interface Common<Request, Response, Extension> extends Options {
  request: Codec<Request>;
  response: Codec<Response>;
  /** Describes both encodings. The default is made of the codecs' schemas. */
  schema?: string;
  /** The subject of a response: 1 to 64 bytes, and different for each response to a task. The default is `'0'`. */
  key?(task: Task<Request>, response: Response): string;
  /**
   * What operators sign. Write `'task'`, unless a contract computes another digest.
   *
   * - `'task'` binds the response to its whole task, and `eigenshift task verify` checks it without the plugin. It is
   *   `keccak256(abi.encode(block.chainid, serviceManager, index, keccak256(request), blockHash, keccak256(response)))`,
   *   with the encoded request and response, and the hash of the reference block.
   * - `'response'` is `keccak256(response)`. Its signature is valid for other questions, too.
   * - A function must cover chain id, contract, task index and request.
   */
  digest: 'task' | 'response' | ((task: Task<NoInfer<Request>>, response: NoInfer<Response>) => Hex);
  /** Unsigned data that goes to the aggregator with each response. */
  extension?: { codec: Codec<Extension>; create(task: Task<Request>, response: Response): Extension };
  /** Throws a `Rejection` for an invalid response, which may come from a malicious operator. */
  check?(task: Task<Request>, response: Response, peer: Peer<Extension>): void;
  source?: Source<NoInfer<Request>>;
  submission?: Submission<Request, Response>;
}

export interface Options {
  /** The default is in `package.json`. */
  name?: string;
  /** The default is in `package.json`. */
  version?: string;
  /** Returns the index of the next leader, if `rotation-order` is `plugin`. Must be pure. Out of range counts as 0. */
  rotation?(candidates: Operator[], last: Hex | undefined, seed: Hex): number;
  directory?: Directory;
}

/** Creates tasks. Every operator repeats these calls to check a task's origin, so all must get the same plan. */
export interface Source<Request> {
  eventFilters?(service: Service): EventFilter[];
  /** Chain reads return the state at `block`. Without this function, triggers are ignored. */
  onTrigger?(trigger: Trigger, service: Service, block: BlockId): Plan<Request>;
  /** Handles an event of a source chain. The plan must be `ignore`, or `create` without an index. */
  onChainEvent?(chainId: bigint, event: EventLog, service: Service, block: BlockId): Plan<Request>;
}

/** Writes results to the chain. Chain reads return the state at `block`, the newest one. */
export interface Submission<Request, Response> {
  /** Do not wait for more certificates if `final` is true. */
  submit(task: Task<Request>, certificates: Certificate<Response>[], final: boolean, block: BlockId): Decision;
  isAnswered(task: Task<Request>, block: BlockId): boolean;
}

/** Replaces the AVS's registry contract as the list of operators. */
export interface Directory {
  isRegistered(operator: Address, service: Service, block: BlockId): boolean;
  url?(operator: Address, service: Service, block: BlockId): string | undefined;
}
