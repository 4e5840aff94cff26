// Lists that the node returns in pages, in the order of their names or ids.

import { Refused, enc, readText } from "./api.js";
import { pages } from "./dom.js";

/** Maximum number of rows. */
const PAGE = 50;

/**
 * Reads the page that the address names. Returns its rows, and the links to the other pages.
 * @param {URLSearchParams} query the parameters of the address
 * @param {string} route the path of the request, with its filters
 * @param {string} name the field that has the rows. The parameter `after-NAME` has the position.
 * @param {{parse?: (text: string) => any}} [options]
 */
export async function readPage(query, route, name, { parse = JSON.parse } = {}) {
  const from = async (/** @type {string} */ after, /** @type {number} */ limit) =>
    parse(await readText(`${route}${route.includes("?") ? "&" : "?"}limit=${limit}&after=${enc(after)}`));
  const page = await from(query.get(`after-${name}`) ?? "", PAGE);
  /** @type {any[]} */
  const rows = page[name];
  const next = nextOf(page, rows.length === PAGE);
  // The node may name a next page that is empty.
  const hasMore = next && (await from(next, 1))[name].length > 0;
  return { rows, links: pages(query, `after-${name}`, hasMore ? next : null) };
}

/**
 * Returns the position of the next page. During an upgrade, a node of 0.11.0 may send a partial page without `next`.
 * @param {{next?: string | null}} page
 * @param {boolean} isPartial
 */
export function nextOf(page, isPartial) {
  if (isPartial && page.next === undefined) throw new Refused(400, "This node is too old to continue the list.");
  return page.next ?? null;
}
