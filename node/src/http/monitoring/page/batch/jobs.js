// Jobs with their progress, and one job with its failures and its tasks. Each read is bounded, however large the job is.

import { actions } from "./actions.js";
import { Cached, change, enc, may, optional, read, requireUnchanged } from "./api.js";
import { durationOf } from "./attempts.js";
import { percent } from "./charts.js";
import { LOST_WARNING, errorOf, mayReplay } from "./dead.js";
import {
  address, back, chip, facts, field, flow, h, namedLink, pages, remark, s, section, small, spread, table, taskLink, warning,
} from "./dom.js";
import { countFiles, filesRemark, filesSection } from "./outputs.js";
import { readPage } from "./paging.js";
import { pauseOrResume } from "./plans.js";
import { commandOf } from "./rows.js";
import { askedAmounts } from "./task.js";
import {
  badge, command, commandLine, counted, date, errorLine, hookOf, number, numbered, relative, size, span,
} from "./words.js";

/**
 * @typedef {{job: Job, tasks: Task[], next: number | null}} Members
 * @typedef {{
 *   state: string, pattern: string, example: string, task: string, count: number, numbers: number[], lines?: number[],
 * }} Group
 * @typedef {{count: number, median: number, p90: number, max: number} | null} Distribution
 * @typedef {{
 *   cpu_ms: Distribution, peak_memory: Distribution, is_sample: boolean, largest_asked: Record<string, number>,
 * }} Usage
 * @typedef {import("./app.js").Context} Context
 */

const STATES = /** @type {const} */ (["done", "failed", "lost", "cancelled", "running", "waiting"]);
/** Maximum number of rows. */
const PAGE = 50;
/** Maximum number of shown groups of failures. */
const GROUPS_MAX = 10;
/** Minimum length of a beginning that rows leave out because all their commands have it, in characters. */
const SHARED_MIN = 20;
/** Time for a change of a job, in milliseconds. A retry waits for a cancellation that is under way. */
const CHANGE_MAX = 30_000;

/** @type {Cached<{groups: Group[], others: number}>} The node examines up to 10,000 tasks for them. */
const grouped = new Cached(3000, 60_000);
/** @type {Cached<Usage | Error | null>} */
const measured = new Cached(30_000, 120_000);

/** @type {import("./app.js").View} */
export async function jobs(context) {
  const { path: [name], query } = context;
  const title = h("h1", {}, "Jobs");
  if (name) return [back("jobs"), ...await oneJob(context, name)];
  const page = await readPage(query, "/v1/jobs", "jobs");
  await countFiles(page.rows);
  const rows = page.rows.map((/** @type {Job} */ job) => [
    [namedLink("jobs", job.name), command(job.description)], stateOf(job), [bar(job), small(counts(job))],
    pace(job) || "–", [job.created_at ? relative(job.created_at) : "–", creator(job)],
  ]);
  return [title, h("section", { class: "jobs" },
    table(["Job", "State", "Progress", "Speed", "Created"], rows, "No jobs here."), page.links)];
}

/** @param {Context} context @param {string} name */
async function oneJob(context, name) {
  const { query, redirect } = context;
  const line = Number(query.get("line"));
  if (Number.isSafeInteger(line) && line > 0) {
    query.set("from", String(await numberOfLine(name, line)));
    redirect(address(`jobs/${enc(name)}`, { from: query.get("from") }));
  }
  const range = `from=${enc(query.get("from") || "1")}&limit=${PAGE}${query.has("failed") ? "&failed" : ""}`;
  /** @type {Members | null} */
  const page = await optional(read(`/v1/jobs/${enc(name)}/tasks?brief&${range}`));
  if (!page) return [h("h1", {}, name), remark("There is no such job. It may have expired or been removed.")];
  const { job } = page;
  await countFiles([job]);
  return [
    spread(h("h1", {}, `${name} · `, stateOf(job)), orders(job)),
    section("Progress",
      job.owner &&
        h("p", {}, "These tasks are the children of ", taskLink(job.owner), ". Cancel that task to stop them."),
      job.description && h("p", {}, h("code", {}, job.description)),
      bar(job), h("p", {}, counts(job)), pace(job) && h("p", {}, pace(job)),
      job.message && warning(`The job starts no more tasks: ${job.message}.`),
      isPaused(job) && remark("The job starts no task until it is resumed. Running tasks continue."),
      job.waits_for && h("p", {}, "The job starts no task while it waits for ",
        job.waits_for.flatMap((other, place) => [place > 0 && ", ", namedLink("jobs", other)]), "."),
      job.state === "open" && !job.owner &&
        remark("The job can finish only after its client has added all tasks and closed it.")),
    // The place stays when the first task fails, so the form below keeps what a user has typed.
    h("div", {}, filesSection(job)),
    h("div", {}, job.failed + job.lost > 0 && await failures(job)),
    h("div", {}, job.kinds.includes("exec") && job.done + job.failed > 0 && await usage(job)),
    members(page, context),
    details(job),
  ];
}

/**
 * Returns the number of the first task from this input line on. Empty lines have no task, so it may be lower.
 * @param {string} name
 * @param {number} line
 */
async function numberOfLine(name, line) {
  let [low, high] = [1, line];
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    const { tasks: [task] } = await read(`/v1/jobs/${enc(name)}/tasks?brief&from=${middle}&limit=1`);
    if (task && (task.line ?? task.number) < line) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** @param {Job} job */
const creator = ({ submitter }) => submitter && small(`by ${submitter}`);

/** @param {Job} job */
const isPaused = (job) => job.is_paused && !job.has_ended && job.state !== "stopping";

/** @param {Job} job */
function stateOf(job) {
  const [state, files] = [isPaused(job) ? "paused" : job.state, filesRemark(job)];
  if (!files) return badge(state);
  const text = `${state}, ${files.text}`;
  return h("span", { class: files.look }, files.look === "dim" ? text : `⚠ ${text}`);
}

/** Returns a bar with a part for each outcome. At the end, failures take the place of the percentage. @param {Job} job */
export function bar(job) {
  const bad = job.failed + job.lost;
  const ended = job.done + bad;
  const total = job.is_closed || job.has_ended ? job.total : job.expected_tasks;
  if (!total) return h("div", { class: "dim" }, `${number(ended)} of ${number(job.total)}`, total === null && " so far");
  /** @param {string} look @param {number} from @param {number} count */
  const part = (look, from, count) =>
    count > 0 && s("rect", { class: look, x: percent(from / total), width: percent(count / total), height: "100%" });
  const share = (/** @type {number} */ count) => `${number(count)} of ${number(total)}`;
  return h("div", { class: "progress" },
    s("svg", { class: "parts", "aria-hidden": "true" },
      part("good", 0, job.done), part("dim", ended, job.cancelled), part("bad", job.done, bad)),
    bad > 0 && (job.has_ended || ended === total)
      ? h("span", { class: "bad" }, `${share(bad)} failed`, job.lost > 0 && " or lost")
      : [h("span", {}, `${Math.floor((100 * ended) / total)} %`), h("span", { class: "dim" }, share(ended))]);
}

/** @param {Job} job */
const counts = (job) => STATES.filter((state) => job[state]).flatMap((state, place) =>
  [place > 0 && " · ", h("span", { class: "whole" }, badge(state), ` ${number(job[state])}`)]);

/** Returns the rate and the time that is left, as far as they are known. @param {Job} job */
function pace({ per_second: rate, left_ms: left, ...job }) {
  if (!rate || job.has_ended || job.is_paused) return "";
  const speed = rate < 1 ? `one per ${span(1000 / rate)}` : `${number(Number(rate.toPrecision(3)))}/s`;
  return left === null ? speed : `${speed}, ${span(left)} left`;
}

/** @param {Job} job */
function orders(job) {
  const { name, id, kinds, failed, cancelled, lost, has_ended: hasEnded, owner } = job;
  // With the id, the cluster refuses the change if another job has taken the name.
  const post = (/** @type {string} */ verb, fields = {}) =>
    change("POST", `/v1/jobs/${enc(name)}/${verb}`, { id, ...fields }, { wait: CHANGE_MAX });
  const unchanged = (/** @type {string[]} */ ...fields) => requireUnchanged(`/v1/jobs/${enc(name)}`, job, fields);
  /** @param {boolean} withLost @returns {Promise<number>} */
  const retryAll = async (withLost, after = 0) => {
    const { retried, next } = await post("retry", { lost: withLost, after });
    return retried + (next ? await retryAll(withLost, next) : 0);
  };
  /** @param {string} text @param {boolean} withLost */
  const retry = (text, withLost) => kinds.every(mayReplay) && {
    text, run: () => unchanged("failed", "cancelled", "lost").then(() => retryAll(withLost)),
    done: (/** @type {number} */ count) => `${counted(count, "task")} retried`,
    ask: `Run all ${withLost ? "failed, lost" : "failed"} and cancelled tasks of ${name} again ` +
      `(${number(failed + cancelled + (withLost ? lost : 0))})? ${withLost ? LOST_WARNING : ""}`,
  };
  return !owner && may("submitter") && actions(`job ${name}`, [
    failed + cancelled > 0 && retry("Retry", false),
    lost > 0 && retry("Retry with lost tasks", true),
    ...hasEnded ? [] : [
      pauseOrResume(name, Boolean(job.is_paused), (verb) => post("settings", { set: { is_paused: verb === "pause" } })),
      {
        text: "Set the priority", done: `${name} has the new priority`,
        ask: () => prompt(`Priority of the tasks of ${name}; higher priorities start first`, `${job.priority ?? 0}`)?.trim(),
        // The node refuses a string, whereas NaN would become null and change nothing.
        run: (/** @type {string} */ text) => unchanged("priority").then(() =>
          post("settings", { set: { priority: Number.isFinite(Number(text)) ? Number(text) : text } })),
      },
      { text: "Cancel the job", ask: `Cancel the job ${name}?`, run: () => post("cancel"), done: `${name} is cancelled` },
    ],
  ]);
}

/** @param {Job} job */
async function failures({ name, id, state }) {
  // The progress stays visible if this search takes too long.
  const found = await grouped.read(`${id} ${state}`, () => read(`/v1/jobs/${enc(name)}/failures`))
    .catch((/** @type {Error} */ error) => error);
  if (found instanceof Error) return section("Failures", remark(`The failures could not be grouped: ${found.message}`));
  const others = found.groups.slice(GROUPS_MAX).reduce((sum, { count }) => sum + count, found.others);
  const links = (/** @type {Group} */ { numbers, lines }) => numbers.flatMap((from, place) =>
    [" ", h("a", { href: address(`jobs/${enc(name)}`, { failed: "1", from: String(from) }) },
      numbered({ number: from, line: lines?.[place] }))]);
  const items = found.groups.slice(0, GROUPS_MAX).map((group) => h("li", {},
    h("strong", {}, counted(group.count, "task")),
    h("div", {}, errorOf(group, group.count),
      small(badge(group.state), " · first ", taskLink(group.task), " ·", links(group),
        group.count > group.numbers.length && " …"))));
  return h("section", { class: "alarm" }, h("h2", {}, "Failures"), h("ul", { class: "items" }, items),
    others > 0 && remark(`Not counted in these groups: ${counted(others, "task")}.`));
}

/** @param {Job} job */
async function usage({ name, id, state }) {
  // An error is kept, too, so that a slow node is not asked with every refresh.
  const found = await measured.read(`${id} ${state}`,
    () => optional(read(`/v1/jobs/${enc(name)}/usage`)).catch((/** @type {Error} */ error) => error));
  if (!found) return null;
  if (found instanceof Error) return section("Usage", remark(`The usage could not be read: ${found.message}`));
  /** @param {string} measure @param {Distribution} all @param {(value: number) => string} text */
  const row = (measure, all, text) =>
    (all ? [[measure, number(all.count), text(all.median), text(all.p90), text(all.max)]] : []);
  const rows = [...row("CPU time", found.cpu_ms, span), ...row("Peak memory, at least", found.peak_memory, size)];
  const asked = askedAmounts(/** @type {any} */ ({ resources: found.largest_asked }));
  return rows.length > 0 && section("Usage", table(["Measure", "Commands", "Median", "90%", "Maximum"], rows),
    asked && h("p", {}, `The examined tasks ask for up to ${asked} each.`),
    found.is_sample && remark("This is a sample of the finished commands. Other commands may have used more."));
}

/** @param {Members} page @param {Context} context */
function members({ job, tasks, next }, { query, now, go }) {
  const [view, isFiltered] = [`jobs/${enc(job.name)}`, query.has("failed")];
  const hasAll = isFiltered && tasks.length === job.failed + job.lost;
  const jump = (/** @type {Event} */ event) => go(address(view, { line: field(event, "line") }));
  const unit = tasks.some(({ line }) => line) ? "line" : "number";
  const shared = sharedLength(tasks.map((task) => (task.kind === "exec" ? commandOf(task) : "")));
  const rows = tasks.map((task) => [
    task.line && task.line !== task.number ? `#${task.number}, line ${task.line}` : `#${task.number}`,
    taskLink(task.id), badge(task.state), durationOf(task, now),
    [commandLine(commandOf(task), shared) || task.kind, task.message && small(errorLine(task.message))],
  ]);
  return h("section", { class: "tasks" },
    spread(
      flow(h("h2", {}, "Tasks"),
        chip("all", `#/${view}`, !isFiltered), chip("failed or lost", address(view, { failed: "1" }), isFiltered)),
      h("form", { class: "row", onsubmit: jump },
        h("input", { name: "line", type: "number", min: 1, placeholder: unit, "aria-label": `Go to the ${unit}` }),
        h("button", {}, "Go"))),
    table(["Number", "Task", "State", "Duration", "Command"], rows, "No matching tasks."),
    pages(query, "from", next && !hasAll ? String(next) : null));
}

/** Returns the length of the words before the first difference of commands, or 0 if it is small. @param {string[]} all */
function sharedLength([first = "", ...others]) {
  const differs = first.split("").findIndex((letter, place) => others.some((other) => other[place] !== letter));
  const length = first.lastIndexOf(" ", differs - 1) + 1;
  return length < SHARED_MIN ? 0 : length;
}

/** @param {Job} job */
const details = (job) => section("Details", facts([
  ["Created", job.created_at && [date(job.created_at), creator(job)]],
  ["Finished", job.ended_at && date(job.ended_at)],
  ["Kept", job.owner ? `as long as ${job.owner}`
    : job.expires_at ? `until ${date(job.expires_at)}` : `${span(job.keep_ms)} after it finishes`],
  ["Concurrency", job.max_running],
  ["Priority", job.priority?.toString()],
  ["Stops after", job.max_failures && counted(job.max_failures, "failure")],
  ["On failure", hookOf(job)],
]));
