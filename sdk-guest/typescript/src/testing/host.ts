// The host's interfaces for native tests. `tool.js` resolves their imports to `interfaces`.

import type * as WitChain from 'eigenshift:avs/chain@0.1.0';
import type * as WitLog from 'eigenshift:avs/log@0.1.0';
import type * as WitReader from 'eigenshift:chains/reader@0.1.0';
import { int } from '../abi.js';
import { toBytes, toHex, utf8 } from '../bytes.js';
import { decimal } from '../codec.js';
import type { Chain } from '../host/reader.js';
import type { BlockId, EventLog } from '../types.js';

export interface HostOptions {
  config?: Record<string, string>;
  secrets?: Record<string, string>;
  /** Replies to the plugin's requests. No request reaches the network. */
  http?(request: Request): Response | Promise<Response>;
  /** A missing function denies access. To simulate another error, throw a `ChainError`. */
  chain?: Partial<Chain>;
  /** By chain id. */
  sourceChains?: Record<string, Partial<Chain>>;
}

export interface Host extends HostOptions {
  state: Map<string, Uint8Array>;
  log: { level: WitLog.Level; message: string }[];
}

let host: Host;
useHost();

/** Replaces the host for the rest of the test file. Its state and its log start empty. */
export function useHost(options: HostOptions = {}): Host {
  host = { ...options, state: new Map(), log: [] };
  globalThis.fetch = async (url, init) => {
    if (!host.http) throw new TypeError('the test host has no web service: pass `http` to `useHost`');
    return host.http(new Request(url, init));
  };
  return host;
}

/** A component's bindings run in another realm, so their exceptions are not instances of `Error` either. */
function fail(tag: string): never {
  throw { payload: { tag } };
}

export const witBlock = ({ number, hash }: BlockId): WitChain.BlockId => ({ number, hash: toBytes(hash) });

export const witEvent = (event: EventLog): WitChain.EventLog => ({
  ...event,
  address: toBytes(event.address),
  topics: event.topics.map(toBytes),
  block: witBlock(event.block),
  transactionHash: toBytes(event.transactionHash),
});

function reader(chain: () => Partial<Chain> | undefined): typeof WitChain {
  return {
    call: (to, data, at) => chain()?.call?.(toHex(to), data, at) ?? fail('access-denied'),
    logs: (address, topics0, start, end) =>
      chain()?.logs?.(toHex(address), topics0.map(toHex), start, end).map(witEvent) ?? fail('access-denied'),
    header(at) {
      const { block, timestamp } = chain()?.header?.(at) ?? fail('access-denied');
      return { block: witBlock(block), timestamp };
    },
  };
}

const source = (id: bigint) => reader(() => host.sourceChains?.[`${id}`]);

export const interfaces = {
  'eigenshift:avs/chain@0.1.0': reader(() => host.chain),
  'eigenshift:chains/reader@0.1.0': {
    call: (id, ...rest) => source(id).call(...rest),
    logs: (id, ...rest) => source(id).logs(...rest),
    header: (id, at) => source(id).header(at),
  } satisfies typeof WitReader,
  'eigenshift:avs/log@0.1.0': { emit: (level, message) => host.log.push({ level, message }) } satisfies typeof WitLog,
  'eigenshift:secrets/store@0.1.0': {
    open: (name: string) => ({ reveal: () => utf8(host.secrets?.[name] ?? fail('no-such-secret')) }),
  },
  'wasi:config/store@0.2.0-rc.1': {
    get: (key: string) => host.config?.[key],
    getAll: () => Object.entries(host.config ?? {}),
  },
  'wasi:keyvalue/store@0.2.0-draft2': { open: () => host.state },
  'wasi:keyvalue/atomics@0.2.0-draft2': {
    increment(state: Host['state'], key: string, by: bigint): bigint {
      const counter = decimal(int(64));
      const value = counter.decode(state.get(key) ?? utf8('0')) + by;
      state.set(key, counter.encode(value));
      return value;
    },
  },
};
