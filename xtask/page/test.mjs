// Looks at the page of a node in Chromium while the demo runs, and writes pictures of it and the node's metrics.
//
// node test.mjs EIGENSHIFT FOLDER
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { createInterface } from "node:readline";

import chromium from "@sparticuz/chromium";
import puppeteer from "puppeteer-core";

const [program, folder] = process.argv.slice(2);

/** How soon the page must show a change, such as a node that is down, in milliseconds. */
const UPDATE_TIMEOUT = 5000;
const DESKTOP = { width: 1200, height: 900 };
const PHONE = { width: 390, height: 844, isMobile: true, hasTouch: true };

function check(holds, what) {
  if (!holds) throw new Error(what);
}

/** Opens a node's page, and collects everything that goes wrong on it. */
async function open(browser, url) {
  const page = await browser.newPage();
  const faults = [];
  page.on("console", (message) => message.type() === "error" && faults.push(message.text()));
  page.on("pageerror", (error) => faults.push(String(error)));
  await page.setViewport(DESKTOP);
  await page.goto(url);
  return { page, url, faults };
}

/** Takes a picture, and checks that nothing is wider than the screen. */
async function picture(page, name, viewport, scheme) {
  await page.setViewport(viewport);
  // A change to a phone loads the page again.
  await page.waitForSelector("li[data-task]", { timeout: UPDATE_TIMEOUT });
  const first = await page.$eval("main", (main) => main.innerText.split("\n")[0]);
  check(first === "price-oracle", `${name}: the page begins with ${first}`);
  await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: scheme }]);
  await page.screenshot({ path: join(folder, `${name}.png`) });
  const tooWide = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
  check(tooWide <= 0, `${name}: the page is ${tooWide} pixels wider than the screen`);
}

/** Opens the page with some answers in place of the node's, by path. They may change later. */
async function pretend(browser, url, answers) {
  const page = await browser.newPage();
  await page.setRequestInterception(true);
  page.on("request", (request) => {
    const body = answers[new URL(request.url()).pathname];
    if (body === undefined) return request.continue();
    return request.respond({ contentType: "application/json", body: JSON.stringify(body) });
  });
  await page.goto(url);
  const says = (text) =>
    page.waitForFunction((text) => document.querySelector("main").innerText.includes(text), { timeout: UPDATE_TIMEOUT }, text);
  return { page, says };
}

/** What the page says about an open task, and about a node whose only AVS has failed. */
async function reasons(browser, url) {
  const responses = [{ key: "0x61", payload: "0x01", size: 300, digest: "0x22" }];
  const refused = "the contract refuses the result: TooEarly()";
  const answers = { 1: { signed: { responses: [], refused: null } }, 2: { signed: { responses, refused } } };
  const path = "/v1/avs/price-oracle/tasks/7";
  const words = [7, 0x656362, 5, 6, 1].map((number) => number.toString(16).padStart(64, "0"));
  const certificates = [{ key: "0x656362", payload: `0x${words.join("")}`, digest: "0x33" }];
  const task = await pretend(browser, url, { [path]: { certificates, signers: [] }, [`${path}/answers`]: answers });
  await task.page.waitForSelector('li[data-task="7"]', { timeout: UPDATE_TIMEOUT });
  await task.page.click('li[data-task="7"] button');
  await task.says("Certified: ecb = taskIndex 7, source 0x");
  await task.says("price 5");
  await task.says("Node 1: has responded");
  await task.says(`Node 2: responded with a = 0x01... (300 bytes, digest 0x22); ${refused}`);
  answers[1] = { missing: { why: "no price" } };
  await task.says("Node 1: has no response: no price");
  const services = [{ id: "oracle", description: "plugin-refused: no such import" }];
  const failed = await pretend(browser, url, { "/v1/avs": [], "/eigen/node/services": { services } });
  await failed.says("No AVS is running on this node.");
  await failed.says("oracle: plugin-refused: no such import");
  await Promise.all([task, failed].map(({ page }) => page.close()));
}

/** What the page says about times, releases, proposals, questions, observations and the plugin's last change. */
async function changes(browser, url) {
  const path = "/v1/avs/price-oracle";
  const real = async (what) => (await fetch(`${url}${path}/${what}`)).json();
  const [status, task] = [await real("status"), await real("tasks/7")];
  status.bundles.active_why = "its publisher went back to it";
  status.members[0].release = "9.8.7";
  status.proposed_settings = [{ digest: "0x44", changes: ["thresholds: 67 -> 75"], approved_by: [1, 3], voters_missing: 1 }];
  const oldest = [{ id: "120:3", task: null, age_seconds: 600, attempts: 2, reason: "<b>no price</b>" }];
  status.questions = { open: 5, waiting: 3, oldest_age_seconds: 600, reason: "no ether", oldest, unreadable_block: 120 };
  const took = (index, ms) => ({ ...task, index, times: { certified_ms: ms / 4, sent_ms: ms / 2, ended_ms: ms } });
  const { page, says } = await pretend(browser, url, {
    [`${path}/status`]: status,
    [`${path}/tasks`]: [took(7, 1600), took(6, 400)],
    [`${path}/tasks/7/answers`]: {},
    [`${path}/tasks/7/observations`]: [{ node: 3, value: `0x${"f".repeat(63)}b` }],
  });
  await page.setViewport(DESKTOP);
  await says("It is active because its publisher went back to it.");
  await says("9.8.7");
  await says("thresholds: 67 -> 75");
  await says("Approved by node 1, 3. It needs 1 more voter.");
  await says("eigenshift cluster approve 0x44");
  await says("5 open questions. The oldest is 10 min old: no ether");
  await says("120:3 (no task), 10 min old, 2 failed attempts: <b>no price</b>");
  await says("lists 2 more waiting questions.");
  await says("the state of block 120: add an archive endpoint");
  const width = (steps) => steps.reduce((sum, step) => sum + step.getBoundingClientRect().width, 0);
  const bar = (index) => page.$$eval(`li[data-task="${index}"] .bar span`, width);
  const ratio = (await bar(7)) / (await bar(6));
  check(Math.abs(ratio - 4) < 0.3, `the bar of four times the time is ${ratio} times as long`);
  await page.click('li[data-task="7"] button');
  await says("Node 3 observed -5");
  await page.close();
}

async function look(browser, lines) {
  const nodes = new Map();
  let tabs;
  for await (const line of lines) {
    console.log(line);
    const started = line.match(/operator (\d+) is node (\d+) at (http:\S+)/);
    if (started) nodes.set(started[1], { node: started[2], url: started[3] });
    if (line.startsWith("task ")) {
      // The demo stops one operator. The other one's page stays.
      tabs = await Promise.all(["1", "2"].map((operator) => open(browser, nodes.get(operator).url)));
    }
    const stopped = line.match(/operator (\d+), the leader, is killed/);
    if (stopped) {
      const dead = nodes.get(stopped[1]);
      const tab = tabs.find(({ url }) => !url.startsWith(dead.url));
      await tab.page.bringToFront();
      await tab.page.waitForSelector(`tr.unhealthy[data-node="${dead.node}"]`, { timeout: UPDATE_TIMEOUT });
      tabs = [tab];
    }
    if (line.includes("until Ctrl-C")) return tabs[0];
  }
  throw new Error("the demo ended early");
}

async function main() {
  const demo = spawn(program, ["demo", "--stay", "--tasks", "8", "--every", "1s"], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  const ended = once(demo, "exit");
  let browser;
  try {
    browser = await puppeteer.launch({
      args: chromium.args,
      executablePath: await chromium.executablePath(),
      headless: "shell",
    });
    const { page, url, faults } = await look(browser, createInterface(demo.stdout));
    await page.waitForSelector('li[data-task="7"][data-phase="finalized"]', { timeout: UPDATE_TIMEOUT });
    await picture(page, "page", DESKTOP, "light");
    await page.click('li[data-task="7"] button');
    await page.waitForFunction(() => document.querySelector(".detail")?.innerText.includes("signed"), { timeout: UPDATE_TIMEOUT });
    await picture(page, "page-dark", DESKTOP, "dark");
    await picture(page, "page-phone", PHONE, "light");
    await reasons(browser, url);
    await changes(browser, url);
    check(faults.length === 0, `errors on the page: ${faults.join("; ")}`);
    const metrics = await fetch(`${url}/metrics`);
    await writeFile(join(folder, "metrics.txt"), await metrics.text());
  } finally {
    await browser?.close();
    demo.kill("SIGINT");
  }
  const [code] = await ended;
  check(code === 0, `the demo ended with code ${code}`);
}

await main();
