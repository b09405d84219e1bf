// The path of a question: a transaction calls `ask`, the event `Asked` creates a task, operators sign a response, and a
// transaction calls `answer`. This file makes no host calls, so its tests run without a host.
//
// To report an error to the host, a callback throws a value of the WIT package, such as `{ tag: 'invalid-task', ... }`.
// Any other exception ends the call as a trap.

import type { AggregateKey, PeerResponse, Rejection, Signable, TaskError } from 'eigenshift:avs/task-lifecycle@0.1.0';
import type { EventFilter, Plan, SourceError, Trigger } from 'eigenshift:avs/task-source@0.1.0';
import type { Certificate, Decision, SubmissionError } from 'eigenshift:avs/task-submission@0.1.0';
import type { BlockId, EventLog, Service, Task, Transaction } from 'eigenshift:avs/types@0.1.0';
import { AbiError, type Integer, calldata, decode, encode, fits, signatureHash, unsigned } from './abi.js';
import { QUESTION, QUESTION_ADVICE, REQUEST, RESPONSE, SCHEMA, timerQuestion } from './contract.js';
import { keccak256 } from './keccak.js';

const ASK = `ask(${QUESTION})`;
const ASKED = signatureHash(`Asked(uint32,(${REQUEST.join()}))`);
const ANSWER = `answer((${REQUEST.join()}),(${RESPONSE.join()}),bytes)`;

/** The response key. A task has one response, so there is one key. */
const KEY = new TextEncoder().encode('0');

type HostError = TaskError | SourceError | SubmissionError | Rejection;

/** Decodes `bytes`, or throws the error that `refusal` makes of the reason. */
function decodeOr(bytes: Uint8Array, types: Integer[], refusal: (why: string) => HostError): bigint[] {
  try {
    return decode(bytes, types);
  } catch (error) {
    throw error instanceof AbiError ? refusal(error.message) : error;
  }
}

/** Returns the fields of a task's request. */
export const decodeRequest = (request: Uint8Array) =>
  decodeOr(request, REQUEST, (why) => ({ tag: 'invalid-task', val: `the request is ${why}` }));

/** Returns the response to a task. `results` are the fields after the task's index. */
export const encodeResponse = (task: Task, ...results: bigint[]) => encode(BigInt(task.index), ...results);

/** The same digest as the contract's function `digest`. */
function digest({ chainId, serviceManager }: Service, request: bigint[], response: bigint[]): Uint8Array {
  const requestHash = unsigned(keccak256(encode(...request)));
  return keccak256(encode(chainId, unsigned(serviceManager), requestHash, ...response));
}

const transaction = (service: Service, data: Uint8Array): Transaction =>
  ({ to: service.serviceManager, data, value: encode(0n) });

/** Adds the key, digest and extension to each of this operator's responses, for the host to sign. */
export function onSubmitTaskToLeader(task: Task, responses: Uint8Array[]): Signable[] {
  const request = decodeRequest(task.request);
  const duplicateKey = 'two responses have the key "0": give each its own key';
  if (responses.length > 1) throw { tag: 'other', val: duplicateKey } satisfies TaskError;
  return responses.map((payload) => {
    const response = decodeOr(payload, RESPONSE, (why) => ({ tag: 'other', val: `the operator's own response is ${why}` }));
    return { key: KEY, payload, digest: digest(task.service, request, response), extension: new Uint8Array() };
  });
}

/** Checks the response of any operator. Each response has only one valid encoding. */
export function onLeaderProcessTaskResponse(task: Task, { payload, extension }: PeerResponse): AggregateKey {
  const rejection = (code: string, message: string): Rejection => ({ code, message });
  const request = decodeOr(task.request, REQUEST, (why) => rejection('invalid-task', `the request is ${why}`));
  const response = decodeOr(payload, RESPONSE, (why) => rejection('malformed', `the response is ${why}; expected ${SCHEMA}`));
  if (payload.length !== 32 * RESPONSE.length) throw rejection('non-canonical', 'the response is not in its canonical encoding');
  if (extension.length) throw rejection('malformed-extension', 'the extension is not decodable: no bytes expected');
  if (response[0] !== BigInt(task.index)) throw rejection('wrong-task', `the response is for task ${response[0]}`);
  return { taskIndex: task.index, key: KEY, digest: digest(task.service, request, response) };
}

export const eventFilters = (service: Service): EventFilter[] => [{ address: service.serviceManager, topics0: [ASKED] }];

export function onTrigger(service: Service, _block: BlockId, trigger: Trigger): Plan {
  if (trigger.tag === 'event') return taskFromEvent(trigger.val);
  const question = trigger.tag === 'timer' ? timerQuestion(trigger.val[1]) : parseQuestion(trigger.val);
  return { tag: 'transact', val: transaction(service, calldata(ASK, [question])) };
}

/** Reads the decimal number that an administrator sent. */
function parseQuestion(bytes: Uint8Array): bigint {
  const text = new TextDecoder().decode(bytes).trim();
  // No more digits than a uint256 has: parsing a long number would exhaust the fuel.
  if (/^\d{1,78}$/.test(text) && fits(BigInt(text), QUESTION)) return BigInt(text);
  throw { tag: 'invalid-trigger', val: QUESTION_ADVICE } satisfies SourceError;
}

function taskFromEvent({ topics, data }: EventLog): Plan {
  const invalid = (): SourceError => ({ tag: 'invalid-trigger', val: 'the event does not have the fields of Asked' });
  if (topics.length !== 2 || topics[0].join() !== ASKED.join()) throw invalid();
  const [index] = decodeOr(topics[1], ['uint32'], invalid);
  const request = encode(...decodeOr(data, REQUEST, invalid));
  return { tag: 'create', val: { index: Number(index), request, keysExpected: 1 } };
}

const submissionError = (what: string) => (why: string): SubmissionError => ({ tag: 'other', val: `${what} is ${why}` });

export function submit(task: Task, certificates: Certificate[]): Decision {
  if (!certificates.length) return { tag: 'not-yet' };
  const [{ payload, proof }] = certificates;
  const request = decodeOr(task.request, REQUEST, submissionError('the request'));
  const response = decodeOr(payload, RESPONSE, submissionError("a certificate's response"));
  return { tag: 'submit', val: transaction(task.service, calldata(ANSWER, [...request, ...response], proof)) };
}

/** Asks the contract through `call` whether the task has an answer. */
export function isAnswered(task: Task, call: (to: Uint8Array, data: Uint8Array) => Uint8Array): boolean {
  const returned = call(task.service.serviceManager, calldata('isAnswered(uint32)', [BigInt(task.index)]));
  return decodeOr(returned, ['uint1'], submissionError("the contract's result"))[0] === 1n;
}
