// Drives Chromium. Every tab fails its test if it logs an error or sends a request to another origin.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { basename, extname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import chromium from "@sparticuz/chromium";
import puppeteer from "puppeteer-core";

/** No test measures speed. This only ends one that would wait forever. */
export const TIMEOUT_MS = 120_000;
export const DESKTOP = { width: 1360, height: 1000 };
export const PHONE = { width: 360, height: 780, isMobile: true, hasTouch: true };

const OFFLINE_FLAGS = [
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--no-first-run",
];
/** The package's defaults would relax the rules that users' browsers enforce. */
const INSECURE_FLAGS = new Set(["--disable-web-security", "--allow-running-insecure-content"]);
const CONTENT_TYPES = { ".html": "text/html", ".css": "text/css", ".js": "text/javascript" };

let browser;

export async function launch() {
  chromium.setGraphicsMode = false;
  const args = [...chromium.args.filter((flag) => !INSECURE_FLAGS.has(flag)), ...OFFLINE_FLAGS];
  browser = await puppeteer.launch({
    args,
    executablePath: await chromium.executablePath(),
    headless: "shell",
    timeout: TIMEOUT_MS,
  });
  return browser;
}

/** Waits until `probe` returns a true value, and returns it. */
export async function until(what, probe) {
  const deadline = Date.now() + TIMEOUT_MS;
  while (Date.now() < deadline) {
    const value = await probe();
    if (value) return value;
    await sleep(100);
  }
  throw new Error(`timed out waiting for ${what}`);
}

/** Returns a file of the page from `PAGE_SOURCE`, with the policy that the node sends. */
async function sourceFile(url) {
  const name = basename(url.pathname) || "index.html";
  const policy = (await fetch(url.origin)).headers.get("content-security-policy");
  const headers = policy ? { "content-security-policy": policy } : {};
  return {
    headers,
    contentType: CONTENT_TYPES[extname(name)],
    body: await readFile(join(process.env.PAGE_SOURCE, name)),
  };
}

class Tab {
  /** The URLs of the API requests so far. */
  requests = [];
  faults = [];
  /** Whether failed requests are part of the test. Chromium logs each as an error. */
  expectsFailures = false;
  /** While set, API requests fail. */
  isOffline = false;

  constructor(page, origin, replies) {
    this.page = page;
    this.origin = origin;
    this.replies = replies;
    page.on("pageerror", (error) => this.faults.push(String(error)));
    page.on("console", (message) => {
      const isExpected = this.expectsFailures && message.text().startsWith("Failed to load resource");
      if (message.type() === "error" && !isExpected) this.faults.push(`${message.text()} ${message.location().url}`);
    });
    page.on("request", (request) => this.#route(request).catch((error) => this.faults.push(String(error))));
  }

  async #route(request) {
    const url = new URL(request.url());
    if (url.protocol === "data:") return request.continue();
    if (url.origin !== this.origin) {
      this.faults.push(`a request to another origin: ${url}`);
      return request.abort();
    }
    if (url.pathname === "/" || url.pathname.startsWith("/page/")) {
      return process.env.PAGE_SOURCE ? request.respond(await sourceFile(url)) : request.continue();
    }
    this.requests.push(url);
    if (this.isOffline) return request.abort();
    const reply = this.replies[url.pathname];
    return reply
      ? request.respond({ contentType: "application/json", body: JSON.stringify(reply(url.searchParams)) })
      : request.continue();
  }

  requestsTo(pathEnd) {
    return this.requests.filter(({ pathname }) => pathname.endsWith(pathEnd));
  }

  /** Returns a property or an attribute of each element that matches. */
  all(selector, name = "innerText") {
    return this.page.$$eval(
      selector,
      (elements, key) => elements.map((element) => element[key] ?? element.getAttribute(key)),
      name,
    );
  }

  async text(selector = "main") {
    return (await this.all(selector)).join("\n").replace(/\s+/g, " ");
  }

  /** Waits until the elements contain each of the strings or patterns. */
  async shows(selector, ...expected) {
    let text;
    const isMissing = (part) => (part instanceof RegExp ? !part.test(text) : !text.includes(part));
    await until(selector, async () => {
      text = await this.text(selector);
      return !expected.some(isMissing);
    }).catch((error) => assert.fail(`${error.message}: ${expected.filter(isMissing).join(", ")} is not in: ${text}`));
  }

  has(selector) {
    return until(selector, async () => (await this.all(selector, "tagName")).length > 0);
  }

  async click(selector) {
    await this.has(selector);
    // A poll may move the element between measuring its position and clicking there.
    await this.page.$eval(selector, (element) => element.click());
  }

  go(hash) {
    return this.page.evaluate((next) => void (location.hash = next), hash);
  }

  /** Takes a picture, and checks that nothing is wider than the screen. */
  async picture(name, { scheme = "light", fullPage = true } = {}) {
    await this.page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: scheme }]);
    await this.page.screenshot({ path: join(process.env.PAGE_OUTPUT, `${name}.png`), fullPage });
    const width = await this.page.evaluate(() => document.documentElement.scrollWidth);
    assert.ok(width <= this.page.viewport().width, `${name}: the page is ${width} pixels wide`);
  }
}

/** Runs `body` with a page whose requests nothing intercepts, so that only the browser's own rules apply to them. */
export async function withPlainPage(url, body) {
  const page = await browser.newPage();
  try {
    await page.goto(url, { timeout: TIMEOUT_MS });
    await body(page);
  } finally {
    await page.close();
  }
}

/** Runs `body` with a new tab. `replies` has functions that answer in place of the node, by path. */
export async function withTab(url, { replies = {}, viewport = DESKTOP, expectsFailures = false }, body) {
  const page = await browser.newPage();
  const tab = new Tab(page, new URL(url).origin, replies);
  tab.expectsFailures = expectsFailures;
  try {
    page.setDefaultTimeout(TIMEOUT_MS);
    await page.setViewport(viewport);
    await page.setRequestInterception(true);
    await page.goto(url);
    await body(tab);
    assert.deepEqual(tab.faults, []);
  } catch (error) {
    console.error("errors on the page:", tab.faults);
    throw error;
  } finally {
    await page.close();
  }
}
