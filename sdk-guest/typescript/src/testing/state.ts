// Shared state for native tests.

import { type Hex, toBytes, toHex } from '../bytes.js';
import { StateMap, type StateTypes, type Store } from '../state.js';

const MAX_KEY_BYTES = 256;
const MAX_VALUE_BYTES = 16_384;
const MAX_KEYS = 250_000;

/** The host's side of the map. It is full at `maxKeys`, whatever the size of the entries. */
export function memoryStore(maxKeys = MAX_KEYS): Store {
  const entries = new Map<Hex, Uint8Array>();
  const checked = (key: Uint8Array, value?: Uint8Array) => {
    const fits = key.length > 0 && key.length <= MAX_KEY_BYTES && (value?.length ?? 0) <= MAX_VALUE_BYTES;
    if (!fits) throw { payload: 'invalid' };
    return toHex(key);
  };
  return {
    get: (key) => entries.get(checked(key)),
    set(key, value) {
      const hex = checked(key, value);
      if (!value) entries.delete(hex);
      else if (entries.has(hex) || entries.size < maxKeys) entries.set(hex, value);
      else throw { payload: 'full' };
    },
    scan(start, limit) {
      const first = toHex(start);
      const found = [...entries].filter(([key]) => key >= first).sort(([a], [b]) => (a < b ? -1 : 1));
      return found.slice(0, limit).map(([key, value]) => ({ key: toBytes(key), value }));
    },
  };
}

/** Returns an empty map for `plugin.step`: `memoryState(plugin)`. Unlike the host, it keeps a failed step's changes. */
export function memoryState<K, V>(types: StateTypes<K, V>, options: { maxKeys?: number } = {}): StateMap<K, V> {
  return new StateMap(types, memoryStore(options.maxKeys));
}
