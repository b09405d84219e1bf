// Shared state: operators fold a contract's events into a map, and the contract keeps the map's Merkle root.

import type { EventLog as WitEventLog } from 'eigenshift:avs/types@0.1.0';
import * as abi from './abi.js';
import { toHex } from './bytes.js';
import { decodeCanonical } from './codec.js';
import * as convert from './convert.js';
import type { Options } from './definition.js';
import { Failure, Malformed, NotApplicable, StateFull, messageOf } from './errors.js';
import { guard, taskError } from './guard.js';
import { callHost } from './host/call.js';
import { chain } from './host/chain.js';
import { type Asked, type Contract, onchain } from './onchain.js';
import type { Plugin } from './plugin.js';
import type { EventLog, Service } from './types.js';

const MAX_PAGE_ENTRIES = 1000;

/** `eigenshift:state/store`. `tool.js` passes it in, so that only a plugin with state imports it or needs its WIT. */
export interface Store {
  get(key: Uint8Array): Uint8Array | undefined;
  set(key: Uint8Array, value: Uint8Array | undefined): void;
  scan(start: Uint8Array, limit: number): { key: Uint8Array; value: Uint8Array }[];
}

export interface StateTypes<K, V> {
  key: abi.Type<K>;
  value: abi.Type<V>;
}

/** The map that all operators share. It stores `abi.encode(key)` and `abi.encode(value)`, so values are copies. */
export class StateMap<K, V> implements Iterable<[K, V]> {
  private writes = 0;
  private lastWritten: Uint8Array = new Uint8Array();

  constructor(private readonly types: StateTypes<K, V>, private readonly store: Store) {}

  /** @throws Malformed if the stored value has another type. */
  get(key: K): V | undefined {
    const encoded = this.types.key.encode(key);
    const value = callHost(() => this.store.get(encoded), storeError);
    return value && decodeStored(this.types.value, value, encoded);
  }

  /** @throws StateFull, and leaves the map unchanged. */
  set(key: K, value: V): void {
    this.write(this.types.key.encode(key), this.types.value.encode(value));
  }

  /** Succeeds if the key does not exist. */
  delete(key: K): void {
    this.write(this.types.key.encode(key), undefined);
  }

  /** In the bytewise order of the encoded keys. The loop may change the map, and sees changes to later keys. */
  *[Symbol.iterator](): Generator<[K, V]> {
    let start = new Uint8Array();
    let limit = MAX_PAGE_ENTRIES;
    for (;;) {
      const page = callHost(() => this.store.scan(start, limit), storeError);
      if (!page.length) return;
      let used = 0;
      for (const { key, value } of page) {
        const before = this.writes;
        yield [decodeStored(this.types.key, key, key), decodeStored(this.types.value, value, key)];
        used++;
        // Unless the loop wrote only this entry, the rest of the page may be stale.
        const writes = this.writes - before;
        if (writes > 1 || (writes === 1 && toHex(this.lastWritten) !== toHex(key))) break;
      }
      start = Uint8Array.of(...page[used - 1].key, 0);
      // A loop that keeps discarding pages must not pay for full ones.
      limit = Math.min(2 * used, MAX_PAGE_ENTRIES);
    }
  }

  private write(key: Uint8Array, value: Uint8Array | undefined): void {
    callHost(() => this.store.set(key, value), storeError);
    this.writes++;
    this.lastWritten = key;
  }
}

function decodeStored<T>(type: abi.Type<T>, bytes: Uint8Array, key: Uint8Array): T {
  try {
    return decodeCanonical(type, bytes, type.canonical);
  } catch (error) {
    const fix = 'declare the types that wrote it, or reset the state';
    throw new Malformed(`the shared state's entry ${toHex(key)} has another type: ${fix} (${messageOf(error)})`);
  }
}

function storeError(error: 'access-denied' | 'invalid' | 'full'): Failure {
  if (error === 'full') return new StateFull();
  if (error === 'invalid') {
    return new Failure('a key of the shared state may have at most 256 bytes, and a value 16,384: store less');
  }
  return new Failure('no access to the shared state: list `state` in the imports of avs.toml, and use it in step');
}

export interface Fold<K, V> extends StateTypes<K, V> {
  /**
   * Applies the next events, in chain order. Must be deterministic, and must not depend on how the events are split
   * between calls. After an exception, the host discards the changes, and no event is consumed.
   * With `timestamps = true` under `[state]`, `chain.header(event.block.number)` has an event's timestamp.
   */
  step(events: EventLog[], state: StateMap<NoInfer<K>, NoInfer<V>>): void;
}

/** Implements `eigenshift:state/fold` on a store. */
export type FoldExport = (store: Store) => { step(events: WitEventLog[]): void };

function ask(_trigger: unknown, { serviceManager: to }: Service) {
  const isDue = decodeCanonical(abi.bool, chain.call(to, abi.call('isStepDue')()), 'the result of isStepDue');
  return isDue ? { to, data: abi.call('advance')() } : undefined;
}

function respond(): never {
  throw new NotApplicable('the host responds for a plugin with shared state: add the table [state] to avs.toml');
}

/** Defines the plugin of a contract that extends `AvsBase` and `SharedState`. `avs.toml` needs the table `[state]`. */
export function sharedState<Step, Checkpoint, K, V>(
  contract: Contract<Step, Checkpoint>,
  logic: Fold<K, V> & Options,
): Plugin<Asked<Step>, Checkpoint> & Fold<K, V> {
  const { key, value, name, version, rotation, directory } = logic;
  const base = onchain(contract, { name, version, rotation, directory, ask, respond });
  const step: Fold<K, V>['step'] = (events, state) => {
    // TypeScript allows a promise in place of `void`. The host would commit the map before the work is done.
    const result: unknown = logic.step(events, state);
    if (result instanceof Promise) throw new TypeError('`step` must not be async');
  };
  const fold: FoldExport = (store) => ({
    step: guard(taskError, (events) => step(events.map(convert.event), new StateMap(logic, store))),
  });
  return { ...base, key, value, step, exports: { ...base.exports, fold } };
}
