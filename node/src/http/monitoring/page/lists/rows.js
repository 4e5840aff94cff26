// The rows of a list of tasks: each has a command and an origin, and the children of a task are folded under it.

import { Cached } from "./api.js";
import { address, h, small, taskLink, warning } from "./dom.js";
import { listing } from "./listing.js";
import { call } from "./payload.js";
import { commandLine, numbered } from "./words.js";

/**
 * The fields that a record and a task of the history share. The record has `summary`, and the history `input`.
 * @typedef {{
 *   id: string, kind: string, summary?: string, input?: string, key?: string, job?: string, number?: number,
 *   schedule?: string, parent?: string, is_child?: boolean, has_children?: boolean, submitted_at?: string,
 *   submitter?: string, line?: number,
 * }} Listed
 * @typedef {import("./listing.js").Filter} Filter
 * @typedef {import("./dom.js").Parts[]} Row
 * @typedef {{
 *   source: import("./listing.js").Source, filter: Filter, cells: (task: any) => Row, refresh: () => Promise<void>,
 * }} List `cells` returns the fields after the id and the command
 */

/** Maximum number of children below a task. */
const CHILDREN_MAX = 20;

/** @type {Map<string, Cached<import("./listing.js").Listing>>} The children of the tasks that the user has unfolded. */
const unfolded = new Map();

/**
 * Leaves the children out of a list without conditions. With a condition, a child may match although its parent does not.
 * @param {Filter} filter
 * @returns {Filter}
 */
export function folded(filter) {
  const hasCondition = Object.entries(filter).some(([name, value]) => value && name !== "since");
  return hasCondition ? filter : { ...filter, roots: "true" };
}

/**
 * Returns the row of a task, and those of its children if it is unfolded.
 * @param {Listed} task
 * @param {List} list
 * @returns {Promise<Row[]>}
 */
export async function rowsOf(task, list, depth = 0) {
  const { source, cells } = list;
  const id = h("span", { class: "whole" }, indent(depth), taskLink(task.id), task.has_children && toggle(task.id, list));
  const row = [id, work(task, list), ...cells(task)];
  // The date spares the search of all earlier history.
  const filter = { parent: task.id, since: source === "history" ? task.submitted_at : null };
  const children = await unfolded.get(task.id)?.read(source, () => listing(source, filter, CHILDREN_MAX));
  if (!children) return [row];
  const rows = await Promise.all(children.tasks.map((child) => rowsOf(child, list, depth + 1)));
  const rest = children.refusal ? warning(children.refusal)
    : children.next ? h("a", { href: address(source, filter) }, `All children of ${task.id}`)
    : !rows.length && "No child was found.";
  return [row, ...rows.flat(), ...rest ? [[indent(depth + 1), rest]] : []];
}

/** Returns the command of a task, or its input as a call. @param {Listed} task */
export const commandOf = ({ kind, input = "", summary = input }) => call(kind, summary)?.text ?? summary;

/** @param {number} depth */
const indent = (depth) => depth > 0 && h("span", { class: "dim child" }, `${"\u2003".repeat(depth - 1)}↳ `);

/** @param {string} id @param {List} list */
function toggle(id, { refresh }) {
  const isOpen = unfolded.has(id);
  const onclick = () => {
    if (!unfolded.delete(id)) unfolded.set(id, Cached.live());
    void refresh();
  };
  return h("button", { class: "fold", onclick, "aria-expanded": String(isOpen), "aria-label": `Children of ${id}` },
    isOpen ? "▾" : "▸");
}

/** Returns the command of a task above its kind, its origin and its key. @param {Listed} task @param {List} list */
function work(task, { source, filter }) {
  const only = (/** @type {"kind" | "job" | "schedule" | "parent"} */ name) =>
    h("a", { href: address(source, { ...filter, [name]: task[name] }), title: `Only tasks of this ${name}` }, task[name]);
  // A record also names the task that has merely submitted it.
  const origin = task.parent && (task.is_child || source === "history") ? [" · child of ", only("parent")]
    : task.job ? [" · job ", only("job"), ` ${numbered(task)}`]
    : task.schedule && [" · schedule ", only("schedule")];
  return [commandLine(commandOf(task)), small(only("kind"), origin, task.key && ` · key ${task.key}`,
    task.submitter && ` · by ${task.submitter}`)];
}
