// The list of tasks, newest first, by state and kind.

import { clock, enc, read } from "./api.js";
import { attemptsOf, durationOf } from "./attempts.js";
import { deadGroups } from "./dead.js";
import { address, chip, field, h, pages, progress, table, taskLink, tooOld } from "./dom.js";
import { standing } from "./steps.js";
import { oneTask, submitted } from "./task.js";
import { badge, relative, shortened, stateValue, stateWord } from "./words.js";

/** @typedef {import("./task.js").Task} Task */

const FIELDS = ["Task", "Kind", "State", "Submitted", "Duration", "Attempts", "Node", "About"];
const STATES = ["waiting", "running", "done", "failed", "cancelled", "lost"];
/** Maximum number of rows. */
const PAGE = 50;
/** Maximum length of an error in a row, in characters. */
const ERROR_MAX = 120;

/** @type {import("./app.js").View} */
export async function tasks(context) {
  const { path: [id], query, go } = context;
  if (id) return oneTask(context, id);
  const [state, kind] = [stateWord(query.get("state") ?? ""), query.get("kind") ?? ""];
  const filter = (/** @type {string} */ value, text = value) =>
    chip(text, address("tasks", { state: value, kind }), value === state);
  /** @param {Event} event */
  const search = (event) => {
    const text = field(event, "text").trim();
    const [, task, attempt] = /^(t\d+)(?:#(\d+))?$/.exec(text) ?? [];
    go(task ? address(`tasks/${task}`, { attempt }) : address("tasks", { state, kind: text }));
  };
  const isDead = state === "dead";
  const groups = isDead && await deadGroups(context, kind);
  return [
    h("h1", {}, isDead ? "Dead tasks" : "Tasks"),
    h("div", { class: "row spread" },
      h("div", { class: "row" },
        filter("", "all"), STATES.map((name) => filter(name)), filter("dead", "dead, by error"),
        state === "held" && filter("held")),
      h("form", { class: "row", role: "search", onsubmit: search },
        h("input", { name: "text", value: kind, placeholder: "kind, or id such as t42", "aria-label": "Kind or id" }),
        h("button", {}, "Search"))),
    ...groups || [isDead && tooOld("group dead tasks by their error"), await list(context, state, kind)],
  ];
}

/** @param {import("./app.js").Context} context @param {string} state @param {string} kind */
async function list({ query, now }, state, kind) {
  const before = query.get("before");
  const start = before ? `before=${enc(before)}` : "newest";
  const filter = ["dead", "held"].includes(state) ? `&${state}` : state && `&state=${enc(stateValue(state))}`;
  /** @type {{tasks: Task[], next: string | null}} */
  const page = await read(`/v1/tasks?${start}&limit=${PAGE}${filter}${kind && `&kind=${enc(kind)}`}`);
  const rows = page.tasks.map((task) => [
    taskLink(task.id), task.kind, badge(task.state), submitted(task, now), durationOf(task, now), task.attempts || "–",
    attemptsOf(task).at(-1)?.worker ?? "–", about(task),
  ]);
  const empty = page.next ? "No such tasks on this page. The next one searches older tasks." : "No such tasks.";
  return h("section", { class: "tasks" }, table(FIELDS, rows, empty), pages("#/tasks", query, "before", page.next));
}

/** Returns the progress of a task, its error, its wait, or the time of its next attempt. @param {Task} task */
function about(task) {
  const reported = task.progress && progress(task.progress.fraction, task.progress.text);
  if (reported || task.waits_for || task.pause) return [...standing(task) ?? [], reported];
  if (task.is_closing) return ["closing", task.message && ` · ${shortened(task.message, ERROR_MAX)}`];
  if (task.state !== "pending" || task.is_held) return shortened(task.message ?? "", ERROR_MAX) || "–";
  const error = shortened(attemptsOf(task).at(-1)?.why ?? "", ERROR_MAX);
  const start = task.not_before_at;
  if (!start || Date.parse(start) < clock()) return error || "–";
  return [task.attempts ? "next attempt " : "starts ", relative(start), error && ` · ${error}`];
}
