// The tree of keys, and one key to edit.

import { ask, enc, may, own, read } from "./api.js";
import { button, field, h, section, span, table } from "./dom.js";

/** Maximum number of keys that one view reads. */
const PAGE = 500;

/** Maximum number of characters of a value in the history. */
const SHOWN = 200;

/** @type {import("./app.js").View} */
export async function keys(context) {
  const { query, now } = context;
  const prefix = query.get("prefix") ?? own().prefix;
  const [chosen, after] = [query.get("key"), query.get("after") ?? ""];
  const [page, { sessions }] = await Promise.all([
    read(`/v1/kv?keys_only&limit=${PAGE}&prefix=${enc(prefix)}&after=${enc(after)}`), read("/v1/sessions?limit=1000"),
  ]);
  /** @type {Map<string, string>} */
  const labels = new Map(sessions.map((/** @type {any} */ session) => [session.session, session.label]));
  /** @type {Map<string, any[]>} The keys below each folder. A key that ends here is a folder of its own. */
  const folders = new Map();
  for (const key of page.keys) {
    const slash = key.key.indexOf("/", prefix.length);
    const name = slash < 0 ? key.key : key.key.slice(0, slash + 1);
    folders.set(name, [...(folders.get(name) ?? []), key]);
  }
  const link = (/** @type {Record<string, string>} */ changes) =>
    `#/keys?${new URLSearchParams({ prefix, ...changes })}`;
  const rows = [...folders].map(([name, below]) => {
    const [key] = below;
    const shown = name.slice(prefix.length) || name;
    if (name !== key.key || below.length > 1) {
      const number = below.length === 1 ? "1 key" : `${below.length} keys`;
      return [h("a", { href: link({ prefix: name }) }, `▸ ${shown}`), number, "–", "–"];
    }
    return [
      h("a", { href: link({ key: name }), "aria-current": name === chosen && "true" }, shown),
      `revision ${key.revision}`, owner(key, labels), left(key, now),
    ];
  });
  const parts = prefix.split("/").filter(Boolean);
  const trail = parts.map((part, place) => {
    const path = `${parts.slice(0, place + 1).join("/")}/`;
    return h("a", { href: link({ prefix: prefix.startsWith(path) ? path : prefix }) }, ` ${part} /`);
  });
  const last = page.keys.at(-1)?.key;
  const open = (/** @type {Event} */ event) => context.go(link({ key: field(event, "key") }));
  return [
    h("h1", {}, "Keys"),
    h("nav", { "aria-label": "Folders" }, h("a", { href: link({ prefix: own().prefix }) }, "All keys /"), trail),
    h("form", { class: "row", onsubmit: open },
      h("label", {}, "Open or create a key", h("input", { name: "key", required: true, placeholder: `${prefix}name` })),
      h("button", {}, "Open")),
    chosen && await editor(context, chosen, labels),
    h("section", {}, table(["Key", "Content", "Owner", "Time left"], rows, "No keys here."),
      page.more && h("a", { href: link({ after: last }) }, "More keys")),
  ];
}

/** @param {any} key @param {Map<string, string>} labels */
const owner = (key, labels) => (key.session ? `${labels.get(key.session) ?? ""} ${key.session}` : "–");

/** @param {any} key @param {number} now */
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
    change.value?.length > SHOWN ? `${change.value.slice(0, SHOWN)}…` : change.value ?? "–",
  ]);
  return [
    h("h3", {}, "History"), table(["Revision", "Change", "Value"], rows, ""),
    isCut && h("p", { class: "dim" }, "Earlier changes are not shown."),
  ];
}
