// The workers: a lane for each slot of a node, with the attempts of the last minute, and the workers outside of nodes.

import { actions } from "./actions.js";
import { Cached, change, enc, may, read } from "./api.js";
import { LOOKS, attemptsOf } from "./attempts.js";
import { fitting, scale } from "./charts.js";
import { flow, h, remark, s, table, taskLink, warning } from "./dom.js";
import { nodeRows, select, workerRow } from "./fleet.js";
import { badge, counted, size, span } from "./words.js";

/** Time that the lanes show, in milliseconds. */
const SPAN = 60_000;
/** Maximum number of tasks that are read for each group of states. */
const TASKS_MAX = 200;
const LANE = 22;
/** Maximum number of shown lanes of one node. */
const LANES_MAX = 32;
/** Maximum number of shown kinds of one external worker. */
const KINDS_MAX = 5;
/** Maximum number of requests for the external workers. */
const PAGES_MAX = 20;

/** @type {Cached<{workers: any[], next: string | null}>} Thousands of workers are read less often. */
const listed = new Cached(0, 5000);

/** @typedef {import("./attempts.js").Attempt & {task: string, kind: string}} Run */

/** @type {import("./app.js").View} */
export async function workers(context) {
  const { members, now } = context;
  // Behind a backlog, the newest tasks are all still waiting. So each group of states has a list of its own.
  const states = ["pending", "assigned", "done,failed,cancelled,lost"];
  const pages = await Promise.all(states.map((state) => read(`/v1/tasks?state=${state}&newest&limit=${TASKS_MAX}`)));
  const outside = await listed.read("", readOutside);
  const tasks = new Map(pages.flatMap((page) => page.tasks).map((task) => [task.id, task]));
  const all = [...tasks.values()]
    .flatMap((task) => attemptsOf(task).map((one) => ({ ...one, task: task.id, kind: task.kind })));
  const runs = Map.groupBy(all.filter(({ until }) => until === null || until > now - SPAN), ({ node }) => node);
  const nodes = members.filter((member) => member.slots !== undefined);
  const isCut = pages[states.indexOf("assigned")].tasks.length >= TASKS_MAX;
  const inner = select(nodeRows(nodes), context, "workers", "nodes");
  const hasResources = outside.workers.some((one) => one.resources);
  const outer = select(outside.workers.map(workerRow), context, "workers", "outside");
  return [
    h("h1", {}, "Workers"),
    remark(`The last minute, with at most ${TASKS_MAX} each of the waiting, running and finished tasks: ` +
      "▶ running, ✓ done, ✕ failed, ↻ taken back, ⊘ cancelled, ◷ suspended at a step."),
    nodes.length === 0 && h("p", {}, "No node runs tasks at the moment."),
    inner.above,
    inner.rows.map(({ item }) => worker(item, runs.get(item.node) ?? [], now, isCut)),
    inner.below,
    outside.workers.length > 0 && h("section", {},
      h("h2", {}, "External workers"),
      outer.above,
      table(["Name", "Node", "State", "Running", ...(hasResources ? ["Resources"] : []), "Task types", "Action"],
        outer.rows.map(({ item }) => row(item, hasResources))),
      outer.below,
      outside.next && remark("Some workers are not shown. `tenure worker ls` lists them all.")),
  ].flat();
}

/** Reads all external workers, so that they can be counted and searched. */
async function readOutside() {
  const all = [];
  let next = "";
  for (let request = 0; request < PAGES_MAX; request += 1) {
    const page = await read(`/v1/workers?limit=1000&after=${next}`);
    all.push(...page.workers);
    next = page.next;
    if (!next) break;
  }
  return { workers: all, next };
}

/** @param {any} one an external worker @param {boolean} hasResources */
function row(one, hasResources) {
  const kinds = one.kinds.slice(0, KINDS_MAX).join(", ") +
    (one.kinds.length > KINDS_MAX ? ` and ${one.kinds.length - KINDS_MAX} more` : "");
  const state = badge(workerRow(one).states[0]);
  const load = [`${one.assigned} of ${one.slots}`, ...(hasResources ? [resourcesOf(one) || "–"] : [])];
  return [one.name, one.label, state, ...load, kinds, order(one.id, one.name, one.is_drained) || "–"];
}

/** Returns the used and offered amounts, such as "cpus 2 of 8". @param {any} one a node or an external worker */
function resourcesOf(one) {
  const used = new Map(Object.entries(one.used ?? {}));
  return Object.entries(one.resources ?? {}).map(([name, offered]) => {
    const taken = used.get(name) ?? 0;
    return name === "memory" ? `memory ${size(taken)} of ${size(offered)}` : `${name} ${taken} of ${offered}`;
  }).join(" · ");
}

/**
 * Returns the button that drains a node or an external worker, or ends that.
 * @param {string} id
 * @param {string} name
 * @param {boolean} isDrained
 */
function order(id, name, isDrained) {
  const [text, done] = isDrained ? ["Undrain", "gets tasks again"] : ["Drain", "gets no more tasks"];
  const run = () => change("POST", `/v1/nodes/${enc(id)}/${text.toLowerCase()}`);
  return may("operator") && actions(`worker ${name}`, [{ text, run, done: `${name} ${done}` }], id);
}

/** @param {any} member @param {Run[]} runs @param {number} now @param {boolean} isCut more tasks may run than were read */
function worker(member, runs, now, isCut) {
  const running = runs.filter((run) => run.until === null);
  const unlisted = isCut ? member.assigned - running.length : 0;
  return h("section", {},
    flow(
      h("h2", {}, member.label),
      badge(member.is_drained ? "drained" : member.state),
      h("span", {}, `${member.assigned} of ${member.slots} slots in use`),
      order(member.node, member.label, member.is_drained)),
    member.resources && h("p", {}, `Reserved on the node itself: ${resourcesOf(member)}`),
    member.failing && warning(`${member.failing.kind} fails here: ${member.failing.last_failure}`),
    lanes(member, runs, now),
    scale([0, 0.25, 0.5, 0.75, 1].map((at) => ({ at, text: at < 1 ? `−${span(SPAN * (1 - at))}` : "now" }))),
    h("p", {}, running.length ? "Runs " : unlisted <= 0 && "Idle.", running.flatMap((run, place) => [
      place > 0 && " · ", taskLink(run.task), ` ${run.kind} (${span(now - run.from)})`,
    ])),
    unlisted > 0 && remark(`Not shown: ${counted(unlisted, "running task")}.`),
    member.slots > LANES_MAX && remark(`The chart has lanes for ${LANES_MAX} of the ${member.slots} slots.`));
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
    const [look, symbol] = LOOKS[run.state] ?? LOOKS.running;
    const text = `${symbol} ${run.task} ${run.kind}`;
    return s("svg", {
      x: `${(1 - (now - from) / SPAN) * 100}%`, y: lane * LANE + 2, height: LANE - 4,
      width: `${Math.max(0.3, ((until - from) / SPAN) * 100)}%`,
    }, s("title", {}, `${text}, ${run.state === "suspended" ? run.state : span(until - run.from)}`),
    s("rect", { class: look, width: "100%", height: "100%" }),
    s("text", { x: 4, y: 13 }, fitting((until - from) / SPAN, [text, `${symbol} ${run.task}`, symbol])));
  });
  return s("svg", {
    class: "chart", height: free.length * LANE, role: "img",
    "aria-label": `Slots of ${member.label} in the last minute`,
  }, bars);
}
