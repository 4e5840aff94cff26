// Schedules, kinds of task, and limits.

import { change, enc, may, read } from "./api.js";
import { button, h, section, table, taskLink } from "./dom.js";
import { badge, command, date, number, relative, span } from "./words.js";

/** @type {import("./app.js").View} */
export async function schedules({ act }) {
  const { schedules: all } = await read("/v1/schedules?limit=500");
  const rows = all.map((/** @type {any} */ schedule) => {
    const state = schedule.last_task_state;
    const path = `/v1/schedules/${enc(schedule.name)}`;
    const verb = (/** @type {string} */ name, /** @type {string} */ text, /** @type {string} */ done) =>
      button(text, () => act(`${schedule.name} ${done}`, () => change("POST", `${path}/${name}`)),
        `${text} ${schedule.name}`);
    return [
      schedule.name,
      [schedule.kind, command(schedule.command)],
      schedule.cron ? `${schedule.cron} (${schedule.zone})` : `every ${span(schedule.every_ms)}`,
      schedule.is_paused ? badge("paused") : schedule.next[0] ? next(schedule.next[0]) : "–",
      schedule.last_task ? [taskLink(schedule.last_task), " ", state && badge(state)] : "–", skipped(schedule),
      may("operator") ? [
        verb("run", "Run now", "was started"), " ",
        schedule.is_paused ? verb("resume", "Resume", "is resumed") : verb("pause", "Pause", "is paused"),
      ] : "–",
    ];
  });
  return [
    h("h1", {}, "Schedules"),
    h("section", {},
      table(["Name", "Kind", "Dates", "Next", "Last task", "Skipped", "Action"], rows, "There is no schedule.")),
  ];
}

/** @param {string} text */
const next = (text) => [relative(text), h("small", {}, date(text))];

/** @type {Record<string, string>} The reasons why a schedule skips a date. */
const SKIPS = {
  overlap: "the last task had not ended", missed: "the cluster was down or full", draining: "the kind was draining",
};

/** @param {{skipped: number, skipped_by?: Record<string, number>}} schedule */
function skipped({ skipped: all, skipped_by: reasons = {} }) {
  const why = Object.keys(reasons).filter((name) => reasons[name]).map((name) => SKIPS[name] ?? name);
  return all ? [h("span", { class: "odd" }, number(all)), h("small", {}, why.join("; "))] : "–";
}

/** @type {import("./app.js").View} */
export async function kinds({ act }) {
  const [{ kinds: all }, { limits }] = await Promise.all([read("/v1/kinds?limit=500"), read("/v1/limits?limit=500")]);
  const rows = all.map((/** @type {any} */ kind) => {
    const verb = (/** @type {string} */ name, /** @type {string} */ text, /** @type {string} */ done) =>
      button(text, () => act(`${kind.kind} ${done}`, () => change("POST", `/v1/kinds/${enc(kind.kind)}/${name}`)),
        `${text} ${kind.kind}`);
    const action = () =>
      (kind.state === "open" ? verb("pause", "Pause", "is paused") : verb("resume", "Resume", "is resumed"));
    return [
      h("a", { href: `#/tasks?kind=${enc(kind.kind)}` }, kind.kind),
      badge(kind.state), number(kind.pending), number(kind.assigned),
      kind.nodes || h("span", { class: "bad" }, "✕ none"), may("operator") ? action() : "–",
    ];
  });
  return [
    h("h1", {}, "Kinds and limits"),
    section("Kinds of task",
      table(["Kind", "State", "Waiting", "Running", "Nodes", "Action"], rows, "No node runs tasks.")),
    section("Limits",
      table(["Name", "At once", "Starts", "Running", "Waiting"], limits.map(limited), "There is no limit.")),
  ];
}

/** @param {any} limit */
const limited = (limit) => [
  limit.is_set ? limit.name : `${limit.name} (not set)`, limit.at_once ?? "–",
  limit.starts === undefined ? "–" : `${limit.started} of ${limit.starts} per ${span(limit.per_ms)}`,
  limit.running, limit.waiting,
];
