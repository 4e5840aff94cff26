// The filters above a list of tasks. They are the parameters of its address.

import { address, chip, field, flow, h, namedLink } from "./dom.js";

/** @typedef {import("./listing.js").Filter} Filter */
/** @typedef {import("./listing.js").Source} Source */

/** The conditions that both the records and the history have, besides the state. */
export const CONDITIONS = ["command", "job", "schedule", "kind", "parent"];

/** Returns the name that the page shows for a condition. @param {string} name */
const labelOf = (name) => (name === "kind" ? "task type" : name);

/** Returns these parameters of an address. @param {URLSearchParams} query @param {string[]} names @returns {Filter} */
export const filterOf = (query, names) => Object.fromEntries(names.map((name) => [name, query.get(name)]));

/**
 * Returns the values of one parameter as links. A value that only the address has is added.
 * @param {Source} view
 * @param {Filter} filter
 * @param {string} name
 * @param {Record<string, string>} texts the text for each value
 */
export function choices(view, filter, name, texts) {
  const chosen = filter[name] ?? "";
  const all = Object.hasOwn(texts, chosen) ? texts : { ...texts, [chosen]: chosen };
  return flow(
    Object.entries(all).map(([value, text]) => chip(text, address(view, { ...filter, [name]: value }), value === chosen)));
}

/**
 * Returns a form that adds a condition, and a link that removes each one that is set.
 * @param {Source} view
 * @param {Filter} filter
 * @param {string[]} names
 * @param {(address: string) => void} go
 */
export function conditions(view, filter, names, go) {
  const changed = (/** @type {string} */ name, value = "") => address(view, { ...filter, [name]: value });
  const add = (/** @type {Event} */ event) => {
    go(changed(field(event, "condition"), field(event, "text").trim()));
    /** @type {HTMLFormElement} */ (event.currentTarget).reset();
  };
  const remove = (/** @type {string} */ name) =>
    h("a", { class: "chip", href: changed(name), "aria-current": "true", title: "Remove this filter" },
      `${labelOf(name)}: ${filter[name]} ✕`);
  return h("div", { class: "row conditions" },
    h("form", { class: "line", onsubmit: add },
      h("select", { name: "condition", "aria-label": "Filter by" },
        names.map((name) => h("option", { value: name }, labelOf(name)))),
      h("input", { name: "text", "aria-label": "Value of the filter" }), h("button", {}, "Filter")),
    names.filter((name) => filter[name]).map(remove),
    filter.job && namedLink("jobs", filter.job, "Open the job"),
    filter.schedule && namedLink("schedules", filter.schedule, "Open the schedule"));
}
