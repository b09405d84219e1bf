// The operator's values of the names that `avs.toml` lists under `secrets`.

import { open } from 'eigenshift:secrets/store@0.1.0';
import * as codec from '../codec.js';
import { callHost, failureOf, withResource } from './call.js';

export function get(name: string): Uint8Array {
  return callHost(() => withResource(open(name), (secret) => secret.reveal()), failureOf(`the secret "${name}"`));
}

/** Another name of `get`. */
export const bytes = get;

/** Without surrounding whitespace, such as the newline at the end of a file. */
export const text = (name: string): string => codec.text.decode(get(name)).trim();
