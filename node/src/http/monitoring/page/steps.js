// The steps of a task on a time line, and the actions that end its wait or its pause.
//
// A sleep of a year would hide all other steps. So no wait takes more room than the longest code of a step.

import { actions } from "./actions.js";
import { Cached, change, clock, enc, may, read, requireUnchanged } from "./api.js";
import { BAR_MIN } from "./attempts.js";
import { percent, sum } from "./charts.js";
import { address, block, chip, flow, h, namedLink, remark, s, section, small, taskLink } from "./dom.js";
import { plain } from "./escapes.js";
import { TEXT_MAX, indented, parsed } from "./payload.js";
import { badge, counted, date, number, relative, shortened, span } from "./words.js";

/**
 * @typedef {{from: number, until: number}} Interval dates in milliseconds
 * @typedef {{place: (time: number) => number, isCut: (interval: Interval) => boolean}} Axis
 */

/** Maximum number of rows. */
const PAGE = 100;
/** Maximum size of all values that are read unasked, in bytes. */
const VALUES_MAX = 64 * 1024;
/** Maximum length of a value in a row, in characters. */
const VALUE_MAX = 200;

/** @type {Record<string, string>} The class of a bar, for the states that are not plain waits. */
const LOOKS = { done: "ok", failed: "fail", running: "run", "timed out": "again", unfinished: "again" };
/** @type {Record<string, string>} The words for the end of a wait, for the kinds that are not sleeps. */
const ENDINGS = { signal: "times out", run: "is tried again" };
/** @type {Record<string, string>} The button that ends such a wait. */
const SKIPS = { signal: "Let it time out", run: "Try again now" };

/** @type {Cached<Step[]>} A task with many steps is read less often. */
const listed = new Cached(0, 5000);
/** @type {Cached<{steps: Step[]}>} The step whose whole value is shown. A new value has a new end. */
const opened = new Cached(60_000, 60_000);

/** Returns the section with the steps of a task. @param {Task} task @param {URLSearchParams} query */
export async function stepsOf(task, query) {
  const all = await listed.read([task.id, task.state, task.attempts, task.step_count].join(), () => readSteps(task.id))
    .catch((/** @type {Error} */ error) => error);
  if (all instanceof Error) return section("Steps", remark(`The steps could not be read: ${all.message}`));
  const starts = Array.from({ length: Math.ceil(all.length / PAGE) }, (_, place) => place * PAGE);
  const start = starts.find((one) => String(one + 1) === query.get("steps")) ?? starts.at(-1) ?? 0;
  const shown = all.slice(start, start + PAGE);
  const link = (/** @type {Record<string, string>} */ changed) =>
    address(`tasks/${task.id}`, { ...Object.fromEntries(query), ...changed });
  const chips = starts.map((one) =>
    chip(`${one + 1}–${Math.min(one + PAGE, all.length)}`, link({ steps: String(one + 1) }), one === start));
  const intervals = shown.map((step) => intervalOf(step, task));
  const axis = axisOf(shown, intervals);
  const rows = await Promise.all(shown.map(async (step, place) => h("li", { "data-key": step.name },
    title(step, task, intervals[place]), bar(step, task, intervals[place], axis), notes(step, task),
    await value(task.id, step, step.name === query.get("step"), link))));
  return h("section", { id: "steps" }, flow(h("h2", {}, "Steps"), chips.length > 1 && chips),
    h("ol", { class: "attempts steps" }, rows),
    intervals.some((one) => one && axis.isCut(one)) &&
      remark("Long waits are shortened. A bar with a dashed edge is not to scale."));
}

/** Returns all steps in the order in which they began, with their values if those are small. @param {string} id */
async function readSteps(id) {
  const bare = await readPages(id, false);
  const bytes = sum(bare.map((step) => step.output_bytes));
  const steps = bytes > 0 && bytes <= VALUES_MAX ? await readPages(id, true) : bare;
  // An early signal has a low number, but its place is where the task comes to it.
  const rank = (/** @type {Step} */ step) => (step.is_reached ? Date.parse(step.began_at ?? "") || 0 : Infinity);
  return steps.sort((one, other) => rank(one) - rank(other) || one.number - other.number);
}

/** @param {string} id @param {boolean} withValues @returns {Promise<Step[]>} */
async function readPages(id, withValues, after = "") {
  const page = await read(`/v1/tasks/${enc(id)}/steps?values=${withValues}${after && `&after=${enc(after)}`}`);
  return page.next ? [...page.steps, ...await readPages(id, withValues, page.next)] : page.steps;
}

/** Returns the time that a step has taken so far, if it has begun. @param {Step} step @param {Task} task */
function intervalOf({ began_at: began, ended_at: ended }, task) {
  if (!began) return null;
  const [from, end] = [Date.parse(began), ended ?? task.ended_at];
  return { from, until: Math.max(from, end ? Date.parse(end) : clock()) };
}

/**
 * Returns the time line. Between two moments at which a step begins or ends, it passes at most the longest run.
 * @param {Step[]} steps
 * @param {(Interval | null)[]} intervals
 * @returns {Axis}
 */
function axisOf(steps, intervals) {
  const longest = Math.max(1, ...steps.map((step) => (step.kind === "run" && step.took_ms) || 0));
  const moments = [...new Set(intervals.flatMap((one) => (one ? [one.from, one.until] : [])))].sort((a, b) => a - b);
  let width = 0;
  const offsets = new Map(moments.map((moment, place) => {
    width += Math.min(longest, moment - (moments[place - 1] ?? moment));
    return [moment, width];
  }));
  const offset = (/** @type {number} */ time) => offsets.get(time) ?? 0;
  return {
    place: (time) => offset(time) / Math.max(1, width),
    isCut: ({ from, until }) => offset(until) - offset(from) < until - from,
  };
}

/** Returns the state of a step in more detail than its field has. @param {Step} step @param {Task} task */
function stateOf({ state, kind, is_resting: isResting }, task) {
  if (state === "elapsed") return kind === "signal" ? "timed out" : "done";
  if (state !== "pending") return state;
  return task.is_final ? "unfinished" : kind === "run" && !isResting && task.state === "assigned" ? "running" : "waiting";
}

/** @param {Step} step @param {Task} task @param {Interval | null} interval */
function title(step, task, interval) {
  const took = step.took_ms ?? (interval && interval.until - interval.from);
  const state = stateOf(step, task);
  return h("div", {}, h("strong", {}, `${step.name} `), badge(state, state === "unfinished" ? state : step.state),
    step.kind !== "run" && ` · ${step.kind}`, state === "timed out" && " · timed out", took !== null && ` · ${span(took)}`);
}

/** @param {Step} step @param {Task} task @param {Interval | null} interval @param {Axis} axis */
function bar(step, task, interval, { place, isCut }) {
  const isEarly = !step.is_reached && step.state !== "pending" && step.kind !== "run" && !step.taken_by;
  if (!interval) return h("div", { class: "dim" }, isEarly && "A client has ended this wait in advance.");
  const part = Math.max(BAR_MIN, place(interval.until) - place(interval.from));
  const label = `Began ${date(step.began_at ?? "")}`;
  const look = `${LOOKS[stateOf(step, task)] ?? "idle"}${isCut(interval) ? " cut" : ""}`;
  // Waits are thinner than code.
  const height = step.kind === "run" ? 16 : 8;
  return s("svg", { height: 18, role: "img", "aria-label": label }, s("title", {}, label), s("rect", {
    class: look, x: percent(Math.min(place(interval.from), 1 - part)), width: percent(part), y: 9 - height / 2, height,
    rx: 3,
  }));
}

/** @param {Step} step @param {Task} task */
function notes({ kind, state, until, attempt, is_reached: isReached, children, error, ...step }, task) {
  const undone = step.has_failed_undo
    ? h("span", { class: "odd" }, "⚠ its undo has failed or was cancelled: see ")
    : "undone by ";
  const all = [
    children && childrenOf(children),
    step.of && [`first of ${step.of.join(", ")}`],
    step.winner && [`${step.winner} came first`],
    step.taken_by && [`taken by ${step.taken_by}`],
    step.tries && [`try ${number(step.tries + 1)}`],
    until && state === "pending" && !task.is_final && [`${ENDINGS[kind] ?? "ends"} `, relative(until)],
    step.undone_by ? [undone, taskLink(step.undone_by)] : step.has_undo && ["has an undo task"],
    isReached && attempt === 0 && ["taken over from an earlier task"],
  ].flatMap((note) => (note ? [" · ", ...note] : [])).slice(1);
  const failure = state === "pending" ? step.last_error : error;
  return [all.length > 0 && small(all), failure && h("small", { class: "error" }, plain(failure))];
}

/** @param {Children} children */
function childrenOf({ job, total, done, failed, running, pending }) {
  const counts = Object.entries({ done, failed, running, waiting: pending }).filter(([, count]) => count > 0);
  return [`${counted(total, "task")} in the job `, namedLink("jobs", job),
    ...counts.flatMap(([state, count]) => [" · ", h("span", { class: "whole" }, badge(state), ` ${number(count)}`)])];
}

/**
 * Returns the value of a step, or its beginning with a link to all of it.
 * @param {string} id
 * @param {Step} step
 * @param {boolean} isOpen
 * @param {(changed: Record<string, string>) => string} link
 */
async function value(id, step, isOpen, link) {
  const { name, output = "", output_encoding: encoding, output_bytes: bytes, ended_at: ended } = step;
  if (!bytes) return null;
  const note = (/** @type {string | undefined} */ form) => form === "base64" && "(base64) ";
  if (output && output.length <= VALUE_MAX) return small(note(encoding), h("code", {}, output));
  const toggle = h("a", { href: link({ step: isOpen ? "" : name }) },
    isOpen ? "Hide the value" : `Show the value (${counted(bytes, "byte")})`);
  if (!isOpen) return small(toggle, " ", note(encoding), h("code", {}, shortened(output, VALUE_MAX)));
  const { steps: [whole] } =
    await opened.read(`${id} ${name} ${ended}`, () => read(`/v1/tasks/${enc(id)}/steps?name=${enc(name)}`));
  const text = whole?.output ?? "";
  return small(toggle, " ", note(whole?.output_encoding), text.length > TEXT_MAX && "(its beginning)",
    block(`Value of ${name}`, indented(text.slice(0, TEXT_MAX))));
}

/** Returns the wait or the pause of a task in a few words, if it has one. @param {Task} task */
export function standing({ waits_for: step, pause }) {
  if (pause) return [h("span", { class: "odd" }, `❚❚ paused${pause.step && ` at ${pause.step}`}`)];
  if (!step) return null;
  const { name, kind, until, children } = step;
  if (children) return [`${name}: ${number(children.done + children.failed)} of ${number(children.total)} ended`];
  const what = step.of ? `first of ${shortened(step.of.join(", "), VALUE_MAX)}` : `${kind} ${name}`;
  return [what, until && ` ${ENDINGS[kind] ?? "ends"} `, until && relative(until)];
}

/** Returns the actions that end the wait or the pause of a task. @param {Task} task */
export function waitActions({ id, attempts, waits_for: step, pause }) {
  const post = (/** @type {string} */ verb, fields = {}) => change("POST", `/v1/tasks/${enc(id)}/${verb}`, fields);
  const { name = "", kind = "" } = step ?? {};
  const isWaiting = !pause && step && !step.children;
  const isSignal = isWaiting && kind === "signal" && !step.of;
  const ask = (/** @type {HTMLFormElement} */ form) => {
    const given = String(new FormData(form).get("value"));
    const warning = parsed(given) === undefined ? " It is not JSON, which handlers in Rust and Python need." : "";
    return confirm(`Send the signal ${name}? Its value cannot be changed once the task has read it.${warning}`) &&
      { value: given };
  };
  // The key keeps a value that the user has typed from being sent to the next signal.
  return may("submitter") && h("form", { class: "row waiting", "data-key": name },
    isSignal &&
      h("input", { name: "value", placeholder: 'JSON, such as "yes"', "aria-label": `Value of the signal ${name}` }),
    actions(`wait of ${id}`, [
      pause && {
        text: "Resume the task", ask: `Resume ${id}? Steps without a stored value will run again.`,
        // After another attempt, the task is paused for a reason that the user has not read.
        run: () => requireUnchanged(`/v1/tasks/${enc(id)}`, { attempts }, ["attempts"]).then(() => post("resume")),
        done: `${id} is resumed`,
      },
      isSignal && {
        text: "Send the signal", ask, run: (fields) => post(`signals/${enc(name)}`, fields),
        done: `the signal ${name} is sent`,
      },
      isWaiting && {
        text: SKIPS[kind] ?? "Skip the sleep", ask: `End the wait for ${name} now?`,
        run: () => post("steps/skip", { name }), done: `the wait for ${name} has ended`,
      },
    ]));
}
