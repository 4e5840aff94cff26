// Locks, elections and the other primitives, with their holders, fencing tokens and waiters.

import { enc, read } from "./api.js";
import { chip, h, section, table } from "./dom.js";
import { shards } from "./shards.js";
import { span } from "./words.js";

/** Maximum number of waiting claims that are shown. */
const WAITERS = 100;

/** @type {Record<string, string>} The path of each kind. */
const PATHS = {
  lock: "locks", election: "elections", semaphore: "semaphores", group: "groups", barrier: "barriers",
  once: "once", queue: "queues",
};

/** @type {import("./app.js").View} */
export async function rights(context) {
  const { query } = context;
  const [kind, name] = [query.get("kind") ?? "", query.get("name")];
  const only = Object.hasOwn(PATHS, kind) ? kind : "";
  const chosen = kind === "shards" ? kind : only;
  const [{ rights: all }, { sessions }] = await Promise.all([
    read(`/v1/rights?limit=500${only && `&kind=${only}`}`), read("/v1/sessions?limit=1000"),
  ]);
  /** @type {Map<string, any>} */
  const known = new Map(sessions.map((/** @type {any} */ session) => [session.session, session]));
  const who = (/** @type {string | undefined} */ id) => {
    if (!id) return "–";
    const session = known.get(id);
    return [session?.label, session?.host_label && `on ${session.host_label}`, id].filter(Boolean).join(" ");
  };
  const link = (/** @type {Record<string, string>} */ wanted) => `#/rights?${new URLSearchParams(wanted)}`;
  const rows = all.map((/** @type {any} */ right) => [
    h("a", { href: link({ kind: right.kind, name: right.name }) }, right.name), right.kind,
    right.settled ? "settled" : [who(right.session), right.holders > 1 && ` and ${right.holders - 1} more`],
    right.fence ?? "–", right.waiting, right.items,
  ]);
  return [
    h("h1", {}, "Locks and elections"),
    h("div", { class: "row" }, ["", ...Object.keys(PATHS), "shards"].map((word) =>
      chip(word || "all", link({ kind: word }), word === chosen))),
    name && only && await holders(only, name, who),
    chosen !== "shards" &&
      h("section", {},
        table(["Name", "Type", "Holder", "Fencing token", "Waiting", "Items"], rows, "Nothing is in use.")),
    ...(only ? [] : await shards(context, who)),
  ];
}

/** @param {string} kind @param {string} name @param {(id: string) => string} who */
async function holders(kind, name, who) {
  const right = await read(`/v1/${PATHS[kind]}/${enc(name)}?waiters`);
  return section(`${kind} ${name}`,
    table(["Holder", "Fencing token", "Claim", "Value"], right.holders.map((/** @type {any} */ holder) =>
      [who(holder.session), holder.fence, holder.claim, holder.value || "–"]), "No client holds it."),
    table(["Waits", "For at least", "Claim"], (right.waiters ?? []).slice(0, WAITERS).map((/** @type {any} */ waiter) =>
      [who(waiter.session), span(waiter.waited_ms), waiter.claim]), `${right.waiting} claims are waiting.`),
    right.waiting > WAITERS && h("p", {}, `${right.waiting} claims are waiting in total.`),
    right.outcome !== undefined && h("pre", {}, right.outcome));
}
