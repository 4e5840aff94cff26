// The list of tasks, and one task with its attempts and its output.

import { Refused, ask, change, enc, may, read } from "./api.js";
import { badge, button, field, h, remark, section, span, table } from "./dom.js";

const FIELDS = ["Task", "Kind", "State", "Submitted", "Attempts", "Node", "About"];
const STATES = ["pending", "assigned", "done", "failed", "cancelled", "lost"];
/** Maximum length of the shown output, in characters. */
const OUTPUT_MAX = 200_000;

/** The output that is shown, and the attempt that wrote it. */
let output = fresh("", 0);

/** The input that is shown. It never changes, so it is read once. */
let input = { task: "", text: "", isBinary: false };

/** @param {string} task @param {number} attempt */
function fresh(task, attempt) {
  // A character may begin in one part and end in the next.
  return { task, attempt, offset: 0, text: "", isComplete: false, decoder: new TextDecoder() };
}

/** @type {import("./app.js").View} */
export const tasks = async (context) => (context.path[0] ? one(context, context.path[0]) : list(context));

/** @param {import("./app.js").Context} context */
async function list({ query, now, act, go }) {
  const [state, kind, before] = ["state", "kind", "before"].map((name) => query.get(name) ?? "");
  const isDead = state === "dead";
  const link = (/** @type {Record<string, string>} */ changes) => {
    const wanted = Object.entries({ state, kind, ...changes }).filter(([, value]) => value);
    return `#/tasks?${new URLSearchParams(wanted)}`;
  };
  const start = before ? `before=${enc(before)}` : "newest";
  const filter = isDead ? "&dead" : state && `&state=${enc(state)}`;
  const page = await read(`/v1/tasks?${start}&limit=50${filter}${kind && `&kind=${enc(kind)}`}`);
  const replay = (/** @type {any} */ task) => act(`${task.id} is submitted again`, () =>
    change("POST", "/v1/tasks:replay", { tasks: [task.id] }));
  const chip = (/** @type {string} */ value, /** @type {string} */ text) =>
    h("a", { class: "chip", href: link({ state: value }), "aria-current": value === state && "true" }, text);
  /** @param {Event} event */
  const search = (event) => {
    const text = field(event, "text").trim();
    go(/^t\d+$/.test(text) ? `#/tasks/${text}` : link({ kind: text }));
  };
  return [
    h("h1", {}, isDead ? "Dead tasks" : "Tasks"),
    h("div", { class: "row" }, chip("", "all"), STATES.map((name) => chip(name, name)), chip("dead", "dead tasks")),
    h("form", { class: "row", role: "search", onsubmit: search },
      h("label", {}, "Kind, or id of a task", h("input", { name: "text", value: kind, placeholder: "render or t42" })),
      h("button", {}, "Search")),
    isDead && h("p", { class: "dim" }, "These tasks failed for good or were lost, and were not submitted again."),
    h("section", {}, table([...FIELDS, ...(isDead ? ["Action"] : [])],
      page.tasks.map((/** @type {any} */ task) => [
        h("a", { href: `#/tasks/${task.id}` }, task.id), task.kind, badge(task.state),
        task.submitted_at ? localDate(task.submitted_at) : `${span(now - task.submitted_ms)} ago`, task.attempts, where(task), about(task),
        ...(isDead ? [may("submitter") ? button("Replay", () => replay(task), `Replay ${task.id}`) : "–"] : []),
      ]), "No such tasks.")),
    page.next && h("a", { href: link({ before: page.next }) }, "Older tasks"),
  ];
}

/** Returns the node of the newest attempt. @param {any} task */
const where = (task) =>
  task.label ?? task.history.findLast((/** @type {any} */ event) => event.event === "assigned")?.label ?? "–";

/** @param {any} task */
function about(task) {
  const { fraction, text } = task.progress ?? {};
  if (task.progress) return `${typeof fraction === "number" ? `${Math.round(fraction * 100)} % ` : ""}${text}`;
  return (task.message ?? "").slice(0, 200) || "–";
}

/** @param {import("./app.js").Context} context @param {string} id */
async function one({ query, now, act }, id) {
  const path = `/v1/tasks/${enc(id)}`;
  const explained = read(`${path}/explain`).catch(() => ({ reasons: [], repeats: [] }));
  const [task, why] = await Promise.all([read(path), explained]);
  const attempt = Math.min(Number(query.get("attempt")) || task.attempts, task.attempts);
  const note = attempt ? await follow(id, attempt) : "It has not run yet.";
  const inputParts = await inputOf(task);
  const isDead = ["failed", "lost"].includes(task.state) && !task.replay;
  const cancel = () => confirm(`Cancel ${id}?`) && act(`${id} is cancelled`, () =>
    change("POST", `${path}/cancel`, { reason: "cancelled on the page" }));
  const replay = () => act(`${id} is submitted again`, () =>
    change("POST", "/v1/tasks:replay", { tasks: [id] }));
  const numbers = Array.from({ length: Math.min(task.attempts, 20) }, (_, place) => task.attempts - place);
  const reasons = [...why.reasons, ...why.repeats].map((reason) => h("li", {}, reason.text));
  return [
    h("p", {}, h("a", { href: "#/tasks" }, "← All tasks")),
    h("h1", {}, `${id} · ${task.kind} · `, badge(task.state)),
    h("div", { class: "row" },
      !task.is_final && may("submitter") && button("Cancel the task", cancel),
      isDead && may("submitter") && button("Replay the task", replay),
      task.replay && h("a", { href: `#/tasks/${task.replay}` }, `Replayed as ${task.replay}`),
      task.replay_of && h("a", { href: `#/tasks/${task.replay_of}` }, `Replays ${task.replay_of}`)),
    task.message && h("p", { class: "bad" }, task.message),
    task.progress && h("p", {}, about(task)),
    section("Explanation", reasons.length ? h("ul", {}, reasons) : h("p", { class: "dim" }, "There is none.")),
    section("Attempts", table(["When", "Attempt", "Event", "Duration"], task.history.map((/** @type {any} */ event) =>
      [event.date ? localDate(event.date) : `${span(now - event.at_ms)} ago`, event.attempt || "–", event.text,
        event.duration_ms === undefined ? "" : span(event.duration_ms)]), "There was no attempt yet.")),
    task.options && section("Options", table(["Option", "Value"], optionsOf(task))),
    task.options && section("Input", inputParts),
    section("Output",
      numbers.length > 1 && h("div", { class: "row" }, numbers.map((number) => h("a", {
        class: "chip", href: `#/tasks/${id}?attempt=${number}`, "aria-current": number === attempt && "true",
      }, `attempt ${number}`))),
      h("p", { class: "dim" }, note),
      output.text && h("pre", { tabindex: 0, "aria-label": "Output" }, output.text)),
    task.output !== undefined && section(`Result${task.output_encoding === "base64" ? " (base64)" : ""}`,
      h("pre", { tabindex: 0, "aria-label": "Result" }, task.output.slice(0, OUTPUT_MAX))),
  ];
}

/** Returns the options of a task that are set, each with its name. @param {any} task */
function optionsOf({ options, tenant, once_key }) {
  return [
    ["Delivery", options.delivery],
    ["Retries", options.retries],
    ["Backoff", options.retries && span(options.backoff_ms)],
    ["Attempt timeout", options.timeout_ms && span(options.timeout_ms)],
    ["Priority", options.priority],
    ["Needs", Object.entries(options.needs).map((label) => label.join("=")).join(", ")],
    ["Limits", options.limits.join(", ")],
    ["One per", options.one_per],
    ["Tenant", tenant],
    ["Once key", once_key],
    ["Keep", span(options.keep_ms)],
  ].filter(([, value]) => value);
}

/** Returns the input of a task, or the reason why it is not shown. @param {any} task */
async function inputOf(task) {
  if (!task.options) return [];
  if (task.state === "done") return [remark("The input of a task is removed when the task is done.")];
  if (!may("submitter")) return [remark("The input is shown only to a token with the role submitter or a higher one.")];
  try {
    if (input.task !== task.id) {
      const found = await read(`/v1/tasks/${enc(task.id)}/input`);
      input = { task: task.id, text: found.input, isBinary: found.input_encoding === "base64" };
    }
  } catch (error) {
    if (error instanceof Refused) return [remark(error.message)];
    throw error;
  }
  return [
    input.isBinary && remark("It is not text, so it is shown as base64."),
    input.text ? h("pre", { tabindex: 0, "aria-label": "Input" }, input.text.slice(0, OUTPUT_MAX)) : remark("It is empty."),
    input.text.length > OUTPUT_MAX && remark(`This is its beginning. See all with: tenure task get ${task.id} -o wide`),
  ];
}

/**
 * Reads the output that has come since the last refresh. Returns a remark about it.
 * @param {string} task
 * @param {number} attempt
 */
async function follow(task, attempt) {
  if (output.task !== task || output.attempt !== attempt) {
    output = fresh(task, attempt);
  }
  const mine = output;
  try {
    while (!mine.isComplete) {
      const path = `/v1/tasks/${enc(task)}/logs?attempt=${attempt}&offset=${mine.offset}&wait=0ms&stale`;
      const part = await ask(path);
      const bytes = await part.arrayBuffer();
      // Another refresh may have read the same part.
      const offset = Number(part.headers.get("x-offset") ?? mine.offset);
      if (offset < mine.offset) break;
      mine.offset = offset + bytes.byteLength;
      mine.text = (mine.text + mine.decoder.decode(bytes, { stream: true })).slice(-OUTPUT_MAX);
      mine.isComplete = part.headers.has("x-last");
      if (!bytes.byteLength) break;
    }
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
  if (mine.isComplete) return mine.offset ? `The whole output: ${mine.offset} bytes.` : "It wrote nothing.";
  return `${mine.offset} bytes so far; more appears as it comes.`;
}

/**
 * Returns a date in the zone and the language of the browser.
 * @param {string} date
 * @returns {string}
 */
function localDate(date) {
  return new Date(date).toLocaleString();
}
