// The tree of keys, and one key to edit.

import { actions, dismiss } from "./actions.js";
import { Cached, change, clearCaches, enc, may, own, read } from "./api.js";
import {
  address, button, detailLink, facts, field, flow, h, pages, remark, section, show, spread, table, warning,
} from "./dom.js";
import { describer } from "./sessions.js";
import { counted, shortened, span } from "./words.js";

/**
 * @typedef {{
 *   key: string, revision: number, session?: string, expires_ms?: number, value?: string, value_encoding?: string,
 * }} Key
 * @typedef {{name: string, keys: number, is_lower_bound: boolean, key?: Key}} Entry a folder or a key
 * @typedef {{entries: Entry[], next: string | null}} Page
 * @typedef {{folders: Page, keys: Page, at: number}} Level
 */

/** Number of entries that fill a page. */
const PAGE = 500;
/** Maximum number of requests for one page. */
const REQUESTS_MAX = 20;
/** Time limit for one request, in milliseconds. The node counts for half of it. */
const COUNTING = 30_000;
/** Maximum number of characters of a value in the history. */
const SHOWN = 200;

/** @type {Cached<Level>} The node visits every key that it counts. */
const cached = new Cached(5000, 600_000);

/** @type {import("./app.js").View} */
export async function keys({ query, now, go, refresh }) {
  const prefix = query.get("prefix") ?? own().prefix;
  const [chosen, after, foldersAfter] = ["key", "after", "folders"].map((name) => query.get(name) ?? "");
  const level =
    await cached.read(JSON.stringify([prefix, after, foldersAfter]), () => readLevel(prefix, after, foldersAfter));
  const listed = level.keys.entries.flatMap(({ key }) => key ?? []);
  const who = await describer(listed);
  const link = (/** @type {string} */ key) => address("keys", { prefix, after, folders: foldersAfter, key });
  const short = (/** @type {string} */ name) => name.slice(prefix.lastIndexOf("/") + 1) || name;
  const folders = level.folders.entries.filter(({ key }) => !key).map((folder) => h("li", {},
    h("a", { href: address("keys", { prefix: folder.name }) }, `▸ ${short(folder.name)}`), " ",
    h("span", { class: "dim whole" }, folder.is_lower_bound && "at least ", counted(folder.keys, "key"))));
  const rows = listed.map((key) => [
    detailLink(short(key.key), link(key.key)), key.revision, who(key), left(key, now),
  ]);
  const folderPages = pages(query, "folders", level.folders.next);
  const keyPages = pages(query, "after", level.keys.next);
  return [
    h("h1", {}, "Keys"),
    spread(trail(prefix),
      h("form", { class: "row", onsubmit: (/** @type {Event} */ event) => go(link(field(event, "key"))) },
        h("input", { name: "key", required: true, placeholder: `${prefix}name`, "aria-label": "Key" }),
        h("button", {}, "Open or create"))),
    chosen && await editor(chosen, now),
    (folders.length > 0 || folderPages) && section("Folders", h("ul", { class: "folders" }, folders), folderPages),
    (rows.length > 0 || !folders.length || keyPages) && h("section", {},
      table(["Key", "Revision", "Owner", "Time left"], rows,
        `No keys ${keyPages ? "beside the folders so far" : "here"}.`),
      keyPages),
    flow(button("Refresh", () => { clearCaches(); void refresh(); }),
      remark(`Read ${Math.round((performance.now() - level.at) / 1000)} s ago.`)),
  ];
}

/** Returns the links to a folder and to those above it. @param {string} prefix */
function trail(prefix) {
  const top = own().prefix;
  const parts = prefix.slice(top.length).match(/[^/]*\/|[^/]+/g) ?? [];
  const links = parts.flatMap((part, place) =>
    [" › ", h("a", { href: address("keys", { prefix: top + parts.slice(0, place + 1).join("") }) }, part)]);
  return h("nav", { "aria-label": "Folders" }, h("a", { href: "#/keys" }, top || "All keys"), links);
}

/**
 * Reads one level. If it has several pages, its folders are read separately, so that none is hidden behind many keys.
 * @param {string} prefix
 * @param {string} after the position among all entries
 * @param {string} foldersAfter the position among the folders
 * @returns {Promise<Level>}
 */
async function readLevel(prefix, after, foldersAfter) {
  const list = (/** @type {string} */ only) => (/** @type {string} */ from) =>
    read(`/v1/folders?limit=${PAGE}&prefix=${enc(prefix)}${from && `&after=${enc(from)}`}${only}`, COUNTING);
  const all = await filled(after, list(""), ({ key }) => Boolean(key));
  const isWhole = !after && !all.next && all.entries.length <= PAGE;
  const folders = isWhole ? all : await filled(foldersAfter, list("&folders_only"));
  return { folders, keys: all, at: performance.now() };
}

/**
 * Joins pages until they fill one, and have a wanted entry.
 * @param {string} after
 * @param {(after: string) => Promise<Page>} readPage
 * @param {(entry: Entry) => boolean} isWanted
 */
async function filled(after, readPage, isWanted = () => true) {
  let page = await readPage(after);
  for (let request = 1; page.next && request < REQUESTS_MAX; request += 1) {
    if (page.entries.length >= PAGE && page.entries.some(isWanted)) break;
    const { entries, next } = await readPage(page.next);
    page = { entries: [...page.entries, ...entries], next };
  }
  return page;
}

/** @param {Key} key @param {number} now */
const left = (key, now) => (key.expires_ms === undefined ? "–" : span(key.expires_ms - now));

/**
 * Returns the section about one key. A refresh leaves its form alone, and only says if the key has changed since.
 * @param {string} name
 * @param {number} now
 */
async function editor(name, now) {
  // Browsers report the status 404 as an error of the page, so this reads a list, which may be empty.
  const { keys: [first], revision: at } = await read(`/v1/kv?limit=1&prefix=${enc(name)}`);
  /** @type {Key | undefined} */
  const key = first?.key === name ? first : undefined;
  const [who, changes] = await Promise.all([describer(key ? [key] : []), key && history(name)]);
  const form = h("form", { id: "editor", "data-own": true, "data-key": name });
  fill(form, name, key, at);
  const open = document.getElementById("editor");
  const shown = open?.dataset.key === name ? open.dataset : form.dataset;
  // This node may not have applied the user's own change yet.
  const hasChanged = at >= Number(shown.at) && shown.revision !== form.dataset.revision;
  const replace = () => {
    const present = /** @type {HTMLFormElement} */ (document.getElementById("editor"));
    fill(present, name, key, at);
    present.reset();
    dismiss(`key ${name}`);
    dispatchEvent(new Event("acted"));
  };
  return section(name,
    h("div", {}, hasChanged && flow(
      warning(key ? `The key has changed, and is at revision ${key.revision}.` : "The key was deleted or has expired."),
      button("Load the present state", replace))),
    form, key &&
    facts([["Owner", key.session && who(key)], ["Time left", key.expires_ms && left(key, now)]]), changes);
}

/**
 * Shows one state of a key in a form. Each change that the form offers is conditional on this state.
 * @param {HTMLElement} form
 * @param {string} name
 * @param {Key | undefined} key
 * @param {number} at the revision of the cluster at which the key had this state
 */
function fill(form, name, key, at) {
  // A text area turns each line end into a line feed. The original ones can be restored only if they are all alike.
  const [end = "\n", ...otherEnds] = new Set(key?.value?.match(/\r\n|\r|\n/g));
  const obstacle = key?.value_encoding === "base64" ? "base64" : otherEnds.length > 0 && "mixed line ends";
  const canEdit = may("submitter") && !obstacle;
  // A transaction names the key in its body, which no browser or proxy rewrites.
  const write = async (/** @type {object} */ step) => {
    const when = [{ key: name, ...key ? { revision: key.revision } : { absent: true } }];
    const { held, revision } = await change("POST", "/v1/txn", { when, then: [step] });
    if (!held) throw new Error("the key has changed since this form was filled, so nothing was written");
    return revision;
  };
  const save = async () => {
    const value = (form.querySelector("textarea")?.value ?? "").replaceAll("\n", end);
    const revision = await write({ [key ? "update" : "put"]: name, value });
    fill(form, name, { ...key, key: name, value, revision }, revision);
  };
  const remove = async () => {
    fill(form, name, undefined, await write({ delete: name }));
    /** @type {HTMLFormElement} */ (form).reset();
  };
  Object.assign(form.dataset, { revision: key?.revision ?? 0, at });
  show(form, [
    remark(key ? `Revision ${key.revision}${obstacle ? ` · ${obstacle}, read only` : ""}` : "There is no such key."),
    h("textarea", { name: "value", "aria-label": `Value of ${name}`, readonly: !canEdit, spellcheck: "false" }, key?.value),
    actions(`key ${name}`, [
      canEdit && { text: key ? "Save" : "Create", done: `${name} is saved`, run: save },
      key && may("submitter") && { text: "Delete", ask: `Delete ${name}?`, done: `${name} is deleted`, run: remove },
    ]),
  ]);
}

/** Returns the recent changes of a key. @param {string} name */
async function history(name) {
  const found = await read(`/v1/kv/${enc(name)}?history`).catch((error) => error);
  if (found instanceof Error) return remark(`The history could not be read: ${found.message}`);
  const rows = found.changes.map((/** @type {any} */ one) => [
    String(one.revision), one.deleted ?? (one.created === one.revision ? "created" : "written"),
    shortened(one.value ?? "–", SHOWN),
  ]);
  return [
    h("h3", {}, "History"), table(["Revision", "Change", "Value"], rows, ""),
    found.is_cut && remark("Earlier changes are not shown."),
  ];
}
