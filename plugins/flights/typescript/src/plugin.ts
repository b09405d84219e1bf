// Looks up the delay of each leg of a claim.

import { Failure, InvalidTask, abi, config, http, onchain, secrets } from 'eigenshift';
import { type Verdict, contract } from './bindings.js';

/** A cancelled flight has no arrival, and counts as a day late. */
const CANCELLED_MINUTES = 1440;

const Arrival = abi.struct({ delay: abi.uint(32) });

export default onchain(contract, {
  async respond({ legs }) {
    const service = config.required('service');
    const headers = { 'x-api-key': secrets.text('api-key') };
    const verdict: Verdict = { delays: [], note: '' };
    for (const { flight } of legs) {
      if (!/^[A-Za-z0-9-]{1,16}$/.test(flight)) throw new InvalidTask('invalid flight number');
      const reply = await http.send(`${service}/flights/${flight}`, { headers });
      if (reply.status !== 200) throw new Failure(`flight ${flight}: status ${reply.status}`);
      const body = reply.json();
      if (!(body instanceof Object) || Array.isArray(body)) throw new Failure(`flight ${flight}: invalid reply`);
      const { arrival = null, note = '' } = body as Record<string, unknown>;
      verdict.delays.push(arrival === null ? CANCELLED_MINUTES : Arrival.from(arrival).delay);
      verdict.note += abi.string.from(note);
    }
    return verdict;
  },
});
