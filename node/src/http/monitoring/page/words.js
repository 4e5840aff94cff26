// Numbers, times and states as people read them.

import { clock } from "./api.js";
import { h, small, taskLink } from "./dom.js";
import { plain } from "./escapes.js";

/** Returns a whole number with separators. @param {number} value */
export const number = (value) => value.toLocaleString("en");

/** Returns a number with its noun, such as "1,200 keys". @param {number} value @param {string} noun */
export const counted = (value, noun) => `${number(value)} ${noun}${value === 1 ? "" : "s"}`;

/**
 * Returns the number of a task in its job, or its input line if that differs.
 * @param {{number?: number, line?: number}} task
 */
export const numbered = ({ number: place = 0, line = 0 }) => (line > place ? `line ${line}` : `#${place}`);

/** Returns the beginning of a long text. @param {string} text @param {number} length */
export const shortened = (text, length) => (text.length > length ? `${text.slice(0, length)}…` : text);

/** Maximum length of a command in a list, in characters. Its tooltip has more. */
const COMMAND_MAX = 60;
/** Maximum length of an error in a list, in characters. */
const ERROR_MAX = 120;

/** Returns a command for a list. @param {string} text @param {number} from the number of characters to leave out */
export function commandLine(text, from = 0) {
  const [rest, half] = [text.slice(from), COMMAND_MAX / 2];
  // Similar commands often differ only in their last words.
  const short = rest.length > COMMAND_MAX ? `${rest.slice(0, half)}…${rest.slice(-half)}` : rest;
  return text && h("code", { title: text }, from > 0 && "… ", short);
}

/** Returns a command as a line below a name. @param {string | undefined} text */
export const command = (text) => text && small(commandLine(text));

/** Returns an error for a list, without colour codes. @param {string | null | undefined} text */
export const errorLine = (text) => shortened(plain(text ?? ""), ERROR_MAX);

/** Returns the failure hook of a job or a schedule, with its last task. @param {Hooked} owner */
export const hookOf = ({ on_failure: hook, last_hook: task }) =>
  hook && [h("code", {}, hook.command ?? hook.kind), task && " · last ", task && taskLink(task)];

/** Returns a duration in words. @param {number | null | undefined} ms */
export function span(ms) {
  if (ms === null || ms === undefined) return "–";
  if (ms < 1000) return `${Math.round(Math.max(0, ms))} ms`;
  const seconds = ms / 1000;
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

/** Returns a size with its unit, such as "1.5 GiB". @param {number} bytes */
export function size(bytes) {
  const power = [1, 2, 3, 4].findLast((each) => bytes >= 1024 ** each) ?? 0;
  return `${Math.floor((100 * bytes) / 1024 ** power) / 100} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

const DATE = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "long" });

/** Returns a date in the form and the time zone of the user, with the name of that zone. @param {string} text */
export const date = (text) => DATE.format(new Date(text));

/** Returns the time since a date or until it, with the date as a tooltip. @param {string} text */
export function relative(text) {
  const age = clock() - Date.parse(text);
  const words = Math.abs(age) < 2000 ? "now" : age > 0 ? `${span(age)} ago` : `in ${span(-age)}`;
  return h("time", { datetime: text, title: date(text) }, words);
}

/** Returns the same, with the date below it. @param {string | undefined} text */
export const moment = (text) => (text ? [relative(text), small(date(text))] : "–");

/** The states of tasks that have another name for people than in JSON. */
const WORDS = new Map([["pending", "waiting"], ["assigned", "running"]]);

/** Returns the name of a state for people. @param {string} state */
export const stateWord = (state) => WORDS.get(state) ?? state;

/** Returns the name of a state in JSON. @param {string} word */
export const stateValue = (word) => [...WORDS].find(([, known]) => known === word)?.[0] ?? word;

/** @type {Record<string, [string, string]>} The symbol and the class of each state. */
const STATES = {
  waiting: ["○", "dim"], running: ["▶", "busy"], done: ["✓", "good"], failed: ["✕", "bad"], lost: ["?", "bad"],
  cancelled: ["⊘", "dim"], alive: ["●", "good"], suspect: ["◐", "odd"], unreachable: ["✕", "bad"], left: ["○", "dim"],
  master: ["★", "good"], open: ["●", "good"], paused: ["❚❚", "odd"], draining: ["↓", "odd"], drained: ["↓", "odd"],
  "taken back": ["↻", "odd"], failing: ["⚠", "odd"], "no-session": ["⚠", "odd"], "other-cluster": ["⚠", "odd"],
  stopping: ["↓", "odd"], suspended: ["◷", "dim"], "timed out": ["◷", "odd"], unfinished: ["⊘", "dim"],
};

/** Returns a state as a symbol and a word. @param {string | undefined} state */
export function badge(state = "unknown", word = stateWord(state)) {
  const [symbol, colour] = STATES[stateWord(state)] ?? ["·", "dim"];
  return h("span", { class: `whole ${colour}` }, h("span", { "aria-hidden": "true" }, `${symbol} `), word);
}
