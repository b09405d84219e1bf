// States and sizes that real nodes cannot reach cheaply. A real node serves the files, and fixtures replace its replies.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { DESKTOP, PHONE, until, withTab } from "./browser.mjs";
import { AVS, PANIC, PATH, hash, hostile, incident, overview, row, sharedState, story } from "./fixtures.mjs";
import { startDemo } from "./processes.mjs";

const DASHBOARD = `#/avs/${AVS}`;
const [STUCK, ANSWERED, EXPIRED] = [1, 2, 3].map((index) => `${DASHBOARD}/questions/${row(index).id}`);

const focused = (tab) => tab.page.evaluate(() => document.activeElement.ariaLabel ?? document.activeElement.innerText);

async function signIn(tab) {
  await tab.go("#/admin");
  await tab.has("#token");
  await tab.page.type("#token", "token\n");
  await tab.has("tr[data-avs]");
}

export async function testStates(context) {
  const demo = startDemo(context, "files", ["--operators", "1", "--tasks", "1"]);
  const { url } = await demo.operator(1);
  await testViews(context, url);
  await testBehaviour(context, url);
  await demo.says(/until Ctrl-C/);
  await demo.stop("SIGINT");
}

/** What the views say. */
export async function testViews(context, url) {
  const check = (name, link, options, body) => context.test(name, () => withTab(`${url}/${link}`, options, body));

  const edit = (status) => {
    status.questions.unreadable_block = 120;
    status.bundles.unapproved = [status.bundles.proposed[0].digest];
  };
  await check(
    "the dashboard shows incidents, the rollout and the cluster",
    "",
    { replies: incident({ edit }) },
    async (tab) => {
      await tab.shows('[data-cause="panic"]', "10 stuck", "The AVS's team must act", PANIC, "ship a fixed version");
      await tab.shows('[data-cause="high-fees"]', "Unconfirmed");
      assert.doesNotMatch(await tab.text('[data-cause="panic"]'), /Unconfirmed/);
      assert.deepEqual(await tab.all(".incident", "data-cause"), ["panic", "high-fees"]);
      await tab.shows(
        "#rollout",
        "50 % of the stake is ready, 77 % is needed",
        "12 of 20 tasks",
        "Node 1: waiting the secret api-key",
      );
      await tab.shows(
        "#rollout",
        "Trial: 37 of 128",
        "Left behind, and not signing Node 4: down",
        "because its publisher",
        "plugin approve 0x",
      );
      await tab.shows(
        "#proposals",
        "thresholds: 67 -> 75",
        "nodes 1, 3. It needs 1 more voter.",
        `cluster approve ${hash(44)}`,
      );
      await tab.shows(
        "main",
        "release 9.8.7",
        "it refuses eth_getLogs",
        "the state of block 120: add an archive endpoint",
      );
      await tab.shows("#activity", "flights 1.2.0 activated at");
      assert.equal((await tab.all("svg .activation", "tagName")).length, 3);
      await tab.click('#activity [data-value="24h"]');
      await tab.shows("#activity", "per 15 min");
      await tab.picture("rollout");
      const background = () => tab.page.evaluate(() => getComputedStyle(document.body).backgroundColor);
      const light = await background();
      await tab.picture("rollout-dark", { scheme: "dark" });
      assert.notEqual(await background(), light);
    },
  );

  await check(
    "a question's view shows payloads, and shows failed work in red",
    ANSWERED,
    { replies: incident() },
    async (tab) => {
      await tab.shows("#payloads", "flight 2490, day 20817", "ecb = taskIndex 7, minutesLate -5");
      await tab.shows('[data-node="3"]', "Observed -5");
      await tab.shows(
        '[data-node="4"]',
        "Signed another result",
        "TooEarly()",
        `a = 0x01… (300 bytes, digest ${hash(22)})`,
      );
      const widths = await tab.all("#timing .meter > div > span", "offsetWidth");
      assert.ok(Math.abs(widths[2] / widths[0] - 4) < 0.3, `the bars of 400 ms and 1600 ms have the widths ${widths}`);
      await tab.click("#replay button");
      await tab.shows("#replay button", /Copied|Selected/);
      assert.equal(
        await tab.page.evaluate(() => String(getSelection())),
        `eigenshift plugin test --rpc URL --tx ${row(2).tx}`,
      );
      await tab.go(EXPIRED);
      await tab.shows(
        "main",
        "was closed without an answer",
        "6 attempts not recorded",
        "Collecting signatures failed",
      );
      assert.deepEqual(await tab.all("main .good"), []);
      await tab.picture("expired-dark", { scheme: "dark" });
      await tab.go(`${DASHBOARD}/questions/%E0`);
      await tab.shows("h1", "names no question");
    },
  );

  const final = incident({ edit: (status) => (status.bundles.allows_rollback = false) });
  await check("rows show their values, and a final version promises no rollback", "", { replies: final }, async (tab) => {
    await tab.shows("#questions", "flight 2490, day 20817 -> taskIndex 7");
    await tab.shows("#rollout", "stays active even if it fails");
    assert.doesNotMatch(await tab.text("main"), /is rolled back|on trial/i);
  });

  await check("the tally shows a contract's counts, missed questions and error", "", { replies: incident() }, async (tab) => {
    const counts = { contract: hash(7, 40), block: 9, asked: 9, answered: 4, open: 3, expired: 2, oldest_open_time: 930 };
    const report = (changes) =>
      Object.assign(tab.replies, incident({ edit: (status) => (status.tally = [{ ...counts, ...changes }]) }));
    await tab.has("#operators");
    assert.deepEqual(await tab.all("#tally"), []);

    report({ unchecked: 0, missed: [], error: null });
    await tab.shows("#tally", "9 asked, 4 answered, 3 open, 2 expired", "70 s old");
    assert.doesNotMatch(await tab.text("#tally"), /unchecked|missed|cannot/);

    report({ unchecked: 5, missed: [{ cause: "filtered", count: 3, indexes: [[6, 7]] }], error: "no reply" });
    await tab.shows("#tally", "5 unchecked", "3 missed (filtered): 6-7, …", "no reply");
  });

  await check("shared state shows its size, its copies, and what this node lacks", "", { replies: incident() }, async (tab) => {
    const card = "#shared-state";
    const report = (changes, members) =>
      Object.assign(tab.replies, incident({ members, edit: (status) => (status.state = sharedState(changes)) }));
    await tab.has("#operators");
    assert.deepEqual(await tab.all(card), []);

    report({});
    await tab.shows(card, hash(55).slice(0, 10), "12 blocks behind", "50,000 keys, 6.0 MiB of 8.0 MiB", "disk: 18 MiB");
    await tab.shows(card, "Held by nodes 1, 2, 3", "Not confirmed by node 4");
    assert.deepEqual(await tab.all(`${card} :is(.notice, .warn, .bad)`), []);
    await tab.picture("shared-state");

    const missing = { keys: null, bytes: null };
    report({ ...missing, holders: [2], problem: "the disk is full" });
    await tab.shows(`${card} .notice.bad`, "lacks the current map", "the disk is full");
    await tab.shows(card, "Held by node 2", "Not confirmed by nodes 1, 3, 4", "At least 3 members should hold it");
    assert.deepEqual(await tab.all(`${card} .meter`), []);
    await tab.picture("shared-state-missing", { scheme: "dark" });

    const root = `0x${"0".repeat(64)}`;
    report({ ...missing, root, holders: [] });
    await tab.shows(card, "within seconds");
    assert.doesNotMatch(await tab.text(card), /Root|behind|member/, "the node has not read the checkpoint yet");

    report({ root, keys: 0, bytes: 0, holders: [1] }, 1);
    await tab.shows(card, "0 keys", "Held by node 1");
    assert.deepEqual(await tab.all(`${card} :is(.notice, .warn, .bad)`), []);
  });

  const text = "<img src=x onerror=alert(1)>";
  const entry = { root: hash(55), key: hash(7), value: "0x01", proof: [hash(8), hash(9)], decoded_value: text };
  const withEntry = {
    ...incident({ edit: (status) => (status.state = sharedState()) }),
    [`${PATH}/state/0x${"7".padStart(64, "0")}`]: () => entry,
  };
  await check("a looked-up entry stays text", DASHBOARD, { replies: withEntry, viewport: PHONE }, async (tab) => {
    await tab.has("#state-key");
    await tab.page.type("#state-key", "7\n");
    await tab.shows("#state-entry", entry.key, text, `[${entry.proof}]`);
    assert.deepEqual(await tab.all("img", "tagName"), []);
    await tab.picture("shared-state-entry");
    await tab.page.type("#state-key", "x\n");
    await tab.shows("#state-entry", "Enter an address");
  });

  const waiting = story({ ...row(1), request: undefined, diagnosis: { ...row(0).diagnosis, cause: "delayed" } });
  for (const attempt of waiting.attempts) attempt.is_delayed = true;
  for (const operator of waiting.operators) operator.cause = "delayed";
  const times = { age_ms: 250_000, retried_ms: 240_000, certified_ms: null, sent_ms: null, ended_ms: 243_000 };
  const postponed = {
    ...incident(),
    [`${PATH}/questions/explain`]: () => ({ story: waiting, others: [] }),
    [`${PATH}/tasks/${row(1).task}`]: () => ({ times }),
  };
  await check(
    "a postponed question shows no failure, and a phone keeps the link back",
    `${DASHBOARD}/questions/${row(1).tx}`,
    { replies: postponed, viewport: PHONE },
    async (tab) => {
      await tab.shows("main", "Attempt 9: postponed", "Latest attempt 3 s", "--secret NAME=FILE");
      await tab.shows("#payloads", waiting.request, "no schema that matches");
      assert.doesNotMatch(await tab.text("main"), /failed/i);
      assert.deepEqual(await tab.all("main .bad"), []);
      assert.deepEqual(await tab.all(".crumb:has(a)", "scrollWidth"), await tab.all(".crumb:has(a)", "clientWidth"));
    },
  );

  const services = [{ id: "oracle", status: "Down", description: "plugin-refused: no such import" }];
  const failed = { "/v1/avs": () => [], "/eigen/node/services": () => ({ services }) };
  await check("a node without a running AVS says why", "", { replies: failed }, (tab) =>
    tab.shows("main", "No AVS is running on this node", "oracle Plugin-refused: no such import"),
  );

  const large = { ...incident({ avss: 100, members: 200 }), ...overview(100, "https://node.example.org") };
  await check(
    "100 AVSs, 200 members and 65,000 questions need few queries and rows",
    "",
    { replies: large },
    async (tab) => {
      await tab.shows("h1", "100 AVSs");
      assert.deepEqual(tab.requestsTo("/status"), []);
      await tab.page.type("#avss input", "flight\n");
      await tab.shows("#operators", "Node 200", "Show all 200");
      await tab.shows(".pager", "1–15 of 65,000");
      await tab.click(".pager button:last-child");
      await tab.has(`tr[data-id="${row(15).id}"]`);
      assert.equal((await tab.all("tr[data-id]")).length, 15);

      await signIn(tab);
      const names = () => tab.all("tr[data-avs]", "data-avs");
      assert.equal((await names()).length, 100);
      assert.deepEqual((await names()).slice(0, 4), ["avs-001", "avs-003", "avs-002", "avs-005"]);
      await tab.shows("h1", "4 of 100 AVSs need attention");
      await tab.click('[data-sort="Gas paid"]');
      await until("the most expensive AVS", async () => (await names())[0] === "avs-099");
      await tab.page.type("#overview input", "panics");
      await until("one AVS", async () => (await names()).length === 1);
      await tab.shows('tbody [data-label="Refunds"]', "0.0131 ETH");
      await tab.shows('tbody [data-label="Rewards submitted"]', "12.5");
      assert.deepEqual(await tab.all("tbody a", "href"), ["https://node.example.org/#/avs/avs-001"]);
    },
  );

  const withState = incident({ edit: (status) => (status.state = sharedState()) });
  const poisoned = hostile({ ...withState, ...overview(10, "javascript:alert(1)") });
  for (const [screen, viewport] of Object.entries({ desktop: DESKTOP, phone: PHONE })) {
    await check(`hostile text stays text on a ${screen}`, DASHBOARD, { replies: poisoned, viewport }, async (tab) => {
      const inspect = async (name, selector) => {
        await tab.shows(selector, "<img src=x onerror=alert(1)>");
        assert.deepEqual(await tab.all("img, #injected", "tagName"), []);
        assert.doesNotMatch((await tab.all("main", "textContent"))[0], /(?!\n)[\p{Cc}\p{Bidi_Control}]/u);
        await tab.picture(`hostile-${name}-${screen}`);
      };
      await tab.has("figure");
      await tab.shows("#shared-state", "cannot keep its copy up to date", "<img src=x");
      await inspect("dashboard", "#questions");
      await tab.go(STUCK);
      await inspect("question", "#outcomes");
      await tab.shows("#payloads", "<img src=x");
      assert.deepEqual(await tab.all("#replay"), [], "only a hash goes into a command");
      await signIn(tab);
      await inspect("admin", "#overview");
      assert.deepEqual(await tab.all("tbody a"), []);
    });
  }
}

/** How the page reacts to keys, to time and to its node. */
export async function testBehaviour(context, url) {
  const check = (name, link, options, body) => context.test(name, () => withTab(`${url}/${link}`, options, body));

  await check(
    "the keyboard reaches everything, and polls keep the focus",
    DASHBOARD,
    { replies: incident() },
    async (tab) => {
      const { keyboard } = tab.page;
      const tabTo = (label) =>
        until(label, () => keyboard.press("Tab").then(async () => (await focused(tab)).includes(label)));
      await tab.has("tr[data-id]");
      await tab.has("figure");
      await tabTo("Charts");
      await keyboard.press("ArrowLeft");
      await tab.shows("#activity", /Backlog at \d\d:\d\d/);

      await keyboard.press("/");
      await keyboard.type("a/b");
      await until("the search", () =>
        tab.requestsTo("/search").some(({ searchParams }) => searchParams.get("text") === "a/b"),
      );
      assert.match(await focused(tab), /^Search/);
      assert.match(tab.page.url(), /\?text=a%2Fb$/);

      await tabTo(row(1).id);
      assert.equal(await tab.page.evaluate(() => getComputedStyle(document.activeElement).outlineStyle), "solid");
      tab.replies[`${PATH}/questions/search`] = () => ({ rows: [row(3), row(2), row(0), row(1)], total: 4 });
      await tab.shows(".pager", "of 4");
      assert.equal(await focused(tab), row(1).id);
      await keyboard.press("Enter");
      await tab.shows("h1", "is stuck");
      assert.equal(await tab.page.evaluate(() => document.activeElement.tagName), "MAIN");
      await tab.page.goBack();
      await until("the search's text", async () => (await tab.all("#questions input", "value"))[0] === "a/b");
    },
  );

  await check("a hidden tab and an ended question cause no polls", ANSWERED, { replies: incident() }, async (tab) => {
    const setHidden = (value) =>
      tab.page.evaluate((isHidden) => {
        Object.defineProperty(document, "hidden", { value: isHidden, configurable: true });
        document.dispatchEvent(new Event("visibilitychange"));
      }, value);
    await tab.shows("#payloads", "flight 2490");
    await setHidden(true);
    assert.match(await tab.page.title(), /^At \d\d:\d\d: Question/);
    await setHidden(false);
    await until("a second status", () => tab.requestsTo("/status").length > 1);
    assert.equal(tab.requestsTo("/explain").length, 1);

    await setHidden(true);
    await tab.go(DASHBOARD);
    await tab.has("#questions");
    // Longer than the table's interval. A slow machine can only make this pass.
    await sleep(3500);
    assert.deepEqual(tab.requestsTo("/search"), []);
    await setHidden(false);
    await tab.has("tr[data-id]");
  });

  await check(
    "the page recovers when its node replies again",
    DASHBOARD,
    { replies: incident(), expectsFailures: true },
    async (tab) => {
      await tab.has("tr[data-id]");
      tab.isOffline = true;
      await tab.shows(".banner", "The node is not responding", "The state below is from");
      await tab.picture("offline", { fullPage: false });
      tab.isOffline = false;
      await tab.shows("h1", "12 questions are stuck");
    },
  );
}
