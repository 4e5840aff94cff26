// Ended tasks from the history of the node: the last runs of a schedule, and a task whose record has expired.

import { Cached, Refused, enc, read } from "./api.js";
import { block, facts, h, namedLink, pages, remark, section, table, taskLink } from "./dom.js";
import { outputOf } from "./output.js";
import { badge, date, moment, span } from "./words.js";

/**
 * @typedef {{
 *   id: string, kind: string, state: string, attempts: number, job?: string, schedule?: string, ended_at?: string,
 *   duration_ms?: number, worker?: string, exit_code?: number, input?: string, message?: string, error?: string,
 *   key?: string,
 * }} Ended
 * @typedef {{text: string, from?: string, until?: string}} Gap
 * @typedef {{tasks: Ended[], gaps: Gap[], next: string | null}} History
 */

/** Maximum number of shown runs. */
const PAGE = 20;
/** Maximum number of requests for one search. The node reads a bounded part of its files for each. */
const REQUESTS_MAX = 10;

/** @type {Cached<History | Refused>} */
const cached = new Cached(3000, 30_000);

/**
 * Returns the runs of a schedule, the last one first, with the gaps at their places between them.
 * @param {string} name
 * @param {URLSearchParams} query
 */
export async function lastRuns(name, query) {
  const found = await search(`schedule=${enc(name)}`, PAGE, query.get("before"));
  if (found instanceof Refused) return section("Last runs", unread(found));
  const rows = found.tasks.map((task) => [
    taskLink(task.id), badge(task.state), moment(task.ended_at), span(task.duration_ms), task.exit_code ?? "–",
    task.message || task.error ? failure(task) : "–",
  ]);
  const placeOf = (/** @type {Gap} */ { until = "" }) =>
    found.tasks.findLastIndex(({ ended_at: ended = "" }) => Date.parse(ended) >= Date.parse(until)) + 1;
  for (const gap of found.gaps.toSorted((one, other) => placeOf(other) - placeOf(one))) {
    rows.splice(placeOf(gap), 0, [h("span", { class: "odd whole" }, "⚠ gap"), "–", "–", "–", "–", inWords(gap)]);
  }
  const empty = found.next ? "No runs on this page. The next one searches earlier times." : "No run has ended.";
  return h("section", { class: "tasks" }, h("h2", {}, "Last runs"),
    table(["Task", "State", "Ended", "Duration", "Exit code", "About"], rows, empty),
    pages(`#/schedules/${enc(name)}`, query, "before", found.next));
}

/** Returns the section about a task without a record. @param {string} id @param {string} absence the node's words */
export async function expiredTask(id, absence) {
  const found = await search(`task=${enc(id)}`, 1, null);
  if (found instanceof Refused) return h("section", {}, remark(absence), unread(found));
  const [task] = found.tasks;
  if (!task) {
    return h("section", {}, remark(absence), found.gaps.map((gap) => remark(inWords(gap))),
      found.next && remark(`\`tenure task get ${id}\` searches the rest of the history.`));
  }
  const log = task.attempts > 0 && await outputOf(id, task.attempts);
  return section("From the history", remark("The record of this task was removed, with its result."), facts([
    ["State", badge(task.state)], ["Kind", task.kind], ["Ended", task.ended_at && date(task.ended_at)],
    ["Duration", span(task.duration_ms)], ["Exit code", task.exit_code?.toString()], ["Attempts", task.attempts],
    ["Worker", task.worker], ["Job", task.job && namedLink("jobs", task.job)],
    ["Schedule", task.schedule && namedLink("schedules", task.schedule)], ["Once key", task.key],
    ["Input", task.input && h("code", {}, task.input)],
  ]), failure(task), log && [h("h3", {}, "Output"), log.text && block("Output", log.text, "tail"), remark(log.note)]);
}

/** Reads pages until they have `limit` tasks. @param {string} filter @param {number} limit @param {string | null} before */
const search = (filter, limit, before) => cached.read(`${filter} ${before}`, async () => {
  /** @type {History} */
  const found = { tasks: [], gaps: [], next: before };
  try {
    for (let request = 0; request < REQUESTS_MAX; request += 1) {
      const range = `limit=${limit - found.tasks.length}${found.next ? `&before=${enc(found.next)}` : ""}`;
      /** @type {History} */
      const page = await read(`/v1/tasks:history?${filter}&${range}`);
      found.tasks.push(...page.tasks);
      found.gaps.push(...page.gaps.filter((gap) => !found.gaps.map(inWords).includes(inWords(gap))));
      found.next = page.next;
      if (!page.next || found.tasks.length >= limit) break;
    }
    return found;
  } catch (error) {
    if (error instanceof Refused) return error;
    throw error;
  }
});

/** @param {Ended} task */
const failure = ({ message, error }) => [message && h("div", {}, message), error && block("End of the error", error, "tail")];

/** @param {Gap} gap */
const inWords = ({ from, until, text }) =>
  `Tasks may be missing${from ? ` from ${date(from)}` : ""}${until ? ` until ${date(until)}` : ""}: ${text}.`;

/** @param {Refused} refusal */
const unread = (refusal) => h("p", { class: "odd" }, `⚠ The history could not be read: ${refusal.message}`);
