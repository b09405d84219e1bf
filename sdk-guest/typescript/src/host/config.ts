// The keys that `avs.toml` declares under `[config]`. Pure callbacks see only their defaults.

import * as store from 'wasi:config/store@0.2.0-rc.1';
import { Failure } from '../errors.js';
import { callHost, failureOf } from './call.js';

export const get = (key: string): string | undefined => callHost(() => store.get(key), failureOf('config'));

export const all = (): Map<string, string> => new Map(callHost(() => store.getAll(), failureOf('config')));

/** @throws Failure if the key has no value. */
export function required(key: string): string {
  const value = get(key);
  if (value === undefined) throw new Failure(`config: "${key}" has no value: set it, or add a default to avs.toml`);
  return value;
}

export { required as require };
