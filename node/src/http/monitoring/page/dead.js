// Dead tasks in groups with the same kind and error, and the replay of a group.
//
// The cluster replays each task once. So a replay that was interrupted can simply be started again.

import { actions } from "./actions.js";
import { Cached, Refused, change, enc, may, own, read, reason } from "./api.js";
import { sum } from "./charts.js";
import { address, button, h, pages, progress, remark, small, table, taskLink } from "./dom.js";
import { plain } from "./escapes.js";
import { inputOf } from "./payload.js";
import { badge, counted, number, shortened, span } from "./words.js";

/**
 * @typedef {{kind: string, state: string, pattern: string, example: string, tasks: string[], ended_ms: number,
 *   needs_others?: boolean}} Group
 * @typedef {{groups: Group[], next: string | null}} Groups
 * @typedef {{total: number, replayed: number, expired: number, leftOut: number, isStopped: boolean}} Replay
 * @typedef {import("./app.js").Context} Context
 */

export const LOST_WARNING = "A lost task may have run already, and was submitted to run at most once.";
const ORDER_WARNING = "Replay their dependencies first. Otherwise these tasks are not replayed.";

/** Returns true if the client may replay tasks of this kind. @param {string} kind */
export const mayReplay = (kind) => may(kind === "exec" ? "operator" : "submitter") && kind.startsWith(own().prefix);

/** Maximum number of shown groups. */
const GROUPS_MAX = 50;
/** Maximum number of shown tasks of a group. Each needs a request for its input. */
const TASKS_MAX = 10;
/** Maximum length of a shown input or error, in characters. */
const TEXT_MAX = 400;
/** Maximum number of requests for groups. Each covers up to 10,000 tasks. */
const REQUESTS_MAX = 20;
/** Number of tasks that one request replays. The node reads their inputs and writes them again. */
const BATCH = 100;

/** @type {Cached<Groups>} */
const cached = new Cached(3000, 60_000);
/** @type {Cached<{tasks: Task[]}>} The shown tasks of the open group. They do not change. */
const records = new Cached(60_000, 60_000);

/** Returns the groups. @param {Context} context @param {string} kind empty for all kinds */
export async function deadGroups(context, kind) {
  const { query } = context;
  const after = query.get("after");
  const found = await cached.read(`${after} ${kind}`, () => readGroups(kind, after));
  const { groups, next } = found;
  const total = counted(sum(groups.map(({ tasks }) => tasks.length)), "dead task");
  const from = Number(query.get("from")) || 0;
  const items = await Promise.all(groups.slice(from, from + GROUPS_MAX).map((group) => item(context, group)));
  return [
    h("section", {},
      h("h2", {}, groups.length || next ? `${total} in ${counted(groups.length, "group")}` : "No dead tasks"),
      remark("Tasks that failed permanently or were lost stay here until they are replayed or expire."),
      h("ul", { class: "items" }, items),
      pages(query, "from", from + GROUPS_MAX < groups.length ? String(from + GROUPS_MAX) : null),
      next && h("p", { class: "odd" }, `⚠ These are the dead tasks up to ${next}. `,
        h("a", { href: address("tasks", { state: "dead", kind, after: next }) }, "Show later tasks"))),
  ];
}

/**
 * Reads pages of groups, and merges them.
 * @param {string} kind
 * @param {string | null} next
 * @returns {Promise<Groups>}
 */
async function readGroups(kind, next) {
  /** @type {Map<string, Group>} */
  const merged = new Map();
  for (let request = 0; request < REQUESTS_MAX; request += 1) {
    /** @type {Groups} */
    const page = await read(`/v1/tasks:dead?after=${enc(next || "t0")}${kind && `&kind=${enc(kind)}`}`);
    for (const group of page.groups) {
      const key = keyOf(group);
      const { tasks = [], ended_ms: ended = 0 } = merged.get(key) ?? {};
      merged.set(key, { ...group, tasks: tasks.concat(group.tasks), ended_ms: Math.max(ended, group.ended_ms) });
    }
    next = page.next;
    if (!next) break;
  }
  return { groups: [...merged.values()].sort((one, other) => other.tasks.length - one.tasks.length), next };
}

/** @param {Group} group */
const keyOf = ({ state, kind, pattern }) => JSON.stringify([state, kind, pattern]);

/** @param {Context} context @param {Group} group */
async function item(context, group) {
  const { query, now } = context;
  const { kind, state, tasks } = group;
  const isOpen = query.get("group") === keyOf(group);
  const toggle = address("tasks", { ...Object.fromEntries(query), before: "", group: isOpen ? "" : keyOf(group) });
  const newest = tasks[tasks.length - 1];
  return h("li", { "data-key": keyOf(group) },
    h("strong", {}, counted(tasks.length, "task")),
    h("div", {},
      errorOf(group, tasks.length),
      small(badge(state), ` · ${kind} · `, now > 0 && `last ${span(now - group.ended_ms)} ago · `,
        "newest ", taskLink(newest), " · ",
        h("a", { class: "whole", href: toggle }, `${isOpen ? "Hide" : "Show"} inputs`)),
      isOpen && await inputs(group, query)),
    mayReplay(kind) && actions(`task type ${kind}`, [replayOf(group)], keyOf(group)));
}

/**
 * Returns the error that the tasks of a group share.
 * @param {Pick<Group, "state" | "pattern" | "example">} group
 * @param {number} count the number of its tasks
 */
export function errorOf({ state, pattern, example }, count) {
  const error = (count > 1 && pattern) || example;
  return [
    h("p", { class: "error" }, error || (state === "lost" ? "The worker was lost." : "No error was reported.")),
    count > 1 && pattern.includes("…") && small(`such as ${example}`),
  ];
}

/** Returns one page of the tasks of a group, newest first. @param {Group} group @param {URLSearchParams} query */
async function inputs({ kind, tasks }, query) {
  const before = tasks.indexOf(query.get("before") ?? "");
  const rest = before > 0 ? tasks.slice(0, before) : tasks;
  const shown = rest.slice(-TASKS_MAX).reverse();
  const ended = await records.read(shown.join(), () => read(`/v1/tasks?ended=${shown.join()}`));
  const rows = await Promise.all(shown.map(async (id) => {
    const { text, note } = await inputOf(id, kind);
    const error = plain(ended.tasks.find((task) => task.id === id)?.message ?? "–");
    return [taskLink(id), text ? h("code", {}, shortened(text, TEXT_MAX)) : note, shortened(error, TEXT_MAX)];
  }));
  const next = rest.length > TASKS_MAX ? shown[TASKS_MAX - 1] : null;
  return [table(["Task", "Input", "Error"], rows), pages(query, "before", next)];
}

/** @param {Replay} replay */
const outcome = ({ total, replayed, expired, leftOut }) => `${number(replayed)} of ${counted(total, "task")} replayed` +
  (expired ? `; ${number(expired)} no longer on record` : "") +
  (leftOut ? `; ${number(leftOut)} skipped: replay their parents or dependencies, or try later if they are closing` : "");

/**
 * Returns the action that replays the tasks that the group had when it was shown. It continues in other views.
 * @param {Group} group
 * @returns {import("./actions.js").Action}
 */
function replayOf({ kind, state, needs_others: needsOthers, tasks }) {
  const warning = state === "lost" ? LOST_WARNING : needsOthers ? ORDER_WARNING : "";
  const replay = { total: tasks.length, replayed: 0, expired: 0, leftOut: 0, isStopped: false };
  const run = async () => {
    Object.assign(replay, { replayed: 0, expired: 0, leftOut: 0, isStopped: false });
    try {
      // The oldest come first, because a task may wait for an older one.
      for (let first = 0; first < tasks.length && !replay.isStopped; first += BATCH) {
        await replayBatch(tasks.slice(first, first + BATCH), replay);
      }
    } catch (error) {
      const message = `${outcome(replay)}, then: ${reason(error)}. It is safe to replay the group again.`;
      throw new Refused(error instanceof Refused ? error.status : 500, message);
    }
  };
  return {
    text: `Replay ${tasks.length > 1 ? `all ${number(tasks.length)}` : tasks[0]}`,
    ask: `Replay ${counted(tasks.length, "task")} of type ${kind}? ${warning}`, run, done: () => outcome(replay),
    progress: () => [
      progress((replay.replayed + replay.expired + replay.leftOut) / replay.total,
        `${outcome(replay)}. Keep this tab open.`),
      button("Stop", () => { replay.isStopped = true; }),
    ],
  };
}

/** @param {string[]} tasks @param {Replay} replay */
async function replayBatch(tasks, replay) {
  try {
    const { left_out: leftOut = [] } = await change("POST", "/v1/tasks:replay", { tasks });
    replay.replayed += tasks.length - leftOut.length;
    replay.leftOut += leftOut.length;
  } catch (error) {
    if (!(error instanceof Refused) || error.status < 400 || error.status >= 500) throw error;
    // The node refuses the whole batch if the record of one task has expired or was dropped.
    /** @type {{missing: string[]}} */
    const { missing } = await read(`/v1/tasks?ended=${tasks.join()}`);
    const rest = tasks.filter((id) => !missing.includes(id));
    if (rest.length === tasks.length) throw error;
    replay.expired += tasks.length - rest.length;
    if (rest.length) await replayBatch(rest, replay);
  }
}
