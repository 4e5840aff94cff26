// Sets of shards, and the members that hold them. They are part of the view of the locks.

import { Refused, enc, fitsPath, read } from "./api.js";
import { h, pages, remark, section, table } from "./dom.js";
import { badge } from "./words.js";

/** Maximum number of sets that are shown. */
const PAGE = 100;

/**
 * Returns the sections about the chosen set and about all sets.
 * @param {import("./app.js").Context} context
 * @param {(id: string) => string} who describes a session
 */
export async function shards({ query }, who) {
  const name = query.get("name");
  try {
    return await Promise.all([name && members(name, who), sets(query)]);
  } catch (error) {
    // The other primitives stay visible.
    if (error instanceof Refused) return [section("Shards", remark(error.message))];
    throw error;
  }
}

/** @param {URLSearchParams} query */
async function sets(query) {
  const page = await read(`/v1/shards?limit=${PAGE}&after=${enc(query.get("after") ?? "")}`);
  const rows = page.sets.map((/** @type {any} */ set) => [
    h("a", { href: `#/rights?kind=shards&name=${enc(set.name)}` }, set.name), set.count, set.members, set.held, set.revoked,
  ]);
  return section("Shards", table(["Set", "Shards", "Members", "Held", "Revoked"], rows, "No set of shards is in use."),
    pages("#/rights", query, "after", page.next));
}

/** @param {string} name @param {(id: string) => string} who */
async function members(name, who) {
  if (!fitsPath(name)) return remark("This name cannot be used in a URL. Use the command line.");
  const set = await read(`/v1/shards/${enc(name)}`);
  const rows = set.members.map((/** @type {any} */ member) => [
    [who(member.session), " ", member.is_draining && badge("draining")], member.value || "–", numbers(member.grants),
    numbers(member.grants.filter((/** @type {any} */ grant) => grant.is_revoked)), fences(member.grants),
  ]);
  return section(`shards ${name}`,
    table(["Member", "Value", "Holds", "Revoked", "Fencing tokens"], rows, "This set has no members."));
}

/** Returns the numbers of these shards, such as `0–3, 7`. @param {any[]} grants */
function numbers(grants) {
  /** @type {number[][]} */
  const runs = [];
  for (const { shard } of inOrder(grants)) {
    const run = runs.at(-1);
    if (run?.at(-1) === shard - 1) run[1] = shard;
    else runs.push([shard]);
  }
  return runs.map((run) => run.join("–")).join(", ") || "–";
}

/** @param {any[]} grants */
function fences(grants) {
  const lines = inOrder(grants).map(({ shard, fence }) => `shard ${shard}: ${fence}`);
  return lines.length ? h("details", {}, h("summary", {}, "Show"), h("pre", { tabindex: 0 }, lines.join("\n"))) : "–";
}

/** @param {any[]} grants */
const inOrder = (grants) => [...grants].sort((one, other) => one.shard - other.shard);
