// Agree on a temperature. Each operator queries a service and may get a different value. All sign the median.

import { Rejection, abi, decimal, http, median, plugin } from 'eigenshift';

/** Tenths of a degree Celsius. */
const Tenths = decimal(abi.int(16));

export default plugin({
  request: abi.struct({ station: abi.uint(32) }),
  response: abi.struct({ taskIndex: abi.uint(32), tenths: abi.int(16) }),
  // Operators sign the response together with its task.
  digest: 'task',
  observation: Tenths,

  async observe({ request }) {
    const reply = await http.get(`https://api.example.org/stations/${request.station}`);
    return Tenths.decode(reply.body);
  },

  combine: (task, seen) => [{ taskIndex: task.index, tenths: median(seen, (tenths) => tenths) }],

  // The response may come from a malicious operator.
  check(task, { taskIndex }) {
    if (taskIndex !== task.index) throw new Rejection('wrong-task', `the response is for task ${taskIndex}`);
  },
});
