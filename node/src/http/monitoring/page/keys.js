// The tree of keys, and one key to edit.

import { Cached, ask, clearCaches, enc, may, own, read } from "./api.js";
import { address, button, field, h, pages, remark, section, table } from "./dom.js";
import { counted, shortened, span } from "./words.js";

/**
 * @typedef {{key: string, revision: number, session?: string, expires_ms?: number}} Key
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
export async function keys(context) {
  const { query, now, go, refresh } = context;
  const prefix = query.get("prefix") ?? own().prefix;
  const [chosen, after, foldersAfter] = ["key", "after", "folders"].map((name) => query.get(name) ?? "");
  const [level, { sessions }] = await Promise.all([
    cached.read(JSON.stringify([prefix, after, foldersAfter]), () => readLevel(prefix, after, foldersAfter)),
    read("/v1/sessions?limit=1000"),
  ]);
  /** @type {Map<string, string>} */
  const labels = new Map(sessions.map((/** @type {any} */ session) => [session.session, session.label]));
  const link = (/** @type {string} */ key) => address("keys", { prefix, after, folders: foldersAfter, key });
  const short = (/** @type {string} */ name) => name.slice(prefix.lastIndexOf("/") + 1) || name;
  const folders = level.folders.entries.filter(({ key }) => !key).map((folder) => h("li", {},
    h("a", { href: address("keys", { prefix: folder.name }) }, `▸ ${short(folder.name)}`), " ",
    h("span", { class: "dim whole" }, folder.is_lower_bound && "at least ", counted(folder.keys, "key"))));
  const rows = level.keys.entries.flatMap(({ key }) => key ?? []).map((key) => [
    h("a", { href: link(key.key), "aria-current": key.key === chosen && "true" }, short(key.key)),
    key.revision, owner(key, labels), left(key, now),
  ]);
  const folderPages = pages("#/keys", query, "folders", level.folders.next);
  const keyPages = pages("#/keys", query, "after", level.keys.next);
  return [
    h("h1", {}, "Keys"),
    h("div", { class: "row spread" }, trail(prefix),
      h("form", { class: "row", onsubmit: (/** @type {Event} */ event) => go(link(field(event, "key"))) },
        h("input", { name: "key", required: true, placeholder: `${prefix}name`, "aria-label": "Key" }),
        h("button", {}, "Open or create"))),
    chosen && await editor(context, chosen, labels),
    (folders.length > 0 || folderPages) && section("Folders", h("ul", { class: "folders" }, folders), folderPages),
    (rows.length > 0 || !folders.length || keyPages) && h("section", {},
      table(["Key", "Revision", "Owner", "Time left"], rows,
        `No keys ${keyPages ? "beside the folders so far" : "here"}.`),
      keyPages),
    h("div", { class: "row" }, button("Refresh", () => { clearCaches(); void refresh(); }),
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

/** @param {Key} key @param {Map<string, string>} labels */
const owner = (key, labels) => (key.session ? `${labels.get(key.session) ?? ""} ${key.session}` : "–");

/** @param {Key} key @param {number} now */
const left = (key, now) => (key.expires_ms === undefined ? "–" : span(key.expires_ms - now));

/**
 * Returns a form for one key. A change is refused if the key has changed since the form was opened.
 * @param {import("./app.js").Context} context
 * @param {string} name
 * @param {Map<string, string>} labels
 */
async function editor({ now, act, go }, name, labels) {
  const path = `/v1/kv/${enc(name)}`;
  // Browsers report the answer 404 as an error of the page, so this reads a list, which may be empty.
  const { keys: [first] } = await read(`/v1/kv?limit=1&prefix=${enc(name)}`);
  const key = first?.key === name ? first : null;
  const isText = key?.value_encoding !== "base64";
  /** @param {Event} event */
  const save = (event) => {
    const text = field(event, "value");
    // The key keeps its owner and the rest of its time.
    const kept = new URLSearchParams();
    if (key?.session) kept.set("session", key.session);
    if (key?.expires_ms !== undefined) kept.set("ttl", `${Math.max(1, key.expires_ms - now)}ms`);
    /** @type {Record<string, string>} */
    const headers = key ? { "if-match": String(key.revision) } : { "if-none-match": "*" };
    void act(`${name} is saved`, async () => {
      await ask(`${path}?${kept}`, { method: "PUT", text, headers });
      go(`#/keys?${new URLSearchParams({ prefix: name.slice(0, name.lastIndexOf("/") + 1) })}`);
    });
  };
  const remove = () => confirm(`Delete ${name}?`) && act(`${name} is deleted`, () =>
    ask(path, { method: "DELETE", headers: { "if-match": String(key.revision) } }));
  const canEdit = may("submitter") && isText;
  // The next refresh opens the form again.
  const reopen = () => document.querySelector("form[data-own]")?.replaceWith(h("p"));
  // A refresh leaves the form alone, so a change is based on the revision that the user has seen.
  const form = h("form", { id: "editor", onsubmit: save, "data-own": true, "data-key": name },
    h("textarea", { name: "value", "aria-label": `Value of ${name}`, readonly: !canEdit, spellcheck: "false" },
      key?.value ?? ""));
  return section(name,
    h("p", { class: "dim" }, key
      ? [`revision ${key.revision} · owner ${owner(key, labels)} · time left ${left(key, now)}`,
        !isText && " · base64, read only"]
      : "There is no such key yet."),
    form, h("div", { class: "row" }, canEdit && h("button", { form: "editor" }, key ? "Save" : "Create"),
      button("Read again", reopen),
      key && may("submitter") && button("Delete", remove, `Delete ${name}`)),
    key && await history(path));
}

/**
 * Returns the recent changes of a key.
 * @param {string} path
 */
async function history(path) {
  const { changes, is_cut: isCut } = await read(`${path}?history`);
  const rows = changes.map((/** @type {any} */ change) => [
    String(change.revision),
    change.deleted ?? (change.created === change.revision ? "created" : "written"),
    shortened(change.value ?? "–", SHOWN),
  ]);
  return [
    h("h3", {}, "History"), table(["Revision", "Change", "Value"], rows, ""),
    isCut && h("p", { class: "dim" }, "Earlier changes are not shown."),
  ];
}
