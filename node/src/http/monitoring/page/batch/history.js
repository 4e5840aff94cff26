// Ended tasks from the history of the node: their list, the last runs of a schedule, and a task whose record has expired.

import { Cached } from "./api.js";
import { address, block, facts, h, namedLink, pages, remark, section, spread, table, taskLink, warning } from "./dom.js";
import { plain } from "./escapes.js";
import { CONDITIONS, choices, conditions, filterOf } from "./filters.js";
import { listing } from "./listing.js";
import { commandOf, folded, rowsOf } from "./rows.js";
import { logView } from "./view.js";
import { badge, date, errorLine, moment, numbered, span } from "./words.js";

/**
 * @typedef {import("./rows.js").Listed & {
 *   state: string, attempts: number, ended_at?: string, duration_ms?: number, worker?: string, exit_code?: number,
 *   message?: string, error?: string,
 * }} Ended
 * @typedef {import("./listing.js").Gap} Gap
 * @typedef {import("./listing.js").Listing} Listing
 */

const OUTCOME = ["State", "Finished", "Duration", "Exit code"];
const STATES = { "": "all", done: "done", "failed,lost": "failed or lost", cancelled: "cancelled" };
const PERIODS = { "1h": "1 hour", "24h": "24 hours", "7d": "7 days", "": "any time" };
/** Maximum number of rows. */
export const PAGE = 100;
/** Maximum number of shown runs of a schedule. */
const RUNS_MAX = 20;

/** @type {Cached<Listing>} */
const cached = new Cached(3000, 30_000);

/** @type {import("./app.js").View} */
export async function history({ query, go, refresh }) {
  const names = [...CONDITIONS, "key", "until"];
  const filter = filterOf(query, ["state", "since", ...names]);
  const found = await search({ ...folded(filter), before: query.get("before") }, PAGE);
  const cells = (/** @type {Ended} */ task) =>
    [...outcome(task), errorLine(plain(task.error ?? "").trimEnd().split("\n").at(-1) || task.message) || "–"];
  const rows = await Promise.all(found.tasks.map((task) => rowsOf(task, { source: "history", filter, cells, refresh })));
  return [
    spread(h("h1", {}, "History"),
      h("a", { href: address("tasks", { state: "dead", kind: filter.kind }) }, "Dead tasks, to replay →")),
    spread(
      choices("history", filter, "state", STATES), choices("history", filter, "since", PERIODS)),
    conditions("history", filter, names, go),
    h("section", { class: "tasks" },
      withGaps(["Task", "Command", ...OUTCOME, "About"], rows, found), pages(query, "before", found.next),
      h("p", { class: "dim" }, "Waiting and running tasks, with their finished children, are in ",
        h("a", { href: address("tasks", filterOf(query, CONDITIONS)) }, "Tasks"), ".")),
  ];
}

/** Returns the runs of a schedule, the last one first. @param {string} name @param {URLSearchParams} query */
export async function lastRuns(name, query) {
  const found = await search({ schedule: name, before: query.get("before") }, RUNS_MAX);
  const rows = found.tasks.map((task) =>
    [[taskLink(task.id), ...outcome(task), task.message || task.error ? failure(task) : "–"]]);
  return h("section", { class: "tasks" }, h("h2", {}, "Last runs"),
    withGaps(["Task", ...OUTCOME, "About"], rows, found), pages(query, "before", found.next));
}

/** Returns the sections about a task without a record. @param {string} id @param {string} absence the node's words */
export async function expiredTask(id, absence) {
  const found = await search({ task: id }, 1);
  if (found.refusal) return h("section", {}, remark(absence), unread(found));
  /** @type {Ended[]} */
  const [task] = found.tasks;
  if (!task) {
    return h("section", {}, remark(absence), found.gaps.map((gap) => remark(inWords(gap))),
      found.next && remark(`\`tenure task get ${id}\` searches the rest of the history.`));
  }
  const children = address("history", { parent: id, since: task.submitted_at });
  const about = section("From the history", remark("The record of this task was removed, with its result."), facts([
    ["State", badge(task.state)], ["Task type", task.kind], ["Finished", task.ended_at && date(task.ended_at)],
    ["Duration", span(task.duration_ms)], ["Exit code", task.exit_code?.toString()], ["Attempts", task.attempts],
    ["Worker", task.worker], ["Job", !task.parent && task.job && [namedLink("jobs", task.job), ` ${numbered(task)}`]],
    ["Schedule", task.schedule && namedLink("schedules", task.schedule)],
    ["Child of", task.parent && taskLink(task.parent)],
    ["Children", task.has_children && h("a", { href: children }, "in the history")],
    ["Idempotency key", task.key && h("a", { href: address("history", { key: task.key }) }, task.key)],
    ["Command", task.input && h("code", {}, commandOf(task))],
  ]), failure(task));
  return h("div", {}, about, task.attempts > 0 && section("Output", await logView(id, task.attempts)));
}

/** @param {import("./listing.js").Filter} filter @param {number} limit */
const search = (filter, limit) => cached.read(JSON.stringify(filter), () => listing("history", filter, limit));

/**
 * Returns a table of tasks, with the gaps at their places between them.
 * @param {string[]} names
 * @param {import("./rows.js").Row[][]} rows the rows of each task
 * @param {Listing} found
 */
function withGaps(names, rows, found) {
  if (found.refusal) return unread(found);
  const placeOf = (/** @type {Gap} */ { until = "" }) =>
    found.tasks.findLastIndex(({ ended_at: ended = "" }) => Date.parse(ended) >= Date.parse(until)) + 1;
  const gapsAt = (/** @type {number} */ place) => found.gaps.filter((gap) => placeOf(gap) === place)
    .map((gap) => [h("span", { class: "odd whole" }, "⚠ gap"), inWords(gap)]);
  const empty = found.next ? "No matches so far. The next page searches earlier times." : "No finished task matches.";
  return table(names, [...rows, []].flatMap((own, place) => [...gapsAt(place), ...own]), empty);
}

/** @param {Ended} task */
const outcome = (task) => [badge(task.state), moment(task.ended_at), span(task.duration_ms), task.exit_code ?? "–"];

/** @param {Ended} task */
const failure = ({ message, error }) =>
  [message && h("div", {}, plain(message)), error && block("End of the error", plain(error), "tail")];

/** @param {Gap} gap */
export const inWords = ({ from, until, text }) =>
  `Tasks may be missing${from ? ` from ${date(from)}` : ""}${until ? ` until ${date(until)}` : ""}: ${text}.`;

/** @param {Listing} found */
const unread = ({ refusal }) => warning(`The history could not be read: ${refusal}`);
