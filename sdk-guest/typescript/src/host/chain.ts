import { call, header, logs } from 'eigenshift:avs/chain@0.1.0';
import { type Chain, reader } from './reader.js';

/** The AVS's chain. `avs.toml` must list `chain` under `imports`. */
export const chain: Chain = reader({ call, header, logs });
