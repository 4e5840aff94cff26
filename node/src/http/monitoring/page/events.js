// The events of the cluster, newest first.

import { read, Refused } from "./api.js";
import { date, h, table } from "./dom.js";

/** Maximum number of shown events. */
const EVENTS_MAX = 300;
/** Maximum number of pages that one refresh reads. The next one continues. */
const PAGES_MAX = 20;

/** @type {any[]} The known events, newest first. */
const known = [];
/** The place in the log after which the next request begins. It is the same at every node. */
let after = "";
/** The end of the newest gap between the known events. */
let gap = "";

/** @type {import("./app.js").View} */
export async function events() {
  try {
    for (let page = 0, hasMore = true; hasMore && page < PAGES_MAX; page += 1) {
      const from = after;
      const answer = await read(`/v1/events?after=${from}`);
      // Another refresh may have read the same page.
      if (after !== from) break;
      known.unshift(...answer.events.reverse());
      known.length = Math.min(known.length, EVENTS_MAX);
      // The first page begins with the oldest event that the node has.
      if (from && answer.missing_up_to) gap = answer.missing_up_to;
      after = answer.next;
      hasMore = answer.has_more;
    }
  } catch (error) {
    if (!(error instanceof Refused) || error.status !== 404) throw error;
    return [h("h1", {}, "Events"), h("p", {}, "This node has no list of events.")];
  }
  const rows = known.map((event) => [date(event.date), event.text, event.name, event.id]);
  return [
    h("h1", {}, "Events"),
    gap !== "" && h("p", { class: "odd" }, `⚠ Events up to ${gap} may be missing.`),
    h("section", {}, table(["Date", "Event", "Name", "Id"], rows, "Nothing has happened yet.")),
  ];
}
