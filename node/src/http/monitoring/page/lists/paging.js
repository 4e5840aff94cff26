// Lists that the node returns in pages, in the order of their names or ids.

import { enc, readText } from "./api.js";
import { pages } from "./dom.js";

/** Maximum number of rows. */
const PAGE = 50;

/**
 * Reads the page that the address names. Returns its rows, and the links to the other pages.
 * @param {URLSearchParams} query the parameters of the address
 * @param {string} route the path of the request, with its filters
 * @param {string} name the field that has the rows. The parameter `after-NAME` has the position.
 * @param {{positionOf?: (row: any) => string, parse?: (text: string) => any}} [options] `positionOf` is for a route whose
 *   response lacks `next`
 */
export async function readPage(query, route, name, { positionOf, parse = JSON.parse } = {}) {
  const from = async (/** @type {string} */ after, /** @type {number} */ limit) =>
    parse(await readText(`${route}${route.includes("?") ? "&" : "?"}limit=${limit}&after=${enc(after)}`));
  const page = await from(query.get(`after-${name}`) ?? "", PAGE);
  /** @type {any[]} */
  const rows = page[name];
  const next = positionOf ? rows.length === PAGE && positionOf(rows[PAGE - 1]) : page.next;
  // The node may name a next page that is empty.
  const hasMore = next && (await from(next, 1))[name].length > 0;
  return { rows, links: pages(query, `after-${name}`, hasMore ? next : null) };
}
