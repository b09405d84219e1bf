import type * as wit from 'eigenshift:avs/chain@0.1.0';
import { type Address, type Hex, toBytes, toHex } from '../bytes.js';
import * as convert from '../convert.js';
import { ChainError } from '../errors.js';
import type { BlockHeader, EventLog } from '../types.js';
import { callHost } from './call.js';

/** Reads a chain, or throws a `ChainError`. The block `at` defaults to the callback's, and cannot be above it. */
export interface Chain {
  call(to: Address, data: Uint8Array, at?: bigint): Uint8Array;
  /** The range is inclusive, and has at most 1,000 blocks. An empty `topics0` allows every topic. */
  logs(address: Address, topics0: Hex[], start: bigint, end: bigint): EventLog[];
  header(at?: bigint): BlockHeader;
}

export function reader(host: typeof wit): Chain {
  const number = (block: bigint) => convert.UINT64.from(block);
  return {
    call: (to, data, at) => callHost(() => host.call(toBytes(to), data, at && number(at)), chainError),
    logs(address, topics0, start, end) {
      const read = () => host.logs(toBytes(address), topics0.map(toBytes), number(start), number(end));
      return callHost(read, chainError).map(convert.event);
    },
    header(at) {
      const { block, timestamp } = callHost(() => host.header(at && number(at)), chainError);
      return { block: convert.block(block), timestamp };
    },
  };
}

function chainError(error: wit.ChainError): ChainError {
  switch (error.tag) {
    case 'access-denied':
      return new ChainError(
        error.tag,
        'chain reads are not allowed here: list `chain` in the imports of avs.toml, or a source chain under ' +
          '[[chain]], and read in another callback',
      );
    case 'reverted':
      return new ChainError(error.tag, `the contract reverted with ${toHex(error.val)}`, toHex(error.val));
    case 'unknown-block':
      return new ChainError(error.tag, 'the block is unknown or above the block of the call');
    default:
      return new ChainError(error.tag, `the chain read failed: ${error.val}`);
  }
}
