// The clients behind sessions: the holders of locks, the members of sets and the owners of keys.

import { read } from "./api.js";
import { h } from "./dom.js";

/** @typedef {{session?: string, process?: {host: string, pid?: number}, label?: string, host_label?: string}} Client */

/** Maximum number of requests. The remaining sessions are shown by their ids. */
const REQUESTS_MAX = 10;

/** Reads the sessions of the rows without a process. Returns a function that names a client. @param {Client[]} rows */
export async function describer(rows) {
  const numberOf = (/** @type {Client} */ { session }) => Number(session?.slice(1));
  let wanted = rows.filter((row) => !row.process).map(numberOf).filter(Boolean);
  /** @type {Map<string | undefined, Client>} */
  const known = new Map();
  for (let request = 0; wanted.length && request < REQUESTS_MAX; request += 1) {
    const first = Math.min(...wanted);
    const limit = Math.min(1000, Math.max(...wanted) - first + 1);
    const { sessions } = await read(`/v1/sessions?limit=${limit}&after=s${first - 1}`);
    for (const one of sessions) known.set(one.session, one);
    wanted = wanted.filter((id) => sessions.length === limit && id > numberOf(sessions.at(-1)));
  }
  return (/** @type {Client} */ row) => {
    const { session, process, label, host_label: node } = { ...known.get(row.session), ...row };
    if (!process) return [label, node && `on ${node}`, session].filter(Boolean).join(" ") || "–";
    return h("span", { title: label }, process.host, process.pid && `:${process.pid}`, ` (${session})`);
  };
}
