// Long lists of nodes or external workers: counts first, then those that need attention, with filters and pages.

import { address, byId, chip, field, flow, h, pages, remark } from "./dom.js";
import { number } from "./words.js";

/** @typedef {{item: any, name: string, states: string[], isVoter: boolean}} Row */

/** Maximum number of rows that are listed plainly, and the length of a page. */
const SMALL_MAX = 32;
/** The states that need attention, the worst first. `tenure members` has the same words. */
const TROUBLES = ["unreachable", "suspect", "failing", "no-session", "other-cluster", "closed", "drained"];

/** Returns the rows of nodes. @param {any[]} members @returns {Row[]} */
export function nodeRows(members) {
  // Without a master, the sessions may be unknown.
  const hasSessions = members.some((member) => member.session);
  return members.map((item) => {
    const isVoter = ["master", "voter"].includes(item.role);
    const needsSession = hasSessions && item.state === "alive" && !isVoter && !item.foreign_cluster;
    const states = [
      item.state, item.failing && "failing", needsSession && !item.session && "no-session",
      item.foreign_cluster && "other-cluster", item.is_drained && item.state !== "left" && "drained",
    ];
    return { item, name: item.label, states: states.filter(Boolean), isVoter };
  });
}

/** Returns the row of an external worker. @param {any} item @returns {Row} */
export const workerRow = (item) =>
  ({ item, name: item.name, states: [item.is_drained ? "drained" : item.slots ? "alive" : "closed"], isVoter: false });

/**
 * Returns the rows to show, and the parts above and below them.
 * @param {Row[]} all
 * @param {import("./app.js").Context} context
 * @param {string} view the name of the view
 * @param {string} list the beginning of the parameters of this list in the address
 */
export function select(all, { query, go }, view, list) {
  const [state, text, from] = ["state", "text", "from"].map((name) => query.get(`${list}-${name}`) ?? "");
  if (all.length <= SMALL_MAX && !state && !text) return { rows: all, above: null, below: null };
  const link = (/** @type {string} */ name, /** @type {string} */ value) =>
    address(view, { ...Object.fromEntries(query), [`${list}-from`]: "", [`${list}-${name}`]: value });
  const named = all.filter((row) => matches(row, text));
  const having = (/** @type {string} */ word) => named.filter((row) => !word || row.states.includes(word));
  const chips = ["", "alive", ...TROUBLES, "left"].map((word) => {
    const count = having(word).length;
    return (count > 0 || !word || word === state) &&
      chip(`${number(count)} ${word || "in all"}`, link("state", word), word === state);
  });
  const found = having(state).sort((one, other) => rank(one) - rank(other));
  // The list may have shrunk since the page was chosen.
  const start = /^\d+$/.test(from) && Number(from) < found.length ? Number(from) : 0;
  const end = Math.min(start + SMALL_MAX, found.length);
  const search = (/** @type {Event} */ event) => go(link("text", field(event, "text").trim()));
  const above = h("div", { id: list, class: "row spread" },
    flow(chips),
    h("form", { class: "row", role: "search", onsubmit: search },
      h("input", { name: "text", value: text, placeholder: "name, or label such as zone=a", "aria-label": "Name or label" }),
      h("button", {}, "Search")));
  const rewind = (/** @type {Event} */ { target }) => {
    if (target instanceof HTMLAnchorElement) byId(list).scrollIntoView();
  };
  const below = h("div", { onclick: rewind },
    end > 0 && remark(`${number(start + 1)} to ${number(end)} of ${number(found.length)}. ` +
      `Any that need attention come first.`),
    pages(query, `${list}-from`, end < found.length ? String(end) : null));
  return { rows: found.slice(start, end), above, below };
}

/** @param {Row} row @param {string} text a part of a name, or a whole label */
const matches = ({ name, item }, text) =>
  name.includes(text) || Object.entries(item.labels ?? {}).some((label) => label.join("=") === text);

/** Returns a number that sorts troubled rows first, then voters, and nodes that have left last. @param {Row} row */
function rank({ states, isVoter }) {
  const trouble = TROUBLES.findIndex((word) => states.includes(word));
  if (trouble >= 0) return isVoter ? -1 : trouble;
  return TROUBLES.length + (isVoter ? 0 : states.includes("left") ? 2 : 1);
}
