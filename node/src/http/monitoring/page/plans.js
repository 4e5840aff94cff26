// Schedules, kinds of task, and limits.

import { change, enc, fitsPath, may, optional, read } from "./api.js";
import { address, back, button, facts, h, namedLink, remark, section, table, taskLink } from "./dom.js";
import { lastRuns } from "./history.js";
import { askedAmounts } from "./task.js";
import { throughput } from "./throughput.js";
import { badge, command, hookOf, moment, number, span } from "./words.js";

/** @type {import("./app.js").View} */
export async function schedules({ path: [chosen], query, act }) {
  if (chosen) return oneSchedule(chosen, query);
  const { schedules: all } = await read("/v1/schedules?limit=500");
  const rows = all.map((/** @type {any} */ schedule) => {
    const state = schedule.last_task_state;
    const path = `/v1/schedules/${enc(schedule.name)}`;
    const verb = (/** @type {string} */ name, /** @type {string} */ text, /** @type {string} */ done) =>
      button(text, () => act(`${schedule.name} ${done}`, () => change("POST", `${path}/${name}`)),
        `${text} ${schedule.name}`);
    return [
      namedLink("schedules", schedule.name),
      [schedule.kind, command(schedule.command)],
      dates(schedule), next(schedule),
      schedule.last_task ? [taskLink(schedule.last_task), " ", state && badge(state), failing(schedule)] : "–",
      skipped(schedule),
      may("operator") ? [
        verb("run", "Run now", "was started"), " ",
        schedule.is_paused ? verb("resume", "Resume", "is resumed") : verb("pause", "Pause", "is paused"),
      ] : "–",
    ];
  });
  return [
    h("h1", {}, "Schedules"),
    h("section", {},
      table(["Name", "Task type", "When", "Next", "Last task", "Skipped", "Action"], rows, "There are no schedules.")),
  ];
}

/** The runs of a removed schedule stay in the history. @param {string} name @param {URLSearchParams} query */
async function oneSchedule(name, query) {
  const [schedule, runs] =
    await Promise.all([fitsPath(name) && optional(read(`/v1/schedules/${enc(name)}`)), lastRuns(name, query)]);
  return [
    back("schedules"),
    h("h1", {}, name),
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
  return all ? [h("span", { class: "odd" }, number(all)), h("small", {}, why.join("; "))] : "–";
}

/** @type {import("./app.js").View} */
export async function kinds({ query, act }) {
  const [{ kinds: all }, { limits }, finished] =
    await Promise.all([read("/v1/kinds?limit=500"), read("/v1/limits?limit=500"), throughput(query)]);
  const rows = all.map((/** @type {any} */ kind) => {
    const verb = (/** @type {string} */ name, /** @type {string} */ text, /** @type {string} */ done) =>
      button(text, () => act(`${kind.kind} ${done}`, () => change("POST", `/v1/kinds/${enc(kind.kind)}/${name}`)),
        `${text} ${kind.kind}`);
    const action = () =>
      (kind.state === "open" ? verb("pause", "Pause", "is paused") : verb("resume", "Resume", "is resumed"));
    return [
      h("a", { href: `#/tasks?kind=${enc(kind.kind)}` }, kind.kind),
      badge(kind.state), number(kind.pending), number(kind.assigned),
      kind.nodes || h("span", { class: "bad" }, "✕ none"),
      h("a", { href: address("kinds", { kind: kind.kind }), "aria-label": `Throughput of ${kind.kind}` }, "show"),
      may("operator") ? action() : "–",
    ];
  });
  return [
    h("h1", {}, "Task types and limits"),
    section("Task types",
      table(["Task type", "State", "Waiting", "Running", "Nodes", "Throughput", "Action"], rows,
        "No node runs tasks.")),
    finished,
    section("Limits",
      table(["Name", "Concurrency", "Starts", "Running", "Waiting"], limits.map(limited), "There are no limits.")),
  ];
}

/** @param {any} limit */
const limited = (limit) => [
  limit.is_set ? limit.name : `${limit.name} (not set)`, limit.at_once ?? "–",
  limit.starts === undefined ? "–" : `${limit.started} of ${limit.starts} per ${span(limit.per_ms)}`,
  limit.running, limit.waiting,
];
