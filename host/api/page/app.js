// The status page of a node. It polls the node every second, and is read-only.
import { Component, html, render } from "/page/preact.js";

const POLL_INTERVAL_MS = 1000;
const MAX_TASKS = 20;

const get = async (path) => {
  const reply = await fetch(path);
  const body = await reply.json();
  if (!reply.ok) throw new Error(body.message);
  return body;
};

const seconds = (ms) => {
  if (ms < 1000) return `${ms} ms`;
  if (ms < 120_000) return `${(ms / 1000).toFixed(ms < 10_000 ? 1 : 0)} s`;
  return ms < 7_200_000 ? `${Math.round(ms / 60_000)} min` : `${Math.round(ms / 3_600_000)} h`;
};
const short = (hex) => html`<code title=${hex}>${hex.slice(0, 10)}</code>`;
// A response key is often a word, such as the name of a price source.
const word = (hex) => {
  const letters = (hex.match(/../g) ?? []).slice(1).map((byte) => parseInt(byte, 16));
  return letters.length > 0 && letters.every((letter) => letter >= 32 && letter < 127) ? String.fromCharCode(...letters) : hex;
};

// Decodes a response into named values, using the plugin's schema: "(uint32 station) -> (uint32 taskIndex, int64 celsius)". Returns the raw
// bytes for composite types, and for payloads that do not match the schema.
function decoded(schema, payload) {
  const list = schema?.split("->")[1]?.match(/^\s*\(([^()]+)\)\s*$/)?.[1];
  const fields = list?.split(",").map((field) => field.trim().split(/\s+/));
  if (!fields?.every(([type]) => /^(u?int\d*|bool|address|bytes\d*|string)$/.test(type))) return payload;
  const isLong = (type) => type === "string" || type === "bytes";
  // A tuple with dynamic values starts with an offset word.
  const bytes = payload.slice(fields.some(([type]) => isLong(type)) ? 66 : 2);
  const word = (at) => bytes.slice(2 * at, 2 * at + 64);
  const number = (at) => BigInt(`0x${word(at)}`);
  const value = (type, at) => {
    if (isLong(type)) {
      const start = Number(number(at));
      const hex = bytes.slice(2 * start + 64, 2 * start + 64 + 2 * Number(number(start)));
      const text = new TextDecoder().decode(new Uint8Array((hex.match(/../g) ?? []).map((byte) => parseInt(byte, 16))));
      return type === "string" ? JSON.stringify(text) : `0x${hex}`;
    }
    if (type === "bool") return String(number(at) === 1n);
    if (type === "address") return `0x${word(at).slice(24)}`;
    if (type.startsWith("bytes")) return `0x${word(at).slice(0, 2 * Number(type.slice(5)))}`;
    return String(type.startsWith("int") ? BigInt.asIntN(256, number(at)) : number(at));
  };
  try {
    return fields.map(([type, ...name], place) => [...name, value(type, 32 * place)].join(" ")).join(", ");
  } catch {
    return payload;
  }
}
// The schema does not name the type of an observation. Most are a few numbers.
function observed(value) {
  const words = value.slice(2).match(/.{1,64}/g) ?? [];
  const areNumbers = words.length > 0 && words.every((word) => /^(0{32}|f{32}).{32}$/.test(word));
  return areNumbers ? words.map((word) => BigInt.asIntN(256, BigInt(`0x${word}`))).join(", ") : word(value);
}
const plural = (count, word) => `${count} ${word}${count === 1 ? "" : "s"}`;

function Members({ status }) {
  const silence = (member) => {
    if (member.node === status.node) return "this node";
    return member.silent_ms === null ? "" : seconds(member.silent_ms);
  };
  return html`<section>
    <h2>Operators</h2>
    <table class="members">
      <tr>
        <th>Node</th>
        <th class="wide">Operator</th>
        <th>Stake</th>
        <th class="wide">Release</th>
        <th class="wide">Silent for</th>
        <th>State</th>
      </tr>
      ${status.members.map(
        (member) => html`<tr key=${member.node} data-node=${member.node} class=${member.trouble ? "unhealthy" : "healthy"}>
          <td>${member.node}${member.node === status.leader && html` <b>leader</b>`}</td>
          <td class="wide">${short(member.operator)}</td>
          <td>${member.stake_percent === null ? "none" : `${member.stake_percent} %`}</td>
          <td class="wide">${member.release ?? ""}</td>
          <td class="wide">${silence(member)}</td>
          <td class=${member.trouble ? "bad" : "good"}>${member.trouble ?? "healthy"}</td>
        </tr>`,
      )}
    </table>
  </section>`;
}

// Formats a response. Nodes truncate long ones, and then only the digest tells two apart.
function shown({ key, digest, payload, size }, schema) {
  const isCut = payload.length < 2 + 2 * size;
  return `${word(key)} = ${isCut ? `${payload}... (${size} bytes, digest ${digest})` : decoded(schema, payload)}`;
}

// What one operator did with a task.
function said({ signed, missing, unknown }, certificates, schema) {
  if (!signed) return missing ? `has no response: ${missing.why}` : `status unknown: ${unknown.why}`;
  const { responses, refused } = signed;
  const others = responses.filter((response) => !certificates.some(({ digest }) => digest === response.digest));
  let answer = "signed the certified result";
  if (others.length > 0) answer = `responded with ${others.map((other) => shown(other, schema)).join(", ")}`;
  // The node hides the responses until the task ends.
  if (responses.length === 0) answer = "has responded";
  return refused ? `${answer}; ${refused}` : answer;
}

function Detail({ task, answers, observations, members, schema }) {
  const { outcome } = task;
  const signers = task.signers ?? [];
  const nodes = Object.entries(answers ?? {});
  const operator = (node) => members.find((member) => String(member.node) === node)?.operator;
  return html`<div class="detail">
    ${outcome?.finalized && html`<p>Transaction <code>${outcome.finalized.tx}</code></p>`}
    ${outcome?.failed && html`<p class="bad">${outcome.failed.reason}</p>`}
    ${observations?.map(({ node, value }) => html`<p>Node ${node} observed <code>${observed(value)}</code></p>`)}
    ${task.certificates.map(({ key, payload }) => html`<p>Certified: <code>${word(key)} = ${decoded(schema, payload)}</code></p>`)}
    ${!answers && html`<p class="quiet">Asking the operators ...</p>`}
    ${nodes.map(
      ([node, answer]) => html`<p>
        Node ${node}${signers.includes(operator(node)) && html` <span class="good">signed</span>`}: ${said(answer, task.certificates, schema)}
      </p>`,
    )}
  </div>`;
}

const GOOD = ["finalized", "done"];
const duration = ({ times }) => times?.ended_ms ?? times?.age_ms ?? 0;

function Task({ task, longest, isOpen, detail, members, schema, toggle }) {
  const { times, phase } = task;
  const whole = duration(task);
  const ends = [times?.certified_ms, times?.sent_ms, times?.ended_ms];
  let start = 0;
  const steps = ends.map((end, step) => {
    const until = end ?? (ends.slice(step).some((later) => later !== null && later !== undefined) ? start : whole);
    const part = longest ? ((until - start) / longest) * 100 : 0;
    start = until;
    return html`<span class="step-${step + 1}" style=${{ width: `${part}%` }}></span>`;
  });
  return html`<li data-task=${task.index} data-phase=${phase}>
    <button class="task" aria-expanded=${isOpen} onClick=${toggle}>
      <span>Task ${task.index}</span>
      <span class=${GOOD.includes(phase) ? "good" : task.outcome ? "bad" : "quiet"}>${phase}</span>
      <span>${task.signed} of ${task.operators} signed</span>
      <span class="bar">${steps}</span>
      <span class="right">${times ? seconds(whole) : ""}</span>
    </button>
    ${isOpen && html`<${Detail} task=${detail?.task ?? task} answers=${detail?.answers} observations=${detail?.observations} members=${members} schema=${schema} />`}
  </li>`;
}

function Plugin({ bundles }) {
  const name = (digest) => html`${bundles.names[digest] ?? "Version"} ${short(digest)}`;
  const waiting = bundles.proposed.map(
    ({ digest, ready, refused, members }) => html`<p>
      Proposed: ${name(digest)}, loaded by ${plural(ready.length, "node")}
      ${Object.entries(refused).map(([node, why]) => html`<br />Node ${node} refuses it: ${why}`)}
      ${Object.entries(members ?? {}).map(([node, { state, why }]) => [
        state === "waiting" && html`<br />Node ${node} waits: ${why}`,
        state === "down" && html`<br />Node ${node} is down.`,
      ])}
    </p>`,
  );
  return html`<section>
    <h2>Plugin</h2>
    <p class="summary">
      ${name(bundles.active)} handles new tasks${bundles.active_ms !== null && `, for ${seconds(bundles.active_ms)}`}. The
      plugin was changed ${plural(bundles.activations, "time")}.
    </p>
    ${bundles.active_why && html`<p>It is active because ${bundles.active_why}.</p>`}
    ${bundles.former.length > 0 && html`<p>
      Before: ${bundles.former.map((digest, at) => html`${at > 0 && ", "}${name(digest)}`)}
    </p>`}
    ${waiting}
  </section>`;
}

function Proposals({ proposals }) {
  return html`<section class="proposals">
    <h2>Proposed settings</h2>
    ${proposals.map(
      ({ digest, changes, approved_by, voters_missing, waits }) => html`<p key=${digest}>
        ${changes.map((change) => html`<code>${change}</code><br />`)}
        ${`Approved by node ${approved_by.join(", ")}. It needs ${plural(voters_missing, "more voter")}${waits ? `; ${waits}` : ""}.`}
        <br /><code class="quiet">eigenshift cluster approve ${digest}</code>
      </p>`,
    )}
  </section>`;
}

function Questions({ questions }) {
  const { open, oldest_age_seconds, reason, oldest, unreadable_block } = questions;
  const waiting = oldest.filter(({ attempts }) => attempts > 0);
  const more = questions.waiting - waiting.length;
  return html`<section class="questions">
    <h2>Questions</h2>
    <p class="summary">
      ${`${plural(open, "open question")}.`}
      ${reason !== null && ` The oldest is ${seconds(1000 * oldest_age_seconds)} old: ${reason}`}
    </p>
    ${unreadable_block !== null && html`<p class="bad">
      ${`No endpoint of this node has the state of block ${unreadable_block}: add an archive endpoint to `}<code>rpc</code>.
    </p>`}
    ${waiting.map(
      ({ id, task, age_seconds, attempts, reason }) => html`<p key=${id}>
        <code>${id}</code>
        ${` (${task === null ? "no task" : `task ${task}`}), ${seconds(1000 * age_seconds)} old, ${plural(attempts, "failed attempt")}: ${reason}`}
      </p>`,
    )}
    ${more > 0 && html`<p class="quiet"><code>eigenshift task questions</code>${` lists ${plural(more, "more waiting question")}.`}</p>`}
  </section>`;
}

class App extends Component {
  state = { asked: false, avs: null, avss: [], status: null, tasks: [], problems: [], error: null, open: null, detail: null };

  componentDidMount() {
    this.poll();
  }

  async poll() {
    try {
      await this.refresh();
    } catch (error) {
      this.setState({ error: `The node is not responding: ${error.message}` });
    }
    setTimeout(() => this.poll(), POLL_INTERVAL_MS);
  }

  async refresh() {
    const avss = await get("/v1/avs");
    const avs = avss.includes(this.state.avs) ? this.state.avs : avss[0];
    // `/readyz` has the same data, but replies with 503, which browsers log as an error.
    const { services } = await get("/eigen/node/services");
    const problems = services.filter(({ description }) => description).map(({ id, description }) => `${id}: ${description}`);
    const path = `/v1/avs/${avs}`;
    const [status, tasks] = avs ? [await get(`${path}/status`), await get(`${path}/tasks?limit=${MAX_TASKS}`)] : [null, []];
    this.setState({ avs, avss, status, tasks, problems, error: null, asked: true });
    const { open } = this.state;
    if (tasks.some(({ index }) => index === open)) await this.explain(open);
  }

  // Asks what each operator did with a task.
  async explain(index) {
    const path = `/v1/avs/${this.state.avs}/tasks/${index}`;
    const detail = { task: await get(path), answers: await get(`${path}/answers`), observations: await get(`${path}/observations`) };
    if (this.state.open === index) this.setState({ detail });
  }

  async toggle(index) {
    const open = this.state.open === index ? null : index;
    this.setState({ open, detail: null });
    if (open === null) return;
    try {
      await this.explain(index);
    } catch (error) {
      this.setState({ error: error.message });
    }
  }

  render(_, { asked, avs, avss, status, tasks, problems, error, open, detail }) {
    const alerts = html`<div class="bad" role="alert">
      ${[error, ...problems].map((problem) => problem && html`<p>${problem}</p>`)}
    </div>`;
    if (!status) {
      return html`<h1>EigenShift</h1>
        <p>${asked ? "No AVS is running on this node." : "Asking the node ..."}</p>
        ${alerts}`;
    }
    const healthy = status.members.filter((member) => !member.trouble).length;
    return html`<div>
      <h1>${avs}</h1>
      <p class="summary">
        ${status.leader === null ? "There is currently no leader." : `Node ${status.leader} is the leader.`} ${healthy} of
        ${" "}${plural(status.members.length, "operator")} are healthy. This is node ${status.node}.
      </p>
      ${alerts}
      ${(status.endpoints ?? []).map(
        ({ url, out, behind_seconds, refuses }) => html`<p class="summary quiet">
          Endpoint ${url}:${" "}
          ${[
            out ?? "reachable",
            behind_seconds && `its newest block is ${behind_seconds} s older than another endpoint's`,
            ...Object.entries(refuses).map(([method, why]) => `it refuses ${method}: ${why}`),
          ]
            .filter(Boolean)
            .join("; ")}
        </p>`,
      )}
      <nav hidden=${avss.length < 2}>
        ${avss.map(
          (name) => html`<button
            aria-pressed=${name === avs}
            onClick=${() => this.setState({ avs: name, open: null, detail: null })}
          >
            ${name}
          </button>`,
        )}
      </nav>
      <${Members} status=${status} />
      ${status.proposed_settings.length > 0 && html`<${Proposals} proposals=${status.proposed_settings} />`}
      ${status.questions?.open > 0 && html`<${Questions} questions=${status.questions} />`}
      <section>
        <h2>Tasks</h2>
        <p class="summary quiet legend">
          Time until<i class="step-1"></i>enough signatures<i class="step-2"></i>the transaction<i class="step-3"></i>its
          confirmation
        </p>
        <ul class="tasks">
          ${tasks.map(
            (task) => html`<${Task}
              key=${task.index}
              task=${task}
              longest=${Math.max(...tasks.map(duration))}
              isOpen=${open === task.index}
              detail=${open === task.index ? detail : null}
              members=${status.members}
              schema=${status.bundles.schema}
              toggle=${() => this.toggle(task.index)}
            />`,
          )}
        </ul>
        ${tasks.length === 0 && html`<p class="quiet">No tasks yet.</p>`}
      </section>
      <${Plugin} bundles=${status.bundles} />
    </div>`;
  }
}

const root = document.getElementById("app");
root.replaceChildren();
render(html`<${App} />`, root);
