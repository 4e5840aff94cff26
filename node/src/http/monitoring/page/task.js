// One task: its error or its progress, its input, its result, its steps, its attempts and its output.

import { actions } from "./actions.js";
import { Refused, change, enc, may, read } from "./api.js";
import { attemptsOf, durationOf, timeline } from "./attempts.js";
import { coloured } from "./colours.js";
import { LOST_WARNING, mayReplay } from "./dead.js";
import { back, block, chip, facts, flow, h, namedLink, progress, prose, remark, section, spread, taskLink } from "./dom.js";
import { plain } from "./escapes.js";
import { expiredTask } from "./history.js";
import { TEXT_MAX, exitOf, indented, inputOf } from "./payload.js";
import { stepsOf, waitActions } from "./steps.js";
import { logView } from "./view.js";
import { badge, command, counted, date, numbered, relative, size, span } from "./words.js";

/** @typedef {{cpu_ms?: number, peak_memory?: number}} Usage */
/** @typedef {import("./app.js").Context} Context */

/** Maximum number of attempts whose output is offered. */
const ATTEMPTS_MAX = 20;

/** @param {Context} context @param {string} id */
export async function oneTask({ query, now }, id) {
  /** @type {Task} */
  let task;
  try {
    task = await read(`/v1/tasks/${enc(id)}`);
  } catch (error) {
    if (!(error instanceof Refused) || error.status !== 404) throw error;
    return [back("tasks"), h("h1", {}, id), await expiredTask(id, error.message)];
  }
  const attempt = Math.min(Number(query.get("attempt")) || task.attempts, task.attempts);
  const [why, steps, given, printed] = await Promise.all([
    reasons(task), Boolean(task.step_count) && stepsOf(task, query), input(task), attempt > 0 && output(task, attempt),
  ]);
  return [
    back("tasks"),
    spread(
      h("div", {}, h("h1", {}, `${id} · ${task.kind} · `, badge(task.state)), summary(task, now)), action(task)),
    task.warning && section("Warning", h("p", { class: "error" }, task.warning)),
    task.state === "done" ? result(task, why) : task.is_final ? failure(task, why) : activity(task, why),
    steps,
    given,
    task.attempts > 0 && section("Attempts", timeline(task, now)),
    printed,
    details(task, usageOf(task)),
  ];
}

/** Returns the age of a task. @param {Task} task @param {number} now */
export const submitted = (task, now) =>
  (task.submitted_at ? relative(task.submitted_at) : `${span(now - task.submitted_ms)} ago`);

/** @param {Task} task @param {number} now */
const summary = (task, now) => h("p", { class: "dim summary" }, "Submitted ", submitted(task, now),
  task.submitter && ` by ${task.submitter}`,
  task.attempts > 0 && ` · ${effort(task, now)}`,
  task.restarts !== undefined && ` · ${counted(task.restarts, "restart")}`,
  task.queued_signals !== undefined && ` · ${counted(task.queued_signals, "queued signal")}`,
  task.is_closing && " · closing",
  task.job && !task.is_child && [" · job ", namedLink("jobs", task.job), ` ${numbered(task)}`],
  task.schedule && [" · schedule ", namedLink("schedules", task.schedule)],
  task.parent && [task.is_child ? " · child of " : " · submitted by ", taskLink(task.parent)],
  task.awaits && [" · waits for ", taskLink(task.awaits)],
  task.replay_of && [" · replays ", taskLink(task.replay_of)],
  task.replay && [" · replayed as ", taskLink(task.replay)],
  command(task.summary));

/** Returns the number of attempts, or the duration of the only one. @param {Task} task @param {number} now */
const effort = (task, now) => (task.attempts > 1 || attemptsOf(task).at(-1)?.state === "suspended"
  ? counted(task.attempts, "attempt") : `ran ${durationOf(task, now)}`);

/** @param {Task} task */
function action({ id, kind, state, is_final: isFinal, is_held: isHeld, replay, replay_of: original, ...task }) {
  const hasFailed = ["failed", "lost"].includes(state) || (state === "cancelled" && Boolean(original));
  return may("submitter") && actions(id, [
    isHeld && may("operator") && {
      text: "Release the task", ask: `Release ${id}? If the lost cluster already ran it, it will run twice.`,
      run: () => change("POST", "/v1/held-tasks:release", { tasks: [id] }), done: `${id} is released`,
    },
    !isFinal && {
      text: "Cancel the task", ask: `Cancel ${id}?`, done: `${id} is cancelled`,
      run: () => change("POST", `/v1/tasks/${enc(id)}/cancel`, { reason: "cancelled in the web UI" }),
    },
    isFinal && hasFailed && !task.is_child && !task.is_closing && !replay && mayReplay(kind) && {
      text: "Replay the task", ask: state === "lost" ? `Replay ${id}? ${LOST_WARNING}` : undefined,
      run: () => change("POST", "/v1/tasks:replay", { tasks: [id] }), done: `${id} is replayed`,
    },
  ]);
}

/** Returns the reasons for the state of a task, as sentences. @param {Task} task @returns {Promise<string[]>} */
async function reasons(task) {
  // For these states, the explanation only repeats the state or the message.
  const obvious = ["done", "cancelled", "lost"];
  if (obvious.includes(task.state) && !task.is_closing && (task.state === "done" || !task.step_count)) return [];
  /** @type {{reasons: {code?: string, text: string}[]}} */
  const found = await read(`/v1/tasks/${enc(task.id)}/explain`)
    .catch((error) => ({ reasons: [{ text: `the node could not explain it: ${error.message}` }] }));
  return found.reasons.filter(({ code = "" }) => !obvious.includes(code))
    .map(({ text }) => plain(task.message ? text.replace(`: ${task.message}`, "") : text));
}

/** @param {Task} task @param {string[]} why */
const activity = (task, why) => h("section", { class: task.pause && "caution" },
  h("h2", {}, task.pause ? "Why it is paused" : task.state === "pending" ? "Why it waits" : "Progress"),
  // The form keeps its place, and what a user has typed, when the reasons change.
  h("div", {}, task.progress && progress(task.progress.fraction, task.progress.text),
    why.map((text) => h("p", {}, prose(text)))),
  waitActions(task));

/** Returns the error of a task with its traceback. @param {Task} task @param {string[]} why */
function failure(task, why) {
  const message = plain(task.message ?? "") || "No reason was given.";
  // The message repeats the end of the traceback. That of a command begins with the exit code.
  const trace = withoutEnd(withoutEnd(traceOf(task), message), message.replace(/^.*?: /, ""));
  const isError = task.state !== "cancelled";
  return h("section", { class: isError && "alarm" }, h("h2", {}, isError ? "Error" : "Reason"),
    h("p", { class: "error" }, message), trace && coloured("Traceback", trace, "tail"), why.map(remark));
}

/** Returns the traceback of a function, or what a command wrote to stderr. @param {Task} task */
function traceOf({ state, output: text = "", output_encoding: encoding }) {
  if (state === "done") return "";
  // `tenure worker exec` runs commands for any kind.
  const exit = exitOf(text);
  const trace = exit ? decoded(exit.stderr || exit.stdout, exit[exit.stderr ? "stderr_encoding" : "stdout_encoding"])
    : decoded(text, encoding);
  return trace.slice(-TEXT_MAX).trimEnd();
}

/** Returns bytes as text, with a mark for each invalid character. @param {string} text @param {unknown} encoding */
const decoded = (text, encoding) =>
  (encoding === "base64" ? new TextDecoder().decode(Uint8Array.from(atob(text), (byte) => byte.charCodeAt(0))) : text);

/** Returns an output without its last visible lines, if they are these. @param {string} text @param {string} end */
function withoutEnd(text, end) {
  const visible = plain(text).trimEnd();
  if (!end || !`\n${visible}`.endsWith(`\n${end}`)) return text;
  return text.split("\n", visible.split("\n").length - end.split("\n").length).join("\n").trimEnd();
}

/** @param {Task} task @param {string[]} why */
function result({ id, kind, output: whole = "", output_encoding: wholeEncoding }, why) {
  const exit = kind === "exec" && exitOf(whole);
  const [text, encoding] = exit ? [exit.stdout, exit.stdout_encoding] : [whole, wholeEncoding];
  // Any other result is data, in which a carriage return overwrites nothing.
  const shown = exit ? coloured : block;
  return section("Result",
    text ? shown("Result", indented(text.slice(0, TEXT_MAX))) : remark("The result is empty."),
    exit && !!exit.cut && remark(exit.stdout_file
      ? `Only the end is shown. Read the rest with \`tenure task wait ${id}\`.`
      : `The output is truncated. \`tenure task get ${id}\` says what is missing.`),
    encoding === "base64" && remark("The result is not text, so it is shown as base64."),
    text.length > TEXT_MAX &&
      remark(`Only the beginning is shown. Read the rest with \`tenure task get ${id} -o json\`.`),
    exit && exit.stderr && h("details", {}, h("summary", {}, "stderr"),
      coloured("stderr", decoded(exit.stderr, exit.stderr_encoding).slice(-TEXT_MAX))),
    why.map(remark));
}

/** @param {Task} task */
async function input(task) {
  if (task.state === "done" && !task.job) {
    return section("Input", task.summary && block("Input", task.summary),
      remark(`A task that is done keeps ${task.summary ? "only the beginning of its command" : "no input"}.`));
  }
  const { text, note, raw, headers = {} } = await inputOf(task.id, task.kind);
  const lines = Object.entries(headers).map((header) => header.join(": ")).join("\n");
  return section("Input", text && block("Input", text), note && remark(note),
    raw && h("details", {}, h("summary", {}, "As it was submitted"), block("Submitted input", raw)),
    lines && [remark("Headers"), block("Headers", lines)]);
}

/** @param {Task} task @param {number} attempt */
async function output(task, attempt) {
  const numbers = Array.from({ length: Math.min(task.attempts, ATTEMPTS_MAX) }, (_, place) => task.attempts - place);
  const chips = numbers.reverse().map((one) => chip(`#${one}`, `#/tasks/${task.id}?attempt=${one}`, one === attempt));
  return h("section", {}, flow(h("h2", {}, "Output"), chips.length > 1 && chips,
    task.attempts > ATTEMPTS_MAX && remark(`These are the last ${ATTEMPTS_MAX} of ${task.attempts} attempts.`)),
    await logView(task.id, attempt));
}

/** Returns the resources that a task asks for. @param {TaskOptions | undefined} options */
export const askedAmounts = (options) => Object.entries(options?.resources ?? {})
  .map(([name, amount]) => `${name}=${name === "memory" ? size(amount) : amount}`).join(", ");

/** Returns the CPU time and the peak memory of a finished command. @param {Task} task @returns {Usage} */
const usageOf = ({ kind, output: text = "" }) => (kind === "exec" && exitOf(text)?.usage) || {};

/** @param {Task} task @param {Usage} usage */
const details = ({ options, ...task }, usage) => section("Details", facts([
  ["Submitted", task.submitted_at && date(task.submitted_at)],
  ["Finished", task.ended_at && date(task.ended_at)],
  ["CPU time", usage.cpu_ms !== undefined && span(Number(usage.cpu_ms))],
  ["Peak memory", usage.peak_memory && `at least ${size(Number(usage.peak_memory))}`],
  ["Deadline", task.deadline_at && date(task.deadline_at)],
  ["After", task.after?.flatMap((id) => [taskLink(id), " "])],
  ["Delivery", options?.delivery],
  ["Retries", options && (options.retries === 2 ** 32 - 1 ? "without limit" : String(options.retries))],
  ["Backoff", options?.retries && span(options.backoff_ms)],
  ["Backoff max", options?.backoff_max_ms && span(options.backoff_max_ms)],
  ["Jitter", options?.jitter],
  ["Attempt timeout", options?.timeout_ms && span(options.timeout_ms)],
  ["Priority", options?.priority],
  ["Needs", Object.entries(options?.needs ?? {}).map((label) => label.join("=")).join(", ")],
  ["Asks for", askedAmounts(options)],
  ["Limits", options?.limits.join(", ")],
  ["One per", options?.one_per],
  ["Survives outage", options?.survive_outage_ms && span(options.survive_outage_ms)],
  ["Tenant", task.tenant],
  ["Keep", options && span(options.keep_ms)],
  ["Kept until", task.kept_until && `${date(task.kept_until)}, unless space runs low`],
  ["Idempotency key", task.first_key ?? task.once_key],
]));
