// The search field. It tries a task id, an idempotency key, a job, a schedule, a task type, a lock, and then a command.

import { Cached, Refused, enc, may, read } from "./api.js";
import { address, h, parameters, remark } from "./dom.js";
import { PATHS } from "./rights.js";

/** @type {Cached<[string, string] | null>} It is read once, although the search for a key may take many requests. */
const other = new Cached(3000, 60_000);

/**
 * Leads to the view for a text. While the node searches a long history for the key, the user can take the other meaning.
 * @type {import("./app.js").View}
 */
export async function search({ query, redirect }) {
  const text = query.get("text")?.trim() ?? "";
  const [, id, attempt] = /^(t\d+)(?:#(\d+))?$/.exec(text) ?? [];
  if (id || !text) return redirect(id ? address(`tasks/${id}`, { attempt }) : "#/tasks");
  const key = await lookUp(`/v1/tasks:find?${parameters({ key: text, after: query.get("before") })}`);
  if (key?.id) return redirect(`#/tasks/${key.id}`);
  const [meaning, href] = await other.read(text, () => otherMeaning(text)) ?? [];
  if (key?.next) redirect(address("search", { text, before: String(key.next) }));
  else if (href) return redirect(href);
  return [h("h1", {}, text), h("section", {},
    remark(key?.next ? "Searching the history for this key …"
      : "No key, job, schedule, task type or lock matches. Searching commands requires the submitter role."),
    href && h("a", { href }, `Show ${meaning} instead`))];
}

/** Returns the name and the address of a view. @param {string} text @returns {Promise<[string, string] | null>} */
async function otherMeaning(text) {
  for (const noun of ["job", "schedule"]) {
    if (await lookUp(`/v1/${noun}s/${enc(text)}`)) return [`the ${noun}`, `#/${noun}s/${enc(text)}`];
  }
  // No route reads one task type, so the list begins shortly before this name.
  /** @type {{kinds: {kind: string}[]}} */
  const { kinds } = await lookUp(`/v1/kinds?limit=1000&after=${enc(text.replace(/.$/su, ""))}`) ?? { kinds: [] };
  if (kinds.some(({ kind }) => kind === text) || await hasTask({ kind: text })) {
    return ["the tasks of this type", address("tasks", { kind: text })];
  }
  for (const [kind, path] of Object.entries(PATHS)) {
    const right = await lookUp(`/v1/${path}/${enc(text)}`);
    if (right?.revision) return [`the ${kind}`, address("rights", { kind, name: text })];
  }
  if (!may("submitter")) return null;
  const isUnfinished = await hasTask({ command: text, state: "pending,assigned" });
  return ["commands with this text", address(isUnfinished ? "tasks" : "history", { command: text })];
}

/** @param {Record<string, string>} filter */
const hasTask = async (filter) => (await lookUp(`/v1/tasks?newest&limit=1&${parameters(filter)}`))?.tasks.length > 0;

/** Returns a document, or null if the name is unknown, invalid or beyond the prefix of the token. @param {string} path */
const lookUp = (path) => read(path).catch((error) => {
  if (error instanceof Refused && error.status >= 400 && error.status < 500) return null;
  throw error;
});
