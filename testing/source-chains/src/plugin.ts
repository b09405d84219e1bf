// Reports the state of a vault on a source chain after each deposit.

import type { ChainError } from 'eigenshift:avs/chain@0.1.0';
import type { AggregateKey, Descriptor, PeerResponse, Signable } from 'eigenshift:avs/task-lifecycle@0.1.0';
import type { EventFilter, Plan } from 'eigenshift:avs/task-source@0.1.0';
import type { BlockId, EventLog, Service, Task, TaskError } from 'eigenshift:avs/types@0.1.0';
import { call, header, logs } from 'eigenshift:chains/reader@0.1.0';
import { keccak256 } from './keccak.js';

const SCHEMA =
  '(uint64 chainId, address vault, uint64 blockNumber, bytes32 txHash, uint32 logIndex) -> ' +
  '(uint256 assets, uint64 events, uint64 time, uint64 anchor)';
const KEY = new TextEncoder().encode('0');
const TOTAL_ASSETS = keccak256(new TextEncoder().encode('totalAssets()')).slice(0, 4);

const unsigned = (bytes: Uint8Array) => bytes.reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n);
const word = (value: bigint) => Array.from({ length: 32 }, (_, i) => Number((value >> BigInt(248 - 8 * i)) & 0xffn));
const encode = (...values: bigint[]) => Uint8Array.from(values.flatMap(word));
const digest = (task: Task, payload: Uint8Array) => keccak256(Uint8Array.of(...task.request, ...payload));

export const events = {
  onChainEvent(_service: Service, _block: BlockId, chainId: bigint, event: EventLog): Plan {
    if (unsigned(event.data) === 0n) return { tag: 'ignore', val: 'nothing was deposited' };
    const { address, block, transactionHash, logIndex } = event;
    const request = encode(chainId, unsigned(address), block.number, unsigned(transactionHash), BigInt(logIndex));
    return { tag: 'create', val: { index: undefined, request, keysExpected: 1 } };
  },
};

export const taskSource = {
  eventFilters: (): EventFilter[] => [],
  onTrigger: (): Plan => ({ tag: 'ignore', val: 'only deposits create tasks' }),
};

function report(chainId: bigint, vault: Uint8Array, block: bigint): Uint8Array {
  try {
    const time = header(chainId, block).timestamp;
    const anchor = header(chainId, undefined).block.number;
    const found = logs(chainId, vault, [], block, block);
    const assets = call(chainId, vault, TOTAL_ASSETS, undefined);
    return encode(unsigned(assets), BigInt(found.length), time, anchor);
  } catch (error) {
    // The bindings attach the error of an import to their exception.
    const cause = (error as { payload?: ChainError }).payload;
    if (!cause) throw error;
    if (cause.tag === 'unavailable' || cause.tag === 'unknown-block') throw { tag: 'retry-after-ms', val: 1000 } satisfies TaskError;
    if (cause.tag === 'reverted') throw { tag: 'invalid-task', val: 'the contract is not a vault' } satisfies TaskError;
    throw { tag: 'other', val: `the chain read failed: ${cause.tag}` } satisfies TaskError;
  }
}

export const taskLifecycle = {
  describe: (): Descriptor => ({ name: 'deposits', version: '0.1.0', schema: SCHEMA }),
  onTaskRequest: ({ request }: Task) => [
    report(unsigned(request.slice(0, 32)), request.slice(44, 64), unsigned(request.slice(64, 96))),
  ],
  onSubmitTaskToLeader: (task: Task, responses: Uint8Array[]): Signable[] =>
    responses.map((payload) => ({ key: KEY, payload, digest: digest(task, payload), extension: new Uint8Array() })),
  onLeaderProcessTaskResponse: (task: Task, { payload }: PeerResponse): AggregateKey =>
    ({ taskIndex: task.index, key: KEY, digest: digest(task, payload) }),
};
