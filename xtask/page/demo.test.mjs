// A healthy cluster: the real demo, which loses one of its four operators and keeps answering.
import assert from "node:assert/strict";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import { PHONE, withTab } from "./browser.mjs";
import { startDemo } from "./processes.mjs";

const TASKS = Number(process.env.PAGE_DEMO_TASKS ?? 8);
const LAST_ROW = `tr[data-task="${TASKS - 1}"][data-state="answered"]`;

export async function testDemo(context) {
  const demo = startDemo(context, "demo", ["--tasks", String(TASKS), "--every", "1s"]);
  const [, killed] = await demo.says(/operator (\d+), the leader, is killed/);
  const dead = await demo.operator(killed);
  const { url } = await demo.operator(killed === "1" ? 2 : 1);
  await demo.says(/until Ctrl-C/);

  await context.test("the dashboard says that questions are being answered", () =>
    withTab(url, {}, async (tab) => {
      await tab.has(LAST_ROW);
      await tab.has('.banner[data-tone="good"]');
      await tab.has(`#operators .unhealthy[data-node="${dead.node}"]`);
      await tab.shows(".stats", "3 of 4");
      await tab.click('#activity [data-value="5m"]');
      await tab.shows("#activity", "per 5 s", /[1-9]\d* in total/);
      await tab.picture("page", { fullPage: false });
      assert.match(await tab.page.title(), /answer.* · price-oracle$/i);
      assert.deepEqual(await tab.all("#incidents"), []);
      await tab.picture("healthy-dark", { scheme: "dark" });
    }),
  );

  await context.test("a search finds a question by its transaction, and its view tells the story", () =>
    withTab(url, {}, async (tab) => {
      await tab.has(LAST_ROW);
      const [tx] = await tab.all(`${LAST_ROW} .hex`, "title");
      await tab.page.type("#questions input", tx.slice(0, 14));
      await tab.shows(".pager", "1–1 of 1");
      await tab.shows(`${LAST_ROW} .values`, /source "\w+", price \d+/);
      await tab.click(`${LAST_ROW} a`);
      await tab.shows("h1", "is answered");
      await tab.shows("#outcomes", "3 of 4 signed");
      await tab.shows("#payloads", /source "ecb", price \d+/);
      await tab.shows("#facts", /Answer's transaction 0x[0-9a-f]{64}/);
      await tab.shows("#replay", `eigenshift plugin test --rpc URL --tx ${tx}`);
      await tab.picture("answered");
      await tab.go(`#/avs/price-oracle/questions/0x${"0".repeat(64)}`);
      await tab.shows("h1", "does not know the question");
    }),
  );

  await context.test("it fits a phone", () =>
    withTab(url, { viewport: PHONE }, async (tab) => {
      await tab.has(LAST_ROW);
      await tab.has("figure");
      await tab.picture("healthy-phone");
    }),
  );

  const metrics = await fetch(`${url}/metrics`);
  await writeFile(join(process.env.PAGE_OUTPUT, "metrics.txt"), await metrics.text());
  assert.equal(await demo.stop("SIGINT"), 0);
}
