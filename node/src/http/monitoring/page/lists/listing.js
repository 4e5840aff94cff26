// One page of tasks, from their records or from the history. The node searches only for a short time in each request.

import { Refused, read } from "./api.js";
import { parameters } from "./dom.js";

/**
 * @typedef {"tasks" | "history"} Source the view that has the list
 * @typedef {Record<string, string | null | undefined>} Filter the parameters of a request; empty ones are left out
 * @typedef {{cause?: string, text: string, from?: string, until?: string}} Gap
 * @typedef {{tasks: any[], gaps: Gap[], next: string | null, refusal?: string}} Listing
 */

const ROUTES = { tasks: "/v1/tasks?newest&", history: "/v1/tasks:history?" };
/** Maximum number of requests for one page. */
const REQUESTS_MAX = 10;
/** Time after which a page is shown although it is not full, in milliseconds. */
const SEARCH_MAX = 5000;

/**
 * Reads until there are `limit` tasks, newest first. A refusal is a part of the answer, so that a cache keeps it.
 * @param {Source} source
 * @param {Filter} filter its `before` is the position in the address of the view
 * @param {number} limit
 */
export async function listing(source, filter, limit) {
  /** @type {Listing} */
  const found = { tasks: [], gaps: [], next: filter.before ?? null };
  const end = performance.now() + SEARCH_MAX;
  const isNew = (/** @type {Gap} */ gap) => found.gaps.every((known) => JSON.stringify(known) !== JSON.stringify(gap));
  try {
    for (let request = 0; request < REQUESTS_MAX && performance.now() < end; request += 1) {
      const range = { before: null, after: found.next, limit: String(limit - found.tasks.length) };
      const { tasks, gaps = [], next } = await read(ROUTES[source] + parameters({ ...filter, ...range }));
      found.tasks.push(...tasks);
      found.gaps.push(...gaps.filter(isNew));
      found.next = next;
      if (!next || found.tasks.length >= limit) break;
    }
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    found.refusal = error.message;
  }
  return found;
}
