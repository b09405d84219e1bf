// Replies of a node in states that real nodes cannot reach cheaply. They are checked against the page's types.

/** @import * as Api from "../../host/api/page/types.js" */

export const AVS = "flight-delay";
export const PATH = `/v1/avs/${AVS}`;
export const PANIC = "panic: runtime error: index out of range [1] with length 1 (claims.go:84)";

/** @type {(seed: number, digits?: number) => string} */
export const hash = (seed, digits = 64) =>
  `0x${((BigInt(seed + 1) * 0x9e3779b97f4a7c15n) ** 5n).toString(16).slice(-digits - 8, -8)}`;

/** @param {number[]} numbers */
export const words = (...numbers) =>
  `0x${numbers.map((number) => BigInt.asUintN(256, BigInt(number)).toString(16).padStart(64, "0")).join("")}`;

/** @type {<T>(length: number, item: (index: number) => T) => T[]} */
const list = (length, item) => Array.from({ length }, (_, index) => item(index));

const [FORMER, ACTIVE, PROPOSED] = [901, 902, 903].map((seed) => hash(seed));

/** @type {Record<"panic" | "fees" | "working", Api.Diagnosis>} */
const DIAGNOSES = {
  panic: {
    cause: "panic",
    party: "team",
    title: "the plugin panics",
    detail: PANIC,
    next_step: "replay the question with `eigenshift task explain`, and ship a fixed version",
    nodes: [1, 2, 3],
    is_confirmed: true,
  },
  fees: {
    cause: "high-fees",
    party: "other-operators",
    title: "gas costs more than the operators' limit",
    detail: "the base fee is 212 gwei",
    next_step: "wait for lower fees, or raise `max-fee-per-gas`",
    nodes: [3],
    is_confirmed: false,
  },
  working: {
    cause: "in-progress",
    party: "nobody",
    title: "the operators are working",
    detail: "",
    next_step: "wait",
    nodes: [],
    is_confirmed: true,
  },
};

/** @returns {Api.Status} */
function status(members = 4) {
  return {
    node: 1,
    leader: 2,
    members: list(members, (index) => ({
      node: index + 1,
      operator: hash(index, 40),
      stake_percent: Math.floor(100 / members),
      trouble: index === members - 1 ? "down: the leader does not hear from it, or it cannot be elected" : null,
      silent_ms: index === 0 ? null : index === members - 1 ? 95_000 : 120,
      release: "9.8.7",
    })),
    settings: { trial: { tasks: 128 } },
    proposed_settings: [
      { digest: hash(44), changes: ["thresholds: 67 -> 75"], approved_by: [1, 3], voters_missing: 1, waits: null },
    ],
    bundles: {
      active: ACTIVE,
      active_ms: 1_260_000,
      active_why: "its publisher released it",
      active_tasks: 37,
      names: { [FORMER]: "flights 1.1.0", [ACTIVE]: "flights 1.2.0", [PROPOSED]: "flights 1.2.1" },
      allows_rollback: true,
      activations: 3,
      former: [FORMER],
      rolled_back: [],
      proposed: [
        {
          digest: PROPOSED,
          ready: [2, 3],
          stakes: [{ quorum: 0, ready_percent: 50, needed_percent: 77, needed_if_all_up_percent: 67 }],
          members: {
            1: { state: "waiting", why: "the secret api-key is missing" },
            2: { state: "ready" },
            4: { state: "down" },
          },
        },
      ],
      unapproved: [],
      shadows: {
        [PROPOSED]: {
          tasks: 20,
          differences: 2,
          compared: 12,
          different: 1,
          example: "task 811: 0x01 instead of 0x02",
        },
      },
      no_answers: {},
      disagreements: {},
      left_behind: { 4: { state: "down" } },
    },
    questions: {
      open: 13,
      oldest_age_seconds: 1140,
      unreadable_block: null,
      is_intake_paused: false,
      headline: {
        progress: "degraded",
        text: "12 questions are stuck, others are being answered",
        stuck: 12,
        last_answer_seconds_ago: 8,
      },
      groups: [
        { diagnosis: DIAGNOSES.panic, count: 10, oldest: "69999:0", oldest_age_seconds: 1140 },
        { diagnosis: DIAGNOSES.fees, count: 2, oldest: "69996:0", oldest_age_seconds: 130 },
        { diagnosis: DIAGNOSES.working, count: 1, oldest: "70000:0", oldest_age_seconds: 1 },
      ],
    },
    tally: [],
    chain_time: 1000,
    head: { number: 70_002 },
    head_age_ms: 2000,
    endpoints: [
      { url: "https://rpc.example.org", out: null, behind_seconds: null, refuses: {} },
      { url: "https://backup.example.org", out: null, behind_seconds: 40, refuses: { eth_getLogs: "range too large" } },
    ],
  };
}

/**
 * A shared map that three of four members hold.
 * @type {(changes?: Partial<Api.StateStatus>) => Api.StateStatus}
 */
export const sharedState = (changes) => ({
  root: hash(55),
  blocks_behind: 12,
  keys: 50_000,
  bytes: 6 * 2 ** 20,
  max_bytes: 8 * 2 ** 20,
  disk_bytes: 18 * 2 ** 20,
  holders: [1, 2, 3],
  problem: null,
  ...changes,
});

/**
 * The newest question is in progress, and the next four are: panicking, answered, expired, and too expensive.
 * @type {(index: number) => Api.QuestionRow}
 */
export function row(index) {
  const diagnosis = [DIAGNOSES.working, DIAGNOSES.panic, null, null, DIAGNOSES.fees][index] ?? null;
  const state = diagnosis ? "open" : index === 3 ? "closed" : "answered";
  return {
    id: `${70_000 - index}:0`,
    kind: "event",
    tx: hash(index),
    task: 65_000 - index,
    state,
    ending: state === "closed" ? "its deadline has passed" : null,
    age_seconds: 1 + 19 * index,
    failed_attempts: index === 1 || index === 3 ? 9 : 0,
    bundle: ACTIVE,
    version: "flights 1.2.0",
    latency_ms: state === "answered" ? 1300 + ((index * 377) % 900) : null,
    answer_tx: state === "answered" ? hash(index + 500) : null,
    request: "flight 2490, day 20817",
    result: state === "answered" ? "taskIndex 7, minutesLate -5" : undefined,
    diagnosis,
  };
}

/** @type {(question: Api.QuestionRow) => Api.Story} */
export function story(question) {
  const isAnswered = question.state === "answered";
  const result = { key: "0x656362", digest: hash(33), payload: words(7, -5) };
  const other = { key: "0x61", digest: hash(22), payload: "0x01", size: 300 };
  /** @type {Api.OperatorOutcome["state"][]} */
  const states = isAnswered
    ? ["certified", "certified", "certified", "signed"]
    : ["missing", "missing", "missing", "unknown"];
  return {
    question,
    reference_block: { number: 69_999 },
    request: words(2490, 20_817),
    decoded_request: question.request,
    decoded_results: question.result ? [question.result] : [],
    is_running: false,
    attempts: (isAnswered ? [1] : [1, 8, 9]).map((number) => ({
      number,
      bundle: number === 1 && !isAnswered ? FORMER : ACTIVE,
      version: number === 1 && !isAnswered ? "flights 1.1.0" : "flights 1.2.0",
      aggregator: 2,
      ended_at_ms: Date.now() - 60_000 * (10 - number),
      outcome: isAnswered ? "finalized" : "expired",
      is_certified: isAnswered,
      is_delayed: false,
      detail: isAnswered ? null : PANIC,
    })),
    operators: states.map((state, index) => ({
      node: index + 1,
      operator: hash(index, 40),
      stake_percent: 25,
      state,
      cause: state === "missing" ? "panic" : null,
      detail: {
        certified: null,
        signed: "the contract refuses the result: TooEarly()",
        missing: PANIC,
        unknown: "it does not reply",
      }[state],
      responses: state === "signed" ? [other] : state === "certified" ? [{ ...result, size: 64 }] : [],
    })),
    certificates: isAnswered ? [result] : [],
  };
}

/** @type {(range: string | null) => Api.History} */
function history(range) {
  const stepMs = range === "5m" ? 5000 : range === "24h" ? 900_000 : 60_000;
  const fromMs = (Math.floor(Date.now() / stepMs) - 59) * stepMs;
  const points = list(60, (index) => ({
    at_ms: fromMs + index * stepMs,
    answers: (index < 40 ? 9 : 3) + ((index * 7) % 5),
    failures: index < 40 ? 0 : 2 + (index % 3),
    latency_ms: 1300 + ((index * 377) % 400),
    max_latency_ms: 1800 + ((index * 577) % 900),
    backlog: index < 40 ? 1 + (index % 2) : Math.ceil((index - 38) * 0.6),
  }));
  const activations = [{ at_ms: fromMs + 39 * stepMs, bundle: ACTIVE, version: "flights 1.2.0" }];
  return { step_ms: stepMs, from_ms: fromMs, to_ms: Date.now(), points, activations };
}

/** @typedef {Record<string, (query: URLSearchParams) => unknown>} Replies By path. */

/**
 * The public listener during an incident and a rollout, with 65,000 questions.
 * @param {{ avss?: number, members?: number, edit?: (status: Api.Status) => void }} options
 * @returns {Replies}
 */
export function incident({ avss = 1, members, edit } = {}) {
  const names = list(avss, (index) => (index === 0 ? AVS : `avs-${index}`));
  /** @type {Replies} */
  const replies = {
    "/v1/avs": () => names,
    "/eigen/node/services": () => ({ services: names.map((id) => ({ id, status: "Up", description: "" })) }),
    [`${PATH}/status`]() {
      const reply = structuredClone(status(members));
      edit?.(reply);
      return reply;
    },
    [`${PATH}/history`]: (query) => history(query.get("range")),
    [`${PATH}/questions/search`](query) {
      const offset = Number(query.get("offset"));
      if (!query.has("cause"))
        return { rows: list(Number(query.get("limit")), (index) => row(offset + index)), total: 65_000 };
      const rows = list(5, row).filter(({ diagnosis }) => diagnosis?.cause === query.get("cause"));
      return { rows, total: rows.length };
    },
    [`${PATH}/questions/explain`](query) {
      const question = list(20, row).find(({ id, tx }) => [id, tx].includes(query.get("question")));
      return { story: question ? story(question) : null, others: [] };
    },
  };
  for (const { task, state } of list(20, row)) {
    const isAnswered = state === "answered";
    /** @type {Api.Task["times"]} */
    const times = {
      age_ms: 90_000,
      certified_ms: isAnswered ? 400 : null,
      sent_ms: isAnswered ? 600 : null,
      ended_ms: isAnswered ? 2200 : 60_000,
    };
    replies[`${PATH}/tasks/${task}`] = () => ({ times });
    replies[`${PATH}/tasks/${task}/observations`] = () => (isAnswered ? [{ node: 3, value: words(-5) }] : []);
  }
  return replies;
}

/** @type {(index: number) => Api.OverviewRow} */
function overviewRow(index) {
  const phase = index === 3 ? "failed" : index === 4 ? "paused" : "running";
  const isStuck = index === 1;
  return {
    avs: `avs-${String(index).padStart(3, "0")}`,
    phase,
    failure: phase === "failed" ? { code: "plugin-refused", message: "no such import" } : null,
    headline:
      phase === "running"
        ? { progress: isStuck ? "stalled" : "answering", text: "", stuck: isStuck ? 10 : 0, last_answer_seconds_ago: 3 }
        : null,
    diagnosis: isStuck ? DIAGNOSES.panic : null,
    problems: index === 2 ? ["the sender account has no funds"] : [],
    open_questions: isStuck ? 10 : index % 3,
    tasks: 1000 * index,
    tasks_signed: 997 * index,
    pending_approvals: index === 5 ? 1 : 0,
    gas_paid_wei: String(BigInt(index) * 13_700_000_000_000_000n),
    gas_refunded_wei: String(BigInt(index) * 13_100_000_000_000_000n),
    margin: null,
    rewards_submitted:
      index % 2 === 1
        ? { until_block: 9000, tokens: [{ token: hash(7, 40), amount: "12500000", decimals: 6 }] }
        : null,
    sender: hash(index, 40),
    balance_wei: "1250000000000000000",
    days_left: index === 0 ? null : 3.5 * index,
    rpc_requests: 18_211 * index,
    cpu_ms: 47_000 * index,
    memory_bytes: 9_000_000 * (index + 1),
    disk_bytes: 31_000_000 * (index + 1),
    max_memory_bytes: 1_610_612_736,
    since_ms: Date.now() - 86_400_000,
  };
}

/**
 * The admin listener. It sends at most 40 AVSs in a reply.
 * @type {(avss: number, publicUrl: string) => Replies}
 */
export const overview = (avss, publicUrl) => ({
  "/v1/overview"(query) {
    const rest = list(avss, overviewRow).filter(({ avs }) => avs > (query.get("after") ?? ""));
    const shared = { rpc_requests: 52_000, cpu_ms: 310_000, memory_bytes: 84_000_000, disk_bytes: 12_000_000 };
    return {
      avss: rest.slice(0, 40),
      shared,
      total: avss,
      next: rest.length > 40 ? rest[39].avs : null,
      public_url: publicUrl,
    };
  },
});

/** Markup, a right-to-left override, control characters and a very long word. */
export const HOSTILE = `<img src=x onerror=alert(1)><b id=injected>\u202eevil\u001b[31m\u0000 ${"W".repeat(400)}`;
const FREE_TEXT = new Set([
  "detail",
  "ending",
  "request",
  "result",
  "decoded_request",
  "version",
  "why",
  "trouble",
  "release",
  "active_why",
  "example",
  "url",
  "message",
  "problem",
  "description",
  "tx",
]);

/**
 * Replaces every text that a plugin or another member could write.
 * @type {(replies: Replies) => Replies}
 */
export function hostile(replies) {
  /** @type {(key: string, value: any) => unknown} */
  const poison = (key, value) => {
    if (key === "names") return Object.fromEntries(Object.keys(value).map((digest) => [digest, HOSTILE]));
    if (key === "changes" || key === "problems") return [HOSTILE];
    return FREE_TEXT.has(key) ? HOSTILE : value;
  };
  return Object.fromEntries(
    Object.entries(replies).map(([path, reply]) => [path, (query) => JSON.parse(JSON.stringify(reply(query)), poison)]),
  );
}
