// Tests the page in Chromium, and writes pictures of it and a node's metrics. `xtask/src/page.rs` sets the environment.
//
// node test.mjs [demo] [states] [cluster] [map]
//
// EIGENSHIFT, EIGENSHIFT_COMPONENTS, ANVIL, PAGE_KEYS   the program, its plugins, the chain, and the example's keys
// PAGE_OUTPUT       the folder for the results
// PAGE_DEMO_TASKS   optional: the length of the demo
// PAGE_SOURCE       optional: a folder whose files replace the embedded page, to try a change without a build
import { test } from "node:test";

import { launch } from "./browser.mjs";
import { testCluster } from "./cluster.test.mjs";
import { testDemo } from "./demo.test.mjs";
import { testMap } from "./map.test.mjs";
import { testStates } from "./states.test.mjs";

const SUITES = { demo: testDemo, states: testStates, cluster: testCluster, map: testMap };
const names = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(SUITES);

await test("the page", async (context) => {
  const browser = await launch();
  context.after(() => browser.close());
  for (const name of names) await context.test(name, SUITES[name]);
});
