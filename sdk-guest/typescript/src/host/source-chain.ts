import { call, header, logs } from 'eigenshift:chains/reader@0.1.0';
import { UINT64 } from '../convert.js';
import { type Chain, reader } from './reader.js';

/** A chain that `avs.toml` lists under `[[chain]]`. It is read at its anchor, which is equal on every operator. */
export function sourceChain(chainId: bigint): Chain {
  const id = UINT64.from(chainId);
  return reader({
    call: (to, data, at) => call(id, to, data, at),
    logs: (address, topics0, start, end) => logs(id, address, topics0, start, end),
    header: (at) => header(id, at),
  });
}
