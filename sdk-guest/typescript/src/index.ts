export * as abi from './abi.js';
export { type Address, type Hex, keccak256, toBytes, toHex } from './bytes.js';
export { type Codec, decimal, decodeCanonical, raw, text } from './codec.js';
export { type Observed, majority, median, observationsHash, within } from './combine.js';
export type * from './definition.js';
export {
  ChainError, Failure, InvalidTask, Malformed, NotApplicable, Rejection, RetryAfter, StateFull,
} from './errors.js';
export { chain } from './host/chain.js';
export * as config from './host/config.js';
export * as http from './host/http.js';
export * as keyvalue from './host/keyvalue.js';
export * as log from './host/log.js';
export type { Chain } from './host/reader.js';
export * as secrets from './host/secrets.js';
export { sourceChain } from './host/source-chain.js';
export { type Asked, type Context, type Contract, type Logic, onchain } from './onchain.js';
export { type Plugin, plugin } from './plugin.js';
export { type Fold, type StateMap, sharedState } from './state.js';
export type * from './types.js';
