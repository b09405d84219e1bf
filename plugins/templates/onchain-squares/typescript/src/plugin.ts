// The component's exports. They answer the questions of the contract `Squares` with `work` in `contract.ts`.

import type { Descriptor, Task } from 'eigenshift:avs/task-lifecycle@0.1.0';
import { reported, signing } from './callbacks.js';
import { SCHEMA, work } from './contract.js';
import { decodeRequest, encodeResponse } from './tasks.js';

export { taskSource, taskSubmission } from './callbacks.js';

export const taskLifecycle = {
  describe: (): Descriptor => ({ name: 'onchain-squares', version: '0.1.0', schema: SCHEMA }),
  onTaskRequest: reported((task: Task) => [encodeResponse(task, work(decodeRequest(task.request)))]),
  ...signing,
};
