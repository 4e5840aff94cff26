// Durable actors and singletons: the kinds, the actors and dead letters of one kind, and one actor.

import { actions } from "./actions.js";
import { change, enc, may, readText } from "./api.js";
import { bad, block, chip, field, flow, h, remark, section, spread, table } from "./dom.js";
import { readPage } from "./paging.js";
import { span } from "./words.js";

/** @typedef {import("./app.js").Context} Context */

/** @type {import("./app.js").View} */
export async function actors(context) {
  const { path: [kind, key], query } = context;
  if (!kind) return kinds(context);
  if (key) return one(kind, key);
  const isDead = query.has("dead");
  return [
    h("p", {}, h("a", { href: link() }, "← All actor types")),
    h("h1", {}, kind),
    flow(chip("actors", link(kind), !isDead), chip("dead letters", `${link(kind)}?dead`, isDead)),
    ...await (isDead ? deadLetters : list)(context, kind),
  ];
}

/** Returns the address of the view of all kinds, of one kind, or of one actor. @param {...string} names */
const link = (...names) => ["#/actors", ...names.map(enc)].join("/");

/** @param {Context} context */
async function kinds({ query }) {
  const [durable, single] =
    await Promise.all([readPage(query, "/v1/actors", "kinds"), readPage(query, "/v1/singletons", "singletons")]);
  const kindRows = durable.rows.map((row) => [
    h("a", { href: link(row.kind) }, row.kind), row.hosts || bad("none"), row.actors, row.waiting, row.timers,
    row.dead_letters && h("a", { class: "bad", href: `${link(row.kind)}?dead` }, row.dead_letters),
  ]);
  const singletonRows = single.rows.map((row) =>
    [row.name, row.node ?? bad("none"), row.fence ?? "–", row.hosts, row.waiting]);
  return [
    h("h1", {}, "Actors"),
    section("Durable actors",
      table(["Actor type", "Hosts", "Actors", "Waiting", "Timers", "Dead letters"], kindRows, "No actor types here."),
      durable.links),
    section("Singletons",
      table(["Name", "Node", "Fencing token", "Hosts", "Waiting"], singletonRows, "No singletons here."),
      single.links),
  ];
}

/** @param {Context} context @param {string} kind */
async function list({ query, go }, kind) {
  const page = await readPage(query, `/v1/actors/${enc(kind)}`, "actors");
  const rows = page.rows.map((row) =>
    [h("a", { href: link(kind, row.key) }, row.key), row.state_bytes || "–", row.revision || "–", row.waiting]);
  const open = (/** @type {Event} */ event) => go(link(kind, field(event, "key")));
  return [
    h("form", { class: "row", role: "search", onsubmit: open },
      h("label", {}, "Key of an actor", h("input", { name: "key", required: true })), h("button", {}, "Open")),
    h("section", {}, table(["Key", "Bytes of state", "Revision", "Waiting"], rows, "No actors here."), page.links),
  ];
}

/** @param {Context} context @param {string} kind */
async function deadLetters({ query }, kind) {
  if (!may("submitter")) return [remark("Viewing dead letters requires the submitter role or a higher role.")];
  const path = `/v1/dead-letters/${enc(kind)}`;
  const page = await readPage(query, path, "dead_letters", { parse: exact });
  const post = async (/** @type {string} */ verb, /** @type {string} */ id, otherCause = "") => {
    const { count } = await change("POST", `${path}/${verb}`, { ids: [id] });
    if (!count) throw new Error(`it is no longer a dead letter${otherCause}`);
  };
  const letter = (/** @type {any} */ { id, key, message, failure }) => h("section", { "data-key": id },
    flow(h("h2", {}, `${id} for `, h("a", { href: link(kind, key) }, key)),
      may("operator") && actions(id, [
        { text: "Retry", run: () => post("retry", id, ", or its mailbox is full"), done: `${id} is in its mailbox again` },
        { text: "Remove", ask: `Remove ${id}?`, run: () => post("remove", id), done: `${id} is removed` },
      ])),
    h("p", { class: "bad" }, `${failure.reason}: ${failure.detail}`), json(`Message ${id}`, message));
  return [
    remark(page.rows.length ? "These messages failed several times, and were set aside." : "No dead letters here."),
    ...page.rows.map(letter),
    page.links,
  ];
}

/** @param {string} kind @param {string} key */
async function one(kind, key) {
  const path = `/v1/actors/${enc(kind)}/${enc(key)}`;
  const text = await readText(path);
  const actor = JSON.parse(text);
  const timers = actor.timers.map((/** @type {any} */ timer) =>
    [timer.name, timer.left_ms ? `in ${span(timer.left_ms)}` : "its message is in the mailbox"]);
  const isStored = "state" in actor || actor.waiting > 0 || timers.length > 0;
  return [
    h("p", {}, h("a", { href: link(kind) }, `← ${kind}`)),
    spread(h("h1", {}, key), may("operator") && actions(`actor ${key}`, [isStored && {
      text: "Remove the actor", ask: `Remove the state, the timers and the messages of ${key}?`,
      run: () => change("DELETE", path, undefined, { edition: actor.edition }), done: `${key} is removed`,
    }])),
    h("section", {}, table(["Host", "Fencing token", "Shard", "Messages in the mailbox"],
      [[actor.node ?? bad("none"), actor.fence ?? "–", actor.shard, actor.waiting]])),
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
const json = (label, value) => block(label, JSON.stringify(value, null, 2));
