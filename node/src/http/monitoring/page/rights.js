// Locks, elections and the other primitives, with their holders, fencing tokens and waiters.

import { enc, read } from "./api.js";
import { address, chip, detailLink, flow, h, pages, parameters, remark, section, table } from "./dom.js";
import { nextOf, readPage } from "./paging.js";
import { describer } from "./sessions.js";
import { shards } from "./shards.js";
import { number, span } from "./words.js";

/** Maximum number of waiting claims that are shown. */
const WAITERS = 100;

/** @type {Record<string, string>} The path of each kind. */
export const PATHS = {
  lock: "locks", election: "elections", semaphore: "semaphores", group: "groups", barrier: "barriers",
  once: "once", queue: "queues",
};

/** @type {import("./app.js").View} */
export async function rights({ query }) {
  const [kind, name] = [query.get("kind") ?? "", query.get("name")];
  const only = Object.hasOwn(PATHS, kind) ? kind : "";
  const chosen = kind === "shards" ? kind : only;
  return [
    h("h1", {}, "Locks and elections"),
    flow(["", ...Object.keys(PATHS), "shards"].map((word) =>
      chip(word || "all", address("rights", { kind: word }), word === chosen))),
    name && only && await holders(only, name, query),
    chosen !== "shards" && await list(only, query),
    ...(only ? [] : await shards(query)),
  ];
}

/** @param {string} only a kind, or empty for all kinds @param {URLSearchParams} query */
async function list(only, query) {
  const page = await readPage(query, `/v1/rights${only && `?kind=${only}`}`, "rights");
  const who = await describer(page.rows);
  const rows = page.rows.map((right) => [
    detailLink(right.name, address("rights", { kind: right.kind, name: right.name })), right.kind,
    right.settled ? "settled" : [who(right), right.holders > 1 && ` and ${right.holders - 1} more`],
    right.fence ?? "–", right.waiting, right.items,
  ]);
  return h("section", {},
    table(["Name", "Type", "Holder", "Fencing token", "Waiting", "Items"], rows, "Nothing is in use."), page.links);
}

/** @param {string} kind @param {string} name @param {URLSearchParams} query */
async function holders(kind, name, query) {
  const right = await read(`/v1/${PATHS[kind]}/${enc(name)}?${parameters({ waiters: "true", after: query.get("after") })}`);
  /** @type {[any[], any[]]} */
  const [held, waiters] = [right.holders, (right.waiters ?? []).slice(0, WAITERS)];
  const who = await describer([...held, ...waiters]);
  return section(`${kind} ${name}`,
    h("div", { id: "holders" }, h("h3", {}, "Holders"),
      table(["Client", "Fencing token", "Claim", "Value"],
        held.map((one) => [who(one), one.fence, one.claim, one.value || "–"]), "No client holds it."),
      pages(query, "after", nextOf(right, right.more))),
    h("div", { id: "waiters" }, h("h3", {}, "Waiters, in their order"),
      table(["Client", "For at least", "Claim"],
        waiters.map((one) => [who(one), span(one.waited_ms), one.claim]), "No client is waiting."),
      right.waiting > waiters.length && remark(`These are the first ${waiters.length} of ${number(right.waiting)}.`)),
    right.outcome !== undefined && h("pre", {}, right.outcome));
}
