// A real shared map, as a team's own web page, the node's page and the commands read it.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { join } from "node:path";

import { withPlainPage, withTab } from "./browser.mjs";
import { query, run, startScores } from "./processes.mjs";

const ACCOUNT = `0x${"11".repeat(20)}`;
/** `hasScore(address,uint256,bytes32[])` */
const HAS_SCORE = "0x1dc54eb6";

/** Returns the digits of an ABI word. */
const word = (value) => BigInt(value).toString(16).padStart(64, "0");

/** Serves an empty page, and returns its origin. */
async function serveOtherOrigin(context) {
  const server = createServer((_, reply) => reply.setHeader("content-type", "text/html").end("<title>Claims</title>"));
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}

/** Runs in the browser. Returns none if the browser withholds the reply. */
const fetchJson = (url, headers) =>
  fetch(url, { headers }).then(
    (reply) => reply.json(),
    () => null,
  );

export async function testMap(context) {
  const { url, rpc, contract, folder, reaches, stop } = await startScores(context);
  const avs = `${url}/v1/avs/dev`;
  const { root } = await reaches("the first entry", () => query(`${avs}/state/0x${word(ACCOUNT)}`));

  async function accepts({ key, value, proof }) {
    const data = HAS_SCORE + [key, value, 96, proof.length, ...proof].map(word).join("");
    const body = JSON.stringify({ jsonrpc: "2.0", id: 1, method: "eth_call", params: [{ to: contract, data }, "latest"] });
    const reply = await fetch(rpc, { method: "POST", headers: { "content-type": "application/json" }, body });
    return BigInt((await reply.json()).result) === 1n;
  }

  await context.test("a page on another origin fetches a proof that the contract accepts", async () =>
    withPlainPage(await serveOtherOrigin(context), async (page) => {
      // The header makes the browser send a preflight.
      const entry = await page.evaluate(fetchJson, `${avs}/state/${ACCOUNT}`, { "x-client": "claims" });
      assert.equal(await accepts(entry), true);
      assert.equal(await accepts({ ...entry, value: 13 }), false);
      const { entries } = await page.evaluate(fetchJson, `${avs}/state`);
      assert.deepEqual(entries, [{ key: entry.key, value: entry.value }]);
      assert.equal((await page.evaluate(fetchJson, `${avs}/state?root=0x${word(1)}`)).code, "unknown-state-root");
      assert.equal((await page.evaluate(fetchJson, `${avs}/state?cursor=1`)).code, "invalid-state-cursor");
      assert.equal(await page.evaluate(fetchJson, `${avs}/status`), null);
    }),
  );

  await context.test("the node's page looks up an entry", () =>
    withTab(url, {}, async (tab) => {
      await tab.has("#state-key");
      await tab.page.type("#state-key", `${ACCOUNT}\n`);
      await tab.shows("#state-entry", `Key ${ACCOUNT} Value 12 `, root.slice(0, 10));
    }),
  );

  await context.test("the commands need only the node's URL", async () => {
    const state = async (...args) => (await run("state", ...args, "--url", url)).stdout;
    assert.match(await state("get", ACCOUNT), /\n += 12\n/);
    assert.equal(await state("list"), `${ACCOUNT} = 12\n`);
    const file = join(folder, "scores.map");
    await state("export", file, "--root", root);
    await assert.rejects(state("export", file, "--root", `0x${word(1)}`), /state-unavailable.*unknown-state-root/);
    assert.equal(await readFile(file, "hex"), `0100200020${word(ACCOUNT)}${word(12)}`);
  });
  await stop("SIGINT");
}
