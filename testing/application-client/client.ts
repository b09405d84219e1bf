// Requests a task through a client that is generated from a node's OpenAPI document, and prints the result as JSON.
//
// Usage: node client.js URL API_KEY AVS PAYLOAD
// host/cli/tests/it/applications.rs generates `api.d.ts`, then lints, compiles and runs this file.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import createClient from "openapi-fetch";

import type { components, paths } from "./api.js";

type TaskResult = components["schemas"]["TaskResult"];

const WAIT_SECONDS = 10;
const RETRY_INTERVAL_MS = 2000;

const [baseUrl, key, avs, payload] = process.argv.slice(2);
const client = createClient<paths>({ baseUrl, headers: { Authorization: `Bearer ${key}` } });

async function requestTask(): Promise<TaskResult> {
  for (;;) {
    const { data, error, response } = await client.POST("/v1/avs/{avs}/tasks", {
      params: { path: { avs }, query: { wait: WAIT_SECONDS } },
      headers: { "Idempotency-Key": "the-only-task" },
      body: { payload },
    });
    if (data !== undefined) {
      return data;
    }
    // A node that has just started may have no leader yet.
    assert.equal(response.status, 503, JSON.stringify(error));
    await sleep(RETRY_INTERVAL_MS);
  }
}

async function getResult(index: number): Promise<TaskResult> {
  const { data, error } = await client.GET("/v1/avs/{avs}/results/{index}", {
    params: { path: { avs, index }, query: { wait: WAIT_SECONDS } },
  });
  assert.ok(data, JSON.stringify(error));
  return data;
}

let result = await requestTask();
while (result.state === "open") {
  result = await getResult(result.index);
}
assert.deepEqual(await getResult(result.index), result);
console.log(JSON.stringify(result));
