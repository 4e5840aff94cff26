// Sets of shards, and the members that hold them. They are part of the view of the locks.

import { Refused, enc, read } from "./api.js";
import { address, block, detailLink, h, remark, section, table } from "./dom.js";
import { readPage } from "./paging.js";
import { describer } from "./sessions.js";
import { badge } from "./words.js";

/** Returns the sections about the chosen set and about all sets. @param {URLSearchParams} query */
export async function shards(query) {
  const name = query.get("name");
  try {
    return await Promise.all([name && members(name), sets(query)]);
  } catch (error) {
    // The other primitives stay visible.
    if (error instanceof Refused) return [section("Shards", remark(error.message))];
    throw error;
  }
}

/** @param {URLSearchParams} query */
async function sets(query) {
  const page = await readPage(query, "/v1/shards", "sets");
  const rows = page.rows.map(({ name, count, members: all, held, revoked }) =>
    [detailLink(name, address("rights", { kind: "shards", name })), count, all, held, revoked]);
  return section("Shards", table(["Set", "Shards", "Members", "Held", "Revoked"], rows, "No set of shards is in use."),
    page.links);
}

/** @param {string} name */
async function members(name) {
  const set = await read(`/v1/shards/${enc(name)}`);
  const who = await describer(set.members);
  const rows = set.members.map((/** @type {any} */ member) => [
    [who(member), " ", member.is_draining && badge("draining")], member.value || "–", numbers(member.grants),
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
  return lines.length ? h("details", {}, h("summary", {}, "Show"), block("Tokens", lines.join("\n"))) : "–";
}

/** @param {any[]} grants */
const inOrder = (grants) => [...grants].sort((one, other) => one.shard - other.shard);
