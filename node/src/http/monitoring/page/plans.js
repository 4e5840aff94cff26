// Schedules, kinds of task, and limits.

import { actions } from "./actions.js";
import { change, enc, may, optional, read } from "./api.js";
import { address, back, bad, facts, h, namedLink, remark, section, small, spread, table, taskLink } from "./dom.js";
import { lastRuns } from "./history.js";
import { readPage } from "./paging.js";
import { askedAmounts } from "./task.js";
import { throughput } from "./throughput.js";
import { badge, command, hookOf, moment, number, span } from "./words.js";

/** @type {import("./app.js").View} */
export async function schedules({ path: [chosen], query }) {
  if (chosen) return oneSchedule(chosen, query);
  const { rows: all, links } = await readPage(query, "/v1/schedules", "schedules");
  const rows = all.map((schedule) => {
    const state = schedule.last_task_state;
    return [
      namedLink("schedules", schedule.name),
      [schedule.kind, command(schedule.command)],
      dates(schedule), next(schedule),
      schedule.last_task ? [taskLink(schedule.last_task), " ", state && badge(state), failing(schedule)] : "–",
      skipped(schedule), may("operator") ? orders(schedule) : "–",
    ];
  });
  return [
    h("h1", {}, "Schedules"),
    h("section", {},
      table(["Name", "Task type", "When", "Next", "Last task", "Skipped", "Action"], rows, "No schedules here."), links),
  ];
}

/** @param {{name: string, edition?: string, is_paused: boolean}} schedule */
function orders({ name, edition, is_paused: isPaused }) {
  const post = (/** @type {string} */ verb) => change("POST", `/v1/schedules/${enc(name)}/${verb}`, undefined, { edition });
  return actions(`schedule ${name}`, [
    { text: "Run now", ask: `Run ${name} now?`, run: () => post("run"), done: ({ id }) => `${name} was started as ${id}` },
    pauseOrResume(name, isPaused, post),
  ]);
}

/** @param {string} name @param {boolean} isPaused @param {(verb: string) => Promise<unknown>} post */
export const pauseOrResume = (name, isPaused, post) => (isPaused
  ? { text: "Resume", run: () => post("resume"), done: `${name} is resumed` }
  : { text: "Pause", run: () => post("pause"), done: `${name} is paused` });

/** The runs of a removed schedule stay in the history. @param {string} name @param {URLSearchParams} query */
async function oneSchedule(name, query) {
  const [schedule, runs] = await Promise.all([optional(read(`/v1/schedules/${enc(name)}`)), lastRuns(name, query)]);
  return [
    back("schedules"),
    spread(h("h1", {}, name), schedule && may("operator") && orders(schedule)),
    schedule === null && remark("There is no such schedule."),
    schedule && h("section", {}, facts([
      ["Task type", [schedule.kind, command(schedule.command)]],
      ["Asks for", askedAmounts(schedule.options)],
      ["When", dates(schedule)],
      ["Next", next(schedule)],
      ["Last success", [moment(schedule.last_success), failing(schedule)].flat()],
      ["Skipped", schedule.skipped && skipped(schedule)],
      ["On failure", hookOf(schedule)],
    ]), schedule.has_hook_failed && h("p", { class: "bad" }, "✕ The hook has failed.")),
    runs,
  ];
}

/** @param {{cron?: string, zone?: string, every_ms?: number}} schedule */
const dates = ({ cron, zone, every_ms: every }) => (cron ? `${cron} (${zone})` : `every ${span(every)}`);

/** @param {{is_paused: boolean, next: string[]}} schedule */
const next = (schedule) => (schedule.is_paused ? badge("paused") : moment(schedule.next[0]));

/** @param {{failures_in_a_row?: number}} schedule */
const failing = ({ failures_in_a_row: count = 0 }) =>
  count > 0 && h("small", { class: "bad" }, `${number(count)} failed in a row`);

/** @type {Record<string, string>} The reasons why a schedule skips a date. */
const SKIPS = {
  overlap: "the previous run had not finished", missed: "the cluster was down or full, or its clock jumped",
  draining: "the task type was draining",
};

/** @param {{skipped: number, skipped_by?: Record<string, number>}} schedule */
function skipped({ skipped: all, skipped_by: reasons = {} }) {
  const why = Object.keys(reasons).filter((name) => reasons[name]).map((name) => SKIPS[name] ?? name);
  return all ? [h("span", { class: "odd" }, number(all)), small(why.join("; "))] : "–";
}

/** @type {import("./app.js").View} */
export async function kinds({ query }) {
  const [all, limits, finished] =
    await Promise.all([readPage(query, "/v1/kinds", "kinds"), readPage(query, "/v1/limits", "limits"), throughput(query)]);
  const rows = all.rows.map((kind) => {
    const post = (/** @type {string} */ verb) => change("POST", `/v1/kinds/${enc(kind.kind)}/${verb}`);
    return [
      h("a", { href: `#/tasks?kind=${enc(kind.kind)}` }, kind.kind),
      badge(kind.state), number(kind.pending), number(kind.assigned),
      kind.nodes || bad("none"),
      h("a", { href: address("kinds", { kind: kind.kind }), "aria-label": `Throughput of ${kind.kind}` }, "show"),
      may("operator") ? actions(`task type ${kind.kind}`, [pauseOrResume(kind.kind, kind.state !== "open", post)]) : "–",
    ];
  });
  return [
    h("h1", {}, "Task types and limits"),
    section("Task types",
      table(["Task type", "State", "Waiting", "Running", "Nodes", "Throughput", "Action"], rows,
        "No node runs tasks."), all.links),
    finished,
    section("Limits",
      table(["Name", "Concurrency", "Starts", "Running", "Waiting"], limits.rows.map(limited), "No limits here."),
      limits.links),
  ];
}

/** @param {any} limit */
const limited = (limit) => [
  limit.is_set ? limit.name : `${limit.name} (not set)`, limit.at_once ?? "–",
  limit.starts === undefined ? "–" : `${limit.started} of ${limit.starts} per ${span(limit.per_ms)}`,
  limit.running, limit.waiting,
];
