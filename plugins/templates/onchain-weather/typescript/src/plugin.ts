// The component's exports. The contract `Weather` asks for the temperature at a station. Each operator queries a web service
// with its own API key, and may get a different value. All sign the median, which goes to the contract.

import type { Descriptor } from 'eigenshift:avs/task-lifecycle@0.1.0';
import type { Observation, Question, Task, TaskError } from 'eigenshift:observation/observer@0.1.0';
import { type SecretError, open } from 'eigenshift:secrets/store@0.1.0';
import { reported, signing } from './callbacks.js';
import { SCHEMA, SERVICE_URL, observation, tenths } from './contract.js';
import { decoded, median } from './observations.js';
import { decodeRequest, encodeResponse } from './tasks.js';

export { taskSource, taskSubmission } from './callbacks.js';

function apiKey(): string {
  try {
    return new TextDecoder().decode(open('api-key').reveal()).trim();
  } catch (error) {
    const cause = (error as { payload?: SecretError }).payload;
    const why = cause?.tag === 'other' ? cause.val : (cause?.tag ?? error);
    throw { tag: 'other', val: `the secret "api-key" is not available: ${why}` } satisfies TaskError;
  }
}

export const observer = {
  observe: reported(async ({ request }: Question): Promise<Uint8Array> => {
    const [, , station] = decodeRequest(request);
    const headers = { authorization: `Bearer ${apiKey()}` };
    try {
      const reply = await fetch(`${SERVICE_URL}/stations/${station}`, { headers });
      if (reply.ok) return observation(await reply.text());
      if (reply.status !== 404) throw new Error(`status ${reply.status}`);
    } catch (error) {
      throw { tag: 'other', val: `the service sent no temperature: ${error}` } satisfies TaskError;
    }
    // Unlike `other`, this error is not retried.
    throw { tag: 'invalid-task', val: `the service has no station ${station}` } satisfies TaskError;
  }),

  combine: reported((task: Task, observations: Observation[]) => {
    decodeRequest(task.request);
    return [encodeResponse(task, median(decoded(observations, tenths), (value) => value))];
  }),
};

export const taskLifecycle = {
  describe: (): Descriptor => ({ name: 'onchain-weather', version: '0.1.0', schema: SCHEMA }),
  onTaskRequest(): never {
    throw { tag: 'not-applicable', val: 'this plugin observes' } satisfies TaskError;
  },
  ...signing,
};
