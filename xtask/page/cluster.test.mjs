// Real nodes in their own processes: an activation, an incident, and an operator with ten AVSs.
import assert from "node:assert/strict";

import { PHONE, until, withTab } from "./browser.mjs";
import { ORACLE, query, startCluster } from "./processes.mjs";

const IDLE_AVSS = ["bridge", "coprocessor", "flights", "keeper", "lottery", "rollup", "squares", "weather"];

export async function testCluster(context) {
  const { nodes, token, command, configure, deploy } = await startCluster(context);
  const [first] = nodes;
  const ask = (...args) => command("task", "send", "--avs", ORACLE, ...args);
  await ask("EUR/USD");

  await context.test("an activation appears in the charts, and starts a trial", () =>
    withTab(first.url, {}, async (tab) => {
      await tab.has('tr[data-state="answered"]');
      await deploy("0.2.0");
      await tab.click('#activity [data-value="5m"]');
      await tab.shows("#activity", "price-oracle 0.2.0 activated at");
      await tab.shows("#rollout", "On trial", "Before: price-oracle 0.1.0");
      await tab.picture("activation");
    }),
  );

  await context.test("an incident names its cause, who must act, and the next step", () =>
    withTab(first.url, {}, async (tab) => {
      await tab.has('.banner[data-tone="good"]');
      // Losing the leader would only add an election to the test.
      const { leader } = await until("a status", () => query(`${first.url}/v1/avs/${ORACLE}/status`));
      const third = await until("a status", () => query(`${nodes[2].url}/v1/avs/${ORACLE}/status`));
      await nodes[third.node === leader ? 1 : 2].stop();
      await ask("EUR/USD");
      const incident = '.incident[data-cause="operators-down"]';
      await tab.shows(incident, "1 stuck", "Other operators must act", "Next step: Start their nodes");
      await tab.has('.banner[data-tone="bad"]');
      assert.equal(await tab.page.title(), `${await tab.text("h1")} · ${ORACLE}`);
      await tab.shows("#questions tbody", "Stuck", "failed attempt", "Answered");
      await tab.picture("incident");

      await tab.click(`${incident} button`);
      await tab.shows(".pager", "1–1 of 1");
      await tab.click('tr[data-state="open"] a');
      await tab.shows("h1", "is stuck");
      await tab.shows("#attempts", "Attempt 1: expired");
      await tab.shows("#outcomes", "2 of 4 signed", "No report");
      assert.deepEqual(await tab.all("main .good"), []);
      await tab.picture("incident-question");
    }),
  );

  await context.test("the admin page shows ten AVSs in one table", async () => {
    for (const avs of IDLE_AVSS) {
      await configure(avs);
      await command("avs", "add", avs, "--bootstrap");
    }
    await command("avs", "pause", "lottery");
    await configure("wrong-chain", { chainId: 1 });
    // The command may report the failure. The table must.
    await command("avs", "add", "wrong-chain", "--bootstrap").catch(() => {});

    // The first reply, 401, is how the page recognizes the admin listener.
    await withTab(first.adminUrl, { expectsFailures: true }, async (tab) => {
      await tab.has("#token");
      await tab.page.type("#token", "wrong\n");
      await tab.shows("[role=alert]", "refuses this token");
      await tab.page.type("#token", `${token}\n`);
      await tab.shows(`tr[data-avs="${ORACLE}"]`, "Stalled", "Too many operators are down");
      await tab.shows('tr[data-avs="lottery"]', "Paused");
      await tab.shows('tr[data-avs="wrong-chain"]', "Failed");
      assert.equal((await tab.all("tr[data-avs]")).length, 10);
      assert.deepEqual(await tab.all(`tr[data-avs="${ORACLE}"] a`, "href"), [`${first.url}/#/avs/${ORACLE}`]);
      await tab.picture("admin");

      // A change to a phone reloads the page, which must keep the session.
      await tab.page.setViewport(PHONE);
      await tab.has("tr[data-avs]");
      await tab.picture("admin-phone", { scheme: "dark" });
      assert.ok(![tab.page.url(), ...tab.requests].join(" ").includes(token));
      await tab.click(".top button");
      await tab.has("#token");
      assert.equal(await tab.page.evaluate(() => sessionStorage.length + localStorage.length), 0);
    });
  });

  await context.test("the public page lists the AVSs, and says when its node is gone", () =>
    withTab(first.url, { expectsFailures: true }, async (tab) => {
      await tab.shows(`[data-avs="${ORACLE}"]`, "not being answered");
      await tab.shows('[data-avs="lottery"]', "Not running");
      await tab.picture("list");
      await tab.click('#avss a[href$="/weather"]');
      await tab.has("#operators");
      await first.stop();
      await tab.shows("h1", "The node is not responding");
      assert.match(await tab.page.title(), /not responding/);
      await tab.has(".stale");
    }),
  );
}
