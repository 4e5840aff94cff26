// The events of the cluster, newest first. The page reads all that the node keeps, and filters them itself.

import { read } from "./api.js";
import { address, field, h, pages, remark, table, taskLink, warning } from "./dom.js";
import { counted, date, number, relative } from "./words.js";

/**
 * @typedef {{
 *   id: string, name: string, date: string, node: string | null, label: string | null, subject: string | null,
 *   text: string,
 * }} ClusterEvent
 * @typedef {{kind: string, node: string, text: string}} Filter
 */

/** Maximum number of rows. */
const PAGE = 100;
/** Maximum number of known events of one name. A node keeps no more, and frequent events displace no rare ones. */
const NAMED_MAX = 2048;
/** Maximum number of requests of one refresh. The next one continues. */
const REQUESTS_MAX = 20;
/** @type {Record<string, string>} The class of an event, by the end of its name. */
const COLOURS = { failed: "bad", lost: "bad", retried: "odd", missed: "odd", suspected: "odd" };

/** @type {ClusterEvent[]} The known events, newest first. */
let known = [];
/** The place in the log after which the next request begins. It is the same at every node. */
let after = "";
/** The end of the newest gap between the known events. */
let gap = "";

/** @type {import("./app.js").View} */
export async function events({ query, go }) {
  const isComplete = await catchUp();
  const [kind, node, text, before] = ["kind", "node", "text", "before"].map((name) => query.get(name) ?? "");
  const found = known.filter((event) => matches(event, { kind, node, text }));
  const start = found.findIndex(({ id }) => id === before) + 1;
  const shown = found.slice(start, start + PAGE);
  const next = start + PAGE < found.length ? shown[PAGE - 1].id : null;
  return [
    h("h1", {}, "Events"),
    form({ kind, node, text }, go),
    gap && warning(`Events up to ${gap} may be missing.`),
    h("section", { class: "events" },
      table(["Event", "Type", "Node", "When", "Date"], shown.map(row), "No matching events."),
      remark(`${number(found.length)} of ${counted(known.length, "event")}${isComplete ? "" : " so far"}.`),
      pages(query, "before", next)),
  ];
}

/** Reads the events since the last refresh. Returns true if the node has no further ones. */
async function catchUp() {
  for (let request = 0; request < REQUESTS_MAX; request += 1) {
    const from = after;
    /** @type {{events: ClusterEvent[], next: string, has_more: boolean, missing_up_to: string | null}} */
    const answer = await read(`/v1/events?after=${from}`);
    // Another refresh may have read the same page.
    if (after !== from) continue;
    /** @type {Record<string, number>} */
    const counts = {};
    known = [...answer.events.reverse(), ...known].filter(({ name }) => {
      counts[name] = (counts[name] ?? 0) + 1;
      return counts[name] <= NAMED_MAX;
    });
    // The first page begins with the oldest event that the node has.
    if (from && answer.missing_up_to) gap = answer.missing_up_to;
    after = answer.next;
    if (!answer.has_more) return true;
  }
  return false;
}

/** @param {ClusterEvent} event @param {Filter} filter */
function matches(event, { kind, node, text }) {
  const all = `${event.text} ${event.subject ?? ""} ${event.name} ${event.id}`.toLowerCase();
  return (!kind || `${event.name}.`.startsWith(`${kind}.`)) && (!node || [event.label, event.node].includes(node)) &&
    text.toLowerCase().split(" ").every((word) => all.includes(word));
}

/** @param {Filter} filter @param {(address: string) => void} go */
function form({ kind, node, text }, go) {
  const apply = (/** @type {Event} */ event) =>
    go(address("events", { kind: field(event, "kind"), node: field(event, "node"), text: field(event, "text") }));
  return h("form", { class: "row", role: "search", onsubmit: apply, onchange: apply },
    h("label", {}, "Type", select("kind", kind, known.flatMap(({ name }) => [name.split(".")[0], name]))),
    h("label", {}, "Node", select("node", node, known.map(({ label }) => label ?? ""))),
    h("label", {}, "Text", h("input", { name: "text", value: text, placeholder: "t42 or timeout" })),
    h("button", {}, "Filter"),
    (kind || node || text) && h("a", { class: "chip", href: "#/events" }, "Show all"));
}

/** @param {string} name @param {string} chosen @param {string[]} values */
const select = (name, chosen, values) => h("select", { name }, [...new Set(["", chosen, ...values])].sort()
  .map((value) => h("option", { value, selected: value === chosen }, value || "all")));

/** @param {ClusterEvent} event */
function row(event) {
  const colour = COLOURS[event.name.split(".")[1]];
  const task = event.name.startsWith("task.") && event.subject;
  const text = event.text.split(/\b(t\d+)\b/).map((part) => (part === task ? taskLink(part) : part));
  const kind = h("span", { class: colour, title: `event ${event.id}` }, event.name);
  return [text, kind, event.label ?? "–", relative(event.date), date(event.date)];
}
