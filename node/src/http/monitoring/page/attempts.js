// The attempts of a task, as they follow from its history, and their time line.

import { clock } from "./api.js";
import { percent, roundTime, scale } from "./charts.js";
import { h, remark, s, small } from "./dom.js";
import { plain } from "./escapes.js";
import { badge, span } from "./words.js";

/**
 * @typedef {object} Attempt
 * @property {number} number counted from 1
 * @property {string} node the id of its node
 * @property {string} worker the names of its node and its external worker
 * @property {number} from cluster time in milliseconds
 * @property {number | null} until null while it runs; the same as `from` if it was suspended, at an unknown time
 * @property {string} state a key of `LOOKS`
 * @property {string} why the reason why it failed or was taken back
 */

/** @type {Record<string, [string, string]>} The class and the symbol of a bar, for each state of an attempt. */
export const LOOKS = {
  running: ["run", "▶"], done: ["ok", "✓"], failed: ["fail", "✕"], lost: ["fail", "?"], "taken back": ["again", "↻"],
  cancelled: ["again", "⊘"], suspended: ["idle", "◷"],
};

/** The events that end an attempt. */
const ENDS = ["done", "failed", "released", "cancelled"];

/** Returns the attempts that the history still has, oldest first. @param {Task} task @returns {Attempt[]} */
export const attemptsOf = (task) => task.history.filter(({ event }) => event === "assigned").map((begin) => {
  const end = task.history.find(({ event, attempt }) => ENDS.includes(event) && attempt === begin.attempt);
  const state = begin.is_suspended ? "suspended" : end?.event ?? (task.is_final ? task.state : "running");
  return {
    number: begin.attempt, node: begin.node ?? "",
    worker: [begin.worker_name, begin.label].filter(Boolean).join(" at "),
    from: begin.at_ms, until: begin.is_suspended ? begin.at_ms : end?.at_ms ?? task.ended_ms ?? null,
    state: state === "released" ? "taken back" : state,
    why: end && ["failed", "released"].includes(state) ? plain(end.text.replace(/^.*?: /, "")) : "",
  };
});

/**
 * Returns the cluster time at which a task ended, or else the present one.
 * @param {Task} task
 * @param {number} now the cluster time, or 0 if the node does not tell it
 */
export function endOf(task, now) {
  const byDate = task.submitted_at ? task.submitted_ms + clock() - Date.parse(task.submitted_at) : 0;
  return task.ended_ms ?? Math.max(now || byDate, task.history.at(-1)?.at_ms ?? task.submitted_ms);
}

/** Returns the duration of the newest attempt, if it is known. @param {Task} task @param {number} now */
export function durationOf(task, now) {
  const last = attemptsOf(task).at(-1);
  return span(last && last.state !== "suspended" ? (last.until ?? endOf(task, now)) - last.from : null);
}

/**
 * Returns a row for each attempt, with the wait before it as a line and its duration as a bar.
 * @param {Task} task
 * @param {number} now
 */
export function timeline(task, now) {
  const attempts = attemptsOf(task);
  const [start, end] = [task.submitted_ms, endOf(task, now)];
  const width = Math.max(1, end - start);
  const x = (/** @type {number} */ time) => percent((time - start) / width);
  const rows = attempts.map((attempt, place) => {
    const { number, from, until, state } = attempt;
    const ready = attempts[place - 1]?.until ?? (number === 1 ? start : from);
    const duration = (until ?? end) - from;
    const part = Math.max(BAR_MIN, duration / width);
    const isSuspended = state === "suspended";
    const label = isSuspended ? `Attempt ${number} stopped at a step, without using a retry`
      : `Attempt ${number} waited ${span(from - ready)} and ran ${span(duration)}`;
    return h("li", {},
      h("div", {}, h("strong", {}, `#${number} `), badge(state), !isSuspended && ` · ${span(duration)}`,
        ` · ${attempt.worker}`),
      s("svg", { height: 18, role: "img", "aria-label": label }, s("title", {}, label),
        s("line", { class: "wait", x1: x(ready), x2: x(from), y1: 9, y2: 9 }),
        s("rect", {
          class: LOOKS[state]?.[0], x: percent(Math.min((from - start) / width, 1 - part)), width: percent(part),
          y: 1, height: 16, rx: 3,
        })),
      notes(task, attempt, attempts).map((note) => small(note)));
  });
  const step = roundTime(width / 4);
  const marks = Array.from({ length: Math.floor(width / step) + 1 }, (_, place) =>
    ({ at: (place * step) / width, text: place ? `+${span(place * step)}` : "0" }));
  return [
    attempts.length < task.attempts && remark(`These are the last ${attempts.length} of ${task.attempts} attempts.`),
    h("ol", { class: "attempts" }, rows, h("li", {}, h("div", { class: "dim" }, "since the submission"), scale(marks))),
  ];
}

/** Minimum width of a bar, as a part of the time line. */
export const BAR_MIN = 0.006;

/**
 * Returns the sentences about an attempt. An error that the view shows elsewhere is not repeated.
 * @param {Task} task
 * @param {Attempt} attempt
 * @param {Attempt[]} all
 */
function notes(task, { number, why }, all) {
  const late = task.history.filter(({ event, attempt }) => event === "late-result-refused" && attempt === number);
  const first = all.find((other) => other.why === why)?.number;
  // The history has only the beginning of a long error.
  const isShown = !why || plain(task.message ?? "").startsWith(why.replace(/…$/, ""));
  const error = isShown ? [] : [first === number ? why : `for the same reason as #${first}`];
  return [...error, ...late.map(({ text }) => text)];
}
