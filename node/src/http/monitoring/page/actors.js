// Durable actors and singletons: the kinds, the actors and dead letters of one kind, and one actor.

import { change, enc, fitsPath, may, read, readText } from "./api.js";
import { button, chip, field, h, pages, remark, section, table } from "./dom.js";
import { span } from "./words.js";

/** @typedef {import("./app.js").Context} Context */

/** Maximum number of rows of one list. */
const PAGE = 50;

/** @type {import("./app.js").View} */
export async function actors(context) {
  const { path: [kind, key], query } = context;
  if (!kind) return kinds(context);
  if (!context.path.every(fitsPath)) {
    return [h("h1", {}, "Actors"), remark("This name cannot be used in a URL. Use the command line.")];
  }
  if (key) return one(context, kind, key);
  const isDead = query.has("dead");
  return [
    h("p", {}, h("a", { href: link() }, "← All actor types")),
    h("h1", {}, kind),
    h("div", { class: "row" }, chip("actors", link(kind), !isDead), chip("dead letters", `${link(kind)}?dead`, isDead)),
    ...await (isDead ? deadLetters : list)(context, kind),
  ];
}

/** Returns the address of the view of all kinds, of one kind, or of one actor. @param {...string} names */
const link = (...names) => ["#/actors", ...names.map(enc)].join("/");

/** Returns the query for one page of a list. @param {string | null} after */
const range = (after) => `limit=${PAGE}&after=${enc(after ?? "")}`;

const noHost = () => h("span", { class: "bad" }, "✕ none");

/** @param {Context} context */
async function kinds({ query }) {
  const [durable, single] = await Promise.all([
    read(`/v1/actors?${range(query.get("kinds"))}`), read(`/v1/singletons?${range(query.get("singletons"))}`),
  ]);
  const kindRows = durable.kinds.map((/** @type {any} */ row) => [
    h("a", { href: link(row.kind) }, row.kind), row.hosts || noHost(), row.actors, row.waiting, row.timers,
    row.dead_letters && h("a", { class: "bad", href: `${link(row.kind)}?dead` }, row.dead_letters),
  ]);
  const singletonRows = single.singletons.map((/** @type {any} */ row) =>
    [row.name, row.node ?? noHost(), row.fence ?? "–", row.hosts, row.waiting]);
  return [
    h("h1", {}, "Actors"),
    section("Durable actors",
      table(["Actor type", "Hosts", "Actors", "Waiting", "Timers", "Dead letters"], kindRows, "No actor types here."),
      pages(link(), query, "kinds", durable.next)),
    section("Singletons",
      table(["Name", "Node", "Fencing token", "Hosts", "Waiting"], singletonRows, "No singletons here."),
      pages(link(), query, "singletons", single.next)),
  ];
}

/** @param {Context} context @param {string} kind */
async function list({ query, go }, kind) {
  const page = await read(`/v1/actors/${enc(kind)}?${range(query.get("after"))}`);
  const rows = page.actors.map((/** @type {any} */ row) =>
    [h("a", { href: link(kind, row.key) }, row.key), row.state_bytes || "–", row.revision || "–", row.waiting]);
  const open = (/** @type {Event} */ event) => go(link(kind, field(event, "key")));
  return [
    h("form", { class: "row", role: "search", onsubmit: open },
      h("label", {}, "Key of an actor", h("input", { name: "key", required: true })), h("button", {}, "Open")),
    h("section", {}, table(["Key", "Bytes of state", "Revision", "Waiting"], rows, "No actors here."),
      pages(link(kind), query, "after", page.next)),
  ];
}

/** @param {Context} context @param {string} kind */
async function deadLetters({ query, act }, kind) {
  if (!may("submitter")) return [remark("Viewing dead letters requires the submitter role or a higher role.")];
  const path = `/v1/dead-letters/${enc(kind)}`;
  const page = exact(await readText(`${path}?${range(query.get("after"))}`));
  // Every page with letters names a next one, which may be empty.
  const hasMore = page.next && (await read(`${path}?limit=1&after=${enc(page.next)}`)).dead_letters.length > 0;
  const retry = (/** @type {string} */ id) => act(`${id} is in its mailbox again`, async () => {
    const { count } = await change("POST", `${path}/retry`, { ids: [id] });
    if (!count) throw new Error(`${id} was not retried: its mailbox is full, or it is no longer a dead letter`);
  });
  const remove = (/** @type {string} */ id) => confirm(`Remove ${id}?`) && act(`${id} is removed`, () =>
    change("POST", `${path}/remove`, { ids: [id] }));
  const letter = (/** @type {any} */ { id, key, message, failure }) => h("section", { "data-key": id },
    h("div", { class: "row" }, h("h2", {}, `${id} for `, h("a", { href: link(kind, key) }, key)),
      may("operator") && button("Retry", () => retry(id), `Retry ${id}`),
      may("operator") && button("Remove", () => remove(id), `Remove ${id}`)),
    h("p", { class: "bad" }, `${failure.reason}: ${failure.detail}`), json(`Message ${id}`, message));
  return [
    remark(page.dead_letters.length ? "These messages failed several times, and were set aside." : "No dead letters here."),
    ...page.dead_letters.map(letter),
    pages(link(kind), query, "after", hasMore ? page.next : null),
  ];
}

/** @param {Context} context @param {string} kind @param {string} key */
async function one({ act }, kind, key) {
  const path = `/v1/actors/${enc(kind)}/${enc(key)}`;
  const text = await readText(path);
  const actor = JSON.parse(text);
  const timers = actor.timers.map((/** @type {any} */ timer) =>
    [timer.name, timer.left_ms ? `in ${span(timer.left_ms)}` : "its message is in the mailbox"]);
  const isStored = "state" in actor || actor.waiting > 0 || timers.length > 0;
  const remove = () => confirm(`Remove the state, the timers and the messages of ${key}?`) &&
    act(`${key} is removed`, () => change("DELETE", path));
  return [
    h("p", {}, h("a", { href: link(kind) }, `← ${kind}`)),
    h("h1", {}, key),
    h("div", { class: "row" }, isStored && may("operator") && button("Remove the actor", remove)),
    h("section", {}, table(["Host", "Fencing token", "Shard", "Messages in the mailbox"],
      [[actor.node ?? noHost(), actor.fence ?? "–", actor.shard, actor.waiting]])),
    section("State", "state" in actor
      ? [remark(`revision ${actor.revision} · version ${actor.version}`), json("State", exact(text).state)]
      : remark("No state is stored.")),
    section("Timers", table(["Name", "Fires"], timers, "No timer is set.")),
  ];
}

/**
 * Parses a document so that `JSON.stringify` writes its numbers with all their digits, if the browser can do that.
 * @param {string} text
 */
function exact(text) {
  const { rawJSON } = /** @type {any} */ (JSON);
  /** @param {string} _ @param {unknown} value @param {{source?: string}} [context] */
  const keep = (_, value, context) => (typeof value === "number" ? rawJSON(context?.source) : value);
  return JSON.parse(text, rawJSON && keep);
}

/** @param {string} label @param {unknown} value */
const json = (label, value) => h("pre", { tabindex: 0, "aria-label": label }, JSON.stringify(value, null, 2));
