// Starts the real programs that the tests look at. All of them listen on loopback.
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { copyFile, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { TIMEOUT_MS, until } from "./browser.mjs";

const { EIGENSHIFT, EIGENSHIFT_COMPONENTS, ANVIL, PAGE_KEYS, PAGE_OUTPUT } = process.env;

export const ORACLE = "price-oracle";
/** The addresses at which `eigenshift devnet` deploys the contracts. */
const SERVICE_MANAGER = "0xe7f1725E7734CE288F8367e1Bb143E90bb3F0512";
const REGISTRY = "0x5FbDB2315678afecb367f032d93F642f64180aa3";
/** The account of operator 1. */
const PUBLISHER = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8";

/** Starts a program that ends with the test at the latest. Its output goes to `NAME.log`. */
function start(context, name, program, args) {
  const child = spawn(program, args, { stdio: ["ignore", "pipe", "pipe"] });
  const closed = once(child, "close");
  let output = "";
  for (const stream of [child.stdout, child.stderr]) stream.setEncoding("utf8").on("data", (text) => (output += text));
  /** Returns the exit code. */
  const stop = async (signal = "SIGKILL") => {
    child.kill(signal);
    return (await closed)[0];
  };
  context.after(async () => {
    await stop();
    await writeFile(join(PAGE_OUTPUT, `${name}.log`), output);
  });
  /** Waits for a condition, but not for a program that has ended. */
  const reaches = (what, probe) =>
    until(`${name}: ${what}`, () => {
      if (child.exitCode !== null) throw new Error(`${name} ended early:\n${output}`);
      return probe();
    });
  return { stop, reaches, says: (pattern) => reaches(pattern, () => output.match(pattern)) };
}

/** Returns the node's JSON, or none if there is none yet. */
export const query = (url) =>
  fetch(url)
    .then((reply) => (reply.ok ? reply.json() : null))
    .catch(() => null);

export function startDemo(context, name, args) {
  const demo = start(context, name, EIGENSHIFT, ["demo", "--stay", ...args]);
  const operator = async (number) => {
    const [, node, url] = await demo.says(new RegExp(`operator ${number} is node (\\d+) at (http://[\\d.:]+)\\S*\\s`));
    return { node, url };
  };
  return { ...demo, operator };
}

async function freePorts(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => promisify(server.close.bind(server))()));
  return ports;
}

export const run = (...args) => promisify(execFile)(EIGENSHIFT, args, { timeout: TIMEOUT_MS });

/** Runs the template `state` on one node. It asks only its first question, which awards 12 points, so the root then stays. */
export async function startScores(context) {
  const folder = await mkdtemp(join(tmpdir(), "eigenshift-page-"));
  const create = ["plugin", "new", "scores", "--lang", "rust", "--template", "state"];
  await promisify(execFile)(EIGENSHIFT, create, { cwd: folder, timeout: TIMEOUT_MS });
  const project = join(folder, "scores");
  await copyFile(join(EIGENSHIFT_COMPONENTS, "shared-scores.wasm"), join(project, "plugin.wasm"));
  const dev = start(context, "scores", EIGENSHIFT, ["dev", project, "--operators", "1", "--every", "1h"]);
  context.after(() => rm(folder, { recursive: true, force: true }));
  const [, rpc] = await dev.says(/chain 31337 at (http:\S+)\s/);
  const [, contract] = await dev.says(/service manager (0x[0-9a-fA-F]{40})/);
  const [, url] = await dev.says(/entries and proofs at (http:[^v]+)\/v1\//);
  return { ...dev, folder, rpc, contract, url };
}

/** One `[[avs]]` of operator `number`. */
const avsSection = ({ id, rpc, number, member, serviceManager = SERVICE_MANAGER, chainId = 31337 }) => `
[[avs]]
id = "${id}"
rpc = "${rpc}"
chain-id = ${chainId}
poll = "${id === ORACLE ? "200ms" : "1s"}"
service-manager = "${serviceManager}"
registry = "${REGISTRY}"
component = "${EIGENSHIFT_COMPONENTS}/price-oracle.wasm"
manifest = "${EIGENSHIFT_COMPONENTS}/price-oracle.avs.toml"
grants = ["chain", "log"]
operator-key = "${PAGE_KEYS}/operator-${number}.key"
bls-key = "${PAGE_KEYS}/operator-${number}.bls"
share-bls-key = true
join = ${JSON.stringify(member ? [member] : [])}

[avs.cluster]
quorums = [0]
thresholds = [67]
expiry = "8s"
deadline = "1h"
publishers = ["${PUBLISHER}"]
`;

/**
 * Runs three of the price oracle's four operators on anvil, each in its own process. They have just enough stake: without one of them,
 * the cluster keeps its leader, but cannot answer.
 */
export async function startCluster(context) {
  const folder = await mkdtemp(join(tmpdir(), "eigenshift-page-"));
  const anvil = start(context, "anvil", ANVIL, [
    "--host",
    "127.0.0.1",
    "--port",
    "0",
    "--hardfork",
    "prague",
    "--block-time",
    "0.5",
  ]);
  const rpc = `http://${(await anvil.says(/Listening on (127\.0\.0\.1:\d+)\s/))[1]}`;
  await run("devnet", "--rpc", rpc, "--keys", PAGE_KEYS);
  const ports = await freePorts(9);
  const nodes = [];
  for (const number of [1, 2, 3]) {
    const [raft, http, admin] = ports.splice(0, 3).map((port) => `127.0.0.1:${port}`);
    const config = join(folder, `operator-${number}.toml`);
    const listeners = `[node]\ndata-dir = "data-${number}"\nraft = "${raft}"\nhttp = "${http}"\nadmin = "${admin}"\n`;
    await writeFile(config, listeners + avsSection({ id: ORACLE, rpc, number, member: nodes[0]?.url }));
    const node = start(context, `operator-${number}`, EIGENSHIFT, [
      "run",
      "--config",
      config,
      ...(number === 1 ? ["--bootstrap", ORACLE] : []),
    ]);
    nodes.push({ ...node, config, url: `http://${http}`, adminUrl: `http://${admin}` });
  }
  // Hooks run in the order of their registration, so the nodes have ended by then.
  context.after(() => rm(folder, { recursive: true, force: true }));
  const [first] = nodes;
  for (const node of nodes) {
    await node.reaches("three voters", async () => {
      const status = await query(`${node.url}/v1/avs/${ORACLE}/status`);
      return status?.members.filter(({ voter }) => voter).length === 3;
    });
  }
  const command = (...args) => run(...args, "--config", first.config);
  return {
    nodes,
    token: (await readFile(join(folder, "data-1/admin.token"), "utf8")).trim(),
    /** Runs a command against the first node. */
    command,
    /** Proposes the same plugin under another version number. */
    async deploy(version) {
      const plugin = join(EIGENSHIFT_COMPONENTS, ORACLE);
      const manifest = join(folder, "avs.toml");
      const original = await readFile(`${plugin}.avs.toml`, "utf8");
      // Only a version that allows an automatic rollback is on trial.
      await writeFile(manifest, original.replace(/^version = .*/m, `version = "${version}"\nrollback = true`));
      const key = join(PAGE_KEYS, "operator-1.key");
      await command("plugin", "deploy", `${plugin}.wasm`, "--manifest", manifest, "--publisher-key", key);
    },
    /** Adds an AVS to the first node's configuration. Its contract emits no questions. */
    configure: (id, options) =>
      writeFile(first.config, avsSection({ id, rpc, number: 1, serviceManager: REGISTRY, ...options }), { flag: "a" }),
  };
}
