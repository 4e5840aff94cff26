// The list of the tasks that have a record, newest first.

import { Cached, clock } from "./api.js";
import { attemptsOf, durationOf } from "./attempts.js";
import { deadGroups } from "./dead.js";
import { address, h, pages, progress, table, warning } from "./dom.js";
import { CONDITIONS, choices, conditions, filterOf } from "./filters.js";
import { listing } from "./listing.js";
import { folded, rowsOf } from "./rows.js";
import { standing } from "./steps.js";
import { oneTask, submitted } from "./task.js";
import { badge, errorLine, relative, stateValue, stateWord } from "./words.js";

const FIELDS = ["Task", "Command", "State", "Submitted", "Duration", "Attempts", "Node", "About"];
const STATES = {
  "": "all", waiting: "waiting", running: "running", done: "done", failed: "failed", cancelled: "cancelled", lost: "lost",
  dead: "dead, by error",
};
/** The choices among these that the history has, too. */
const IN_HISTORY = ["", "done", "failed", "cancelled", "lost"];
/** Maximum number of rows. */
const PAGE = 50;

/** @type {Cached<import("./listing.js").Listing>} */
const cached = Cached.live();

/** @type {import("./app.js").View} */
export async function tasks(context) {
  const { path: [id], query, go } = context;
  if (id) return oneTask(context, id);
  const state = stateWord(query.get("state") ?? "");
  const isDead = state === "dead";
  const names = isDead ? ["kind"] : CONDITIONS;
  const filter = { state, ...filterOf(query, names) };
  const groups = isDead && await deadGroups(context, query.get("kind") ?? "");
  return [
    h("h1", {}, isDead ? "Dead tasks" : "Tasks"),
    choices("tasks", filter, "state", STATES),
    conditions("tasks", filter, names, go),
    ...groups || [await list(context, filter)],
  ];
}

/** @param {import("./app.js").Context} context @param {{state: string}} filter */
async function list({ query, now, refresh }, filter) {
  const { state } = filter;
  const chosen = ["dead", "held"].includes(state) ? { state: "", [state]: "true" } : { state: stateValue(state) };
  const asked = { ...folded(filter), ...chosen, before: query.get("before") };
  const found = await cached.read(JSON.stringify(asked), () => listing("tasks", asked, PAGE));
  if (found.refusal) return h("section", {}, warning(`The tasks could not be read: ${found.refusal}`));
  const cells = (/** @type {Task} */ task) => [
    badge(task.state), submitted(task, now), durationOf(task, now), task.attempts || "–",
    attemptsOf(task).at(-1)?.worker ?? "–", about(task),
  ];
  const rows = await Promise.all(found.tasks.map((task) => rowsOf(task, { source: "tasks", filter, cells, refresh })));
  const empty = found.next ? "No matches so far. The next page searches older tasks." : "No matching tasks.";
  return h("section", { class: "tasks" }, table(FIELDS, rows.flat(), empty), pages(query, "before", found.next),
    IN_HISTORY.includes(state) && h("p", { class: "dim" }, "The records of finished tasks expire. ",
      h("a", { href: address("history", filter) }, "Search the history"), " for older tasks."));
}

/** Returns the progress of a task, its error, its wait, or the time of its next attempt. @param {Task} task */
function about(task) {
  const reported = task.progress && progress(task.progress.fraction, task.progress.text);
  if (reported || task.waits_for || task.pause) return [...standing(task) ?? [], reported];
  if (task.is_closing) return ["closing", task.message && ` · ${errorLine(task.message)}`];
  if (task.state !== "pending" || task.is_held) return errorLine(task.message) || "–";
  const error = errorLine(attemptsOf(task).at(-1)?.why);
  const start = task.not_before_at;
  if (!start || Date.parse(start) < clock()) return error || "–";
  return [task.attempts ? "next attempt " : "starts ", relative(start), error && ` · ${error}`];
}
