// The workers: a lane for each slot of a node, with the attempts of the last minute, and the workers outside of nodes.

import { change, enc, may, read } from "./api.js";
import { badge, button, h, s, span, table } from "./dom.js";

/** Time that the lanes show, in milliseconds. */
const SPAN = 60_000;
const LANE = 22;
/** Maximum number of shown lanes of one node. */
const LANES_MAX = 32;
/** Maximum number of shown kinds of one outside worker. */
const KINDS_MAX = 5;

/** @typedef {{task: string, kind: string, from: number, until: number | null, end: string}} Run */
/** @type {Record<string, [string, string]>} The class and the symbol for the end of an attempt. */
const ENDS = {
  done: ["ok", "✓"], failed: ["fail", "✕"], released: ["again", "↻"], cancelled: ["again", "⊘"], running: ["run", "▶"],
};

/** @type {import("./app.js").View} */
export async function workers({ members, now, act }) {
  // Behind a backlog, the newest tasks are all still waiting. So each group of states has a list of its own.
  const states = ["pending", "assigned", "done,failed,cancelled,lost"];
  const pages = await Promise.all(states.map((state) => read(`/v1/tasks?state=${state}&newest&limit=200`)));
  const outside = await read("/v1/workers?limit=200");
  const tasks = new Map(pages.flatMap((page) => page.tasks).map((task) => [task.id, task]));
  /** @type {Map<string, Run[]>} */
  const runs = new Map();
  for (const task of tasks.values()) {
    for (const [node, run] of attempts(task)) {
      if (run.until === null || run.until > now - SPAN) runs.set(node, [...(runs.get(node) ?? []), run]);
    }
  }
  const nodes = members.filter((member) => member.slots !== undefined);
  return [
    h("h1", {}, "Workers"),
    h("p", { class: "dim" }, "The newest attempts of the last minute: ▶ runs, ✓ done, ✕ failed, ↻ taken back, ⊘ cancelled."),
    nodes.length === 0 && h("p", {}, "No node runs tasks at the moment."),
    nodes.map((member) => worker(member, runs.get(member.node) ?? [], now, act)),
    outside.workers.length > 0 && h("section", {},
      h("h2", {}, "Outside workers"),
      table(["Name", "Node", "State", "Running", "Kinds", "Order"],
        outside.workers.map((/** @type {any} */ one) => row(one, act))),
      outside.next && h("p", { class: "dim" }, "There are more: `tenure worker ls` lists all.")),
  ].flat();
}

/** @param {any} one an outside worker @param {import("./app.js").Context["act"]} act */
function row(one, act) {
  const kinds = one.kinds.slice(0, KINDS_MAX).join(", ") + (one.kinds.length > KINDS_MAX ? ", …" : "");
  const state = badge(one.is_drained ? "drained" : "alive");
  return [one.name, one.label, state, `${one.assigned} of ${one.slots}`, kinds, order(one.id, one.name, one.is_drained, act) || "–"];
}

/**
 * Returns the button that drains a node or an outside worker, or ends that.
 * @param {string} id
 * @param {string} name
 * @param {boolean} isDrained
 * @param {import("./app.js").Context["act"]} act
 */
function order(id, name, isDrained, act) {
  const path = `/v1/nodes/${enc(id)}`;
  const drain = () => act(`${name} gets no more tasks`, () => change("POST", `${path}/drain`));
  const undrain = () => act(`${name} gets tasks again`, () => change("POST", `${path}/undrain`));
  return may("operator") && (isDrained ? button("Undrain", undrain, `Undrain ${name}`) : button("Drain", drain, `Drain ${name}`));
}

/**
 * Returns the attempts in the history of a task, each with its node.
 * @param {any} task
 * @returns {[string, Run][]}
 */
function attempts(task) {
  const begins = task.history.filter((/** @type {any} */ event) => event.event === "assigned");
  return begins.map((/** @type {any} */ begin) => {
    const isEnd = (/** @type {any} */ event) =>
      ["done", "failed", "released", "cancelled"].includes(event.event) && event.at_ms >= begin.at_ms &&
      (event.attempt === begin.attempt || event.attempt === 0);
    const end = task.history.find(isEnd);
    const until = end?.at_ms ?? task.ended_ms ?? null;
    /** @type {Run} */
    const run = {
      task: task.id, kind: task.kind, from: begin.at_ms, until,
      end: end?.event ?? (until === null ? "running" : "done"),
    };
    return [begin.node, run];
  });
}

/**
 * @param {any} member
 * @param {Run[]} runs
 * @param {number} now
 * @param {import("./app.js").Context["act"]} act
 */
function worker(member, runs, now, act) {
  const running = runs.filter((run) => run.until === null);
  return h("section", {},
    h("div", { class: "row" },
      h("h2", {}, member.label),
      badge(member.is_drained ? "drained" : member.state),
      h("span", {}, `${member.assigned} of ${member.slots} slots in use`),
      order(member.node, member.label, member.is_drained, act)),
    member.failing && h("p", { class: "odd" }, `⚠ ${member.failing.kind} fails here: ${member.failing.last_failure}`),
    lanes(member, runs, now),
    h("p", {}, running.length ? "Runs " : "Idle.", running.flatMap((run, place) => [
      place > 0 && " · ", h("a", { href: `#/tasks/${run.task}` }, run.task), ` ${run.kind} (${span(now - run.from)})`,
    ])));
}

/** @param {any} member @param {Run[]} runs @param {number} now */
function lanes(member, runs, now) {
  /** @type {number[]} The time at which each lane is free. */
  const free = Array(Math.min(Math.max(member.slots, 1), LANES_MAX)).fill(0);
  const bars = runs.sort((one, other) => one.from - other.from).flatMap((run) => {
    const lane = free.findIndex((until) => until <= run.from);
    if (lane < 0) return [];
    const until = run.until ?? now;
    free[lane] = run.until ?? Infinity;
    const from = Math.max(run.from, now - SPAN);
    const [look, symbol] = ENDS[run.end] ?? ENDS.running;
    const text = `${symbol} ${run.task} ${run.kind}`;
    // About the width of the bar in pixels.
    const room = ((until - from) / SPAN) * innerWidth;
    return s("svg", {
      x: `${(1 - (now - from) / SPAN) * 100}%`, y: lane * LANE + 2, height: LANE - 4,
      width: `${Math.max(0.3, ((until - from) / SPAN) * 100)}%`,
    }, s("title", {}, `${text}, ${span(until - run.from)}`), s("rect", { class: look, width: "100%", height: "100%" }),
    room > 16 && s("text", { x: 4, y: 13 }, room > 40 ? text : symbol));
  });
  return s("svg", {
    class: "chart", height: free.length * LANE, role: "img",
    "aria-label": `Slots of ${member.label} in the last minute`,
  }, bars);
}
