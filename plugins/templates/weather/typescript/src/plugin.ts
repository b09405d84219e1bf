// Each operator queries a web service with its own API key, and may get a different temperature. All sign the median.

import { InvalidTask, abi, decimal, http, median, onchain, secrets } from 'eigenshift';
import { contract } from './bindings.js';

/** The service's reply, in tenths of a degree Celsius. */
const Reading = abi.struct({ tenths: abi.int(16) });

export default onchain(contract, {
  observation: decimal(abi.int(16)),

  async observe({ station }) {
    const headers = { authorization: `Bearer ${secrets.text('api-key')}` };
    const reply = await http.send(`https://api.example.org/stations/${station}`, { headers });
    // Unlike other failures, this one is not retried.
    if (reply.status === 404) throw new InvalidTask(`the service has no station ${station}`);
    return Reading.from(reply.throwForStatus().json()).tenths;
  },

  combine: (_request, seen) => ({ tenths: median(seen, (tenths) => tenths) }),
});
